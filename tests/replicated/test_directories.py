"""No lost or swapped directory, and no changed argument, takes a counter from 115 back to 15."""

import shutil
import threading
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner
from replicated.members import Cluster, running
from runtime.counter import TIMEOUT_S, wait_for
from support import volumes

from ringleader.cli.app import app
from ringleader.errors import IdentityError, RingleaderError
from ringleader.replicated import Unavailable, new_secret
from ringleader.runtime.datadir import counters

pytestmark = pytest.mark.soak

BOTH = pytest.mark.parametrize("consensus", ["raft", "paxos"])
#: This is several election timeouts, in which members that may vote would find a leader.
REFUSAL_S = 2.0


def count_to_115(cluster: Cluster) -> None:
    """Give all members the total 115 and the cluster map, and stop them."""
    assert cluster["a"].get().add(115) == 115
    for name in cluster.members:
        wait_for((cluster.root / name / "admin.key").exists, "the cluster map")
    cluster.stop()


def assert_refuses(cluster: Cluster, name: str, cause: str) -> None:
    with pytest.raises(Unavailable, match=cause):
        cluster[name].get(timeout=REFUSAL_S).add(15)


def files(directory: Path) -> dict[Path, tuple[int, int]]:
    stats = {path: path.stat() for path in directory.rglob("*")}
    return {path: (it.st_size, it.st_mtime_ns) for path, it in stats.items()}


@pytest.mark.ci("raft")
@BOTH
def test_two_lost_directories_do_not_begin_again(tmp_path: Path, consensus: str) -> None:
    with running(tmp_path, consensus=consensus) as cluster:
        count_to_115(cluster)
        for name in "bc":
            (tmp_path / name).rename(tmp_path / f"unmounted {name}")
            cluster.start(name)
        assert_refuses(cluster, "b", "cannot reach a .* only once all its members have met")
        cluster.start("a")
        for name in "bc":
            wait_for(lambda n=name: "lost its data" in str(cluster[n].status()["problems"]), name)
        cluster.stop("b")
        shutil.rmtree(tmp_path / "b")
        (tmp_path / "unmounted b").rename(tmp_path / "b")
        assert cluster.start("b").get(timeout=TIMEOUT_S).add(15) == 130


@BOTH
def test_a_lost_directory_does_not_outvote_the_only_copy(tmp_path: Path, consensus: str) -> None:
    """Only a and b have the command. Then b loses its directory, and restarts beside c."""
    with running(tmp_path, consensus=consensus) as cluster:
        cluster.stop("c")
        assert cluster["a"].get().add(115) == 115
        cluster.stop()
        shutil.rmtree(tmp_path / "b")
        cluster.start("b")
        cluster.start("c")
        assert_refuses(cluster, "c", "cannot reach a")
        assert cluster.start("a").get(timeout=TIMEOUT_S).add(15) == 130


def test_longer_members_do_not_begin_a_second_cluster(tmp_path: Path) -> None:
    with running(tmp_path, "a") as cluster:
        count_to_115(cluster)
        for name in "abc":
            cluster.start(name, listed="abc")
        assert_refuses(cluster, "b", "join=True")
        assert cluster["a"].get().value() == 115


def test_the_directory_of_another_cluster_does_not_vote(tmp_path: Path) -> None:
    with running(tmp_path / "other") as other:
        for _ in range(20):
            other["c"].get().add(1)
    with running(tmp_path) as cluster:
        count_to_115(cluster)
        cluster.start("c", directory=tmp_path / "other" / "c")
        cluster.start("b")
        assert_refuses(cluster, "b", "another cluster")
        assert cluster.start("a").get(timeout=TIMEOUT_S).add(15) == 130


def test_a_refused_start_changes_nothing(tmp_path: Path) -> None:
    with running(tmp_path) as cluster:
        count_to_115(cluster)
        before = files(tmp_path)
        changes: list[tuple[dict[str, Any], str]] = [
            ({"directory": tmp_path / "b"}, "belongs to me='b'"),
            ({"shards": 2}, "belongs to shards=1"),
            ({"consensus": "paxos"}, "belongs to consensus='raft'"),
            ({"members": {"a": cluster.addresses["d"]}}, "the cluster knows a at"),
        ]
        for arguments, error in changes:
            with pytest.raises(RingleaderError, match=error):
                cluster.start("a", secret=new_secret(), **arguments)
            assert files(tmp_path) == before


