"""`ringleader demo`, on fewer keys."""

import json
import os
import re
import sys
from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest
from click.testing import Result

from ringleader import HashRing
from ringleader.cli.cluster import demo, demo_cluster, demo_counter, demo_placement
from ringleader.cli.cluster.demo_clients import TimedWrite, Timeline
from ringleader.cli.cluster.demo_placement import file_paths
from ringleader.node import local

Run = Callable[..., Result]
Refused = Callable[..., str]


@pytest.fixture(autouse=True)
def few_paths(monkeypatch: pytest.MonkeyPatch) -> None:
    """Listing all files of the installation would be most of a short run."""
    paths = sorted(map(os.fsencode, Path(os.__file__).parent.glob("*.py")))
    monkeypatch.setattr(demo, "file_paths", lambda: paths[:100])


def test_the_demo_tells_its_story(run: Run) -> None:
    result = run("demo", "--no-cluster", "--keys", "20000", "--rounds", "1")
    assert result.exit_code == 0, result.output
    assert "\x1b" not in result.stdout
    assert max(map(len, result.stdout.splitlines())) <= 100
    for words in (
        "20,000 integer keys",
        "file paths",
        "all of eu",
        "between old nodes",
        "ringleader, 2 threads",
        "searchsorted",
        "bisect",
    ):
        assert words in result.stdout
    assert os.listdir() == []


@pytest.mark.ci
def test_the_demo_draws_when_asked(run: Run, refused: Refused) -> None:
    pytest.importorskip("matplotlib")
    args = ["demo", "--no-cluster", "--keys", "1000", "--rounds", "1", "--plot", "ring.svg"]
    assert run(*args).exit_code == 0
    assert b"<svg" in Path("ring.svg").read_bytes()
    assert "--force" in refused(*args)


@pytest.mark.soak
@pytest.mark.skipif(sys.platform == "win32", reason="the node needs Linux")
def test_the_cluster_loses_a_datacenter_and_no_write(
    run: Run, monkeypatch: pytest.MonkeyPatch, without: Callable[[str], None]
) -> None:
    pytest.importorskip("matplotlib")
    without("redis")
    for name, value in (("LOADED_KEYS", 60), ("ROUNDS", 1), ("OUTAGE_SECONDS", 0.0)):
        monkeypatch.setattr(demo_cluster, name, value)
    result = run("demo", "--keys", "1000", "--rounds", "1", "--nodes-per-dc", "1", "--json")
    assert result.exit_code == 0, result.output
    figures = json.loads(result.stdout)
    assert sum(node["keys"] for node in figures["load"]["integer keys"]) == 1000
    store = figures["cluster"]
    assert 0 < store["acknowledged"] < store["writes"]
    assert (store["checked"], store["lost"]) == (60 + store["acknowledged"], 0)
    assert len(store["pauses_s"]) == 6
    assert store["through_another_dc"] > 0
    assert store["transaction_ms"] > 0
    assert list(store["database_write_ms"]) == ["before", "after"]
    assert {dc: list(kinds) for dc, kinds in store["latency_ms"].items()} == {
        dc: ["write", "linearizable_read", "readonly_read"] for dc in ("eu", "us", "ap")
    }
    text = result.stderr
    assert "places 1,000 keys on 12 nodes" in text
    assert "eu-1 leads database 1" in text
    assert "Now us-1 leads it" in text
    assert "kills eu-1 with kill -9" in text
    assert re.search("The clients in eu find a node in (us|ap) by Sentinel, and write again", text)
    assert text.count("all are correct") == 3
    assert "eu-2, joins and takes over 4 of the shards" in text
    assert "had to be killed" not in text
    assert f"http://{local.HOST}:{local.BASE_PORT + 200}/" in text
    assert text.endswith(f"none of the {store['checked']:,} acknowledged writes was lost.\n")
    assert os.listdir() == ["ringleader-demo.png"]
    assert Path("ringleader-demo.png").read_bytes().startswith(b"\x89PNG")


