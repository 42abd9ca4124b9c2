"""The results of one run become the performance page, the full tables and the README's figures.

The results here are made up, so that each test knows what the page has to say.
"""

from __future__ import annotations

import json
import shutil
import sys
from pathlib import Path
from typing import Any

import pytest

ROOT = Path(__file__).resolve().parent.parent
sys.path.append(str(ROOT))

from bench.page import __main__ as command  # noqa: E402
from bench.page import blocks, cells, contents, digest, markers  # noqa: E402
from bench.page.comparisons import Comparison, Entry  # noqa: E402
from bench.page.run import Refused, joined, of_newest_commit  # noqa: E402

FILES = (command.PLOT, *command.BLOCKS, command.README)
DRIFTED = "The figures have drifted: run `python -m bench.page.digest`."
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
    for case, key in contents.HEADLINE_ROWS:
        infos.setdefault(case, {})[key] = alone(case, key)
    for name in contents.NEEDED:
        case = name if "/" in name else f"{name}/case"
        if not any(contents.covers(name, each) for each in infos):
            infos[case] = {"paired": alone(case, "paired")}
    benchmarks = [
        {"suite": contents.suite_of(case), "case": case, "extra_info": info}
        for case, info in (infos | (results_of or {})).items()
    ]
    run = {"format": 1, "began": "2030-01-02T03:04:05+00:00", "commit": COMMIT, "small": False}
    unfinished: dict[str, list[str]] = {"failed": [], "skipped": [], "pending": []}
    return run | {"machine": MACHINE, "benchmarks": benchmarks} | unfinished | changes


def alone(case: str, key: str) -> dict[str, Any]:
    ours = {"name": "ringleader", "kind": "ours", "note": "", "p50_ms": 1, "cpu_us": 2}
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
        ("s", [10, 10, 10], [20, 20, 9], "tie", "not clearly different: 2.00x (0.90 to 2.00)"),
        ("s", [20, 20, 9], [10, 10, 10], "tie", "not clearly different: 0.50x (0.50 to 1.11)"),
        (
            "s",
            [100, 100, 100],
            [104, 104, 103],
            "tie",
            "not clearly different: 1.04x (1.03 to 1.04)",
        ),
        (
            "s",
            [104, 104, 103],
            [100, 100, 100],
            "tie",
            "not clearly different: 0.96x (0.96 to 0.97)",
        ),
        ("s", [1, 2, 2], [4, 8], "lead", "4.00x faster (2.00 to 8.00)"),
        ("MB", [3], [2], "loss", "1.50x higher (one round)"),
        ("calls", [0, 0, 0], [7, 16, 3], "lead", "lower"),
        ("calls", [7, 16, 3], [0, 0, 0], "loss", "higher"),
        ("calls", [0, 0], [0, 0], "tie", "not clearly different: 1.00x (1.00 to 1.00)"),
        ("calls", [0, 0, 1], [2, 2, 0], "tie", "tied"),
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
    page, short = blocks.of_tables(run), blocks.of_page(run)
    summary, link = page["Summary"], "[Changing a ring](#changing-a-ring)"
    assert "In 4 comparisons with the best peer, ringleader leads in 2, ties in 1 and" in summary
    assert f"- {link}: in 2 of 4 comparisons, from 4.00x over numba to 9.00x over NumPy." in summary
    assert f"ties**\n\n- {link}\n  - Plan: tied with NumPy." in summary
    assert f"loses**\n\n- {link}\n  - Grow: 2.40x slower than numba." in summary
    lines = page["Changing a ring"].splitlines()
    build = (
        "| Build | 2.00 ns per key | numba 0.1 | 8.00 ns per key | 4.00x faster (4.00 to 4.00) |"
    )
    assert build in lines
    assert build in short["Headlines"].splitlines()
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
        ([only(results(), but="wal")], r"lacks wal\. .*--only wal`"),
        ([results(pending=["curve/other"], skipped=["cluster/other"])], "--only cluster curve`"),
        ([results(failed=["objects/other"])], "lacks objects/other.*--only objects`"),
    ],
)
def test_a_page_needs_one_whole_run(files: list[dict[str, Any]], reason: str) -> None:
    with pytest.raises(Refused, match=reason):
        joined(files)


def test_a_rerun_at_the_same_commit_replaces_a_failed_suite() -> None:
    failed = results({"objects/stale": {}}, failed=["objects/other"])
    later = {"began": "2030-01-03T00:00:00+00:00", "machine": MACHINE | {"load": 2}}
    rerun = only(results(**later), "objects")
    older = results(commit="ba9876543210", began="2029-01-01T00:00:00+00:00")
    small = results(small=True, began="2031-01-01T00:00:00+00:00")
    run = joined(of_newest_commit([rerun, small, older, failed]))
    assert run.cases("objects") == rerun["benchmarks"]
    assert run.cases("wal") == only(failed, "wal")["benchmarks"]


