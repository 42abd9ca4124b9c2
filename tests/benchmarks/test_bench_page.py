"""The results of one run become the performance page, the full tables and the README's figures.

The results here are made up, so that each test knows what the page has to say.
"""

import json
import re
import shutil
import sys
import tomllib
from pathlib import Path
from typing import Any

import pytest

ROOT = Path(__file__).resolve().parents[2]
sys.path.append(str(ROOT))

from bench.page import __main__ as command  # noqa: E402
from bench.page import blocks, cells, chart, contents, markers  # noqa: E402
from bench.page.comparisons import Comparison, Entry  # noqa: E402
from bench.page.run import Refused, joined, of_newest_commit  # noqa: E402
from bench.page.summary import Summary  # noqa: E402
from bench.support import runner  # noqa: E402

FILES = contents.WRITTEN
COMMIT = "0123456789ab"
MACHINE = {
    "cpu": "a processor",
    "cpus": 2,
    "simd": "avx2",
    "python": "CPython 3.13.0",
    "load": 0.1,
    "peers": {"numba": "0.1", "NumPy": "2.0", "etcd": "3.4", "etcd raft": "3.5", "Valkey": "9.0"},
}


def paired(title: str, **rounds_ns: list[float]) -> dict[str, Any]:
    kinds = {"ringleader": "ours", "loop": "floor"}
    scores = [
        {"name": name, "kind": kinds.get(name, "peer"), "rounds_ns": values}
        for name, values in rounds_ns.items()
    ]
    return {"title": title, "unit": "key", "scores": scores, "absent": []}


def results(results_of: dict[str, dict[str, Any]] | None = None, **changes: Any) -> dict[str, Any]:
    """A complete run, in which only the cases of `results_of` have a peer."""
    infos: dict[str, dict[str, Any]] = {}
    for each in contents.HEADLINE_ROWS:
        is_variant = contents.is_shown(each.case, each.key)
        key = "paired" if is_variant else each.key
        (data,) = infos.setdefault(each.case, {key: alone(each.case, key)}).values()
        if is_variant:
            data["scores"].append(data["scores"][0] | {"name": each.key})
    infos["failover/case"] = trial("ringleader", "Killed", kazoo=outcome(1))
    infos["jobs/case"] = jobs("ringleader with Multi-Paxos", 0, 10)
    for name in contents.NEEDED:
        case = name if "/" in name else f"{name}/case"
        if not any(contents.covers(name, each) for each in infos):
            infos[case] = {"paired": alone(case, "paired")}
    benchmarks = [
        {"suite": contents.suite_of(case), "case": case, "extra_info": info}
        for case, info in (infos | (results_of or {})).items()
    ]
    run = {"format": 1, "began": "2030-01-02T03:04:05+00:00", "commit": COMMIT, "small": False}
    planned = [*(each["case"] for each in benchmarks), *changes.pop("failed", ())]
    return run | {"machine": MACHINE, "benchmarks": benchmarks, "planned": planned} | changes


def outcome(pause_seconds: float | None, **counts: int) -> dict[str, Any]:
    none = dict.fromkeys(("lost", "restarts", "errors", "repeats"), 0)
    return {"pause_seconds": pause_seconds, "acknowledged": 10} | none | counts


def trial(system: str, fault: str, **clients: dict[str, Any]) -> dict[str, Any]:
    named = {name.replace("_", "-"): each for name, each in clients.items()}
    return {"trial": {"system": system, "fault": fault, "clients": named}}


def jobs(broker: str, lost: int, acknowledged: int) -> dict[str, Any]:
    counts = {"Acknowledged jobs": acknowledged, "Lost": lost}
    return {"trial": {"broker": broker, "counts": counts}}


def load(title: str, **rates: list[float]) -> dict[str, Any]:
    common = alone("", "")["scores"][0]
    scores = [
        common | {"name": name, "kind": "ours" if "ringleader" in name else "peer", "rates": own}
        for name, own in rates.items()
    ]
    return {"load": {"title": title, "scores": scores}}


def times(title: str, **values: list[float]) -> dict[str, Any]:
    entries = [
        {
            "name": name,
            "kind": "ours" if name == "ringleader" else "peer",
            "values": own,
            "note": "",
        }
        for name, own in values.items()
    ]
    return {"title": title, "unit": "µs", "entries": entries}


