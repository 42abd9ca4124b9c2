"""A scheduled job runs once among several replicas: the guide's recipe, and `lock --once`."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from contextlib import ExitStack, closing, suppress

import pytest
from click.testing import CliRunner
from cluster.cell_servers import Relay, cell_of, ready
from cluster.processes import ROOT, inside, wait_until

from ringleader import locks
from ringleader.cli.app import app
from ringleader.cli.locks.slots import DoneSlots
from ringleader.limits import ONCE_SLOTS_MAX

pytestmark = pytest.mark.ci

#: The job takes the place of the guide's. The first to take the file `kill` dies amid its run.
REPLICA = """
import os, signal, time
from ringleader import locks

hosts = {hosts!r}
{recipe}

def report(slot, held):
    with open("runs", "a", encoding="utf-8") as runs:
        if os.path.exists("kill"):
            os.remove("kill")
            print("killed", slot, file=runs, flush=True)
            os.kill(os.getpid(), signal.SIGKILL)
        print("finished", slot, file=runs)

time.sleep(600)
"""


@pytest.fixture(scope="module")
def hosts(tmp_path_factory):
    with cell_of(tmp_path_factory.mktemp("cell"), 1) as at:
        yield ready(at)


@pytest.fixture
def python(tmp_path):
    """Starts Python in a process group of its own, which is killed after the test."""

    def kill(process):
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)

    def start(*args):
        command = [*inside(), sys.executable, *args]
        process = subprocess.Popen(command, cwd=tmp_path, start_new_session=True)
        stack.enter_context(process)
        stack.callback(kill, process)
        return process

    with ExitStack() as stack:
        yield start


def lines_of(path):
    return path.read_text("utf-8").splitlines() if path.exists() else []


def recipe_for_each_second():
    page = (ROOT / "docs/howto/locks.md").read_text("utf-8")
    (recipe,) = [it.partition("```")[0] for it in page.split("```python") if "apscheduler" in it]
    changes = {"minute=0": 'second="*"', "T%H": "T%H:%M:%S", "(hosts)": "(hosts, timeout=3)"}
    for old, new in changes.items():
        assert recipe.count(old) == 1
        recipe = recipe.replace(old, new)
    return recipe


def test_the_recipe_with_apscheduler_under_kills(hosts, python, tmp_path):
    def slots(word):
        return [it.split()[1] for it in lines_of(tmp_path / "runs") if it.startswith(word)]

    def run_for(count):
        wanted = len(slots("finished")) + count
        wait_until(lambda: len(slots("finished")) >= wanted, f"{count} more slots are done", 90)

    def has_recorded():
        return slots("finished")[-1].encode() in cell.get("/jobs/report/done")

    program = REPLICA.format(hosts=hosts, recipe=recipe_for_each_second())
    replicas = [python("-c", program) for _ in range(3)]
    with locks.connect(hosts) as cell:
        run_for(2)
        with cell.lock("/jobs/report"):  # so the others wait for the replica that is killed
            wait_until(lambda: len(cell.contenders("/jobs/report")) == 4, "all replicas wait", 60)
        (tmp_path / "kill").touch()
        wait_until(lambda: slots("killed"), "a replica is killed", 60)
        run_for(2)
        with cell.lock("/jobs/report"):  # a deploy replaces all replicas between two runs
            assert has_recorded()
            for replica in replicas:
                replica.kill()
        for _ in range(3):
            python("-c", program)
        run_for(2)
    finished = slots("finished")
    assert len(finished) == len(set(finished))
    assert slots("killed")[0] in finished


def test_the_command_runs_once_for_each_slot_under_kills(hosts, python, tmp_path):
    def start(slot, script):
        lock = ("-m", "ringleader", "lock", "--hosts", hosts, "--timeout=4s", "--once", slot)
        return python(*lock, "/cron", "--", "sh", "-c", script)

    def run(slot, script):
        return start(slot, f"echo {slot} >> runs; {script}").wait()

    doomed = start("a", "echo killed >> runs; sleep 600")
    wait_until(lambda: lines_of(tmp_path / "runs"), "the first run has begun", 60)
    others = [start("a", "echo a >> runs") for _ in range(2)]
    os.killpg(doomed.pid, signal.SIGKILL)
    assert [it.wait() for it in others] == [0, 0]
    codes = [run("b", "exit 3"), run("b", "true"), run("b", "exit 4"), run("a", "exit 5")]
    assert codes == [3, 0, 0, 0]
    assert lines_of(tmp_path / "runs") == ["killed", "a", "b", "b"]
    with locks.connect(hosts) as cell:
        assert cell.get("/cron/done") == b"a b"


def test_a_slot_that_cannot_be_recorded_is_reported(hosts, python):
    with closing(Relay(hosts)) as relay:
        relay.lose_request, relay.stays_down = b"unrecorded", True
        lock = ("-m", "ringleader", "lock", "--hosts", relay.host, "--timeout=4s")
        process = python(*lock, "--once=unrecorded", "/cut", "true")
        wait_until(lambda: relay.is_down, "the record is lost", 60)
        with locks.connect(hosts) as cell, cell.lock("/cut", timeout=60):
            relay.is_down = False
            assert (process.wait(), cell.exists("/cut/done")) == (76, None)


def test_only_the_newest_slots_are_kept_even_if_a_reply_is_lost(hosts):
    with closing(Relay(hosts)) as relay, locks.connect(relay.host, timeout=60) as cell:
        cell.set("/full/done", b" ".join(b"%d" % it for it in range(ONCE_SLOTS_MAX)))
        relay.lose_request = b" new"
        DoneSlots(cell, "/full").add(b"new")
        done = DoneSlots(cell, "/full")
        assert [it in done for it in (b"0", b"1", b"new")] == [False, True, True]
        assert not relay.lose_request


@pytest.mark.daily
@pytest.mark.parametrize(
    "wrong", [["--once="], ["--once=Mon Jan"], ["--once=" + "a" * 65], ["--once=a", "--shared"]]
)
def test_a_wrong_slot_is_refused(wrong):
    result = CliRunner().invoke(app, ["lock", "--hosts=127.0.0.1:1", *wrong, "/a", "true"])
    assert (result.exit_code, "--once" in result.output) == (2, True)
