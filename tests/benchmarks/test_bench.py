"""The bench suites still run, measure real work, and their results become a page."""

import json
import os
import platform
import re
import shutil
import subprocess
import sys
from importlib import import_module
from pathlib import Path

import pytest
from cluster import wan
from frameworks.run import ENVIRONMENT
from support.scale import seeds

from ringleader import kernels

pytest.importorskip("pytest_benchmark")
pytest.importorskip("pyarrow")

ROOT = Path(__file__).resolve().parents[2]
FOLDERS = {
    path.stem.removeprefix("bench_"): path.parent.name
    for path in sorted((ROOT / "bench").glob("*/bench_*.py"))
}
#: The suites of each test. One run of them all would exceed a test's time limit on a busy machine.
PARTS: dict[str, list[str]] = {}
for suite, folder in FOLDERS.items():
    PARTS.setdefault(folder if folder in ("paths", "lookups", "consensus") else suite, []).append(
        suite
    )


def no_load() -> str | None:
    """Why the suites of whole clusters cannot run here."""
    if sys.platform != "linux":
        return "they read /proc"
    if not any(map(shutil.which, ("cc", "gcc", "clang"))):
        return "there is no C compiler"
    return None


def no_frameworks() -> str | None:
    """Why real clients cannot run in network namespaces here."""
    return wan.missing() or (None if ENVIRONMENT.exists() else "the frameworks are not installed")


#: Suites that need more than Python.
LACKING = {
    "clients": lambda: None if shutil.which("memcached") else "memcached is not installed",
    "cluster": no_load,
    "production": no_load,
    "writes": no_load,
    "locks": no_load,
    "databases": no_load,
    "transactions": no_load,
    "transfer": lambda: None if shutil.which("redis-server") else "redis-server is not installed",
    "wan": lambda: no_load() or wan.missing(),
    "failover": no_frameworks,
    "jobs": no_frameworks,
}

pytestmark = [
    pytest.mark.soak,
    pytest.mark.skipif(kernels.PURE, reason="the suites measure the compiled kernels"),
]


def run_module(*arguments: str) -> subprocess.CompletedProcess[str]:
    # The interpreter's own warning switches and the outer pytest's options stay out of it.
    environment = {key: value for key, value in os.environ.items() if not key.startswith("PYTEST")}
    return subprocess.run(
        [sys.executable, "-m", *arguments],
        cwd=ROOT,
        env=environment,
        capture_output=True,
        encoding="utf-8",
        check=False,
    )


def measure(folder: Path, *suites: str) -> str:
    """Return the raw results of these suites, run small."""
    done = run_module("bench", "--small", "--only", *suites, "--output", str(folder))
    assert done.returncode == 0, done.stdout + done.stderr
    (path,) = folder.glob("raw-*.json")
    return path.read_text("utf-8")


def page_of(run: dict, folder: Path) -> str:
    pages = "docs/performance.md", "docs/cluster-performance.md"
    for name in ("README.md", *pages, "bench/RESULTS.md"):
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, folder / name)
    clean = folder / "raw.json"  # The tree of a developer has changes.
    clean.write_text(json.dumps(run | {"commit": "0123456789ab"}), encoding="utf-8")
    done = run_module("bench.page", str(clean), "--root", str(folder), "--partial")
    assert done.returncode == 0, done.stderr
    return (folder / "bench" / "RESULTS.md").read_text("utf-8")


@pytest.mark.parametrize("part", PARTS)
def test_each_suite_runs_and_fills_its_part_of_the_page(tmp_path: Path, part: str) -> None:
    reasons = {suite: LACKING[suite]() for suite in LACKING.keys() & PARTS[part]}
    if not (suites := [suite for suite in PARTS[part] if not reasons.get(suite)]):
        pytest.skip(reasons[part])
    text = measure(tmp_path, *suites)
    for private in (str(ROOT), f"{Path.home()}/", platform.node()):
        assert private not in text
    run = json.loads(text)
    assert {benchmark["suite"] for benchmark in run["benchmarks"]} == {*suites}
    for benchmark in run["benchmarks"]:
        if "paired" in benchmark["extra_info"]:
            scores = benchmark["extra_info"]["paired"]["scores"]
            assert scores[0]["kind"] == "ours"
            assert all(score["ns"]["median"] > 0 for score in scores)

    # Every case that the page names exists, and every peer on the page has a version.
    page = page_of(run, tmp_path / "page")
    left_out = re.findall(r"`(\w+)\S*`", "".join(re.findall("This run did not measure .*", page)))
    # Two cases of `compiled` need numba and a free-threaded Python, which `make build` lacks.
    assert {*left_out} <= {"compiled", *FOLDERS.keys() - suites}
    tables = [each.splitlines() for each in page.split("\n\n") if "| Best peer |" in each]
    peers = {line.split(" | ")[2] for lines in tables for line in lines[2:]}
    # These two call nothing but ringleader.
    peers -= {"none", "a loop over `ring[key]`", "comparing only the names by hand"}
    # And these use only the standard library.
    peers = {it for it in peers if not it.startswith(("Python list", "the program's own code"))}
    assert peers or part != "lookups"
    assert [name for name in peers if not re.search(r"\d\.\d", name)] == []