def test_the_only_replica_is_never_refetched(tmp_path: Path) -> None:
    with running(tmp_path, "a") as cluster:
        count_to_115(cluster)
        for arguments in ({}, {"members": None}):
            with pytest.raises(RingleaderError, match="no other replicas"):
                cluster.start("a", refetch="a mistake", **arguments)
            assert cluster.start("a").get().value() == 115


@pytest.mark.ci
def test_a_directory_in_use_keeps_its_certificates(tmp_path: Path) -> None:
    with running(tmp_path, "a") as cluster:
        before, second = files(tmp_path / "a" / "certificates"), Cluster(tmp_path, "a")
        second.addresses = cluster.addresses
        with pytest.raises(RingleaderError, match=r"in use|locked|another process"):
            second.start("a")
        with pytest.raises(IdentityError, match="belongs to me='a'"):
            second.start("b", listed="ab", directory=tmp_path / "a")
        assert files(tmp_path / "a" / "certificates") == before


@BOTH
def test_a_snapshot_of_a_volume_does_not_outvote_the_only_copy(
    tmp_path: Path, consensus: str
) -> None:
    """Only a and b have the command. Then b goes back to an image, after which c has heard it."""
    with running(tmp_path, consensus=consensus) as cluster:
        cluster.stop("b")
        image = shutil.copytree(tmp_path / "b", tmp_path / "image")
        own = counters.read(image).own.get("c", 0)
        cluster.start("b")
        wait_for(
            lambda: counters.read(tmp_path / "c").heard.get("b", counters.Heard()).counter > own,
            "c hears b",
        )
        cluster.stop("c")
        assert cluster["a"].get().add(115) == 115
        cluster.stop()
        volumes.restore(image, tmp_path / "b")
        cluster.start("b")
        cluster.start("c")
        assert_refuses(cluster, "c", "cannot reach a")
        assert "restored from a snapshot" in str(cluster["b"].status())
        assert cluster.start("a").get(timeout=TIMEOUT_S).add(15) == 130


def test_no_command_waits_for_the_counters(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    hanging, resume = set[Path](), threading.Event()

    def hang(directory: Path, record: counters.CounterRecord) -> None:
        hanging.add(directory)
        resume.wait()

    monkeypatch.setattr(counters, "write", hang)
    with running(tmp_path) as cluster:
        try:
            wait_for(lambda: len(hanging) == 3, "all members write their counters")
            assert [cluster[name].get().add(1) for name in "abc"] == [1, 2, 3]
        finally:
            resume.set()


@pytest.mark.parametrize("keeps_earlier", [False, True])
def test_a_fork_is_reported_and_both_remedies_work(tmp_path: Path, keeps_earlier: bool) -> None:
    def problems() -> str:
        return " ".join(text for it in cluster.members.values() for text in it.status()["problems"])

    def heard(name: str) -> int:
        return counters.read(tmp_path / "c").heard.get(name, counters.Heard()).counter

    with running(tmp_path) as cluster:
        count_to_115(cluster)
        images = {it: shutil.copytree(tmp_path / it, tmp_path / f"{it}.image") for it in "ab"}
        for name in "abc":
            cluster.start(name)
        assert cluster["c"].get(timeout=TIMEOUT_S).add(1000) == 1115
        own = {name: counters.read(image).own.get("c", 0) for name, image in images.items()}
        wait_for(lambda: all(heard(name) > own[name] for name in own), "c hears both")
        cluster.stop()
        for name, image in images.items():
            volumes.restore(image, tmp_path / name)
            cluster.start(name)
        assert cluster["a"].get(timeout=TIMEOUT_S).add(1) == 116
        cluster.start("c")
        wait_for(lambda: "may differ" in problems(), "the alarm")
        assert 'refetch="' in problems()
        assert "--from-dir" not in problems()
        if keeps_earlier:
            cluster.stop("ab")
            words = "cluster", "recover", "a", "b", "--accept-loss", "--dir", str(tmp_path / "c")
            done = CliRunner().invoke(app, words)
            assert done.exit_code == 0, done.output
        else:
            cluster.start("c", refetch="after the fork")
        wait_for(lambda: not problems(), "the alarm ends")
        assert cluster["c"].get(timeout=TIMEOUT_S).value() == (1115 if keeps_earlier else 116)
