"""Clusters of members keep the promises of calls through failures, upgrades and divergence."""

import shutil
import signal
import subprocess
import sys
import time
from collections import deque
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from replicated.members import (
    SKEW,
    Cluster,
    Counter,
    Counter2,
    Counter2Alone,
    ReplayedCounter,
    adding,
    running,
)
from runtime.counter import TIMEOUT_S, wait_for

from ringleader.errors import RefusedError
from ringleader.replicated import (
    Lead,
    OutcomeUnknown,
    RemoteError,
    Unavailable,
    VersionError,
    new_secret,
)
from ringleader.replicated import member as member_module
from ringleader.services.objects.hosting import service

pytestmark = pytest.mark.soak

BOTH = pytest.mark.parametrize("consensus", ["raft", "paxos"])


def shard(cluster: Cluster, name: str) -> Any:
    return cluster[name].status()["objects"]["shards"][0]


def hang_disk(cluster: Cluster, name: str) -> Any:
    """Have a member no longer learn that its writes have finished. Return what ends that."""
    node = cluster[name]._node
    fileno = node.runtime.disk.fileno()
    node.call(lambda: node.loop.remove_reader(fileno))
    return lambda: node.call(lambda: node.loop.add_reader(fileno, node.runtime.turn.on_disk))


@pytest.fixture
def skew(monkeypatch: pytest.MonkeyPatch) -> Iterator[dict[str, int]]:
    monkeypatch.setattr(Cluster, "checkpoint_s", 0.2)
    yield SKEW
    SKEW.clear()


@pytest.mark.soak("paxos")
@pytest.mark.ci("raft")
@BOTH
def test_commands_apply_once_across_leader_changes(tmp_path: Path, consensus: str) -> None:
    leads: list[Lead[Any]] = []
    with running(tmp_path, consensus=consensus) as cluster:
        for member in cluster.members.values():
            member.while_leader(leads.append)
        leader, (caller, other) = cluster.leader(), cluster.followers()
        wait_for(lambda: leads, "the leader's task")
        first, watch = leads[-1], cluster[other].get().value.watch()
        with ThreadPoolExecutor(1) as pool:
            watched = pool.submit(list, watch)
            with adding(cluster[caller]) as results:
                # The leader applies some commands, but its replies never leave.
                peers = cluster[leader]._node.runtime.peers
                for peer in peers.dialer.peers.values():
                    peer.responses = deque(maxlen=0)
                wait_for(lambda: cluster[caller].status()["objects"]["pending"] == 4, "calls")
                cluster.stop(leader)
            watch.close()
        assert sorted(results) == [*range(1, len(results) + 1)]
        assert cluster[caller].get().value.local() == cluster[other].get().value() == len(results)
        assert cluster[caller].status()["objects"]["retries"]
        assert watched.result() == sorted({*watched.result()}) != []
        wait_for(lambda: leads[-1] is not first, "the next leader's task")
        assert first.lost.is_set()
        assert leads[-1].generation > first.generation


@BOTH
@pytest.mark.parametrize("at_leader", [False, True])
def test_calls_outlast_a_leader_whose_disk_hangs(
    tmp_path: Path, consensus: str, at_leader: bool
) -> None:
    with running(tmp_path, consensus=consensus) as cluster:
        leader = cluster.leader()
        caller = cluster[leader if at_leader else cluster.followers()[0]]
        assert caller.get().add(1) == 1
        resume = hang_disk(cluster, leader)
        try:
            assert [caller.get().add(1) for _ in range(5)] == [2, 3, 4, 5, 6]
            wait_for(lambda: cluster.leader() != leader, "another leader")
            assert (caller.get().add(1), caller.get().value.local()) == (7, 7)
        finally:
            resume()


@pytest.mark.ci("raft")
@BOTH
def test_without_a_majority(tmp_path: Path, consensus: str) -> None:
    with running(tmp_path, consensus=consensus) as cluster:
        leader, others = cluster.leader(), cluster.followers()
        member, counter = cluster[leader], cluster[leader].get(timeout=0.3)
        member.get().note("acknowledged")
        member.get().add(1)
        resumers = [hang_disk(cluster, name) for name in others]
        with pytest.raises(OutcomeUnknown, match="at most once"):
            counter.note("unknown")
        for resume in resumers:
            resume()
        member.get().note("later")
        cluster.stop(others)
        wait_for(lambda: not member.ready, "the loss of the majority")
        with pytest.raises(Unavailable, match=rf"never will.*cannot reach {others[0]} at 127"):
            counter.note("refused")
        with pytest.raises(Unavailable):
            counter.value()
        with pytest.raises(Unavailable, match="cannot reach"):
            member.wait_ready(0.1)
        assert counter.value.local() == 1

        cluster.stop()
        for name in "abc":
            cluster.start(name)
        notes = cluster["a"].get().note("last")
        assert notes in (["acknowledged", *some, "later", "last"] for some in ([], ["unknown"]))


