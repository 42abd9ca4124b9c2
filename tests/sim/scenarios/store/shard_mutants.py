"""Known bugs of shards and stores, injected one by one: the simulator must catch every one.

tests/support/mutants.py describes the command line. Each entry has its name, the invariants that
may catch it, what the changed code does, and the changes.
"""

import sys
from collections.abc import Iterable
from dataclasses import dataclass, replace
from random import Random
from typing import Any

from support.injection import Change, Changes, file_of, load
from support.mutants import Mutant, Outcome, Table, by_name, main

from ringleader.errors import InvariantViolation
from ringleader.runtime.groups.replica import Replica
from ringleader.runtime.groups.stale_reads import StaleReads
from ringleader.services.store.machine import internal
from ringleader.services.store.machine.store import Store
from ringleader.sim.cluster import Cluster
from ringleader.sim.family import family
from ringleader.sim.profiles import FAULTS, MS, PROFILES, SECOND, Faults, faults
from ringleader.sim.scenarios.store.model import StoreModel
from ringleader.sim.scenarios.store.scenario import StoreScenario

SHARD, STORE, INTERNAL, MODEL = map(file_of, (Replica, Store, internal, StoreModel))
STALE = file_of(StaleReads)

#: So their seeds mean what they always did.
USUAL = faults("network,crash,disk,clock,membership")


@dataclass(frozen=True)
class Setting:
    """What a mutant is run in."""

    profile: str = "lan-3"
    faults: Faults = USUAL
    seconds: float = 3.0
    clients: int = 6
    consensus: str = "raft"
    config: tuple[tuple[str, Any], ...] = ()
    #: What is changed besides, and no bug.
    changes: Changes = ()


def run(changes: Changes, setting: Setting, seed: int) -> Outcome:
    """Run one seed of the simulator with `changes` made."""
    scenario = load(sys.modules[StoreScenario.__module__], changes).StoreScenario()
    chosen = PROFILES[setting.profile]
    config = replace(
        family(setting.consensus).draw_config(chosen, setting.faults, Random(f"{seed}:cluster")),
        **dict(setting.config),
    )
    try:
        Cluster(
            chosen,
            setting.faults,
            seed,
            config=config,
            duration_us=int(setting.seconds * SECOND),
            clients=setting.clients,
            consensus=setting.consensus,
            scenario=scenario,
        ).run()
    except InvariantViolation as violation:
        text = str(violation)
        is_broken = "NameError" in text or "AttributeError" in text
        return Outcome(seed, frozenset({0 if is_broken else violation.number}), text)
    return Outcome(seed)


def _mutant(
    name: str,
    caught_by: Iterable[int],
    bug: str,
    *changes: Change,
    setting: Setting | None = None,
    budget: int | None = None,
) -> Mutant:
    setting = setting or Setting()
    return Mutant(changes, frozenset(caught_by), setting, setting.changes, budget, name, bug)


_LEASES = (("lease", True), ("pre_vote", True), ("check_quorum", True))
_UNDER_LEASE = Setting(config=_LEASES)
_NO_LEASE = Setting(config=(("lease", False),))
#: Leaders that are stopped for a while, and go on as if nothing had happened.
_LATE = Setting(faults=FAULTS["clock"], config=_LEASES, clients=12, seconds=5.0)
#: Few bytes may be under way, so that some batches are refused.
_FULL = Setting(config=(("max_uncommitted_bytes", 400),), clients=12, seconds=5.0)
#: Keys are watched for a moment only.
_WATCH_MS = Setting(
    changes=(
        (INTERNAL, "store.now + WATCH_MS", "store.now + 30"),
        (MODEL, "self.now + WATCH_MS", "self.now + 30"),
    ),
    clients=12,
)
_CUT_OFF = Setting(
    faults=replace(
        USUAL,
        name="all, partitions every 0.5 s",
        network=replace(
            USUAL.network, partition_every_us=500 * MS, partition_us=(100 * MS, 1 * SECOND)
        ),
    ),
    clients=12,
)

