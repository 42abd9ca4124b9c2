"""Known bugs of sessions and objects, injected one by one: the simulator must catch every one.

tests/support/mutants.py describes the command line, and object_mutants.json has the seeds. A name
that begins with "rule" breaks that rule of `runtime/groups/sessions.py`.
"""

import sys

from support.injection import Changes, Target, file_of, load, patched
from support.mutants import Mutant, Outcome, Table, main

from ringleader.runtime.groups.replica import Replica
from ringleader.runtime.groups.sessions import Session, SessionTable
from ringleader.services.objects.kept import KeptItems
from ringleader.services.objects.machine import ObjectMachine
from ringleader.services.objects.replay import ReplayMachine
from ringleader.services.objects.rows import Rows
from ringleader.sim.runner import Settings
from ringleader.sim.runner import run as run_once
from ringleader.sim.scenarios.objects.oracle import ObjectOracle
from ringleader.sim.scenarios.objects.scenario import ObjectScenario

#: These are compiled, so a run with a bug in one of them uses a copy of the file.
CALLER, JOBS = "services/objects/caller.py", "services/objects/jobs.py"
#: Without the model of the table, only a broken promise to a caller can catch a bug.
_PROMISES_ONLY: Changes = ((ObjectOracle.applied, "self._check_sessions(machine)", "pass"),)


def run(changes: Changes, consensus: str, seed: int) -> Outcome:
    """Run one seed with `changes` made.

    After `consensus` may come ", changes", to end replay.
    """
    consensus, _, variant = consensus.partition(", ")
    settings = Settings(seed, "lan-3", duration_us=3_000_000, consensus=consensus)
    module = sys.modules[ObjectScenario.__module__]
    if any(isinstance(target, str) for target, _, _ in changes):
        in_files = [(it if isinstance(it, str) else file_of(it), *texts) for it, *texts in changes]
        module, changes = load(module, tuple(in_files)), ()
    with patched(changes):
        scenario = module.ObjectScenario(switches=bool(variant))
        failure = run_once(settings, scenario=scenario).failure
    if failure is None:
        return Outcome(seed)
    return Outcome(seed, frozenset({failure.number}), failure.text)


def _bug(
    invariant: int,
    target: Target,
    old: str,
    new: str,
    consensus: str = "raft",
    baseline: Changes = _PROMISES_ONLY,
) -> Mutant:
    return Mutant(((target, old, new),), frozenset({invariant}), consensus, baseline)


MUTANTS = {
    "rule 1: an unknown session is created": _bug(
        15,
        SessionTable.find,
        "self._sessions.get(id)",
        "self._sessions.get(self.open(*id, now_ms))",
    ),
    "rule 1: a session's id has no random number": _bug(
        15, SessionTable.open, "id = index, nonce", "id = index, 0"
    ),
    "rule 2: a repeated command runs again": _bug(
        15, ReplayMachine.apply_run, "stored.get(number)", "None", "paxos"
    ),
    "rule 2: a number below the watermark applies": _bug(
        15,
        Session.may_apply,
        "            return False\n",
        "            return number < watermark\n",
    ),
    "rule 2: a late request lowers the watermark": _bug(
        15, Session.advance, "watermark <= self.watermark", "False"
    ),
    "rule 2: the claim is checked before the stored result": _bug(
        15,
        ReplayMachine.apply_run,
        "stored.get(number)",
        "None if claim and claim != shard.claim else stored.get(number)",
    ),
    "rule 2: results below the watermark stay": _bug(
        16, Session.advance, "results.pop(number, None)", "pass", baseline=()
    ),
    "rule 3: a command overtakes a lost one": _bug(
        16, Session.may_apply, "not self.is_ordered", "True"
    ),
    "rule 3: a command overtakes a lost one with Multi-Paxos": _bug(
        16, Session.may_apply, "number - 1 in self.results", "True", "paxos"
    ),
    "rule 4: a command that may have applied moves to a new session": _bug(
        15, CALLER, "if call.may_have_applied:", "if False:"
    ),
    "rule 4: an idle session stays": _bug(
        16, SessionTable.expire, "while sessions and", "while False and", baseline=()
    ),
    "rule 4: a session in use expires": _bug(
        16, SessionTable.find, "session.used_ms = now_ms", "pass", baseline=()
    ),
    "rule 4: the oldest session is evicted, not the least recently used": _bug(
        16, SessionTable.find, "self._sessions.move_to_end(id)", "pass", baseline=()
    ),
    "rule 5: a lost attempt counts as refused": _bug(
        15, CALLER, "call.may_have_applied = True", "pass"
    ),
    "rule 5: a later refusal settles a command": _bug(
        15,
        CALLER,
        "call.is_in_flight = True",
        "call.is_in_flight, call.may_have_applied = True, False",
        "paxos",
    ),
    "rule 5: a command in flight is reported as not applied": _bug(
        15, CALLER, " or call.is_in_flight", ""
    ),
    "a snapshot loses the stored results": _bug(
        5, SessionTable.restore, "watermark, results))", "watermark, {}))"
    ),
    "a snapshot loses the claim": _bug(
        5, ObjectMachine.restoring, "header.claim, header.claim_holder", "0, ''"
    ),
    "a snapshot shows later commands": _bug(
        5, ReplayMachine._prepare, "cut.preserve(name)", "pass"
    ),
    "a superseded claim is accepted": _bug(
        16, ReplayMachine.apply_run, "claim and claim != shard.claim", "False"
    ),
    "an upgrade converts no object": _bug(
        5, ReplayMachine.upgrade, "converted[name] = instance", "pass"
    ),
    "a checkpoint keeps objects that are like new ones": _bug(
        16, ReplayMachine.checkpoint, "del self.objects[name]", "pass"
    ),
    "a deposed leader answers queries": _bug(
        13, Replica.read, " or not self.driver.reads_now()", ""
    ),
    "a local query does not wait for answered commands": _bug(
        13, CALLER, "self.index = max(self.index, index)", "pass"
    ),
    "a change inside a dict's value is missed": _bug(
        5,
        KeptItems._save_keyed,
        "self._values[at] for at in suspects}",
        "0 for at in ()}",
        "raft, changes",
    ),
    "a call gets kept items although their rows have changed": _bug(
        5,
        KeptItems.load,
        "not self._rows or not self._stands_for(owner.rows, name)",
        "not self._ids",
        "raft, changes",
    ),
    "a batch takes effect after another one than its leader expects": _bug(
        5, ObjectMachine._apply_batch, "batch.previous != rows.last or ", "", "paxos, changes"
    ),
    "a batch takes effect with a superseded claim": _bug(
        16,
        ObjectMachine._apply_batch,
        " or batch.claim not in (None, self.claim)",
        "",
        "raft, changes",
    ),
    "the leader runs a repeated command again": _bug(
        15, JOBS, "stored.get(number)", "None", "raft, changes"
    ),
    "a command lacks the batches in flight": _bug(
        5, JOBS, "in self._ahead:", "in ():", "raft, changes"
    ),
    "a snapshot of rows shows later batches": _bug(
        5, Rows.apply, "if self._cuts and", "if False and", "raft, changes"
    ),
}
TABLE = Table(MUTANTS, run, 40, __file__, runs_control=True)


if __name__ == "__main__":
    sys.exit(main())