def alone(case: str, key: str) -> dict[str, Any]:
    ours = {"name": "ringleader", "kind": "ours", "note": "", "p50_ms": 1, "p99_ms": 3, "cpu_us": 2}
    ours |= {"version": "1", "settings": "six shards", "guarantee": "It syncs."}
    ours |= dict.fromkeys(("rounds_ns", "rates", "values"), (1, 1))
    return {"title": f"160 {case} {key}", "unit": "s", "scores": [ours], "entries": [ours]}


def only(run: dict[str, Any], *suites: str, but: str = "") -> dict[str, Any]:
    kept = [
        each
        for each in run["benchmarks"]
        if each["suite"] != but and (not suites or each["suite"] in suites)
    ]
    return run | {"benchmarks": kept}


def row(unit: str, ours: list[float], theirs: list[float]) -> Comparison:
    own, peer = Entry("ringleader", "ours", ours), Entry("peer", "peer", theirs)
    return Comparison("a/b", "times", "Work", unit, own, [peer], {})


@pytest.mark.parametrize(
    ("unit", "ours", "theirs", "outcome", "said"),
    [
        ("ns", [10, 100, 10], [30, 290, 32], "lead", "3.00x faster (2.90 to 3.20)"),
        ("ns", [30, 290, 32], [10, 100, 10], "loss", "3.00x slower (2.90 to 3.20)"),
        ("/s", [30, 290, 32], [10, 100, 10], "lead", "3.00x faster (2.90 to 3.20)"),
        ("s", [10, 10, 10], [20, 20, 9], "noisy", "too noisy to tell: 2.00x (0.90 to 2.00)"),
        ("s", [20, 20, 9], [10, 10, 10], "noisy", "too noisy to tell: 0.50x (0.50 to 1.11)"),
        (
            "s",
            [100, 100, 100],
            [104, 104, 103],
            "tie",
            "within 5%: 1.04x (1.03 to 1.04)",
        ),
        (
            "s",
            [104, 104, 103],
            [100, 100, 100],
            "tie",
            "within 5%: 0.96x (0.96 to 0.97)",
        ),
        ("s", [100] * 3, [93, 96, 97], "tie", "slightly behind: 0.96x (0.93 to 0.97)"),
        ("s", [100] * 3, [101, 103, 130], "tie", "slightly ahead: 1.03x (1.01 to 1.30)"),
        ("s", [1, 2, 2], [4, 8], "lead", "4.00x faster (2.00 to 8.00)"),
        ("s", [10] * 8, [9] + [20] * 7, "noisy", "too noisy to tell: 2.00x (0.90 to 2.00)"),
        ("s", [10] * 9, [9] + [20] * 8, "lead", "2.00x faster (2.00 to 2.00)"),
        ("s", [10] * 15, [9] * 3 + [*range(20, 32)], "lead", "2.40x faster (2.00 to 2.80)"),
        ("s", [10] * 15, [9] * 4 + [20] * 11, "noisy", "too noisy to tell: 2.00x (0.90 to 2.00)"),
        ("MB", [3], [2], "loss", "1.50x higher (one round)"),
        ("calls", [0, 0, 0], [7, 16, 3], "lead", "lower"),
        ("calls", [7, 16, 3], [0, 0, 0], "loss", "higher"),
        ("calls", [0, 0], [0, 0], "tie", "within 5%: 1.00x (1.00 to 1.00)"),
        ("calls", [0, 0, 1], [2, 2, 0], "noisy", "too noisy to tell"),
    ],
)
def test_the_rounds_decide_the_outcome(
    unit: str, ours: list[float], theirs: list[float], outcome: str, said: str
) -> None:
    compared = row(unit, ours, theirs)
    assert compared.outcome == outcome
    assert cells.verdict(compared, compared.others[0]) == said


