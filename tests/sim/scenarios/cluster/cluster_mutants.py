"""Mistakes in moves, splits and databases, put in one by one: the simulator must find each.

tests/support/mutants.py describes the command line.

Only the invariant that a mistake is about counts as finding it.  Any change of an agent changes all
runs, so that seeds must be recorded again.
"""

import sys
from dataclasses import replace
from typing import Any
from unittest.mock import patch

from sim.scenarios.cluster.disasters import EmptyVolumes, LostMajority
from sim.scenarios.cluster.founding import Founding, OldDirectories
from sim.scenarios.cluster.images import AllImages, LateWitness, LateWitnessOfFive, OneImage
from sim.scenarios.cluster.links import BrokenLinks
from sim.scenarios.cluster.moves import HungDisk
from support.injection import Changes, patched
from support.mutants import Outcome, Story, Table, main
from support.mutants import in_function as Mutant

from ringleader.runtime.admission import VoterAdmission
from ringleader.runtime.counter_exchange import CounterExchange
from ringleader.runtime.datadir.disks import MEMBER, Disks
from ringleader.runtime.groups.replica import Replica
from ringleader.runtime.lifecycle.cluster_wait import ClusterWait
from ringleader.runtime.membership import inspector
from ringleader.runtime.membership.map import cluster_map, relocation
from ringleader.runtime.membership.map.cluster_map import MAP_GROUP, ClusterMap, Move, MoveStep
from ringleader.runtime.membership.moves import coordinator, leader, steps
from ringleader.runtime.membership.moves.leader import MoveExecutor
from ringleader.runtime.membership.moves.local_replicas import LocalReplicas
from ringleader.runtime.membership.planner import (
    admin_key,
    decide,
    goal,
    move_order,
    opening,
    reconcile,
    split,
)
from ringleader.runtime.membership.planner.requests import (
    Cancel,
    OpenDatabase,
    Pause,
    Resume,
    SetDatabase,
    SetPolicy,
    Split,
)
from ringleader.runtime.monitor import verdict
from ringleader.runtime.peers.detours import Detours
from ringleader.runtime.peers.outbox import Outbox
from ringleader.runtime.peers.switching import Switching
from ringleader.runtime.routing import shared_gets
from ringleader.runtime.routing.pending_pipeline import PendingPipeline
from ringleader.runtime.routing.router import Router
from ringleader.runtime.routing.splits import SplitRouting
from ringleader.sim.runner import SECOND, Settings, run
from ringleader.sim.scenarios.cluster.computer import Computer
from ringleader.sim.scenarios.cluster.faults import FAILED_US, fail_replica, repeat
from ringleader.sim.scenarios.cluster.operator import SHARDS
from ringleader.sim.scenarios.cluster.process import Process
from ringleader.sim.scenarios.cluster.scenario import ClusterScenario, OperatedCluster

#: A node forwards a pipeline without a request id only in rare states,
#: which the simulated clients do not reach. With this change, it always does.
WITHOUT_IDS: Changes = ((Router.needs_id, "return self._has_rules", "return False"),)


def settings(seed: int, **more: Any) -> Settings:
    """Four seeds in a row have both cores on both networks."""
    profile = "lan-5" if seed % 4 < 2 else "wan-3dc"
    return Settings(seed, profile, consensus="raft" if seed % 2 else "paxos", **more)


def with_databases(seed: int, faults: str = "all,databases") -> Settings:
    """Return the settings of a short run with databases in three datacenters."""
    consensus = "raft" if seed % 2 else "paxos"
    return Settings(seed, "wan-3dc", faults, 8 * SECOND, clients=3, consensus=consensus)


def _run(changes: Changes, setting: Story, seed: int) -> Outcome:
    """Run one seed with `changes` made. The story of a mutant is a scenario.

    Three simulated minutes of waiting would take long.  So a cluster counts as stuck sooner, but
    only if the same run without the changes ends in that time.
    """
    make = with_databases if "databases" in setting.faults else settings
    chosen, scenario = make(seed, faults=setting.faults), setting.story or ClusterScenario
    with patch.object(OperatedCluster, "timeout_us", 25 * SECOND):
        with patched(changes):
            failure = run(chosen, scenario=scenario).failure
        if failure and failure.number == 12 and run(chosen, scenario=scenario).failure:
            failure = None
    return (
        Outcome(seed, frozenset({str(failure.number)}), failure.text) if failure else Outcome(seed)
    )


