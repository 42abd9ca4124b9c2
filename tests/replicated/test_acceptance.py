"""Members in real processes keep every acknowledged command through kills, upgrades and size."""

import itertools
import random
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from replicated import processes
from replicated.processes import WAIT_S, Jobs, LazyJobs, Ledger2, Processes, check, status
from runtime.counter import wait_for

from ringleader.limits import OBJECT_CALL_TIMEOUT_S

pytestmark = pytest.mark.soak

ITEMS = 1_000_000
ROUNDS = 6
both = pytest.mark.parametrize("consensus", ["raft", "paxos"])


@pytest.mark.soak("20-paxos")
@pytest.mark.ci("20-raft")
@both
@pytest.mark.parametrize("count", [20, 200])
def test_kills_lose_and_repeat_no_command(tmp_path: Path, consensus: str, count: int) -> None:
    draw, kills, most = random.Random(consensus), Counter[str](), 0
    with Processes(tmp_path, consensus, is_busy=True) as cluster:
        ledger = cluster.client.get(timeout=WAIT_S)
        with cluster.calling(WAIT_S, WAIT_S, 0.3):
            for _ in range(count):
                if not kills or draw.random() < 0.8:  # the other kills hit a cluster that recovers
                    least, most = most, ledger.sizes()[0]
                    assert most >= least
                time.sleep(draw.uniform(0, 0.4))
                names = draw.choice(["a", "b", "c", "abc"])
                cluster.kill(names)
                kills[names] += 1
                time.sleep(draw.choice([0, 0, 0, 0.1, 0.8]))
                cluster.start(names)
        statuses = [cluster.ask(name, status) for name in "abc"]
        history = ledger.history()
        counts = check(cluster.journal, history)
        print(f"{consensus}: kills {dict(kills)}, commands {dict(counts)}")
        for name in "abc":
            wait_for(lambda n=name: cluster.ask(n, processes.local_history) == history, "a replica")
            assert cluster.ask(name, processes.snapshot_index)
    assert [each["objects"]["shards"][0]["diverged"] for each in statuses] == [None] * 3
    assert counts["acknowledged"] > 5 * count
    # The callers that outlive the members, and wait long enough, always learn their result.
    lines = cluster.journal.read_text("utf-8").splitlines()
    outcomes = dict(line.split(" ", 1) for line in lines if line.startswith(("k0.", "k1.")))
    assert all(map(str.isdecimal, outcomes.values()))


@pytest.mark.soak("paxos")
@both
def test_a_long_log_outlasts_the_loss_of_all_members(tmp_path: Path, consensus: str) -> None:
    with Processes(tmp_path, consensus) as cluster:
        ledger = cluster.client.get(timeout=WAIT_S)
        with cluster.calling(WAIT_S, WAIT_S):
            for number in range(240):  # 60 MB of log, for a small state
                ledger.count_bytes(f"key {number}", bytes(250_000))
            cluster.kill("abc")
            cluster.start("abc")
            total, notes = ledger.sizes()
            wait_for(lambda: ledger.sizes()[0] > total + 10, "further commands")
        assert notes == 240
        assert check(cluster.journal, ledger.history())["acknowledged"] > 10


@pytest.mark.parametrize(
    "history",
    [["x", "y", "z", "z"], ["x"], ["y", "x"], ["x", "y", "r"], ["x", "y", "stranger"]],
    ids=["twice", "lost", "another result", "refused", "never sent"],
)
def test_the_check_finds_a_wrong_history(tmp_path: Path, history: list[str]) -> None:
    (journal := tmp_path / "journal").write_text("x 1\ny 2\nr refused\nz unknown\n", "utf-8")
    assert check(journal, ["x", "y"]).total() == check(journal, ["x", "y", "z"]).total() == 4
    with pytest.raises(AssertionError):
        check(journal, history)


def leaderships(cluster: Processes, names: str = "abc") -> set[tuple[str, int]]:
    """Return the leaders and terms that the members know."""
    shards = [cluster.ask(name, status)["shards"][0] for name in names]
    return {(each["leader"], each["term"]) for each in shards}


def assert_no_call_failed(cluster: Processes) -> None:
    counts = check(cluster.journal, cluster.client.get().history())
    assert counts.keys() == {"acknowledged"}, counts


