"""The harness and the command of the benchmarks. No test here depends on a real time."""

import importlib
import importlib.util
import itertools
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from ringleader import kernels

pytest.importorskip("pytest_benchmark")

ROOT = Path(__file__).resolve().parents[2]
Load = Callable[[str], Any]
compiled = pytest.mark.skipif(kernels.PURE, reason="the suites measure the compiled kernels")


@pytest.fixture
def support(monkeypatch: pytest.MonkeyPatch) -> Load:
    monkeypatch.syspath_prepend(str(ROOT))
    return lambda name: importlib.import_module(f"bench.support.{name}")


@pytest.fixture
def harness(support: Load, monkeypatch: pytest.MonkeyPatch) -> Any:
    monkeypatch.setattr(support("harness"), "TURN_SECONDS", 0.0)
    return support("harness")


def python(*words: object, **variables: str) -> subprocess.CompletedProcess[str]:
    environment = {key: value for key, value in os.environ.items() if not key.startswith("PYTEST")}
    return subprocess.run(
        [sys.executable, "-m", *map(str, words)],
        cwd=ROOT,
        env=environment | variables,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        encoding="utf-8",
        check=False,
    )


# --- the harness ---------------------------------------------------------------------------------


def test_ratios_are_taken_round_by_round(harness: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    """The machine slows down tenfold in every second round: the times scatter, the ratio holds."""
    clock = [0.0]
    rounds = itertools.count()
    slow = [1.0]
    monkeypatch.setattr(harness, "perf_counter", lambda: clock[0])

    def begin_round() -> None:
        slow[0] = 10.0 ** (next(rounds) % 2)

    monkeypatch.setattr(harness.gc, "collect", begin_round)

    def takes(seconds: float) -> Any:
        def run() -> int:
            clock[0] += seconds * slow[0]
            return 1

        return run

    ours = harness.Contestant("ringleader", takes(0.001), 10, "ours")
    peer = harness.Contestant("peer", takes(0.003), 10)
    goals = [harness.Faster(2.5, "peer"), harness.Faster(3.5, "peer"), harness.Within(2, "peer")]
    absent = harness.Absent("other", "not installed")
    result = harness.measure(harness.Case("a case", "call", [ours, peer, absent], goals))
    assert result.scores[1].ratio.low == pytest.approx(3)
    assert result.scores[1].ratio.high == pytest.approx(3)
    assert result.scores[1].ns.high > 5 * result.scores[1].ns.low
    assert [verdict.reached for verdict in result.verdicts] == [True, False, True]
    assert result.absent == [absent]


@pytest.mark.ci
def test_a_goal_without_its_contestant_is_not_measured(harness: Any) -> None:
    ours = harness.Contestant("ringleader", lambda: 1, 1, "ours")
    goals = [harness.AtMost(1, "who"), harness.Faster(2, "who"), harness.Within(2, "who")]
    result = harness.measure(harness.Case("a case", "call", [ours], goals))
    assert [verdict.reached for verdict in result.verdicts] == [None, None, None]


@pytest.mark.ci
def test_answers_that_change_are_refused(harness: Any) -> None:
    answers = itertools.count()
    ours = harness.Contestant("ringleader", lambda: next(answers), 1, "ours")
    with pytest.raises(AssertionError, match="answered otherwise"):
        harness.measure(harness.Case("a case", "call", [ours]))


# --- pytest-benchmark ----------------------------------------------------------------------------

#: A call of ours takes 143 ns on a fake clock, and a cluster answers 10,000 times a second.
FAKE_SUITE = """
import os

from bench.support import harness

clock = [0.0]
harness.perf_counter = lambda: clock[0]


def contestant(name, ns, kind):
    def run():
        clock[0] += 1000 * ns / 1e9
        return 1

    return harness.Contestant(name, run, 1000, kind)


def test_call(compare):
    ours = contestant("ringleader", 143 * float(os.environ["CALL"]), "ours")
    compare(harness.Case("a call", "call", [ours, contestant("rival", 715, "peer")]))


def test_cluster(record):
    seconds = [float(os.environ["CLUSTER"]) / rate for rate in (9_000, 10_000, 11_000)]
    record("load", {"title": "a load"}, {"three nodes": seconds})
"""
#: Describing the real machine would import all peers.
FAKE_MACHINE = "def pytest_benchmark_generate_machine_info():\n    return {'cpu': 'fake'}\n"


def run_fake(folder: Path, *options: str, call: float = 1, cluster: float = 1) -> Any:
    return python(
        *(
            "pytest",
            "-c",
            ROOT / "bench" / "pytest.ini",
            "--rootdir",
            folder,
            "--confcutdir",
            folder,
        ),
        *("-p", "bench.conftest", "-p", "pytest_benchmark.plugin", folder / "bench_fake.py"),
        *(f"--benchmark-storage={folder}/saved", *options),
        CALL=str(call),
        CLUSTER=str(cluster),
        PYTEST_DISABLE_PLUGIN_AUTOLOAD="1",
    )


@pytest.fixture(scope="module")
def saved(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with the fake suite, and one saved run of it."""
    folder = tmp_path_factory.mktemp("fake")
    (folder / "bench_fake.py").write_text(FAKE_SUITE, encoding="utf-8")
    (folder / "conftest.py").write_text(FAKE_MACHINE, encoding="utf-8")
    done = run_fake(folder, "--benchmark-save=before")
    assert done.returncode == 0, done.stdout
    return folder


@pytest.mark.ci
def test_each_contestant_is_a_benchmark_of_one_operation(saved: Path) -> None:
    (path,) = saved.glob("saved/*/0001_before.json")
    found = {
        (each["group"], each["name"]): (each["stats"]["median"], each["stats"]["rounds"])
        for each in json.loads(path.read_text("utf-8"))["benchmarks"]
    }
    assert found == {
        ("fake: a call", "ringleader"): (pytest.approx(143e-9), 7),
        ("fake: a call", "rival"): (pytest.approx(715e-9), 7),
        ("fake: a load", "three nodes"): (pytest.approx(100e-6), 3),
    }


@pytest.mark.ci
@pytest.mark.parametrize(
    ("call", "cluster", "blamed"),
    [(1.2, 1.2, []), (2.4, 1, ["ringleader"]), (1, 2.4, ["three nodes"])],
)
def test_a_slowdown_fails_the_threshold(
    saved: Path, call: float, cluster: float, blamed: list[str]
) -> None:
    options = "--benchmark-compare", "--benchmark-compare-fail=median:25%"
    done = run_fake(saved, *options, call=call, cluster=cluster)
    lines = [line for line in done.stdout.splitlines() if "'median' has failed" in line]
    assert [line.partition(" (")[0].strip() for line in lines] == blamed, done.stdout
    assert (done.returncode != 0) == bool(blamed), done.stdout


@pytest.mark.soak
def test_each_case_gets_a_histogram(saved: Path) -> None:
    # Importing pygal here would add an import hook that makes later failed imports warn.
    if importlib.util.find_spec("pygal") is None:
        pytest.skip("pygal is not installed")
    done = run_fake(saved, f"--benchmark-histogram={saved}/plot")
    assert done.returncode == 0, done.stdout
    call, load = (path.read_text("utf-8") for path in sorted(saved.glob("plot-*.svg")))
    assert "rival" in call
    assert "three nodes" in load


# --- choosing ------------------------------------------------------------------------------------

NAMES = ("raft/propose[3-1]", "raft/propose[3-10]", "paxos/beside_raft", "cluster/load[set-32]")


@pytest.mark.parametrize(
    ("pattern", "found"),
    [
        ("raft", NAMES[:2]),
        ("raft/propose", NAMES[:2]),
        ("raft/propose[3-1]", NAMES[:1]),
        ("SET-32", NAMES[3:]),
        ("pax*raft", NAMES[2:3]),
    ],
)
def test_cases_are_chosen_by_name(support: Load, pattern: str, found: tuple[str, ...]) -> None:
    runner = support("runner")
    listed = [runner.Listed(name, "", []) for name in NAMES]
    assert tuple(case.name for case in runner.choose(listed, [pattern])) == found


def test_unknown_names_get_suggestions(support: Load) -> None:
    runner = support("runner")
    listed = [runner.Listed(name, "", []) for name in NAMES]
    with pytest.raises(runner.UsageError, match=r"no case 'set32'. Did you mean cluster/load\[set"):
        runner.choose(listed, ["raft", "set32"])
    with pytest.raises(runner.UsageError, match=r"no suite 'rafts'. Did you mean raft"):
        runner.catalog(["rafts"], {})
    with pytest.raises(runner.UsageError, match=r"no peer 'zookeper'. Did you mean ZooKeeper"):
        runner.peers_variable(["zookeper"])
    with pytest.raises(runner.UsageError, match=r"the peer 'etcd'. They have: tooz"):
        runner.check_peers_took_part(["etcd"], ["tooz"])


def test_a_wide_table_is_wrapped_and_loses_nothing(support: Load) -> None:
    words = [f"word{number}" for number in range(60)]
    text = support("terminal").table(["name", "time"], [[" ".join(words), "143 ns"]])
    assert max(map(len, text.splitlines())) <= 100
    assert set(words) <= set(text.split())
    assert "143 ns" in text


@pytest.mark.ci
@compiled
def test_a_few_cases_are_headlines() -> None:
    """This imports every suite, and some of them use private names of the package."""
    done = python("bench", "--list")
    assert done.returncode == 0, done.stdout
    suites = [
        line.strip().split("/")[0] for line in done.stdout.splitlines() if "(headline" in line
    ]
    assert 8 <= len(suites) <= 20
    assert {"lookup", "vnodes", "log", "scalar", "change", "raft", "decree", "cluster"} <= set(
        suites
    )


@pytest.mark.soak
@compiled
def test_one_case_runs_beside_one_peer(tmp_path: Path) -> None:
    choice = "--case", "scalar/subscript[arriving]", "--peer", "dict"
    done = python("bench", "--small", *choice, "--output", tmp_path)
    assert done.returncode == 0, done.stdout
    assert all(len(line) <= 100 for line in done.stdout.splitlines() if str(tmp_path) not in line)
    (path,) = tmp_path.glob("raw-*.json")
    run = json.loads(path.read_text("utf-8"))
    (case,) = run["benchmarks"]
    ours, peer = case["extra_info"]["paired"]["scores"]
    assert (ours["name"], "dict" in peer["name"]) == ("ringleader", True)
    assert 0 < case["seconds"] <= run["seconds"]
    assert (run["selection"], run["failed"], run["pending"]) == ("chosen", [], [])
    assert "xxhash" in run["machine"]["peers"]


# --- two commits ---------------------------------------------------------------------------------


def test_two_versions_take_turns(support: Load) -> None:
    """The machine is ten times slower in one round, and the ratio holds."""
    versus, order = support("versus"), []

    def turn(version: str) -> dict[tuple[str, str], float]:
        order.append(version)
        slow = 10 if len(order) in {3, 4} else 1
        return {("SET", "ringleader"): slow * {"old": 1e-5, "new": 1.3e-5}[version]}

    (change,) = versus.alternate(turn, "old", "new", 3)
    assert order == ["old", "new", "new", "old", "old", "new"]
    assert change.ratios == pytest.approx([1.3] * 3)
    assert change.is_slower_than(25)
    assert not change.is_slower_than(35)
    assert "1.30x to 1.30x" in versus.as_text([change])


@pytest.mark.ci
@pytest.mark.skipif(shutil.which("git") is None, reason="git is not installed")
def test_a_commit_is_built_once_and_a_broken_one_is_not_kept(support: Load, tmp_path: Path) -> None:
    builds, repository, cache = support("builds"), tmp_path / "repository", tmp_path / "cache"
    (repository / "python" / "ringleader").mkdir(parents=True)
    (repository / "python" / "ringleader" / "__init__.py").touch()
    builds.git(repository, "init")
    counter = tmp_path / "counter"
    for script in (f"open({str(counter)!r}, 'ab').write(b'x')", "raise SystemExit('no compiler')"):
        (repository / "setup.py").write_text(script, encoding="utf-8")
        builds.git(repository, "add", ".")
        author = "-c", "user.name=a", "-c", "user.email=a@example.org", "-c", "commit.gpgsign=false"
        builds.git(repository, *author, "commit", "-m", "change")
    for _ in range(2):
        good = builds.locate("HEAD~", repository, cache)
        builds.ensure(good, repository)
    assert counter.read_bytes() == b"x"
    assert (good.path / "ringleader" / "__init__.py").exists()
    with pytest.raises(builds.BuildError, match="no compiler"):
        builds.ensure(builds.locate("HEAD", repository, cache), repository)
    assert list(cache.glob("*/*")) == [good.path.parent]
    with pytest.raises(builds.BuildError, match="neither a commit nor a checkout"):
        builds.locate("unknown", repository, cache)
    with pytest.raises(builds.BuildError, match="was not compiled"):
        builds.locate(str(repository))


@pytest.mark.soak
@compiled
def test_nodes_run_the_version_that_is_compared(support: Load, tmp_path: Path) -> None:
    """A version whose nodes cannot start must fail, instead of measuring the working tree."""
    runner, versus = support("runner"), support("versus")
    (tmp_path / "ringleader").mkdir()
    (tmp_path / "ringleader" / "__init__.py").write_text("raise SystemExit(77)", encoding="utf-8")
    (case,) = runner.choose(runner.catalog(["cluster"], {}), ["load[set-pipelined]"])
    with pytest.raises(versus.TurnError, match="exit status 77"):
        versus.take_turn(case, runner.peers_variable([]), versus.Build("broken", tmp_path))


# --- layouts -------------------------------------------------------------------------------------


def test_each_process_of_a_hot_path_is_one_round(support: Load) -> None:
    def result(ours: list[float], theirs: list[float], others: float | None) -> dict[str, Any]:
        scores = [{"name": "ringleader", "rounds_ns": ours}, {"name": "peer", "rounds_ns": theirs}]
        return {"rounds": 3, "scores": scores, "others": others}

    lucky, usual = result([1, 1, 9], [3, 3, 3], None), result([2, 2, 2], [4, 4, 1], 0.2)
    joined = support("layouts").joined([lucky, usual, usual])
    assert [score["rounds_ns"] for score in joined["scores"]] == [[1, 2, 2], [3, 4, 4]]
    assert (joined["scores"][1]["ratio"]["median"], joined["others"]) == (2, 0.2)


@pytest.mark.soak
@compiled
def test_a_run_for_the_page_repeats_only_the_hot_paths(support: Load, tmp_path: Path) -> None:
    cases = "log/match", "strings/list_of_str"
    done = python("bench", "--small", "--page", "--case", *cases, "--output", tmp_path)
    assert done.returncode == 0, done.stdout
    (run,) = support("report").results(tmp_path)
    rounds = {it["suite"]: it["extra_info"]["paired"]["rounds"] for it in run["benchmarks"]}
    assert (rounds, run["pending"]) == ({"log": support("layouts").LAYOUTS, "strings": 2}, [])