def test_the_summary_and_the_tables_name_the_best_peer() -> None:
    cases = {
        "change/build": paired("Build", ringleader=[2, 2], NumPy=[20, 20], numba=[8, 8]),
        "movement/diff": paired("Diff", ringleader=[2, 2], NumPy=[18, 18]),
        "growth/plan": paired("Plan", ringleader=[2, 2], NumPy=[1.9, 2.1]),
        "growth/diff": paired("Grow", ringleader=[6, 6], loop=[1, 1], numba=[2, 3]),
    }
    run = joined([results({case: {"paired": it} for case, it in cases.items()})])
    page, short = blocks.of_tables(run), Summary(run).of_page()
    summary, link = page["Summary"], "[Changing a ring](#changing-a-ring)"
    assert "Build" not in summary
    assert f"too noisy to tell**\n\n- {link}\n  - Plan: beside NumPy." in summary
    assert f"loses**\n\n- {link}\n  - Grow: 2.40x slower than numba." in summary
    lines = page["Changing a ring"].splitlines()
    build = (
        "| Build | 2.00 ns per key | numba 0.1 | 8.00 ns per key | 4.00x faster (4.00 to 4.00) |"
    )
    assert build in lines
    assert short["Losses"].splitlines()[2:] == [
        "| Changing a ring | Grow | 6.00 ns per key | numba 0.1 | 2.50 ns per key "
        "| 2.40x slower (2.00 to 3.00) |"
    ]
    assert any(line.startswith("| Grow | 6.00 ns per key | loop | 1.00 ns") for line in lines)
    assert "| numba | 0.1 |" in page["Contestants"]
    assert "DuckDB" not in page["Contestants"]


def test_a_store_is_judged_by_its_defaults() -> None:
    common = alone("", "")["scores"][0]
    scores = [
        common | {"rates": [100, 100]},
        common | {"name": "ringleader, one shard", "rates": [900, 900]},
        common | {"name": "etcd", "kind": "peer", "rates": [50, 50]},
        common
        | {"name": "Valkey", "kind": "peer", "rates": [200, 200], "guarantee": "It may lose."},
    ]
    absent = [{"name": "ZooKeeper", "reason": "Java is not installed"}]
    load = {"title": "SET", "scores": scores, "absent": absent}
    page = blocks.of_tables(joined([results({"cluster/other": {"load": load}})]))
    assert "SET: 2.00x slower than Valkey." in page["Summary"]
    others = "| ringleader, one shard: 900/s, 2.00 µs of CPU<br>etcd: 50/s, 2.00 µs of CPU |"
    assert others in page["Whole clusters"]
    assert "It may lose." in page["Contestants"]
    assert "| ZooKeeper | Java is not installed |" in page["Contestants"]


def test_a_version_follows_the_whole_name_of_its_library() -> None:
    versions = {"etcd": "3.4", "etcd raft": "3.5", "Polars": "2", "polars-hash": "9", "numba": "1"}
    for name, said in {
        "etcd raft": "etcd raft 3.5",
        "etcd, pipelined": "etcd 3.4, pipelined",
        "Polars + numba": "Polars 2 + numba 1",
        "polars-hash": "polars-hash 9",
    }.items():
        assert cells.with_versions(name, versions) == said


@pytest.mark.parametrize(
    ("files", "reason"),
    [
        ([results(), results(commit="ba9876543210")], "several commits"),
        ([results(commit=f"{COMMIT}-dirty")], "uncommitted changes"),
        ([results(commit="")], "commit is unknown"),
        ([results(), results(machine=MACHINE | {"cpus": 4})], r"machine .*\(cpus\)"),
        ([only(results(), but="locks")], r"lacks locks/set_data\[1\], .*`make page` again"),
        ([only(results(), "wal") | {"planned": []}], "lacks scalar.*, failover, "),
        ([results(failed=["cluster/other"])], "lacks cluster/other. "),
    ],
)
def test_a_page_needs_one_whole_run(files: list[dict[str, Any]], reason: str) -> None:
    with pytest.raises(Refused, match=reason):
        joined(files)


def test_a_rerun_at_the_same_commit_adds_and_replaces_cases() -> None:
    first = results({"cluster/again": {"old": 1}}, failed=["cluster/failed"])
    first["benchmarks"].append({"suite": "cluster", "case": "cluster/last", "extra_info": {}})
    first["planned"].append("cluster/last")
    later = {"began": "2030-01-03T00:00:00+00:00", "machine": MACHINE | {"load": 2}}
    rerun = results({"cluster/failed": {}, "cluster/again": {"new": 1}}, **later)
    del rerun["benchmarks"][:-2], rerun["planned"][:-2]
    older = results(commit="ba9876543210", began="2029-01-01T00:00:00+00:00")
    small = results(small=True, began="2031-01-01T00:00:00+00:00")
    run = joined(of_newest_commit([rerun, small, older, first]))
    assert [(it["case"], it["extra_info"]) for it in run.cases("cluster")[-3:]] == [
        ("cluster/again", {"new": 1}),
        ("cluster/failed", {}),
        ("cluster/last", {}),
    ]
    assert run.cases("wal") == only(first, "wal")["benchmarks"]