@pytest.mark.ci("3")
@pytest.mark.parametrize("replicas", [3, 2])
def test_the_first_call_waits_for_the_others_and_says_so(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    replicas: int,
) -> None:
    said = "{}: waiting for other members: {} cannot reach c"
    monkeypatch.setattr(service, "OBJECT_WAITING_QUIET_S", 0.1)
    monkeypatch.setattr("ringleader.replicated.calls.OBJECT_CALL_TIMEOUT_S", 0.2)
    cluster = Cluster(tmp_path, replicas=replicas)
    try:
        with monkeypatch.context() as patch:
            patch.setattr(member_module, "OBJECT_START_WAIT_S", 0.3)
            with pytest.raises(Unavailable, match=r"no majority.*cannot reach b at .* and c at"):
                cluster.start("a").get().add(1)
        assert "waiting for other members: a cannot reach b" in caplog.text
        assert "(connection refused). Start the missing members. A new cluster" in caplog.text
        monkeypatch.undo()
        monkeypatch.setattr("ringleader.runtime.admission.QUIET_WAIT_S", 0)

        def first_example(name: str) -> int:
            with cluster.make(name) as member:
                return int(member.get().add(5))

        with ThreadPoolExecutor(3) as pool:
            programs = [pool.submit(first_example, name) for name in "ab"]
            wait_for(lambda: all(said.format(n, n) in caplog.text for n in "ab"), "a and b to stay")
            programs.append(pool.submit(first_example, "c"))
            assert sorted(each.result(TIMEOUT_S) for each in programs) == [5, 10, 15]
        assert "votes in no shard" not in caplog.text  # a late member is no error
    finally:
        cluster.stop()


@pytest.mark.ci("raft")
@BOTH
def test_a_leader_with_altered_code_is_the_one_reported(
    tmp_path: Path, consensus: str, skew: dict[str, int]
) -> None:
    with running(tmp_path, cls=ReplayedCounter, consensus=consensus) as cluster:
        wrong, others = cluster.leader(), cluster.followers()
        skew[wrong] = 1000
        cluster[wrong].get().add(1)
        index = wait_for(lambda: shard(cluster, wrong)["diverged"], "the verdict")
        wait_for(lambda: cluster.leader() != wrong and not cluster[wrong].ready, "the handover")
        assert any(f"log index {index}" in it for it in cluster[wrong].status()["problems"])
        assert [shard(cluster, name)["diverged"] for name in others] == [None, None]
        counter = cluster[wrong].get()
        watch = counter.value.watch()
        assert (counter.value.local(), counter.value(), next(watch)) == (1, 1, 1)
        assert (counter.add(1), next(watch)) == (2, 2)
        skew.clear()
        cluster.start(wrong, refetch="corrected").wait_ready(TIMEOUT_S)
        assert cluster[wrong].get().value.local() == 2


@BOTH
def test_accept_when_all_replicas_differ(
    tmp_path: Path, consensus: str, skew: dict[str, int]
) -> None:
    with running(tmp_path, cls=ReplayedCounter, consensus=consensus) as cluster:
        assert cluster["b"].accept() == []
        skew.update(a=10, b=20, c=30)
        cluster["a"].get().add(1)
        wait_for(lambda: all(shard(cluster, name)["disputed"] for name in "abc"), "the verdict")
        assert any("accept()" in text for text in cluster["a"].status()["problems"])
        assert "ringleader_healthy 0.0" in cluster["a"].metrics()
        skew.clear()
        cluster["a"].get().add(1)  # calls go on
        assert cluster["b"].accept() == [0]
        wait_for(lambda: all(shard(cluster, name)["diverged"] for name in "ac"), "the others")
        for name in "ac":
            cluster.start(name, refetch="accepted").wait_ready(TIMEOUT_S)
        assert [cluster[name].get().value.local() for name in "abc"] == [22] * 3
        assert cluster["c"].get().add(1) == 23