@both
def test_saving_and_restoring_a_million_items_causes_no_election(
    tmp_path: Path, consensus: str
) -> None:
    """All replicas save. Then one restores from its own disk, and one from the leader."""
    with Processes(tmp_path, consensus) as cluster:
        ledger = cluster.client.get(timeout=WAIT_S)
        for first in range(0, ITEMS, 10_000):
            ledger.fill(first, 10_000)
        # Any other leader would hand over to the preferred one during the test.
        wait_for(lambda: [it[0] for it in leaderships(cluster)] == ["a"], "the preferred leader")
        [before] = leaderships(cluster)
        restarted, refetched = "abc".replace(before[0], "")
        with cluster.calling(WAIT_S, WAIT_S):
            for name in "abc":
                cluster.ask(name, processes.take_snapshot)
            for name in "abc":
                wait_for(lambda n=name: cluster.ask(n, processes.snapshot_index), "the snapshot")
            wait_for(lambda: cluster.ask(before[0], processes.drop_log), "a shorter log")
            for name, label in ((restarted, None), (refetched, "once")):
                cluster.kill(name)
                cluster.start(name, refetch=label)
                cluster.ask(name, status)
                wait_for(lambda n=name: cluster.ask(n, processes.local_notes) == ITEMS, "the items")
                assert cluster.ask(name, processes.snapshot_index)
        assert leaderships(cluster) == {before}
        assert_no_call_failed(cluster)


def test_a_million_plain_records_miss_no_deadline(tmp_path: Path) -> None:
    """Copying and comparing them may hold the GIL for longer than an election timeout.

    So the first commands may cause elections. After those, the leader must stay.
    """
    with Processes(tmp_path, "raft", LazyJobs) as cluster:  # which is quicker to fill
        large, small = (cluster.client.get(name, timeout=5 * WAIT_S) for name in ("large", "small"))
        small.fill(0, 1)
        for key in range(0, ITEMS, 20_000):
            large.fill(key, 20_000)
        cluster.kill("abc")
        cluster.start("abc", Jobs)
        tries = itertools.count(1)

        def retry_both() -> None:
            with ThreadPoolExecutor(1) as pool:
                call = pool.submit(large.retry, ITEMS - 1)
                time.sleep(0.1)
                assert small.retry(0) == call.result() == next(tries)

        names = "abc"
        for _ in range(2):
            began_s = time.monotonic()
            retry_both()
            first_s, terms = time.monotonic() - began_s, []
            for _ in range(ROUNDS):
                retry_both()
                leader, term = max(leaderships(cluster, names), key=lambda it: it[1])
                terms.append(term)
            each_s = (time.monotonic() - began_s - first_s) / ROUNDS
            print(f"{names}: first {first_s:.1f} s, then {each_s:.1f} s each, in the terms {terms}")
            assert len({*terms[-3:]}) == 1
            cluster.kill(leader)
            names = names.replace(leader, "")


@pytest.mark.soak("paxos")
@both
def test_an_upgrade_and_a_replacement_fail_no_call_of_a_client(
    tmp_path: Path, consensus: str
) -> None:
    """Every member restarts with the new class, and then the leader is killed and replaced."""
    with Processes(tmp_path, consensus) as cluster:
        cluster.client.get(timeout=WAIT_S).sizes()
        with cluster.calling(*[OBJECT_CALL_TIMEOUT_S] * 4):
            for name in "abc":
                cluster.stop(name)
                cluster.start(name, Ledger2)
                cluster.ask(name, status)
            cluster.ask("a", processes.upgrade)
            leader = wait_for(lambda: cluster.ask("a", status)["shards"][0]["leader"], "a leader")
            first, second = "abc".replace(leader, "")
            cluster.kill(leader)
            cluster.start("d", Ledger2, listed=f"d{first}", join=True, replaces=leader)
            wait_for(lambda: leader not in cluster.ask("d", processes.names), "the replacement")
            cluster.kill(first)  # the new member is now a part of every majority
            total = cluster.client.get().sizes()[0]
            wait_for(lambda: cluster.client.get().sizes()[0] > total + 10, "further commands")
        for name in ("d", second):
            assert cluster.ask(name, status)["objects"]["shards"][0]["version"] == "Ledger2"
        assert_no_call_failed(cluster)