def test_a_partial_run_loses_only_the_rows_that_it_names() -> None:
    failed = "cluster/load[set-32]"
    cut = only(results(failed=[failed]), but="curve")
    cut["benchmarks"] = [each for each in cut["benchmarks"] if each["case"] != failed]
    rerun = only(results(began="2030-01-03T00:00:00+00:00"), "wal")
    run = joined([cut, rerun], is_partial=True)
    page, tables = "\n".join(Summary(run).of_page().values()), blocks.of_tables(run)
    assert f"This run did not measure `{failed}`." in page
    assert f"This run did not measure `{failed}`, `curve/case`." in tables["Summary"]
    assert "| 160 cluster/load[get-32] load |" in page
    assert f"| 160 {failed} load |" not in page
    assert ".svg" not in tables["Plot"]


def test_only_the_blocks_of_a_text_are_rewritten() -> None:
    block = f"{markers.BEGIN.format('bench.page', 'A')}\nold\n{markers.END}"
    text = markers.rewrite(f"before\n{block}\nafter", {"A": r"new \1"})
    assert markers.read(text) == {"A": r"new \1"}
    assert text.startswith("before\n")
    assert text.endswith("\nafter")
    for wrong in ("", block + block, markers.BEGIN.format("bench.page", "A")):
        with pytest.raises(Refused, match="exactly once"):
            markers.rewrite(wrong, {"A": "new"})
    with pytest.raises(Refused, match="Nothing generates the block 'A'"):
        markers.rewrite(block, {})
    assert markers.rewrite(block, {}, "another.generator") == block


def rows(text: str) -> list[list[str]]:
    """Return the cells of the generated tables of a text, without their headings."""
    tables = [part for it in markers.read(text).values() for part in it.split("\n\n")]
    lines = [line for it in tables if it.startswith("|") for line in it.splitlines()[2:]]
    return [line[2:-2].split(" | ") for line in lines]


def assert_the_readme_repeats_the_page(root: Path) -> None:
    """And the pages repeat the full tables, but none of their own rows."""
    page, tables, readme, clusters = (rows((root / name).read_text("utf-8")) for name in FILES[:4])
    verdict = r"too noisy|within 5%|slightly|\S+x \w+er \("
    compared = [it[-5:] for it in page + clusters if re.match(verdict, it[-1])]
    peers = [re.sub(r" \d+(\.\d+)+", "", it[2]) for it in compared]  # The README has no versions.
    for _, ours, peer, _ in (it for it in readme if len(it) == 4):
        assert any(it[1].startswith(ours) for it in compared), "The README has drifted."
        assert any(it.startswith(peer.partition(",")[0]) for it in peers), "The README has drifted."
    titled = [it for it in compared if it[0]]
    assert len({it[0] for it in titled}) == len(titled)
    for row in titled:
        assert row in [it[:5] for it in tables], "The page has drifted from the tables."


def test_the_readme_has_the_figures_of_the_page() -> None:
    assert_the_readme_repeats_the_page(ROOT)
    readme = (ROOT / contents.README).read_text("utf-8")
    assert len(rows(readme)) == len(contents.PATHS_IN_README)
    peers = rows((ROOT / contents.CLUSTERS_PAGE).read_text("utf-8"))[: len(contents.MAIN_CONTESTS)]
    assert [row[0] for row in peers] == list(contents.MAIN_CONTESTS)
    assert all(map(all, peers)), "A name in MAIN_CONTESTS matches no result."
    by_hand = markers.rewrite(readme, dict.fromkeys(markers.read(readme), ""))
    assert re.findall(r"[\d.]+x\s+(?:faster|slower|higher|lower)", by_hand) == []


