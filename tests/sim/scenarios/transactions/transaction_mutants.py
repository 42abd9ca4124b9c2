"""Mistakes in two-phase commit and its locks, put in one by one.

The simulator must find each. A name that begins with a rule breaks that rule of
services/store/transactions/README.md. tests/support/mutants.py describes the command line.
"""

import sys
from dataclasses import replace

from support.injection import Changes, patched
from support.mutants import Mutant, Outcome, Story, Table, in_function, main

from ringleader.runtime.groups.replica import Replica
from ringleader.runtime.groups.stale_reads import StaleReads
from ringleader.services.store.machine import participant
from ringleader.services.store.machine.holds import SlotHolds
from ringleader.services.store.machine.store import Store
from ringleader.services.store.redis.commands import spanning_scripts
from ringleader.services.store.transactions import recovery
from ringleader.services.store.transactions.attempt import Attempt, _Branch
from ringleader.sim.runner import SECOND, Settings, run
from ringleader.sim.scenarios.cluster.operator import Operator
from ringleader.sim.scenarios.frontend.faults import BurstNemesis
from ringleader.sim.scenarios.transactions.clients import TransactionClients
from ringleader.sim.scenarios.transactions.faults import TransactionNemesis
from ringleader.sim.scenarios.transactions.scenario import TransactionScenario

FAULTS = "failovers"
#: With this set, clients come in bursts and nothing fails.
CALM = "pipelines"
#: These changes make a rare fault common: a coordinator gets no replies while the clocks leap.
LOST_REPLIES = (
    (TransactionNemesis._aim, "random.random() < LEAP_RATE", "True"),
    (TransactionNemesis._strike, "random.randrange(3)", "2"),
)
#: This change aims every fault at a prepare, which its coordinator then has to repeat.
AT_PREPARES = (
    (
        TransactionNemesis.on_progress,
        "self._waiting.pop(progress.command, None)",
        "self._waiting and progress.command == PREPARE and self._waiting.popitem()[1]",
    ),
)
#: This change makes transactions meet in opposite order although nothing fails.
CROWDS = ((BurstNemesis._load, "BURST_CLIENTS, self._burst_us", "30, 0"),)
#: This change makes all transactions and scripts use timers.
ONLY_TIMERS = ((TransactionClients.plan, "random.random() < TIMER_RATE", "True"),)
#: A split that waits for a lock would fail the run only after three simulated minutes.
NO_SPLITS = ((Operator.ask, "self.open[id] = request", "pass"),)


def settings(seed: int, faults: str = FAULTS) -> Settings:
    """Return the settings of a short run. Odd seeds use Raft, and even ones Multi-Paxos."""
    consensus = "raft" if seed % 2 else "paxos"
    return Settings(seed, "lan-3", faults, 3 * SECOND, clients=2, consensus=consensus)


def _run(changes: Changes, setting: Story, seed: int) -> Outcome:
    """Run one seed with `changes` made."""
    with patched(changes):
        failure = run(settings(seed, setting.faults), scenario=TransactionScenario).failure
    return (
        Outcome(seed, frozenset({str(failure.number)}), failure.text) if failure else Outcome(seed)
    )


def bug(*changes: tuple, found_by: str = "18", faults: str = FAULTS) -> Mutant:
    """Return a mutant. Each change has a function, an old text and a new one."""
    return replace(in_function(found_by, *changes[0], faults), changes=changes)