MUTANTS = (
    _mutant(
        "read without is_due",
        {13},
        "a leader hides a key that is due, instead of letting it expire on all replicas",
        (
            SHARD,
            "is not None and machine.is_due(command, args, wall_ms):",
            "is not None and False:",
        ),
        setting=_UNDER_LEASE,
    ),
    _mutant(
        "two looks at the clock",
        {13},
        "between the question whether a key is due and the read, the clock may go on",
        (
            SHARD,
            "reply = machine.read(args, hide_due_ms=wall_ms)",
            "reply = machine.read(args, hide_due_ms=self.clock.wall_ms())",
        ),
        setting=_UNDER_LEASE,
    ),
    _mutant(
        "lease without catch_up",
        {9, 13},
        "a lease is trusted before the ticks that have passed are reported",
        (
            SHARD,
            "now_s = self.clock.catch_up()\n        behind = ",
            "now_s = self.clock.now_s()\n        behind = ",
        ),
        setting=_LATE,
    ),
    _mutant(
        "GET without catch_up",
        {9, 13},
        "the compiled reader of GETs has a clock that reports no ticks",
        (
            SHARD,
            "self.reader = LeasedReader(self, self._budget)",
            "self.clock = type('Stopped', (), {'catch_up': int}); "
            "self.reader = LeasedReader(self, self._budget); self.clock = clock",
        ),
        setting=_LATE,
    ),
    _mutant(
        "lease not asked for",
        {9, 13},
        "a leader reads its state without a lease",
        (SHARD, "or not self.driver.reads_now():", "or not self.leads:"),
        setting=replace(_CUT_OFF, config=(("lease", False),)),
    ),
    _mutant(
        "reads overtaken",
        {16},
        "a read that waits for a barrier sees writes that its caller gave after it",
        (
            SHARD,
            "        if self._waiting:\n            self._order_reads(waiter, origin)\n",
            "",
        ),
        setting=_NO_LEASE,
    ),
    _mutant(
        "reads after one that is due",
        {16},
        "reads behind one that goes through the log are answered before it",
        (
            SHARD,
            "                self._waiting_s.insert(0, asked_s)\n"
            "                waiting.insert(0, taken[place:])\n"
            "                self._order_reads(waiter, origin)\n"
            "                return\n",
            "                self.enqueue(args, waiter)\n                continue\n",
        ),
        setting=_NO_LEASE,
    ),
    _mutant(
        "not behind an own write",
        {16},
        "a read is answered at once though a write of its caller is under way",
        (SHARD, "if behind and self.settled < self.sequence and", "if False and"),
        setting=_UNDER_LEASE,
    ),
    _mutant(
        "settled too early",
        {14, 16},
        "a batch that ends settles those before it, which are under way",
        (
            SHARD,
            "        batches = replica._batches\n",
            "        batches = replica._batches\n"
            "        replica.settled = max(replica.settled, self.last)\n",
        ),
        setting=_FULL,
    ),
    _mutant(
        "settled when proposed",
        {14, 16},
        "a read is not ordered behind a write of its caller that is under way",
        (
            SHARD,
            "        self._batches.append(batch)\n",
            "        self._batches.append(batch)\n        self.settled = last\n",
        ),
        setting=_UNDER_LEASE,
    ),
    _mutant(
        "given back alone",
        {16},
        "what was given after commands that are given back takes effect before them",
        (
            SHARD,
            "        if not self._commands:\n            return\n        commands, self",
            "        if True:\n            return\n        commands, self",
        ),
        setting=_CUT_OFF,
    ),
    _mutant(
        "given back at once",
        {16},
        "commands are given back before it is known what becomes of earlier ones",
        (
            SHARD,
            "        refused_batches: list[_Batch] = []\n",
            "        refused_batches: list[_Batch] = [self] if self.is_refused else []\n",
        ),
        (SHARD, "            if batch.is_refused:\n", "            if False:\n"),
        setting=_CUT_OFF,
    ),
    _mutant(
        "unknown taken for refused",
        {15},
        "commands that may have taken effect are given back as if they had not",
        (
            SHARD,
            "        kind = outcome.kind\n",
            "        kind = outcome.kind if outcome.kind == 'applied' else 'refused'\n",
        ),
        setting=_CUT_OFF,
    ),
    _mutant(
        "refused barrier",
        {9, 13},
        "a read whose barrier was refused is answered",
        (
            SHARD,
            '        refused = outcome.kind != "applied"\n',
            "        refused = False\n",
        ),
        setting=_CUT_OFF,
    ),
    _mutant(
        "fresh when answered",
        {16},
        "a probe's answer is taken to vouch for the moment at which it comes",
        (
            STALE,
            "            self.fresh_s = asked_s\n",
            "            self.fresh_s = self._clock.now_s()\n",
        ),
        setting=Setting(profile="wan-3dc", seconds=12.0, clients=12),
    ),
    _mutant(
        "bound ignored",
        {16},
        "a stale read is answered however old the state is",
        (
            STALE,
            "        if age_s <= lag_max_s and is_ready",
            "        if is_ready",
        ),
        setting=_CUT_OFF,
    ),
    _mutant(
        "not answering",
        {14},
        "the store gives no replies to a batch that somebody waits for",
        (SHARD, "        self.machine.answering = True\n", ""),
    ),
    _mutant(
        "answering ends early",
        {14},
        "the first batch to end stops the replies to those that are under way",
        (
            SHARD,
            "        if not replica.inflight:\n            replica.machine.answering = False",
            "        replica.machine.answering = False",
        ),
    ),
    _mutant(
        "replies out of order",
        {15},
        "waiters get each other's replies",
        (
            SHARD,
            "replica.answer(self.waiters, outcome.results[0])",
            "replica.answer(self.waiters[::-1], outcome.results[0])",
        ),
    ),
    _mutant(
        "expiry stops",
        {12},
        "after one expiry that nobody else asked for there is no other",
        (
            SHARD,
            "    def _expired(self, outcome: Outcome) -> None:\n        self._expiring = False",
            "    def _expired(self, outcome: Outcome) -> None:\n        pass",
        ),
    ),
    _mutant(
        "a clock of its own",
        {5},
        "a replica decides for itself what time it is",
        (
            STORE,
            "            keys.now = now\n        keys.clock = keys.now\n",
            "            keys.now = now\n"
            "        keys.clock = keys.now = keys.now + (not self.answering)\n",
        ),
    ),
    _mutant(
        "time goes back",
        {5},
        "a leader whose clock is behind takes the time back",
        (
            STORE,
            "        if now > keys.now:\n            keys.now = now\n",
            "        keys.now = now\n",
        ),
    ),
    _mutant(
        "time stands still",
        {16},
        "a leader whose clock is behind the store's time lets no time pass",
        (SHARD, "        if time_ms >= now_ms:\n", "        if False:\n"),
    ),
    _mutant(
        "time runs ahead",
        {16},
        "a leader that was behind the store's time takes its clock for as far ahead as that was",
        (
            SHARD,
            "        if wall_ms >= now_ms:\n",
            "        if wall_ms >= now_ms and not self._reached_ms:\n",
        ),
    ),
    _mutant(
        "SET keeps the expiry",
        {5},
        "a batch of SETs forgets that its keys no longer expire",
        (
            STORE,
            "        done = self.keys.data.set_batch(payload, BATCH_COMMANDS_MAX, latest)\n",
            "        old = dict(self.expires)\n"
            "        done = self.keys.data.set_batch(payload, BATCH_COMMANDS_MAX, latest)\n"
            "        list(map(self.data.expire, old, old.values()))\n",
        ),
    ),
    _mutant(
        "snapshot without expiries",
        {5},
        "after a snapshot was installed nothing that it holds expires there",
        (
            STORE,
            "        keys.data = state.data\n",
            "        keys.data = state.data\n"
            "        [self.data.expire(key, None) for key in self.data]\n",
        ),
        setting=Setting(seconds=5.0),
    ),
    _mutant(
        "snapshot without marks",
        {5, 16},
        "after a snapshot was installed nothing is watched there",
        (STORE, "        keys.watched = state.watched\n", "        keys.watched = {}\n"),
        setting=Setting(seconds=5.0),
    ),
    _mutant(
        "EXEC ignores what it watched",
        {16},
        "a transaction takes effect though a watched key was modified",
        (
            INTERNAL,
            "        elif store.watched.get(key, version + 1) > version:",
            "        elif key not in store.watched:",
        ),
    ),
    _mutant(
        "expiry is no modification",
        {16},
        "a transaction takes effect though a watched key has expired",
        (
            STORE,
            'keys.remove_all(free, None, b"expired")',
            "self.data.remove_all(free)",
        ),
    ),
    _mutant(
        "watched again",
        {16},
        "a key that was watched long enough, modified and watched again is as it was",
        (INTERNAL, "    if fresh:\n", "    if False:\n"),
        setting=_WATCH_MS,
        budget=200,
    ),
    _mutant(
        "a batch waits on",
        {16},
        "only the driver ends a batch, after up to twice the timeout",
        (SHARD, "        self._arrivals.note(self.sequence, now_s, self.settled)\n", ""),
        setting=_CUT_OFF,
    ),
    _mutant(
        "a read waits on",
        {16},
        "only the driver ends a read barrier",
        (SHARD, "self._waiting and self._waiting_s[0] < old_s", "False"),
        setting=_CUT_OFF,
    ),
    _mutant(
        "a stale read waits on",
        {16},
        "a READONLY read without a majority waits for as long as its MAXLAG",
        (
            SHARD,
            "        if self.stale.waiting:\n            self.stale.probe(",
            "        if False:\n            self.stale.probe(",
        ),
        setting=_CUT_OFF,
    ),
)
TABLE = Table(by_name(MUTANTS), run, 60, __file__, runs_control=True)


if __name__ == "__main__":
    sys.exit(main())