@pytest.mark.skipif(sys.platform == "win32", reason="the node needs Linux")
def test_a_lost_write_is_the_verdict_and_the_exit_code(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One key is missing and one is wrong at the first check.  Their return does not excuse it."""
    kept, gone, unknown = (
        TimedWrite("us", key, 0.0, 0.1, failure)
        for key, failure in (("kept", ""), ("gone", ""), ("unknown", "UNCERTAIN"))
    )
    stored = {b"a": b"1", b"b": b"wrong", b"kept": kept.value}

    async def pipeline(address, commands):
        return [stored.get(key) for _, key in commands]

    def check_twice(out, paths, nodes_per_dc):
        outcome = demo_cluster.DemoOutcome(
            {b"a": b"1", b"b": b"2"}, Timeline([kept, gone, unknown])
        )
        demo_cluster._check(out, ("", 0), outcome, "first")
        stored.update({b"b": b"2", b"gone": gone.value})
        demo_cluster._check(out, ("", 0), outcome, "again")
        return outcome

    monkeypatch.setattr(demo_cluster, "pipeline", pipeline)
    monkeypatch.setattr(demo_cluster, "run", check_twice)
    monkeypatch.setattr(demo_counter, "run", lambda out: demo_counter.CounterOutcome([1], 1, 0.0))
    result = run("demo", "--keys", "1000", "--rounds", "1", "--latency-plot", "-", "--json")
    assert result.exit_code == 1
    assert json.loads(result.stdout)["cluster"]["lost"] == 2
    assert "read back first: 2 are missing or wrong" in result.stderr
    assert result.stderr.endswith("the store LOST 2 of the 4 acknowledged writes.\n")


@pytest.mark.soak
@pytest.mark.skipif(sys.platform == "win32", reason="the node needs Linux")
def test_the_counter_loses_its_leader_and_no_command(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(demo_cluster, "run", lambda *_: demo_cluster.DemoOutcome())
    result = run("demo", "--keys", "1000", "--rounds", "1", "--latency-plot", "-", "--json")
    assert result.exit_code == 0, result.output
    counter = json.loads(result.stdout)["counter"]
    assert counter["calls"] == counter["total"] > 0
    (killed,) = re.findall(r"kills the leader, (\w), with kill -9", result.stderr)
    (leader,) = re.findall(r"Now (\w) leads", result.stderr)
    assert killed != leader
    assert "No command was lost or applied twice." in result.stderr


@pytest.mark.skipif(sys.platform == "win32", reason="the node needs Linux")
@pytest.mark.parametrize(
    ("results", "total"),
    [([1, 2, 2], 2), ([1, 2, 4], 4), ([1, 1, 3], 3), ([1, 2, 3], 2), ([], 0)],
    ids=["lost", "twice", "both", "lost at the end", "no calls"],
)
def test_a_wrong_counter_is_the_exit_code(
    results: list[int], total: int, run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    outcome = demo_counter.CounterOutcome(results, total, 0.0)
    assert outcome.verdict.endswith("Commands were LOST or applied TWICE.")
    monkeypatch.setattr(demo_counter, "run", lambda out: outcome)
    monkeypatch.setattr(demo_cluster, "run", lambda *_: demo_cluster.DemoOutcome())
    assert run("demo", "--keys", "1000", "--rounds", "1", "--latency-plot", "-").exit_code == 1


def test_a_picture_that_cannot_be_written_is_refused_at_the_start(refused: Refused) -> None:
    pytest.importorskip("matplotlib")
    assert "name another file with --latency-plot" in refused("demo", "--latency-plot", "no/a.png")


def test_pauses_are_those_of_writes_begun_after_the_loss() -> None:
    writes = [
        TimedWrite("us", "key", 0.9, 1.5, ""),  # under way when it happened
        TimedWrite("us", "key", 1.1, 1.9, ""),
        TimedWrite("ap", "key", 1.2, 1.7, "UNCERTAIN"),
        TimedWrite("eu", "key", 1.0, 1.1, ""),
        TimedWrite("ap", "key", 1.3, 2.5, ""),
    ]
    slots = [0] * 16384
    slots[writes[0].slot] = 3
    assert Timeline(writes, killed=1.0, restarted=9.0).pauses(slots) == {3: pytest.approx(0.9)}


@pytest.mark.ci
def test_paths_are_real_and_many() -> None:
    paths = file_paths()
    assert len(paths) > 1000
    assert len(set(paths)) == len(paths)
    assert os.fsencode(os.path.realpath(os.__file__)) in paths


def test_movement_counts_what_moved() -> None:
    before = HashRing(["b", "d"])
    after = before.copy()
    after.add_node("a")
    keys = [f"key {i}" for i in range(5000)]
    expected = sum(before[key] != after[key] for key in keys)
    moved = demo_placement.movement(before, after, "a", keys)
    assert moved == demo_placement.Moved(expected, 0, pytest.approx(5000 / 3))
    # A ring of another seed moves keys between the old nodes as well.
    other = HashRing(["a", "b", "d"], seed=1)
    assert demo_placement.movement(before, other, "a", keys).between_old == sum(
        before[key] != other[key] and other[key] != "a" for key in keys
    )


def test_the_rivals_are_rings() -> None:
    """They find what their own definition says, so that what is timed is real work."""
    ring = demo_placement.demo_ring()
    keys = np.arange(100_000, dtype=np.uint64)
    out = np.empty(len(keys), np.uint32)
    demo_placement.NumpyRing(ring).lookup(keys, out)
    tokens, owners = ring.tokens.tolist(), ring.token_owners.tolist()
    hashes = demo_placement.splitmix64(keys).tolist()
    # Reference values of splitmix64 seeded with 0: its first output is the finalizer of 0.
    assert hashes[0] == 0xE220A8397B1DCDAF
    for at in range(0, len(keys), 997):
        first = next((i for i, token in enumerate(tokens) if token >= hashes[at]), 0)
        assert out[at] == owners[first]
    python = demo_placement.PythonRing(ring.names, ring.vnodes)
    counts = dict.fromkeys(ring.names, 0)
    for at in range(5000):
        counts[python[b"%d" % at]] += 1
    assert min(counts.values()) > 200
    moved = demo_placement.modulo_movement(12, 13, keys) / len(keys)
    assert moved == pytest.approx(12 / 13, abs=0.01)
