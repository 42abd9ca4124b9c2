"""Known bugs of members, their alarms and their upgrade: the simulator must catch every one.

tests/support/mutants.py describes the command line, and member_mutants.json has the seeds.
"""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from unittest.mock import patch

from support.injection import Changes, Target, load, patched
from support.mutants import Mutant, Outcome, Table, main

from ringleader.services.objects import jobs, rows
from ringleader.services.objects.hosting.local import LocalDispatcher
from ringleader.sim.runner import Settings
from ringleader.sim.runner import run as run_once
from ringleader.sim.scenarios.members import scenario

#: This is compiled, so a run with a bug in it uses a copy of the file.
JOBS = "services/objects/jobs.py"


def settings(seed: int, faults: str = "all") -> Settings:
    consensus = ("raft", "paxos")[seed % 2]
    return Settings(seed, "lan-3", faults, 2_000_000, consensus=consensus, nodes=3)


@contextmanager
def small_indexes() -> Iterator[None]:
    """Let the objects of a run count as large, and their indexes need several batches."""
    with (
        patch.object(rows, "OBJECT_SMALL_ROWS_MAX", 6),
        patch.object(jobs, "OBJECT_INDEX_BATCH_BYTES", 100),
    ):
        yield


def run(changes: Changes, _: None, seed: int) -> Outcome:
    """Run one seed with `changes` made."""
    module = scenario
    if any(isinstance(target, str) for target, _, _ in changes):
        module, changes = load(module, changes), ()
    with small_indexes(), patched(changes):
        report = run_once(settings(seed), scenario=module.MemberScenario)
    if report.failure is None:
        return Outcome(seed)
    return Outcome(seed, frozenset({report.failure.number}), report.failure.text)


def _bug(invariants: set[int], target: Target, old: str, new: str) -> Mutant:
    return Mutant(((target, old, new),), frozenset(invariants), None)


MUTANTS = {
    "a local query does not wait for the commands of its process": _bug(
        {13}, LocalDispatcher.read_local, "machine.index < session.index", "False"
    ),
    "an alarm stays after it has rung": _bug({15}, JOBS, "copy.alarms = {alarm: None}", "pass"),
    "an alarm rings although a batch in flight has moved it": _bug(
        {15}, JOBS, ".due_ms > now_ms:", ".due_ms < 0:"
    ),
    "an alarm whose command was stopped is lost": _bug(
        {15}, JOBS, "{(key, HEAD): encode(later)}", "{(key, HEAD): None}"
    ),
    "an atomic alarm that raises is lost": _bug(
        {15}, JOBS, "return result, False  # it has changed", "copy.alarms = {alarm: None}  #"
    ),
    "a cancelled alarm stays in the schedule": _bug(
        {15}, rows.Schedule.replace, "if gone and gone", "if gone and alarm and gone"
    ),
}
TABLE = Table(MUTANTS, run, 60, __file__, runs_control=True)


if __name__ == "__main__":
    sys.exit(main())