class _Deaf(Process):
    def __init__(self, computer: Computer) -> None:
        super().__init__(computer)
        self.hears = lambda number, message: self.site.is_healed or self._hears(number, message)

    def _hears(self, number: int, message: object) -> bool:
        group = self.checker.map.groups.get(number)
        if group is None or number == MAP_GROUP or not getattr(message, "block", None):
            return True
        if (move := group.move) and move.source and move.source.node != self.name:
            return MoveStep.SWAP not in self.checker.groups[number].steps
        return not self.checker.coverage["splits"]


class Lagging(ClusterScenario):
    """From a swap on, a shard's entries reach only the source.  From a split on, nobody."""

    def __init__(self, settings: Settings) -> None:
        super().__init__(settings)
        self.site.make_process, self.site.is_calm = _Deaf, False
        self.clock.after(settings.end_us // 2, self.operator.ask, Split(SHARDS + 1))


class Failing(ClusterScenario):
    """Nothing moves.  One replica fails, and stays so for a while."""

    def play(self) -> None:
        self.site.is_calm = False
        self.operator.bootstrap(3, 3)
        self.wait(self.unfinished)
        self.clock.run(self.clock.now_us + 2 * self.site.election_us)
        self.break_replica()
        self.clock.run(self.clock.now_us + 14_000_000)
        self.site.is_healed = True
        self.finish()

    def break_replica(self) -> None:
        fail_replica(self.site, self.random, self.clock.now_us + FAILED_US)


def _has_data(message: object) -> bool:
    return bool(getattr(message, "block", None) or getattr(message, "data", None))


class _Stuck(Process):
    def __init__(self, computer: Computer) -> None:
        super().__init__(computer)
        self.hears = lambda _, message: not (self._is_stuck and _has_data(message))

    @property
    def _is_stuck(self) -> bool:
        return self.name == "n3" and self.checker.coverage["stuck"] and not self.site.is_healed


class Stuck(Failing):
    """The replicas of n3 answer heartbeats, but get no more entries or snapshots."""

    def __init__(self, settings: Settings) -> None:
        super().__init__(settings)
        self.site.make_process, self.clients.think_us = _Stuck, 400_000

    def break_replica(self) -> None:
        self.checker.coverage["stuck"] += 1


class OldOrders(ClusterScenario):
    """A replacement is cancelled, and the orders for its moves come again: first to leaders that
    remember a later epoch, then after a restart of all nodes."""

    def play(self) -> None:
        site, checker = self.site, self.checker
        site.is_calm = False
        self.operator.bootstrap(self.count, 3)
        self.wait(self.unfinished)
        checker.on_step = self._cancel
        self.operator.replace(checker.map.shards[0].nodes[0])
        self.wait(self.unfinished)
        self._repeat()
        for node in site.running():
            node.crash(0)
        self.clock.run(self.clock.now_us + 6 * site.election_us)
        self._repeat()
        self.finish()

    def _repeat(self) -> None:
        for node in self.site.running():
            for at, order in enumerate(node.orders):
                repeat(node, order, 50_000 * at)
        self.clock.run(self.clock.now_us + 3 * self.site.election_us)

    def _cancel(self, number: int, move: Move, step: MoveStep) -> None:
        if step == MoveStep.LEARN:
            self.operator.ask(Cancel(self.checker.map.groups[number].job))


class Unmounted(ClusterScenario):
    """A node starts on an empty directory, as if its disk was not mounted."""

    def play(self) -> None:
        site = self.site
        site.is_calm = False
        self.operator.bootstrap(3, 3)
        self.wait(self.unfinished)
        self.clock.run(self.clock.now_us + 2 * site.election_us)
        node, *others = self.random.sample([*site.nodes.values()], 3)
        for each in (node, *others[: self.random.randrange(3)]):
            each.crash(self.random.randrange(6 * site.election_us))
        node.wipe(keeps_directory=False)
        for _ in range(32):
            self.clock.run(self.clock.now_us + site.election_us // 4)
            own = node.process.runtime.admission.disks if node.is_serving else None
            if own and own.state == MEMBER and not own.refetch.incarnation:
                self.checker.violate(5, f"{node.id} is admitted with an empty disk")
        self.finish()


class CancelledPolicy(ClusterScenario):
    """The cluster gets other datacenters, and that job is cancelled once a database has moved."""

    def play(self) -> None:
        operator, checker = self.operator, self.checker
        self.site.is_calm = False
        operator.bootstrap(5, 3)
        operator.ask(SetPolicy(replicas={"eu": 2, "us": 1}))
        operator.ask(OpenDatabase(1))
        self.wait(self.unfinished)
        checker.on_step = self._cancel
        operator.ask(SetPolicy(replicas={"us": 2, "ap": 1}))
        self.finish()

    def _cancel(self, number: int, move: Move, step: MoveStep) -> None:
        if step == MoveStep.SWAP and number == 1 and not self.checker.coverage["cancels"]:
            self.checker.coverage["cancels"] += 1
            self.operator.ask(Cancel(self.checker.map.groups[number].job))


class LostOutsidePolicy(ClusterScenario):
    """A node loses its log while it holds a replica that a database's new policy excludes."""

    def play(self) -> None:
        site, operator = self.site, self.operator
        site.is_calm = False
        operator.bootstrap(5, 3)
        operator.ask(SetDatabase(1, replicas={"eu": 1, "us": 1, "ap": 1}))
        self.wait(self.unfinished)
        for request in (Pause(), SetDatabase(1, replicas={"eu": 2, "us": 1})):
            operator.ask(request)
            self.wait(lambda: map(str, operator.open.values()))
        (node,) = (it for it in site.nodes.values() if it.own.dc == "ap")
        node.crash(0)
        node.wipe()
        self.clock.run(self.clock.now_us + 6 * site.election_us)
        operator.ask(Resume())
        self.finish()


class RestartedMember(ClusterScenario):
    """A member of a new database restarts before it has learnt of that database."""

    def play(self) -> None:
        checker, applied = self.checker, self.checker.applied
        self.site.is_calm = False
        self.operator.bootstrap(3, 3)
        self.wait(self.unfinished)

        def restart(node: str, *change: Any) -> None:
            applied(node, *change)
            group = checker.map.databases.get(1)
            if group and group.database.boots and not checker.coverage["crashes"]:
                first, second = (it for it in self.site.nodes.values() if it.id != node)
                first.power = False
                first.crash(0)
                second.disk.hang()  # or the database would open while the first is down
                self.clock.after(3 * SECOND, lambda _: second.disk.resume())

        checker.applied = restart
        self.operator.ask(OpenDatabase(1))
        self.finish()


DATABASES = "all,databases"
_SECOND_GROUP = Mutant(
    "11", decide._Draft._open_database, "number not in self.map.databases", "True", DATABASES
)
_UNCHECKED = (cluster_map.check, "len(set(databases)) < len(databases)", "False")

# fmt: off
MUTANTS = {
    "swap-before-catching-up": Mutant(
        "1", steps.next_step, "if view.is_copying:", "if not why:\n            continue\n"
        "        if view.is_copying:"),
    "leader-removes-itself": Mutant("1", steps.next_step, "view.leader in going", "False"),
    "source-goes-first": Mutant(
        "1", steps.next_step, "voters=coming, remove", "voters=() if going else coming, remove"),
    "zones-ignored": Mutant(
        "2", goal.balanced_goals, "nodes = eligible_nodes(map)",
        "nodes = [replace(node, zone='') for node in eligible_nodes(map)]", "membership"),
    "old-coordinator-obeyed": Mutant(
        "3", MoveExecutor.execute_order, "order.epoch >= self._epochs[number]", "True", "none",
        OldOrders),
    "order-of-an-old-term": Mutant(
        "3", MoveExecutor._step, "order.term == state.term", "order.term", "none", OldOrders),
    "routed-before-the-swap": Mutant(
        "3", steps.next_step, "NextStep(MoveStep.CATCH_UP,", "NextStep(MoveStep.ROUTE,"),
    "undo-leaves-the-learner": Mutant("3", steps._undo, "if coming and", "if False and"),
    "no-limit-on-moves": Mutant("3", move_order.next_moves, "map.policy.moves", "64"),
    "delete-without-asking": Mutant(
        "4", LocalReplicas.send_notices, "self._send_notice(RemovalQuery(number, held.replica_id))",
        "self.remove(RemovalConfirmed(number, held.replica_id))"),
    "only-the-first-removal-changes-the-key": Mutant(
        "9", admin_key.after_removals, "old.nodes.keys() - new.nodes.keys() or ", "", "membership"),
    "replica-id-reused": Mutant(
        "5", ClusterMap.with_new_move, ", next_replica_id=replica_id", ""),
    "empty-disk-believes-the-map": Mutant(
        "5", LocalReplicas.send_notices, "self._send_notice(ReplicaLost(number, replica_id))",
        "self.hold(number, replica_id)", "loss"),
    "survivor-waits-for-the-lost": Mutant(
        "12", MoveExecutor.write_off, "core.write_off(name)", "pass", "loss,membership"),
    "paxos-move-ends-before-the-new-voters-know": Mutant(
        "1", leader._is_settled, "or core.terms_stay", "or True", "none", Lagging),
    "paxos-refuses-writes-during-a-change": Mutant(
        "7", Replica.is_backpressured.fget, "core.terms_stay or", "True or", "membership"),
    "log-not-dropped": Mutant(
        "12", LocalReplicas._drop, "self.host.drop_replica(number, dropped)", "dropped()", "none"),
    "removal-waits-for-a-hung-disk": Mutant(
        "12", reconcile._remove_if_empty, "cleared and is_deleting", "cleared", "none", HungDisk()),
    "idle-leader-with-a-hung-disk-stays": Mutant(
        "12", MoveExecutor.update_leadership, " or blocks_move", "", "none",
        HungDisk(is_idle=True)),
    "split-ends-before-the-child-is-saved": Mutant(
        "12", split.advance, "child_statuses(child, reports)",
        "[True] * len(child.replicas)", "none",
        Lagging),
    "a-copy-dials-its-original": Mutant(
        "3", relocation.peers_to_await, "[] if name in stayed else stayed", "[]", "crash"),
    "the-map-of-a-copy-is-taken": Mutant(
        "3", relocation.conflicting_peers, "if is_connected(name)", "if False", "crash"),
    "old-slots-after-a-split": Mutant(
        "6", SplitRouting.switch, "self.shard_of_slot[:], ", "_, ", "membership"),
    "refused-pipeline-retried-backwards": replace(Mutant(
        "13", PendingPipeline._single, "self.order + at", "self.order - at",
        "all,pipelines"), baseline=WITHOUT_IDS),
    "lost-pipeline-retried": replace(Mutant(
        "13 15", PendingPipeline.settle, "range(count), response)",
        "range(count), PeerResponse(0, 'refused'))", "all,pipelines"), baseline=WITHOUT_IDS),
    "lost-shared-gets-find-nothing": Mutant(
        "13", shared_gets._values, "[False] * count", "[None] * count"),
    "healthy-with-a-failed-replica": Mutant(
        "8", verdict.node_problems, "if is_own or not found:", "if False:", "none", Failing),
    "stop-relies-on-a-replica-that-is-behind": Mutant(
        "8", inspector._behind, "or now_s - since_s >= BEHIND_S", "", "none", Stuck),
    "stop-counts-nodes-and-not-replicas": Mutant(
        "8", verdict._assess_group, "if name not in reasons]", "if name in faults]", "none",
        Failing),
    "each-first-use-makes-a-group": replace(
        _SECOND_GROUP, changes=(*_SECOND_GROUP.changes, _UNCHECKED)),
    "database-ignores-its-replicas": Mutant(
        "11", ClusterMap._requested, "self.own_policy(number).replicas or ", "", DATABASES),
    "database-ignores-its-leaders": Mutant(
        "12", ClusterMap.leaders_of, "self.own_policy(number).leaders", "None", DATABASES),
    # The map refuses that move, so the database is never repaired.
    "database-rebuilt-outside-its-policy": Mutant(
        "12", coordinator._is_rebuilt, "not group.database or", "True or", "databases",
        LostOutsidePolicy),
    "cancel-leaves-a-database-outside-its-policy": Mutant(
        "12", reconcile._return_to_policies, "only=astray", "only=[]", "databases",
        CancelledPolicy),
    "database-waits-for-a-restarted-member": Mutant(
        "12", opening.advance, "if has_restarted or ", "if ", "databases", RestartedMember),
    "database-begins-again-with-its-old-ids": Mutant(
        "5", opening._begun_again, "enumerate(names, first)", "enumerate(names, 1)", DATABASES),
    "database-starts-on-any-empty-disk": Mutant(
        "5", LocalReplicas._follow_databases,
        "database.boots.get(self.host.name) == self._boot", "own in group.replicas",
        "loss,databases"),
    "databases-share-a-group": Mutant(
        "13 15", Router.use_map, "update(shard_of_database or {})",
        "update({n: min(shard_of_database.values()) for n in shard_of_database})", DATABASES),
    "new-directory-votes-without-asking": Mutant(
        "5", VoterAdmission._may_be_admitted, "is_new and not self._vote_blockers()", "is_new",
        "none", Unmounted),
    "unreached-peers-confirm-a-new-disk": Mutant(
        "5", Disks.vote_blockers, "away.append(name)", "members.add(name)", "none", Unmounted),
    "a-majority-of-empty-volumes-bootstraps": Mutant(
        "5", Disks.vote_blockers, "if self.is_new:", "if True:", "none", EmptyVolumes),
    "earlier-replicas-outlive-a-takeover": Mutant(
        "20", LocalReplicas.use, "self.drivers.pop(number).close()", "pass", "none", LostMajority),
    "takeover-does-not-wait-for-the-others": Mutant(
        "20", LocalReplicas.take_over, "it in reports and reports[it].saved >= epoch", "True",
        "none", LostMajority),
    "only-inodes-show-an-image": Mutant(
        "15", CounterExchange.on_hello, "= is_mine and ", "= False and ", "none", OneImage),
    "a-counter-rises-only-on-connecting": Mutant(
        "15 25", CounterExchange.poll, " or (is_due and risen_at != batch_count)", "", "none",
        OneImage),
    "an-image-adopts-no-number": Mutant(
        "12", CounterExchange._adopt, "if self._on_behind(peer):", "if not self._on_behind(peer):",
        "none", AllImages),
    "a-vote-is-not-recorded": Mutant(
        "26", CounterExchange._note_vote, "if not self._watches_votes or ", "if True or ", "none",
        LateWitness),
    "a-missed-refetch-leaves-its-alarm": Mutant(
        "26", CounterExchange._compare_histories, "theirs.has_refetched or ", "", "none",
        LateWitnessOfFive),
    "shards-start-before-the-first-map": Mutant(
        "20", LocalReplicas._begin, "if is_early or ", "if ", "none", Founding()),
    "a-new-node-records-disks": Mutant(
        "10", Disks.record_hello, "if self.state == NEW:\n", "self._see(peer, about)\n"
        "        if self.state == NEW:\n", "none", Founding()),
    "discovery-loses-the-places-of-peers": Mutant(
        "20", ClusterWait._bootstrap, "nodes[peer.name] = next(", "next(", "none",
        Founding(is_from_environment=True)),
    "the-first-map-forgets-the-replicas": Mutant(
        "12 14", LocalReplicas.hold_first, "{**replicas, **self.held}", "{**replicas}", "none",
        OldDirectories),
    "a-broken-link-waits-for-its-timeout": Mutant(
        "21", Detours._is_broken, "back = peer.incoming", "return False", "none", BrokenLinks()),
    "a-switch-sends-nothing-again": Mutant(
        "21", Outbox.attach, "for frames in again:", "for frames in ():", "none", BrokenLinks()),
    "a-request-that-is-sent-again-runs-again": replace(Mutant(
        "15 13", Switching.use, "0 if old is None else self._calls.last_id", "0", "none",
        BrokenLinks(is_one_way=True)), baseline=WITHOUT_IDS),
    "a-detour-ignores-confinement": Mutant(
        "22", ClusterMap.confined, "isinstance(replicas, dict)", "False", "databases",
        BrokenLinks("datacenters")),
}
# fmt: on
TABLE = Table(MUTANTS, _run, 150, __file__)


if __name__ == "__main__":
    sys.exit(main())