def test_a_partial_run_loses_only_the_rows_that_it_names() -> None:
    failed = "cluster/load[set-32]"
    cut = only(results(failed=[failed]), but="curve")
    cut["benchmarks"] = [each for each in cut["benchmarks"] if each["case"] != failed]
    rerun = only(results(began="2030-01-03T00:00:00+00:00"), "wal")
    run = joined([cut, rerun], is_partial=True)
    page, tables = blocks.of_page(run)["Headlines"], blocks.of_tables(run)
    for text in (page, tables["Summary"]):
        assert f"This run did not measure `{failed}`, `curve`." in text
    assert "| 160 cluster/load[get-32] load |" in page
    assert f"| 160 {failed} load |" not in page
    assert blocks.PLOT not in tables["Plot"]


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


def assert_the_readme_repeats_the_page(root: Path) -> None:
    """And the page repeats the full tables."""
    readme, page, tables = (
        (root / name).read_text("utf-8") for name in (command.README, command.PAGE, command.TABLES)
    )
    assert markers.read(readme, digest.GENERATOR) == digest.of_readme(page), DRIFTED
    page, tables = ("\n".join(markers.read(text).values()) for text in (page, tables))
    for line in page.splitlines():
        row = " | ".join(line.strip("| ").split(" | ")[-5:])  # without the column of the subject
        assert row in tables or " | " not in line, "The page has drifted from the tables."


def test_the_readme_has_the_figures_of_the_page() -> None:
    assert_the_readme_repeats_the_page(ROOT)
    page, queues = ((ROOT / name).read_text("utf-8") for name in (command.PAGE, digest.QUEUES))
    assert markers.read(page, digest.GENERATOR) == digest.of_page(queues), DRIFTED
    assert len(digest.of_readme(page)["Figures"].split("\n- ")) == len(digest.HEADLINES) + 2


def test_the_readme_says_what_the_cells_of_the_page_say() -> None:
    def block(generator: str, name: str, *lines: str) -> str:
        return "\n".join([markers.BEGIN.format(generator, name), *lines, markers.END])

    def table(*rows: str) -> tuple[str, ...]:
        return tuple(f"| {row} |" for row in (rows[0], "---", *rows[1:]))

    headlines = table(
        " | ".join(blocks.PEER_HEAD),
        "SET, 32 connections | 9/s, 1 ms | V 1.0 | 8/s | not clearly different: 1.1x (1 to 2)",
        "Linearizable GET, 32 connections | 7/s, 2 ms of CPU | V 1.0 | 14/s | 2x slower (1 to 3)",
    )
    pauses = table(
        "Client | Killed | Silent | Cut off | Lost",
        "redis-py | 2.0 / 3.0 | 1.0 / 4.0 | 1.5 / down | 0 / 5",
        "Celery | 6.0 / down | 6.0 / down | down / down | 1 / 0",
    )
    queues = table(
        "broker | framework | acknowledged jobs | lost",
        "ringleader with Raft | A | 600 | **0**",
        " | B | 700 | **1**",
        "Redis with a replica | A | 50 | **5**",
        "The same with `min-replicas-to-write 1` | A | 40 | **4**",
    )
    page = block("bench.page", "Headlines", *headlines, "", "In 2 comparisons, it loses in 1. All.")
    page += block("bench.failover", "Pauses", *pauses, "With A, 1 of 9 ack", "With B, 5 of 8 ack")
    page += block(digest.GENERATOR, "Jobs", digest.of_page("\n".join(queues))["Jobs"])
    said = " ".join(digest.of_readme(page)["Figures"].split())
    for words in (
        "ringleader lost 1 of 1,300 acknowledged jobs",
        "lost 5 of 50, and 4 of 40",
        "redis-py worked again after 1.0 to 2.0 s (Redis with Sentinel: 3.0 to 4.0 s, or it stayed",
        "Celery after 6.0 s, or it stayed down (Redis with Sentinel: it stayed down)",
        "lost 1 of 9 acknowledged writes and jobs, and Redis 5 of 8",
        "9 `SET`s a second from 32 connections, about as fast as V 1.0.",
        "7 linearizable `GET`s a second, 2x slower than V 1.0.",
        "In 2 comparisons, it loses in 1.",
    ):
        assert words in said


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


def test_the_same_run_gives_the_same_files(copy: Path) -> None:
    arguments = [saved(copy, results()), "--root", str(copy)]
    assert command.main(arguments) == 0
    first = written(copy)
    assert all(new != old for new, old in zip(first, written(ROOT), strict=True))
    assert command.main(arguments) == 0
    assert written(copy) == first
    assert_the_readme_repeats_the_page(copy)


def test_a_refusal_changes_no_file(copy: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (copy / command.README).write_text("It has no markers.", encoding="utf-8")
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