@BOTH
def test_an_upgrade_under_load_fails_no_call(tmp_path: Path, consensus: str) -> None:
    with running(tmp_path, consensus=consensus, shards=2) as cluster:
        cluster["a"].get("odd").note("unconvertible")
        member = cluster.start("a", Counter2)
        with adding(member) as results:
            with pytest.raises(RefusedError, match=r"b runs another class.*c runs another"):
                member.upgrade()
            cluster.start("b", Counter2).wait_ready(TIMEOUT_S)
            cluster.start("c", Counter2).wait_ready(TIMEOUT_S)
            with pytest.raises(VersionError):
                member.get().set_limit(5)
            with pytest.raises(RemoteError, match="cannot be converted"):
                member.upgrade()
            assert member.status()["objects"]["needs_old_classes"]
            member.get("odd").note("convertible")
            member.upgrade()
            assert member.get().set_limit(5) == 5
            wait_for(lambda: not member.status()["objects"]["needs_old_classes"], "the snapshots")
        assert sorted(results) == [*range(1, len(results) + 1)]
        # Even a member without data no longer needs the old class.
        cluster.start("c", Counter2Alone, refetch="once").wait_ready(TIMEOUT_S)
        assert cluster["c"].get().value.local() == len(results)


@pytest.mark.ci
def test_a_member_with_another_secret_says_so(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, "ab")
    try:
        cluster.start("a")
        calls = cluster.start("b", secret=new_secret())._calls
        wait_for(lambda: "it has another secret" in calls.cause, "the cause")
        assert "run with the same `members` and `secret`" in calls.cause
    finally:
        for name in "ab":
            cluster.stop(name)


