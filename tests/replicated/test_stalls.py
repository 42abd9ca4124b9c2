"""A call that stops each leader still ends, and there is a way out of one that kills them."""

import ctypes
import itertools
import os
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import pytest
from replicated.processes import WAIT_S, Processes, status
from runtime.counter import wait_for

from ringleader.replicated import Member, OutcomeUnknown, command, now, query, set_alarm

pytestmark = pytest.mark.soak

STALL_S = 2


def hold_the_gil(journal: str) -> None:
    with Path(journal).open("ab") as runs:
        runs.write(b"x")
    ctypes.PyDLL(None).sleep(STALL_S)


@dataclass
class Reports:
    made: int = 0

    @command
    def make(self, journal: str) -> None:
        hold_the_gil(journal)
        self.made += 1

    @command(deadline=WAIT_S)
    def make_slowly(self, journal: str) -> None:
        time.sleep(2 * STALL_S)  # longer than a leader waits before it yields to the preferred one
        self.make(journal)
        time.sleep(2 * STALL_S)

    @command
    def pause(self, ms: int) -> None:
        ctypes.PyDLL(None).usleep(1000 * ms)

    @query
    def preview(self, journal: str) -> None:
        hold_the_gil(journal)

    @command
    def plan(self, journal: str) -> None:
        set_alarm("make", now(), self.make, journal)

    @command
    def crash(self) -> None:
        os._exit(1)

    @command
    def plan_crash(self) -> None:
        set_alarm("crash", now() + 1, self.crash)

    @command
    def count(self) -> int:
        return self.made


@dataclass
class MendedReports(Reports):
    @command
    def crash(self) -> None:
        self.made += 1


def warnings(cluster: Processes, names: str) -> str:
    return " ".join(it for name in names for it in cluster.ask(name, status)["warnings"])


@pytest.mark.ci("make-abc-raft")
@pytest.mark.parametrize("consensus", ["raft", "paxos"])
@pytest.mark.parametrize(
    ("method", "names"),
    [("make", "abcde"), *((it, "abc") for it in ("make", "make_slowly", "preview", "plan"))],
)
def test_a_call_that_holds_the_gil_ends(
    tmp_path: Path, method: str, names: str, consensus: str
) -> None:
    journal = tmp_path / "runs"
    with Processes(tmp_path, consensus, Reports, initial=names) as cluster:
        reports, other = (cluster.client.get(it, timeout=WAIT_S) for it in ("reports", "other"))
        warnings(cluster, names)  # this waits for all members
        began_s = time.monotonic()
        with ThreadPoolExecutor(1) as pool:
            call = pool.submit(getattr(reports, method), str(journal))
            wait_for(journal.exists, "the first run")
            assert other.count() == 0
            call.result()
        wait_for(lambda: reports.count() == (method != "preview"), "the effect")
        took_s = time.monotonic() - began_s
        if method == "preview":  # its other attempts can outlast the call
            wait_for(lambda: time.time() - journal.stat().st_mtime > 2 * STALL_S, "the last run")
        runs = journal.stat().st_size
        print(f"{method}, {names}, {consensus}: {runs} runs in {took_s:.1f} s")
        assert runs <= len(names) + 2
        name = "preview" if method == "preview" else "make"
        assert f"during Reports.{name}" in warnings(cluster, names)
    for log in (it.read_text("utf-8") for it in tmp_path.glob("*.log")):
        assert "round trip" not in log
        assert log.count("this member stalled") <= 1


def test_short_stalls_are_logged_once_and_keep_no_long_slack(tmp_path: Path) -> None:
    with Processes(tmp_path, "raft", Reports) as cluster:
        reports = cluster.client.get(timeout=WAIT_S)
        warnings(cluster, "abc")
        reports.make(str(tmp_path / "runs"))
        ends_s, pauses_ms = time.monotonic() + 10 * STALL_S + 2, itertools.cycle([600, 700, 800])
        while time.monotonic() < ends_s:
            reports.pause(next(pauses_ms))
            time.sleep(1)
        assert 0 < max(cluster.ask(name, slack_s) for name in "abc") < STALL_S
    counts = [it.read_text("utf-8").count("Reports.pause") for it in tmp_path.glob("*.log")]
    assert max(counts) == 1


def test_the_longer_timeout_ends(tmp_path: Path) -> None:
    with Processes(tmp_path, "raft", Reports) as cluster:
        reports = cluster.client.get(timeout=WAIT_S)
        warnings(cluster, "abc")
        reports.make(str(tmp_path / "runs"))
        assert any(cluster.ask(name, slack_s) >= STALL_S for name in "abc")
        time.sleep(10 * STALL_S)
        wait_for(lambda: not any(cluster.ask(name, slack_s) for name in "abc"), "the usual timeout")
        wait_for(
            lambda: "this member stalled" not in warnings(cluster, "abc"), "the end of the warning"
        )
        cluster.kill(cluster.ask("a", status)["shards"][0]["leader"])
        assert reports.count() == 1


def slack_s(member: Member[Reports]) -> float:
    runtime = member._node.runtime
    return float(runtime.shards[0].core.slack_ticks * runtime.config.tick_ms / 1000)


@pytest.mark.parametrize("is_alarm", [False, True])
def test_the_manuals_way_out_of_a_call_that_kills_its_process(
    tmp_path: Path, is_alarm: bool
) -> None:
    with Processes(tmp_path, "raft", Reports) as cluster:
        warnings(cluster, "abc")
        if is_alarm:
            cluster.client.get().plan_crash()
        else:
            with pytest.raises(OutcomeUnknown):
                cluster.client.get().crash()
        ended: list[str] = []
        wait_for(lambda: ended.extend(cluster.reap()) or len(ended) == 2, "the end of two leaders")
        if is_alarm:
            cluster.kill("".join({*"abc"} - {*ended}))
            cluster.start("abc", MendedReports)
        else:
            cluster.start("".join(ended), Reports)
        wait_for(lambda: cluster.client.get(timeout=WAIT_S).count() == is_alarm, "an answer")
        assert not cluster.reap()