@pytest.mark.soak
def test_make_bench_repeats_the_readme_and_its_chart() -> None:
    shown = {*contents.PATHS_IN_README, *contents.PATHS_IN_CHART}
    cases = runner.catalog(sorted({*map(contents.suite_of, shown)}), {})
    assert shown <= {case.name for case in cases if "headline" in case.marks}
    groups = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["dependency-groups"]
    assert any(name.startswith("numba") for name in groups["bench"])


def test_the_chart_has_the_best_peer_and_the_known_libraries() -> None:
    peers = {"uhashring, as it comes": [90], "uhashring with xxhash": [50], "NumPy": [30]}
    case = paired("Look up", ringleader=[2], numba=[8], loop=[1], **peers)
    run = joined([results({"lookup/array[1000]": {"paired": case}})])
    (row,) = (it for it in blocks.rows_of(run, contents.HOT_PATHS) if it.title == "Look up")
    assert [it.name for it in chart.shown(row)] == ["ringleader", "numba", "uhashring with xxhash"]


def test_the_results_of_a_row_are_from_the_round_of_its_ratio() -> None:
    case = paired("Look up", ringleader=[2, 4, 3], numba=[3, 5, 12], NumPy=[40, 30, 20])
    run = joined([results({"lookup/array[1000]": {"paired": case}})])
    (row,) = (it for it in blocks.rows_of(run, contents.HOT_PATHS) if it.title == "Look up")
    assert row.ratio(row.best_peer).median == 1.5
    assert [row.result(it) for it in (row.ours, *row.others)] == [2, 3, 40]
    assert cells.amount(row, row.best_peer).startswith("3.00 ns")


def test_the_page_names_every_loss_once() -> None:
    cases = {
        "cluster/load[set-32]": load("SET", ringleader=[7, 7], Valkey=[14, 14], etcd=[1, 1]),
        "cluster/load[get-32]": load("GET", ringleader=[6, 6, 6], Valkey=[9, 9, 5], etcd=[6, 6, 6]),
        "production/other": load("Script", ringleader=[1, 1], Redis=[8, 8]),
        "production/bullmq": {"times": times("Jobs", ringleader=[6, 6], Redis=[1, 1])},
        "inventory/case": load("Reserve", ringleader=[1, 1], PySyncObj=[3, 3]),
        "jobs/ours": jobs("ringleader with Raft", 1, 1300),
        "jobs/theirs": jobs("Redis with a replica", 20, 60),
        "jobs/tuned": jobs(contents.TUNED_BROKER, 5, 50),
        "failover/a": trial("ringleader", "Killed", redis_py=outcome(3, lost=1), Celery=outcome(6)),
        "failover/b": trial("Redis", "Killed", redis_py=outcome(2, lost=4), Celery=outcome(6.2)),
        "failover/c": trial("ringleader", "Silent", redis_py=outcome(2.5)),
        "failover/d": trial("Redis", "Silent", redis_py=outcome(None)),
        "failover/e": trial("ringleader", "Rolling restart", Celery=outcome(1, restarts=1)),
        "failover/f": trial("Redis", "Rolling restart", Celery=outcome(1, repeats=3)),
    }
    page = Summary(joined([results(cases)])).of_page()
    assert "\n|  |  | etcd 3.4 | 1/s, " in page["Headlines"]
    table, named = page["Losses"].split("\n\n")
    assert [line.split(" | ")[1] for line in table.splitlines()[2:]] == ["Script"]
    assert named.endswith(" for redis-py (killed), Celery (rolling restart).")
    assert "| Reserve | 1/s, " in page["Reservations and batches"]
    assert "| redis-py | 3.0 / 2.0 | 2.5 / down | 1 / 4 |  |" in page["Pauses"]
    assert "| Celery | 6.0 / 6.2 |  | 0 / 0 | 1, 0, 0 / 0, 3, 0 |" in page["Pauses"]
    assert "With Redis, 4 of 40 acknowledged writes" in page["Pauses"]
    assert "| ringleader with Raft | 1,300 | 1 |" in page["Jobs"]
    assert "".join(page.values()).count(COMMIT) == 1

    peers = page["Peers"]
    assert "datacenter: 1 of 1,300, against 5 of 50 | BullMQ's Lua scripts: 6.00x slower" in peers
    assert "| etcd | `SET` with 32 clients: 7.00x faster |  |" in peers