def test_peers_are_measured_or_named_with_a_reason(tmp_path: Path) -> None:
    run = json.loads(measure(tmp_path, "replicas"))
    cases = [benchmark["extra_info"].get("paired") for benchmark in run["benchmarks"]]
    (case,) = [
        case for case in cases if case and case["title"].startswith("Find 3 replicas of one")
    ]
    entered = {score["name"] for score in case["scores"]}
    absent = {entry["name"]: entry["reason"] for entry in case["absent"]}
    assert entered | set(absent) == {
        *("ringleader", "fastring", "tooz"),
        *("uhashring", "uhashring with xxhash", "uhashring in Ketama mode"),
    }
    assert all(absent.values())


@pytest.mark.skipif(no_load() is not None, reason="the suites of whole clusters cannot run")
def test_a_run_that_is_cut_off_keeps_what_it_has_measured(tmp_path: Path) -> None:
    """The loads of the clusters alone take more than a minute."""
    cases = ["--case", "raft/propose_to_applied[3-1024]", "cluster", "locks", "--peer", "none"]
    done = run_module("bench", "--page", *cases, "--minutes", "0.5", "--output", str(tmp_path))
    assert done.returncode == 1, done.stdout + done.stderr
    assert "It was cut off after" in done.stdout
    (path,) = tmp_path.glob("raw-*.json")
    run = json.loads(path.read_text("utf-8"))
    assert run["benchmarks"][0]["suite"] == "raft"
    assert len(run["failed"]) == 1
    assert {case.partition("/")[0] for case in run["pending"]} == {"cluster", "locks"}


@pytest.mark.parametrize("seed", seeds([0], 1))
def test_every_cell_of_the_sweep_gives_the_answer_of_its_yardsticks(seed: int) -> None:
    command = [sys.executable, "-m", "bench.matrix", "--answers", f"--seed={seed}"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, encoding="utf-8", check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    cells, *_, not_offered = (
        int(part.split()[0]) for part in done.stdout.splitlines()[-1].split(",")
    )
    assert not_offered < cells / 10  # an error of the product counts as a call that is not offered


@pytest.mark.skipif(sys.platform != "linux", reason="it reads /proc")
def test_large_requests_get_their_answers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.syspath_prepend(ROOT)
    titles = [title for cases in import_module("bench.stalls").CASES.values() for title in cases]
    command = [sys.executable, "-m", "bench.stalls", "--scale", "0.01", "--no-redis"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, encoding="utf-8", check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert [line.split(" | ")[0] for line in done.stdout.splitlines()[2:]] == [
        f"| {title}" for title in titles
    ]


@pytest.mark.skipif(sys.platform != "linux", reason="it reads /proc")
@pytest.mark.needs("redis-server", "node", "npm")
def test_scripts_are_measured_beside_redis() -> None:
    subprocess.run([ROOT / ".ci/frameworks", "--install"], check=True)
    command = [sys.executable, "-m", "bench.scripts", "--scale=0.01", "--rounds=1"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, encoding="utf-8", check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert [float(line.split()[-1]) > 0 for line in done.stdout.splitlines()[1:]] == [True] * 7


@pytest.mark.skipif(sys.platform != "linux", reason="it reads /proc")
def test_a_size_is_measured_through_a_rebuild_and_a_restart() -> None:
    command = [sys.executable, "-m", "bench.size", "40", "--no-valkey"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, encoding="utf-8", check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "| 40 MB | ringleader | 3 |" in done.stdout


@pytest.mark.skipif(sys.platform != "linux", reason="it reads /proc")
def test_a_split_under_load_loses_nothing() -> None:
    command = [sys.executable, "-m", "bench.split", "--keys=20000", "--election-ms=1000"]
    done = subprocess.run(
        [*command, "--settle=0.3"], cwd=ROOT, capture_output=True, encoding="utf-8", check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert "1 > 2 shards" in done.stdout


@pytest.mark.skipif(sys.platform != "linux", reason="it reads /proc")
def test_a_growing_cluster_moves_the_bytes_that_it_announced() -> None:
    if reason := no_load():
        pytest.skip(reason)
    done = run_module("bench.grow", "--small", "--value-bytes", "100", "--only", "ringleader")
    assert done.returncode == 0, done.stdout + done.stderr
    rows = dict(line.strip("| ").split(" | ") for line in done.stdout.splitlines()[2:])
    moved, said = (float(rows[title].split(", ")[0]) for title in list(rows)[:2])
    assert moved >= 6
    assert rows["errors"] == "0", done.stderr
    assert said == pytest.approx(moved, rel=0.1)
