"""Mistakes in the lock service, put in one by one: the simulator must find each.

tests/support/mutants.py describes the command line.

A mistake replaces a text that occurs once in a function.  Only the rule that it is about counts as
finding it.  Odd seeds run on Raft, even ones on Multi-Paxos.
"""

import re
import sys
from dataclasses import replace
from random import Random
from typing import Any
from unittest.mock import patch

from support.injection import Changes, patched
from support.mutants import Outcome, Story, Table, main
from support.mutants import in_function as Mutant

from ringleader.errors import InvariantViolation
from ringleader.locks.protocol import session as library
from ringleader.locks.protocol.lock import Claim
from ringleader.services.locks import holders, reads
from ringleader.services.locks.caches import Caches
from ringleader.services.locks.cell import Cell
from ringleader.services.locks.commands import Checkpoint
from ringleader.services.locks.connection import ClientConnection
from ringleader.services.locks.deadlines import Deadlines
from ringleader.services.locks.forwarder import Forwarder
from ringleader.services.locks.machine import CellStateMachine
from ringleader.services.locks.pings import Pings
from ringleader.services.locks.stream import FrameStream
from ringleader.services.locks.tracker import SessionTracker
from ringleader.sim.cluster import Cluster
from ringleader.sim.family import family
from ringleader.sim.profiles import FAULTS, PROFILES
from ringleader.sim.runner import SECOND, Settings, run
from ringleader.sim.scenarios.locks.scenario import CellScenario
from ringleader.sim.scenarios.locks.session import ModelSession

#: Invariants that find a mistake without a rule of `sim.scenarios.locks.oracle.RULES`.
MIRROR, LIVENESS, HISTORY = "5", "12", "13"


def settings(seed: int, **more: Any) -> Settings:
    usual = {"profile": "lan-3", "duration_us": 4 * SECOND, "clients": 4}
    return Settings(seed, consensus="raft" if seed % 2 else "paxos", **usual | more)


def running(seed: int, nodes: int) -> Cluster:
    lan, faults, consensus = PROFILES["lan-3"], FAULTS["none"], settings(seed).consensus
    cluster = Cluster(lan, faults, seed, consensus=consensus, scenario=CellScenario(), nodes=nodes)
    cluster.clock.run(SECOND)
    return cluster


def hang_the_disk(seed: int) -> Cluster:
    """The disk of a sole replica never completes a write again."""
    cluster = running(seed, 1)
    with patch.object(type(cluster.nodes[1].storage.inner), "write"):
        cluster.clock.run(15 * SECOND)
    return cluster


def interrupted(seed: int, every_s: int, nodes: int = 3) -> Cluster:
    """Two clients with a timeout of 10 s, whose leader stalls or changes every few seconds."""
    lan, faults, consensus = PROFILES["lan-3"], FAULTS["none"], settings(seed).consensus
    cluster = Cluster(
        lan,
        faults,
        seed,
        consensus=consensus,
        scenario=CellScenario(),
        clients=2,
        nodes=nodes,
        duration_us=60 * SECOND,
    )
    for client in cluster.workload.world.sessions:
        client.timeout_ms = 10_000
    for second in range(every_s, 60, every_s):
        cluster.clock.at(second * SECOND, cluster.workload.stall_leader, Random(seed + second))
    return cluster


