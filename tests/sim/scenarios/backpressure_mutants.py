"""Mistakes in the admission of writes, put in one by one. The first three were released.

The simulator must find each. tests/support/mutants.py describes the command line.
"""

import sys

from support.injection import Changes, changes_in, load
from support.mutants import Mutant, Outcome, Table, main

from ringleader import kernels
from ringleader.sim.runner import SECOND, Settings, run
from ringleader.sim.scenarios import backpressure

GATE, ADMISSION = "services/store/redis/gate.py", "services/store/redis/admission.py"
#: The compiled parts of a session, which use each other's private members.
_SESSION = tuple(name for name in kernels.COMPILED if ".redis." in name)


def settings(seed: int, faults: str = "none") -> Settings:
    consensus = "raft" if seed % 2 else "paxos"
    return Settings(seed, "lan-3", faults, 4 * SECOND, consensus=consensus, clients=4)


def _run(changes: Changes, setting: None, seed: int) -> Outcome:
    scenario = load(backpressure, changes, _SESSION).BackpressureScenario
    report = run(settings(seed), scenario=scenario)
    failure = report.failure
    assert failure or report.coverage["operations checked"], "The copied code has answered nothing."
    return Outcome(seed, frozenset([failure.number]), failure.text) if failure else Outcome(seed)


def _mutant(file: str, old: str, new: str) -> Mutant:
    return Mutant(changes_in(file, (old, new)), frozenset([24]))


MUTANTS = {
    "all-shards-share-one-limit": _mutant(
        GATE, "self.shard_bytes.get(shard, 0) < most", "sum(self.shard_bytes.values()) < most"
    ),
    "input-that-cannot-begin-counts": _mutant(
        ADMISSION,
        "if self.is_at_barrier or not self.may_begin(self.in_flight_count, 0):",
        "if False:",
    ),
    "all-databases-share-a-limit": _mutant(ADMISSION, "self._database = database", "pass"),
    # The limit of the database is left out, because it nearly always gives a reason to wait.
    "all-writes-wait-for-paced-input": Mutant(
        changes_in(GATE, ("if is_paced and self.paced_bytes", "if self.paced_bytes")),
        frozenset([24]),
        baseline=changes_in(GATE, ("if not charge.is_paced and shard != ACROSS:", "if False:"))
        + changes_in("sim/scenarios/backpressure.py", ("elif not write.database", "elif False")),
    ),
    "writes-across-shards-count-for-the-database": _mutant(GATE, " and shard != ACROSS:", ":"),
    "answered-write-still-counts": _mutant(
        GATE, "self.gate.release(self, is_answered=True)", "pass"
    ),
}
TABLE = Table(MUTANTS, _run, 40, __file__, runs_control=True)


if __name__ == "__main__":
    sys.exit(main())