# fmt: off
MUTANTS = {
    "rule-1-coordinator-commits-before-the-last-prepare": bug(
        (Attempt.on_reserved, "self._missing = len(branches)",
         "self._missing = len(branches) - 1")),
    "rule-1-recovery-commits-without-an-answer": bug(
        (recovery.outcome_of, "state == PREPARED for", "state in (0, PREPARED) for")),
    "rule-2-query-records-no-abort": bug(
        (participant._query, "store.records.keep(id, store.now, _ABANDONED_RECORD)", "pass")),
    "rule-2-prepare-runs-on-the-old-shard": bug(
        (participant._preparing, "SPLIT if outcome is SPLIT else", "SPLIT if False else"),
        found_by="6 18"),
    "rule-3-recovery-aborts-without-an-answer": bug(
        (recovery.outcome_of, "GONE in states else 0", "GONE in states else ABORTED")),
    "rule-3-coordinator-aborts-without-an-answer": bug(
        (_Branch._prepare_answered, "self.prepare(self.id(), is_repeat=True)",
         "attempt.on_aborted(ABANDONED)")),
    "rule-4-repeated-prepare-meets-its-own-lock": replace(bug(
        (participant._preparing, "transactions.prepared.get(_key(id))",
         "waiting_for(store, args)")), baseline=LOST_REPLIES + AT_PREPARES),
    "rule-4-commit-waits-behind-held-commands": bug(
        (SlotHolds.admit, "is_urgent(queued[0]):",
         "is_urgent(queued[0]) and not self.connections:"),
        (SlotHolds._examine_new, " and connection_of(*queued[1:]) in self.connections", ""),
        (SlotHolds._hold, "connection_of(waiter, origin), deque()",
         "next(iter(self.connections), connection_of(waiter, origin)), deque()"),
        found_by="7", faults=CALM),
    "rule-5-commit-ends-with-its-watermark-or-session": bug(
        (participant._committing, "store.transactions.remember(", "(")),
    "rule-5-prepare-ends-with-its-watermark-or-session": bug(
        (participant._query, "if key in store.transactions.prepared:",
         "if key in store.transactions.prepared and store.records.awaits(id):")),
    "rule-5-recovery-forgets-too-early": bug(
        (recovery.Recovery._conclude, "0 in states or PREPARED in states", "False")),
    "forgotten-commit-counts-as-an-abort": replace(bug(
        (_Branch._answered, "state == GONE and self.is_unknown", "False")), baseline=LOST_REPLIES),
    "read-checks-locks-on-arrival": bug(
        (Replica._on_read_barrier, "machine.locked and self.holds.meets_lock(args)", "False"),
        (Replica.read, "if self.holds.count and self.holds.has_commands_of(origin):",
         "if self.holds.count and self.holds.has_commands_of(origin) or "
         "machine.locked and self.holds.meets_lock(args):")),
    "read-ignores-locks": bug(
        (Replica.read, "if machine.locked and self.holds.meets_lock(args):", "if False:")),
    "readonly-read-ignores-locks": bug(
        (StaleReads._must_wait, "return read.is_locked", "return False")),
    "pipeline-overtakes-a-held-command": bug(
        (SlotHolds._examine_new, "if is_behind or not", "if not")),
    "prepare-ignores-watches": bug(
        (participant._admitting, "is_unchanged(store.keys, watches)", "True")),
    "each-shard-uses-its-own-time": bug(
        (participant._admitting, "store.now if time_ms is None else time_ms", "store.now")),
    "key-with-an-expiry-needs-no-common-time": replace(bug(
        (participant._admitting, "(store.keys.expires and", "(False and")), baseline=ONLY_TIMERS),
    "waiting-shard-counts-as-prepared": bug(
        (participant._query, "if prepared.is_waiting else", "if False else"), found_by="6 12 18"),
    "script-commits-without-its-watches": bug(
        (spanning_scripts._retrying, "attempt.watched,", "{},")),
    "read-only-script-ignores-a-failed-watch": replace(bug(
        (spanning_scripts._retrying, "outcome is not NULL_ARRAY:\n",
         "outcome is NULL_ARRAY and not attempt.writes:\n            return reply\n"
         "        if outcome is not NULL_ARRAY:\n"), faults=CALM), baseline=CROWDS),
    "younger-transaction-waits": replace(bug(
        (SlotHolds._try, "self._may_wait(need.holder.age, oldest)", "True"),
        found_by="7", faults=CALM), baseline=CROWDS, budget=20),
    "nobody-recovers": replace(bug(
        (recovery.Recovery._ask, "if self._conclude(inquiry):", "if True:"),
        found_by="12"), baseline=NO_SPLITS),
    "transactions-not-in-snapshots": bug(
        (Store.cut, "self.state().copy()",
         "(state := self.state().copy(), state.parts.pop(TRANSACTIONS_PART, None))[0]"),
        found_by="6 18"),
}
# fmt: on
TABLE = Table(MUTANTS, _run, 400, __file__)


if __name__ == "__main__":
    sys.exit(main())