def kill_a_holder(seed: int, every_s: int = 3, nodes: int = 3) -> float:
    """A holder falls silent for good.  Returns for how many seconds it keeps its lock."""
    cluster = interrupted(seed, every_s, nodes)
    clock, workload = cluster.clock, cluster.workload
    while not workload.service.believed:
        clock.run(clock.now_us + 1000)
    holder, (_, session) = next(iter(workload.service.believed.items()))
    holder.session.hangs_until_us, began_us = 100 * SECOND, clock.now_us
    while session not in workload.oracle.expired and clock.now_us < 50 * SECOND:
        clock.run(clock.now_us + SECOND // 10)
    return (clock.now_us - began_us) / SECOND


def kill_alone(seed: int) -> float:
    """The same with a sole replica, whose stalls cause no election."""
    return kill_a_holder(seed, nodes=1)


def cut_off_the_leader(seed: int) -> None:
    """It goes on believing that it leads, while the others elect another one."""
    lan, faults, consensus = PROFILES["lan-3"], FAULTS["none"], settings(seed).consensus
    config = family(consensus).draw_config(lan, faults, Random(seed))
    config = replace(config, check_quorum=False, lease=False)
    scenario = CellScenario(["S7"])
    cluster = Cluster(lan, faults, seed, consensus=consensus, scenario=scenario, config=config)
    cluster.clock.run(SECOND)
    cluster.network.isolate(cluster.leader().id)
    cluster.clock.run(4 * SECOND)


def slow_down_a_follower(seed: int) -> None:
    """It falls behind by more than `cache_ms`, and keeps its clients."""
    lan, faults, consensus = PROFILES["lan-3"], FAULTS["none"], settings(seed).consensus
    cluster = Cluster(
        lan, faults, seed, consensus=consensus, scenario=CellScenario(["cache"]), clients=4
    )
    cluster.clock.run(SECOND)
    follower = next(each for each in cluster.nodes if each != cluster.leader().id)
    cluster.workload.world.replicas[follower].lag_us = SECOND, 4 * SECOND
    cluster.clock.run(4 * SECOND)


def stall_for_long(seed: int) -> None:
    """A sole replica stands still for longer than all timeouts."""
    cluster = running(seed, 1)
    cluster.workload.world.replicas[1].pause(3 * SECOND)
    cluster.clock.run(5 * SECOND)


def ping_once_more(seed: int) -> None:
    """An overdue client pings and dies.  The leader crashes before its next checkpoint."""
    cluster = interrupted(seed, 100)
    clock, client = cluster.clock, cluster.workload.world.sessions[0]
    clock.run(SECOND)
    client.hangs_until_us = 6 * SECOND
    clock.run(6 * SECOND - 1)
    leader = cluster.leader()
    group = cluster.workload.world.replicas[leader.id].group
    passes, group.passes = group.passes, lambda it: passes(it) and type(it) is not Checkpoint
    clock.run(6 * SECOND + SECOND // 2)
    client.hangs_until_us = 100 * SECOND
    cluster.crash(leader, SECOND)
    clock.run(18 * SECOND)


def with_the_library(seed: int) -> Cluster:
    """A sound cell.  Two of its six clients run the real client library, and often misbehave."""
    lan, faults, consensus = PROFILES["lan-3"], FAULTS["none"], settings(seed).consensus
    cluster = Cluster(
        lan,
        faults,
        seed,
        consensus=consensus,
        scenario=CellScenario(),
        clients=6,
        duration_us=4 * SECOND,
    )
    for client in cluster.workload.clients[4:]:
        client.fault_rate = 0.5
    cluster.clock.run(4 * SECOND)
    return cluster


def _run(changes: Changes, setting: Story, seed: int) -> Outcome:
    """Run one seed of the simulator, or of a story, with `changes` made."""
    with patched(changes):
        if setting.story is not None:
            try:
                setting.story(seed)
            except InvariantViolation as violation:
                return _failed(seed, violation.number, str(violation))
            return Outcome(seed)
        chosen = settings(seed, faults=setting.faults)
        failure = run(chosen, scenario=CellScenario(setting.rules)).failure
    return _failed(seed, failure.number, failure.text) if failure else Outcome(seed)


def _failed(seed: int, invariant: int, text: str) -> Outcome:
    return Outcome(seed, frozenset({str(invariant), *re.findall(r"rule (\S+):", text)}), text)


_UNCERTAIN = (
    SessionTracker.on_heartbeat,
    "self.group.when_current(partial(self._confirm, node, heartbeat))",
    "self._confirm(node, heartbeat)",
)
_BEHIND = Forwarder.complete_rounds, "answer.zxid > self.machine.tree.zxid", "False"

# fmt: off
MUTANTS = {
    "older-by-name": Mutant("holders", holders.holders, "nodes[claim].czxid", "claim.name"),
    "check-on-own-replica": Mutant("sequencer", reads.needs_sync, " or claims.HELD in frame", ""),
    "claim-stays": Mutant(
        "remains", CellStateMachine._end, "self.tree.remove(path)",
        "self.tree.nodes[paths.split(path)[0]].delay_ms or self.tree.remove(path)"),
    "no-placeholder": Mutant(
        "delay", CellStateMachine._expire, "holders.delay_locks(self.tree, session.id)", "pass"),
    "half-the-delay": Mutant(
        "delay", SessionTracker._find_delays, "ttl_ms / 1000", "ttl_ms / 2000"),
    "ephemeral-after-the-end": Mutant(
        "remains", CellStateMachine._write, "self.attached.get(write.attachment)",
        "self.attached.get(write.attachment)\n"
        "        old = vars(self).setdefault('old', {}).setdefault(write.attachment, session)\n"
        "        if old and old.id not in self.sessions: session = old"),
    "attach-compares-nothing": Mutant(
        "S1", CellStateMachine._attach, "session.attachment == command.replaces", "True"),
    "expired-says-a-late-replica": Mutant(
        "S1", ClientConnection._read_connect_request,
        "0 < self.session < 2 * SESSION_BASE", "known"),
    "write-skips-a-gap": Mutant(
        "S2", CellStateMachine._write, "!= session.written + 1", "<= session.written"),
    "write-runs-twice": Mutant(
        "S2", CellStateMachine._write, "!= session.written + 1", "> session.written + 1"),
    "pong-from-behind": Mutant("S3", *_BEHIND),
    "confirm-without-lease": Mutant("S4", *_UNCERTAIN, "network"),
    "expire-ignores-term": Mutant(
        MIRROR, CellStateMachine._expire, " and command.term == self.term", ""),
    "expire-ignores-attachment": Mutant(
        "S4", CellStateMachine._expire, "self.attached.get(command.attachment)",
        "self.attached.get(at := command.attachment) or self.sessions.get(SESSION_BASE + at)"),
    "expire-at-a-third": Mutant("belief", Deadlines._start, "/ 1000", "/ 3000"),
    "confirm-a-recorded-deadline": Mutant(
        "S4", Deadlines.renew, "return not (", "return True or (", "none", ping_once_more),
    "outage-counts": Mutant(
        "expiry", Deadlines.advance, "passed_s > self._stall_s", "False", "none", stall_for_long),
    "stall-starts-timeouts-again": Mutant(
        "expiry", Deadlines.advance, "        if self.pending and now_s",
        "        if passed_s > self._stall_s: self._until_s.clear(); self._overdue_s.clear()\n"
        "        if self.pending and now_s", "none", kill_alone),
    "election-starts-timeouts-again": Mutant(
        "expiry", Deadlines.__init__, "is not None:", "and False:", "none", kill_a_holder),
    "uptime-is-not-recorded": Mutant(
        "expiry", Deadlines.checkpoint, " or (known and is_old)", "", "none", kill_a_holder),
    "restore-forgets-deadlines": Mutant(
        MIRROR, CellStateMachine.restoring, "new.recorded.deadlines |= deadlines", "pass"),
    "let-go-at-whole-timeout": Mutant(
        "S5", Pings.confirm, " * _SILENT - 2 * CELL_HEARTBEAT_S", ""),
    "silent-clients-stay": Mutant(
        "S5", Cell._close_due, 'each.close("no confirmed news")', "pass"),
    "replies-first": Mutant(
        "S6", Cell.on_write, "if self.watches.by_path:",
        "writer = writer and writer.on_write(code, body, hold)\n        if self.watches.by_path:"),
    "reply-overtakes-ping": Mutant(
        "S6", ClientConnection._start, "request.pings > self.pings.confirmed", "False"),
    "restore-keeps-clients": Mutant(
        "S6", Cell.on_restore, 'self.close_all("replica was behind")', "pass"),
    "sync-without-lease": Mutant("S7", *_UNCERTAIN, "none", cut_off_the_leader),
    "sync-by-old-round": Mutant(
        "S7", ClientConnection._start, "request.round > self._synced", "self._synced < 0"),
    "sync-does-nothing": Mutant(HISTORY, reads.needs_sync, "op == Op.SYNC or ", "", "network"),
    "write-waits-for-ever": Mutant(
        "S8", Forwarder.poll, "> self.settings.request_timeout_s", "> 1e9", "none", hang_the_disk),
    "C1-restore-forgets-caches": Mutant(
        "cache", CellStateMachine._load, "in session.caches", "in ()"),
    "C2-one-path-only": Mutant(
        "cache", ClientConnection.invalidate, "in changes", "in changes[:1]"),
    "C2-old-confirmation-counts": Mutant("cache", Caches.is_over, ">= hold.zxid", "> 0"),
    "C3-no-hold": Mutant("cache", FrameStream.write, "caches.is_over(hold)", "True"),
    "C3-half-the-hold": Mutant("cache", Caches.hold, "/ 1000", "/ 2000"),
    "C4-pong-from-behind": Mutant("cache", *_BEHIND, "none", slow_down_a_follower),
    "C4-client-trusts-too-long": Mutant("cache", ModelSession.read_cache, "* 900", "* 1800"),
    "C5-invalidation-with-old-zxid": Mutant(
        "cache", ClientConnection.invalidate, "tree.zxid", "tree.zxid - 1"),
    "C5-client-caches-overtaken": Mutant(
        "cache", ModelSession._on_read, "zxid < it.invalidated", "False"),
    "lost-waits-for-a-server": Mutant(
        "lost", library.Session.check_clock, "self.now() >= self.lost_at", "False",
        story=with_the_library),
    "release-does-not-wait": Mutant(
        "release", Claim.release, "session.wait(self._answered, limit_s)", "()",
        story=with_the_library),
    "timeout-waits-for-a-connected-server": Mutant(
        "timeout", library.Session.ask, "min(until_s,", "min(until_s + 99 * self.is_attached,",
        story=with_the_library),
    "cancelled-claim-stays": Mutant(
        "cancel", Claim.acquire, "self.withdraw()", "pass", story=with_the_library),
    "claim-under-way-stays": Mutant(
        "cancel", Claim.withdraw, "session.send(calls.sync(), listing)", "pass",
        story=with_the_library),
    "restore-forgets-term": Mutant(MIRROR, CellStateMachine.restoring, "= saved_term", "= 0"),
    "open-before-the-bounds": Mutant(MIRROR, Cell.receive, "if self.machine.term:", "if True:"),
    # With all faults, a run ends with a new leader, which gets everything again.
    "never-sent-again": Mutant(
        LIVENESS, Forwarder.poll, "self.outbox += pending.commands", "pass", "network"),
    "due-znodes-stay": Mutant(LIVENESS, SessionTracker._reaps, "list(tree.timed)", "[]"),
}
# fmt: on
TABLE = Table(MUTANTS, _run, 200, __file__)


if __name__ == "__main__":
    sys.exit(main())
