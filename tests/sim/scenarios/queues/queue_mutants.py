"""Mistakes in the chain, in request ids, in scripts and in blocking pops, put in one by one.

The simulator must find each. tests/support/mutants.py describes the command line.
"""

import sys
from dataclasses import replace
from functools import partial
from typing import Any
from unittest import mock

from support.injection import Changes, patched
from support.mutants import Outcome, Story, Table, main
from support.mutants import in_function as Mutant

from ringleader.runtime.config.cluster import Limits
from ringleader.runtime.groups.replica import Replica
from ringleader.runtime.groups.routing import PENDING
from ringleader.runtime.groups.sessions import Session
from ringleader.runtime.routing import abandoning
from ringleader.runtime.routing.requests import Requests, _Session
from ringleader.services.store.machine.records import Records
from ringleader.services.store.machine.store import Store
from ringleader.services.store.machine.trial import Trial
from ringleader.services.store.redis.blocked import BlockedCommand, BlockedCommands
from ringleader.services.store.redis.disconnects import is_unexecuted
from ringleader.services.store.redis.peer_watch import PeerWatch
from ringleader.services.store.redis.receipts import Receipts
from ringleader.services.store.redis.redelivery import Redelivery
from ringleader.services.store.service import StoreService
from ringleader.sim.nemesis import Decision
from ringleader.sim.runner import SECOND, Settings, run
from ringleader.sim.scenarios.cluster import operator
from ringleader.sim.scenarios.cluster.computer import Computer
from ringleader.sim.scenarios.cluster.process import Process
from ringleader.sim.scenarios.queues.calls import POPS, Kind, QueueCall
from ringleader.sim.scenarios.queues.clients import QUEUES, QueueConnection
from ringleader.sim.scenarios.queues.redelivery import check_redelivery
from ringleader.sim.scenarios.queues.retries import RetryScenario
from ringleader.sim.scenarios.queues.scenario import (
    DraftScenario,
    QueueScenario,
    RedeliveryScenario,
)

FAULTS = "failovers"


def settings(seed: int, faults: str = FAULTS) -> Settings:
    """Return the settings of a short run. Odd seeds use Raft, and even ones Multi-Paxos."""
    consensus = "raft" if seed % 2 else "paxos"
    return Settings(seed, "lan-3", faults, 3 * SECOND, clients=2, consensus=consensus)


def _run(changes: Changes, setting: Story, seed: int) -> Outcome:
    """Run one seed with `changes` made."""
    with patched(changes):
        scenario = setting.story or QueueScenario
        failure = run(settings(seed, setting.faults), scenario=scenario).failure
    return (
        Outcome(seed, frozenset({str(failure.number)}), failure.text) if failure else Outcome(seed)
    )


class CutOff(QueueScenario):
    """The first node that pushes an element back reaches no peer for longer than its timeout."""

    def __init__(self, settings: Settings) -> None:
        super().__init__(replace(settings, duration_us=7 * SECOND))
        self._make, self.site.make_process = self.site.make_process, self._process

    def _process(self, node: Computer) -> Process:
        process = self._make(node)
        start, coverage = process.start, self.checker.coverage

        def cut_off(push_back: Any, *args: Any) -> None:
            if not coverage["cut off"] and not self.site.is_healed:
                coverage["cut off"] += 1
                self.nemesis.isolate(node.id, 4 * SECOND)
                node.host.break_connections(0)
            push_back(*args)

        def started() -> Any:
            blocking = process.state.blocking
            blocking.push_back = partial(cut_off, blocking.push_back)
            return start()

        process.start = started
        return process