def test_the_headlines_have_what_programs_use() -> None:
    locks = {"ringleader": [8, 8], "ZooKeeper": [3, 3], "etcd": [5, 5]}
    locks |= {contents.WITH_KAZOO: [2, 2], "ZooKeeper, with our client": [4, 4]}
    raft = {"ringleader": [16, 16], contents.WITH_DRIVER: [9, 9], "libraft": [1, 1]}
    cases = {
        "locks/lock[32]": load("Lock", **locks),
        "raft/propose_to_applied[3-1024]": load("Raft", **raft),
    }
    summary = Summary(joined([results(cases)]))
    page = summary.of_page()
    assert "| Raft, with `Driver` | 9/s" in page["Headlines"]
    assert "| Raft |" not in page["Headlines"]
    assert re.search(r"\| Lock, with kazoo \|.* \| ZooKeeper \|.*slower", page["Headlines"])


@pytest.fixture
def copy(tmp_path: Path) -> Path:
    pytest.importorskip("matplotlib")
    for name in FILES:
        (tmp_path / name).parent.mkdir(exist_ok=True)
        shutil.copy(ROOT / name, tmp_path / name)
    return tmp_path


def written(root: Path) -> list[bytes]:
    return [(root / name).read_bytes() for name in FILES]


def saved(folder: Path, run: dict[str, Any]) -> str:
    (folder / "raw.json").write_text(json.dumps(run), encoding="utf-8")
    return str(folder / "raw.json")


@pytest.mark.soak
def test_the_same_run_gives_the_same_files(copy: Path) -> None:
    arguments = [saved(copy, results()), "--root", str(copy)]
    assert command.main(arguments) == 0
    first = written(copy)
    assert all(new != old for new, old in zip(first, written(ROOT), strict=True))
    assert command.main(arguments) == 0
    assert written(copy) == first
    assert_the_readme_repeats_the_page(copy)


def test_the_hot_paths_are_written_alone_until_a_whole_run_replaces_them(
    copy: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def generated() -> list[dict[str, str]]:
        return [markers.read(it.decode()) for it in written(copy)[:3]]

    monkeypatch.setattr(command.plot, "drawn", lambda run: b"")
    case = paired("Look up", ringleader=[2, 2], numba=[8, 8], loop=[1, 1]) | {"others": 0.4}
    run = results({"text/column[users]": {"paired": case}}, commit="ba9876543210")
    before, options = generated(), ["--root", str(copy), "--hot-paths"]
    assert command.main([saved(copy, only(run, "lookup")), *options]) == 1
    suites = map(contents.suite_of, contents.HOT_PATHS.cases)
    assert command.main([saved(copy, only(run, *suites)), *options]) == 0
    assert written(copy)[3:5] == written(ROOT)[3:5]
    assert b"8.00 ns per key" in (copy / contents.CHART).read_bytes()
    for old, new in zip(before, generated(), strict=True):
        changed = {name for name in old if old[name] != new[name]}
        assert changed - contents.PATHS_ON_PAGE.keys() == {"Hot paths"}
        assert "commit ba987654" in new["Hot paths"]
    assert "| numba 0.1 | 8.00 ns per key | 4.00x faster" in generated()[0]["Text keys"]
    assert "loop: 2.00x slower" in generated()[1]["Hot paths"]
    assert "took up to 40% of the cores" in generated()[0]["Hot paths"]
    assert_the_readme_repeats_the_page(copy)

    assert command.main([saved(copy, results()), "--root", str(copy)]) == 0
    assert set(re.findall(r"commit (\w{8})", str(generated()))) == {COMMIT[:8]}
    assert COMMIT in (copy / contents.CLUSTERS_PAGE).read_text("utf-8")
    assert "Other processes" not in str(generated())


@pytest.mark.ci
def test_a_refusal_changes_no_file(copy: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (copy / contents.README).write_text("It has no markers.", encoding="utf-8")
    before = written(copy)
    assert command.main([saved(copy, results()), "--root", str(copy)]) == 1
    assert "README.md: The text needs" in capsys.readouterr().err
    assert written(copy) == before


def test_a_small_run_is_not_published(
    copy: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(command, "ROOT", copy.resolve())
    assert command.main([saved(copy, results(small=True))]) == 1
    assert "small run" in capsys.readouterr().err
    assert written(copy) == written(ROOT)
