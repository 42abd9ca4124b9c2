"""The models allow every step of the real nodes in the simulator, and forbid wrong steps."""

from collections.abc import Callable
from dataclasses import replace
from functools import cache
from pathlib import Path

import pytest
from model import spin
from model.steps import Recorder, Step, Trace
from sim.scenarios.cluster.disasters import EmptyVolumes, LostMajority
from support.injection import changes_in, patched
from support.mutants import Mutant
from support.scale import seeds

from ringleader.runtime.datadir.disks import Disks
from ringleader.sim.runner import SECOND, Report, Settings, run
from ringleader.sim.scenarios.cluster.scenario import ClusterScenario

pytestmark = [pytest.mark.ci, pytest.mark.needs("spin", "cc")]
both_cores = pytest.mark.parametrize("consensus", ["raft", "paxos"])

Objections = Callable[[list[Trace]], list[spin.Objection]]

MUTANTS = {
    "a-node-founds-once-it-has-met-all": Mutant(
        changes_in(
            Disks._bootstrapped_with,
            ("all(it and {*it.initial_disks} == {*own} for it in abouts)", "True"),
        )
    )
}


class _ThreeReplicas(ClusterScenario):
    """The usual run with faults and moves, but with three replicas from the start."""

    def __init__(self, settings: Settings) -> None:
        super().__init__(settings)
        self.operator.fewest = 3


class _LostLog(ClusterScenario):
    """A node of a settled cluster loses its log, and comes back under new ids."""

    def play(self) -> None:
        self.site.is_calm, self.site.is_unattended = False, True
        self.operator.bootstrap(self.count, 3)
        self.wait(self.unfinished)
        self.clock.run(self.clock.now_us + 2 * self.site.election_us)
        self.accident()

    def accident(self) -> None:
        node = self.site.nodes["n1"]
        node.crash(0)
        node.wipe()
        self.clock.run(self.clock.now_us + 4 * self.site.election_us)
        self.finish()


class _UnnoticedLoss(_LostLog):
    """A node loses the end of its log without a sign, as if it took damage for a torn write."""

    def accident(self) -> None:
        node = self.site.nodes["n1"]
        log, files = node.disk.image(), node.directory.files.copy()
        for _ in range(3):
            self.clients.burst(node, self.random)
            self.clock.run(self.clock.now_us + self.site.election_us)
        node.crash(0)
        node.disk.revert(log)
        node.directory.files.update(files)
        self.clock.run(self.clock.now_us + self.site.election_us)


def _settings(consensus: str, seed: int = 1, faults: str = "none") -> Settings:
    profile = "lan-5" if seed % 2 else "wan-3dc"
    nodes = 3 if faults == "none" else None
    return Settings(seed, profile, faults, 10 * SECOND, 2, nodes, consensus=consensus)


def _record(scenario: type[ClusterScenario], settings: Settings) -> tuple[Report, list[Trace]]:
    recorders = []

    def recorded(settings: Settings) -> ClusterScenario:
        simulation = scenario(settings)
        recorders.append(Recorder(simulation.site))
        return simulation

    return run(settings, scenario=recorded), recorders[0].traces


@pytest.fixture(scope="module")
def objections(tmp_path_factory: pytest.TempPathFactory) -> Objections:
    """Return a function that finds the first forbidden step of each trace that has one."""

    @cache
    def verifier(model: str) -> Path:
        return spin.build(model, "REPLAY", tmp_path_factory.mktemp(model))

    return lambda traces: [it for each in traces if (it := spin.follow(verifier(each.model), each))]


def _check(
    objections: Objections, scenario: type[ClusterScenario], settings: Settings
) -> tuple[Report, set[str]]:
    """Fail if a model forbids a step of a run. Return its report and the names of its steps."""
    report, traces = _record(scenario, settings)
    for objection in objections(traces):
        pytest.fail(objection.story)
    assert report.failure is None, report.failure.text
    return report, {step.name for trace in traces for _, step in trace.steps}


@both_cores
@pytest.mark.parametrize("seed", seeds(range(1, 4), soak=12))
def test_faults_and_moves(seed: int, consensus: str, objections: Objections) -> None:
    _, names = _check(objections, _ThreeReplicas, _settings(consensus, seed, "all"))
    assert names >= {"accept", "learn", "has_members"}


@both_cores
def test_a_lost_log(consensus: str, objections: Objections) -> None:
    _, names = _check(objections, _LostLog, _settings(consensus))
    assert "lose_data" in names


def test_empty_volumes(objections: Objections) -> None:
    _, names = _check(objections, EmptyVolumes, _settings("raft"))
    assert names >= {"start_empty", "say", "hear", "admit"}


@both_cores
def test_a_forced_recovery(consensus: str, objections: Objections) -> None:
    report, names = _check(objections, LostMajority, _settings(consensus))
    assert names >= {"stop", "take_over"}
    unrecorded = run(_settings(consensus), scenario=LostMajority)
    assert report.digest == unrecorded.digest, "The recorder has changed the run."


@both_cores
def test_a_forced_recovery_among_five_nodes(consensus: str, objections: Objections) -> None:
    _check(objections, LostMajority, replace(_settings(consensus, 9), nodes=5))


# --- the tests above can fail -----------------------------------------------------------------


def test_a_node_that_founds_too_early_is_found(objections: Objections) -> None:
    with patched(MUTANTS["a-node-founds-once-it-has-met-all"].changes):
        _, traces = _record(_LostLog, _settings("raft"))
    assert [it.step.name for it in objections(traces)] == ["admit"]


@pytest.mark.parametrize(("consensus", "step"), [("raft", "has_state"), ("paxos", "has_value")])
def test_a_replica_that_forgets_entries_is_found(
    consensus: str, step: str, objections: Objections
) -> None:
    _, traces = _record(_UnnoticedLoss, _settings(consensus))
    found = {(it.step.name, it.step.arguments["replica"]) for it in objections(traces)}
    assert (step, "n1") in found


@cache
def _recovered_group(consensus: str) -> Trace:
    _, traces = _record(LostMajority, _settings(consensus))
    return next(it for it in traces if any(step.name == "take_over" for _, step in it.steps))


@pytest.mark.parametrize(
    ("consensus", "missing", "forbidden"),
    [
        ("raft", "vote", "lead_term"),
        ("raft", "accept", "commit"),
        ("raft", "stop", "take_over"),
        ("paxos", "promise", "propose"),
        ("paxos", "accept", "choose"),
        ("paxos", "stop", "take_over"),
    ],
)
def test_a_step_without_its_causes_is_found(
    consensus: str, missing: str, forbidden: str, objections: Objections
) -> None:
    trace = _recovered_group(consensus)
    steps = [(at_us, step) for at_us, step in trace.steps if step.name != missing]
    assert [it.step.name for it in objections([replace(trace, steps=steps)])] == [forbidden]


@both_cores
def test_a_step_of_a_retired_id_is_found(consensus: str, objections: Objections) -> None:
    trace = _recovered_group(consensus)
    at, (at_us, accept) = next(it for it in enumerate(trace.steps) if it[1][1].name == "accept")
    loss = at_us, Step("lose_data", {"replica": accept.arguments["replica"]})
    steps = [*trace.steps[:at], loss, *trace.steps[at:]]
    assert [it.step for it in objections([replace(trace, steps=steps)])] == [accept]