class Unconfirmed(RedeliveryScenario):
    """A node crashes before it confirms a delivery, and so do all before the element returns."""

    def __init__(self, settings: Settings) -> None:
        super().__init__(replace(settings, only=(), clients=8))
        self.timeout_us = 30 * SECOND
        self.clock.after(0, self._look)

    def _look(self, _: object) -> None:
        for node in self.site.running():
            if self.clients.calls and node.process.state.blocking.redelivery.unsettled:
                node.crash(SECOND)
                for each in self.site.nodes.values():
                    self.clock.after(4 * SECOND, each.crash, 0)
                return
        self.clock.after(SECOND // 20, self._look)

    def _check_calls(self, history: Any, calls: Any) -> None:
        if history.queue.database:
            check_redelivery(history, calls, has_faults=True)
            if not history.returns:
                self.checker.violate(17, "an element whose delivery nobody confirmed stays away")


class Recording(RedeliveryScenario):
    """A worker pops through one node, and would record its job through another, as Celery does.

    That node fails just after the reply, or is cut off. Unless the worker `keeps_job`, it then
    drops the job and closes its connection, so the element must return. Otherwise it must not.
    """

    is_cut, keeps_job = False, False

    def __init__(self, settings: Settings) -> None:
        super().__init__(replace(settings, only=(), clients=1))
        self._pop: QueueCall | None = None
        self.clock.after(0, self._look)

    def _look(self, worker: QueueConnection | None) -> None:
        pop = worker.calls[-1] if worker and worker.calls else None
        if worker and pop and pop.is_ok and pop.reply:
            self._pop = pop
            self._strike(worker)
            return
        if self.clients.calls and not (worker and worker.unanswered):
            worker = self.clients.connect(self.clients.nodes()[0], self.clients.random, QUEUES[0])
            worker.node.later(
                0, worker.send, [Kind.BLOCKING_POP, Kind.PUSH, Kind.BLOCKING_POP], 0.001
            )
        self.clock.after(SECOND // 20, self._look, worker)

    def _strike(self, worker: QueueConnection) -> None:
        """Spare the leader, whose failure would keep any confirmation from committing."""
        router = worker.process.runtime.router
        leader = router.leaders.reachable_leader(router.shard_of_database[1])
        other = next(it for it in self.site.running() if it.id not in (worker.node.id, leader))
        if self.is_cut:
            self.nemesis.isolate(other.id, 3 * SECOND)
        else:
            other.crash(3 * SECOND)
        if not self.keeps_job:
            worker.node.later(5 * SECOND // 2, worker.close)

    def _check_calls(self, history: Any, calls: Any) -> None:
        if history.queue.database:
            check_redelivery(history, calls, has_faults=True)
            assert self._pop is not None
            returned = {history.states[at][0] for at in history.returns}
            if (self._pop.reply[1] in returned) == self.keeps_job:
                fate = "returns" if self.keeps_job else "stays away"
                self.checker.violate(17, f"the element of {self._pop} {fate}")


class RecordingCutOff(Recording):
    is_cut = True


class LongJob(Recording):
    keeps_job = True


class Ordinary(RedeliveryScenario):
    """Clients with one plain URL use the leader of database 1, and nodes have their default
    patience. There are no other clients, and no faults but those of `_play`."""

    def __init__(self, settings: Settings) -> None:
        super().__init__(replace(settings, only=(), duration_us=12 * SECOND))
        self.clients.start = lambda count: self.clock.after(SECOND, self._begin)

    def play(self) -> None:
        with mock.patch.object(operator, "COMMAND_TIMEOUT_S", Limits().patience_ms / 1000):
            super().play()

    def _begin(self, _: object) -> None:
        self.own = self.site.nodes[self.checker.leader(self.checker.map.databases[1].number)]
        self.others = [it for it in self.site.running() if it is not self.own]
        self._play()

    def _play(self) -> None:
        raise NotImplementedError

    def _connect(self, node: Computer | None = None) -> QueueConnection:
        return self.clients.connect(node or self.own, self.random, QUEUES[0])

    def _send(self, delay_s: float, kind: Kind, *, resets: bool = False) -> QueueConnection:
        """Let a client connect for one call."""
        connection = self._connect()
        connection.is_short_lived, connection.resets = True, resets
        self.own.later(round(delay_s * SECOND), connection.send, [kind], 10)
        return connection

    def _check_calls(self, history: Any, calls: Any) -> None:
        if history.queue.database:
            check_redelivery(history, calls, has_faults=False)


class Crowd(Ordinary):
    """Each client connects for one pop, while another node with clients crashes."""

    def _play(self) -> None:
        other = self.others[0]
        other.later(0, self._connect(other).send, [Kind.READ], 0)
        self.clock.after(2 * SECOND, other.crash, 5 * SECOND)
        for number in range(20):
            self._send(number / 4, Kind.PUSH)
            self._send(number / 4 + 0.1, POPS[number % 2])


class Resetting(Ordinary):
    """A client waits for seconds, reads its element, and closes with a reset."""

    def _play(self) -> None:
        self._send(0, Kind.BLOCKING_POP, resets=True)
        self._send(3, Kind.PUSH)


class StalledDisks(Ordinary):
    """All disks stall for 6 s. A client sends its push again after 5 s, as redis-py does."""

    def _play(self) -> None:
        self._send(0, Kind.PUSH)
        for node in self.site.running():
            self.clock.after(SECOND, lambda disk: disk.hang(), node.disk)
            self.clock.after(7 * SECOND, lambda disk: disk.resume(), node.disk)
        self.own.later(6_100_000, self._time_out, self._send(1.1, Kind.PUSH))

    def _time_out(self, connection: QueueConnection) -> None:
        (call,) = connection.calls
        if call.reply is PENDING:
            connection.close()
            self._connect().write([(replace(call), call.commands(0))])


class Outage(Ordinary):
    """The majority is gone for 6 s, while a client claims a job in a transaction. After a closed
    connection it would claim again, and take the reply 0 for the success of another client."""

    def _play(self) -> None:
        self._send(0, Kind.PUSH)
        self.clock.after(SECOND, lambda _: self.nemesis.isolate(self.own.id, 6 * SECOND))
        self.own.later(SECOND + 1000, self._claim)

    def _claim(self) -> None:
        self._call = QueueCall(b"claim", self.own.id, self.clock.now_us, Kind.READ, QUEUES[0])
        commands = "MULTI", "SADD claimed job", "EXEC"
        self._connect().write([(self._call, [it.encode().split() for it in commands])])

    def check(self) -> None:
        if self._call.reply is PENDING:
            self.checker.violate(15, "a claim that may take effect gets no error, and is repeated")


class Peak(RetryScenario):
    """The run lasts for the whole overload."""

    def __init__(self, settings: Settings) -> None:
        super().__init__(replace(settings, duration_us=6 * SECOND))


class Splitting(QueueScenario):
    """The only fault is a split that overtakes requests.  Most runs end before theirs is due."""

    def __init__(self, settings: Settings) -> None:
        super().__init__(replace(settings, only=()))
        start = self.clients.start

        def split(count: int) -> None:
            start(count)
            self.nemesis._reshape(Decision(0, 0, "reshape", 0), self.random)

        self.clients.start = split


#: A request that runs twice pushes its element again, or pops one that no client gets.
TWICE = "15 17"

# fmt: off
MUTANTS = {
    "chain-not-checked": Mutant(
        "16", Store._is_next, "self.last_batch == (link[:ID_BYTES] or NO_BATCH)", "True", FAULTS),
    "chain-not-in-snapshots": Mutant(
        "6", Store.cut, "self.state().copy()",
        "(state := self.state().copy(), state.parts.pop(CHAIN_PART, None))[0]", FAULTS),
    "record-not-looked-up": Mutant(
        TWICE, Records.begin, "session.results.get(number)", "None", FAULTS),
    "records-not-in-snapshots": Mutant(
        "6", Store.cut, "self.state().copy()",
        "(state := self.state().copy(), state.parts.pop(RECORDS_PART, None))[0]", FAULTS),
    "followers-record-nothing": Mutant(
        f"6 {TWICE}", Store._running_request,
        "self.records.keep(args[1], self.now, (yield from recording(replies, is_pop)))",
        "self.answering and self.records.keep(args[1], self.now, pack(replies))", FAULTS),
    "number-below-the-watermark-runs": Mutant(
        TWICE, Session.may_apply, "not watermark <= number <", "not number <", FAULTS),
    "watermark-passes-a-request-in-flight": Mutant(
        "17", _Session.watermark.fget, "next(iter(self.unsettled), self.last + 1)",
        "self.last", FAULTS),
    "unknown-outcome-moves-to-a-new-session": Mutant(
        TWICE, Requests._refused, "request.is_unknown or error is",
        "(request.is_unknown and error != request_ids.NO_SESSION) or error is", FAULTS),
    "refused-repeat-counts-as-not-executed": Mutant(
        TWICE, Requests._refused, "self._fail(request, UNCERTAIN)", "self._fail(request, error)",
        FAULTS),
    "request-not-repeated": Mutant(
        "17", Requests._repeats, "if is_overdue or all(", "if True or all(", FAULTS),
    "split-is-checked-before-the-record": Mutant(
        TWICE, Records.begin, "if record is not None:",
        "if record is not None and routed_by == generation:", FAULTS, Splitting),
    "request-runs-on-the-old-shard": Mutant(
        "6 13", Records.begin, "None if routed_by == generation else SPLIT", "None", FAULTS,
        Splitting),
    "split-forgets-the-records": Mutant(
        TWICE, Store._splitting, "self._set_state(state)",
        "self._set_state(state)\n"
        "            for it in self.records._table._sessions.values(): it.results.clear()", FAULTS,
        Splitting),
    "later-commands-pass-a-request": Mutant(
        "13", Requests.hold, "if origin.held is not None:",
        "if origin.held == []:\n            origin = Origin(0.0)\n"
        "        if origin.held is not None:", FAULTS),
    "copy-lacks-the-batches-in-flight": Mutant(
        "13 16", Trial._catching_up, "for index, entry in chain.in_flight():",
        "copy.last_batch = chain.last_id\n        for index, entry in ():", FAULTS),
    "copy-skips-ordinary-commands": Mutant(
        "13 16", Trial.rewriting,
        "yield from _running(copy, logged[tried_count:])\n        copy.keys.hide_ms",
        "pass\n        copy.keys.hide_ms", FAULTS),
    "copy-runs-a-recorded-script": Mutant(
        "13 14 16", Trial._request, "copy.generation) is not None:",
        "copy.generation).__class__ is ReplyError:", FAULTS),
    "stopped-script-stays-on-the-copy": Mutant(
        "13 16", Trial._script, "yield from before.rolling_back()", "pass", FAULTS),
    "draft-runs-on-the-store": Mutant(
        "6 13 14 16 17", Store.draft_copy, ".counted_copy()", "", FAULTS, DraftScenario),
    "draft-not-in-snapshots": Mutant(
        "6 13 14 16 17", Store.cut, "self.state().copy()",
        "(state := self.state().copy(), state.parts.pop(DRAFT_PART, None))[0]", FAULTS,
        DraftScenario),
    "element-not-pushed-back": Mutant(
        "17", BlockedCommand.abandon, "if unsent.__class__ is list and", "if False and", FAULTS),
    "pop-of-a-closed-client-not-repeated": Mutant(
        "17", Requests._repeats, "if request.on_overdue is None:", "if True:", FAULTS),
    "refused-push-back-not-repeated": Mutant(
        "17", BlockedCommands._pushing_back,
        "refusal_kind(later.reply) is not RefusalKind.NOT_APPLIED", "True", FAULTS, CutOff),
    "timeout-without-a-read": Mutant(
        "13", BlockedCommand._begin_round, "left_s <= 0 and not self._unseen", "left_s <= 0",
        FAULTS),
    "unwritten-reply-is-confirmed": Mutant(
        "17", Redelivery._verdict, "if not receipts.has_arrived(receipt):",
        "if not receipts.has_arrived(receipt):\n            return True\n        if False:", FAULTS,
        RedeliveryScenario),
    "failure-of-another-node-is-ignored": Mutant(
        "17", PeerWatch.poll, "self.failed_s = now_s", "pass", FAULTS, Recording),
    "silent-node-is-not-awaited": Mutant(
        "17", Redelivery._verdict, "min(committed_s, heard_s)", "committed_s",
        FAULTS, RecordingCutOff),
    "long-job-returns-after-a-failure": Mutant(
        "17", Redelivery._verdict, "if not receipts.is_open:", "if True:", FAULTS, LongJob),
    "any-pop-is-in-doubt": Mutant(
        "17", Redelivery._verdict, "if host is None:",
        "receipts.second_pop_s = 0\n        if False:", "none", Crowd),
    "reset-acknowledges-nothing": Mutant(
        "17", Receipts.transport_closed, "if self.is_open and", "if False and", "none", Resetting),
    "uncertain-claim-closes-its-connection": Mutant(
        "15", is_unexecuted, "(_UNEXECUTED)", "(_CODES)", "none", Outage),
    "delivery-is-never-confirmed": Mutant(
        "12", Receipts.has_arrived, "return receipt.end <=", "return False and 0 <=", "none",
        RedeliveryScenario),
    "deliveries-of-a-dead-node-stay": Mutant(
        "12", StoreService._poll_deliveries, "if store.deliveries and", "if False and", FAULTS,
        Unconfirmed),
    "abandoned-command-begins": Mutant(
        "23", Replica.abandon, "self.shedder.note_gone(connection)", "pass", "none", RetryScenario),
    "leader-is-not-told-of-a-timeout": Mutant(
        "23", abandoning.abandon, "leaders.peers.carries(peer, number)", "False", "none",
        RetryScenario),
    "overload-is-not-refused": Mutant(
        "23", Replica._watch_load, "if shedder.detector.is_overloaded:", "if False:", "none", Peak),
    "snapshot-lacks-the-deliveries": Mutant(
        "6 13 14 16 17", Store.state, "if self.deliveries:", "if False:", FAULTS, Unconfirmed),
}
# fmt: on
TABLE = Table(MUTANTS, _run, 150, __file__)


if __name__ == "__main__":
    sys.exit(main())