@pytest.mark.ci
def test_a_member_with_another_class_stops(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    with running(tmp_path, "a", cls=ReplayedCounter) as cluster:
        cluster["a"].get().add(1)
        with pytest.raises(VersionError, match="limit"):
            cluster.start("a", Counter2Alone).get().add(1)
        with pytest.raises(VersionError, match="limit"):
            cluster["a"].wait(TIMEOUT_S)
        assert "the member a stops: the stored data" in caplog.text
        assert "Traceback" not in caplog.text
        cluster.start("a", Counter2).upgrade()
        assert (cluster["a"].get().value(), cluster["a"].get().set_limit(1)) == (1, 1)


@BOTH
def test_a_lost_disk_and_a_replacement_under_load(tmp_path: Path, consensus: str) -> None:
    with running(tmp_path, consensus=consensus) as cluster, adding(cluster["a"]) as results:
        wait_for((tmp_path / "a" / "admin.key").exists, "the cluster map")
        cluster.stop("c")
        shutil.rmtree(tmp_path / "c")
        lost = cluster.start("c")
        wait_for(lambda: "lost its data" in str(lost.status()["problems"]), "the refusal")
        assert not lost.ready
        cluster.stop("c")
        cluster.start("d", listed="ad", join=True, replaces="c").wait_ready(TIMEOUT_S)
        cluster.start("e", listed="ae", join=True).wait_ready(TIMEOUT_S)
        cluster["a"].remove("b")
        assert cluster["b"].wait(TIMEOUT_S)
        with pytest.raises(Unavailable, match="was removed"):
            cluster["b"].get().value()
    assert sorted(results) == [*range(1, len(results) + 1)]


@pytest.mark.ci("ReplayedCounter")
@pytest.mark.parametrize("cls", [Counter, ReplayedCounter])
def test_members_without_a_replica_and_with_another_python(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, cls: type
) -> None:
    with running(tmp_path, cls=cls, shards=3, replicas=1) as cluster:
        member = cluster["a"]
        counters = [member.get(f"user:{n}") for n in range(8)]
        assert len(member.status()["objects"]["shards"]) == 1
        watches = [counter.value.watch() for counter in counters]
        assert [*map(next, watches)] == [0] * 8
        for n in range(8):
            cluster["b"].get(f"user:{n}").add(n + 1)
        assert [*map(next, watches)] == [it.value.local() for it in counters] == [*range(1, 9)]
        if cls is Counter:  # only the leader's Python runs a command
            return

        own_info = cluster["c"]._service._own_info
        other = service.MemberInfo("CPython 3.99", "z80", own_info().fingerprint, False, False)
        monkeypatch.setattr(cluster["c"]._service, "_own_info", lambda: other)
        wait_for(lambda: "c: CPython 3.99 on z80" in str(member.status()["warnings"]), "a warning")


PROGRAM = """
import sys
from dataclasses import dataclass
from ringleader.replicated import command, query, replicate

@dataclass
class Counter:
    total: int = 0

    @command
    def add(self, number: int) -> int:
        self.total += number
        return self.total

with replicate(Counter, me=sys.argv[1], members={members}, directory=sys.argv[1], secret={secret!r},
               consensus={consensus!r}) as member:
    print(member.get().add(5), flush=True)
    member.wait()
print("ended", flush=True)
"""


@BOTH
def test_three_processes_survive_a_kill_and_end_on_ctrl_c(tmp_path: Path, consensus: str) -> None:
    cluster = Cluster(tmp_path)
    members = {name: cluster.addresses[name] for name in "abc"}
    text = PROGRAM.format(members=members, secret=cluster.common["secret"], consensus=consensus)
    for sums, end, last in (([5, 10, 15], "SIGKILL", ""), ([20, 25, 30], "SIGINT", "ended\n")):
        processes: list[Any] = [
            subprocess.Popen(
                [sys.executable, "-c", text, name],
                cwd=tmp_path,
                stdout=subprocess.PIPE,
                encoding="utf-8",
                preexec_fn=lambda: signal.signal(signal.SIGINT, signal.default_int_handler),
            )
            for name in "abc"
        ]
        try:
            assert sorted(int(each.stdout.readline()) for each in processes) == sums
            time.sleep(2)  # the programs go from `print` into `wait`
            for each in processes:
                each.send_signal(getattr(signal, end))
            assert [each.communicate(timeout=TIMEOUT_S)[0] for each in processes] == [last] * 3
        finally:
            for each in processes:
                each.kill()
                each.wait()


@pytest.mark.ci
def test_the_class_can_be_rolled_back_after_a_failed_upgrade(tmp_path: Path) -> None:
    with running(tmp_path, "a") as cluster:
        cluster["a"].get().note("unconvertible")
        with pytest.raises(RemoteError, match="cannot be converted"):
            cluster.start("a", Counter2).upgrade()
        assert cluster.start("a").get().note("back") == ["unconvertible", "back"]


def test_a_member_that_joins_is_ready_only_with_its_replicas(tmp_path: Path) -> None:
    with running(tmp_path, "a", shards=2) as cluster:
        joined = cluster.start("b", listed="ab", join=True)
        joined.wait_ready(TIMEOUT_S)
        assert len(joined.status()["objects"]["shards"]) == 2


@pytest.mark.daily
def test_an_ordinary_start_logs_no_warning(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO", "ringleader.replicated")
    cluster = Cluster(tmp_path)
    try:
        node = cluster.start("a")._node
        node.call(lambda: time.sleep(0.1))
        wait_for(lambda: "not connected" in caplog.text and "slow turn" in caplog.text, "the log")
    finally:
        cluster.stop()
    warnings = str([each.message for each in caplog.records if each.levelname != "INFO"])
    assert "not connected" not in warnings
    assert "slow turn" not in warnings


#: After its first byte of input, the program holds the GIL until the second.
GIL_PROGRAM = (
    PROGRAM.partition("    print(")[0]
    + """\
    import ctypes, os
    def task(lead):
        os.write(1, f"{{member.name}} {{lead.generation}} {{lead.get().add(1)}}\\n".encode())
    member.while_leader(task)
    os.read(0, 1)
    ctypes.PyDLL(None).read(0, ctypes.create_string_buffer(1), 1)
    os.write(1, f"resumed 0 {{member.get().add(100)}}\\n".encode())
    member.wait()
"""
)


def test_another_member_leads_while_an_application_holds_the_gil(tmp_path: Path) -> None:
    cluster, output = Cluster(tmp_path), tmp_path / "output"
    members = {name: cluster.addresses[name] for name in "abc"}
    text = GIL_PROGRAM.format(members=members, secret=cluster.common["secret"], consensus="raft")

    def lines() -> list[tuple[str, int, int]]:
        rows = map(str.split, output.read_text("utf-8").splitlines())
        return [(name, int(generation), int(total)) for name, generation, total in rows]

    with output.open("ab") as file:
        pipes: Any = {"stdin": subprocess.PIPE, "stdout": file, "bufsize": 0, "cwd": tmp_path}
        processes: dict[str, Any] = {
            name: subprocess.Popen([sys.executable, "-c", text, name], **pipes) for name in "abc"
        }
    try:
        leader, generation, _ = wait_for(lines, "the first leader")[-1]
        processes[leader].stdin.write(b"1")
        later = wait_for(
            lambda: [it for it in lines() if it[0] != leader and it[1] > generation], "a successor"
        )
        processes[leader].stdin.write(b"2")
        [resumed] = wait_for(lambda: [it for it in lines() if it[0] == "resumed"], "the old leader")
        assert resumed[2] >= later[-1][2] + 100
    finally:
        for each in processes.values():
            each.kill()
            each.communicate()
