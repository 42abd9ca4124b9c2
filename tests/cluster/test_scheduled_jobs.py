"""A scheduled job runs once among several replicas: `once`, `lock --once`, and the guide."""

import asyncio
import contextvars
import os
import signal
import subprocess
import sys
from contextlib import ExitStack, closing, suppress

import pytest
from click.testing import CliRunner
from cluster.cell_servers import Relay, cell_of, ready
from cluster.processes import ROOT, inside, wait_until
from support.needs import needs_root

from ringleader import errors, locks
from ringleader.cli.app import app
from ringleader.limits import ONCE_SLOTS_MAX
from ringleader.locks import aio

pytestmark = pytest.mark.ci

PAGE = (ROOT / "docs/howto/locks.md").read_text("utf-8")
#: The job takes the place of the guide's. Its first run lasts until its replica is killed.
REPLICA = """
import os, signal, sys, time
from ringleader import locks

signal.signal(signal.SIGTERM, lambda *_: sys.exit())
hosts = {hosts!r}

def note(word):
    with open("runs", "a", encoding="utf-8") as runs:
        print(word, os.getpid(), file=runs)

def job(slot, held):
    note("began")
    time.sleep(600 if open("runs", encoding="utf-8").read().count("began") == 1 else 0)
    note("ended")

{recipe}
note("up")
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


def test_the_guides_job_runs_once_through_a_rolling_deploy(hosts, python, tmp_path):
    (recipe,) = [it.partition("```")[0] for it in PAGE.split("```python") if "apscheduler" in it]
    changes = {"second=0": 'second="*"', "%Y-%m-%dT%H": "slot", "(hosts)": "(hosts, timeout=3)"}
    for old, new in (changes | {", report)": ", job)"}).items():
        assert recipe.count(old) == 1
        recipe = recipe.replace(old, new)

    def pids(word):
        return [int(it.split()[1]) for it in lines_of(tmp_path / "runs") if it.startswith(word)]

    def start():
        replica = python("-c", REPLICA.format(hosts=hosts, recipe=recipe))
        wait_until(lambda: replica.pid in pids("up"), "it has started", 60)
        return replica

    old = [start() for _ in range(2)]
    wait_until(lambda: pids("began"), "the job has begun", 60)
    worker, other = sorted(old, key=lambda it: it.pid not in pids("began"))
    start()
    other.terminate()
    assert other.wait(30) == 0  # it does not wait for the job
    start()
    worker.kill()
    with locks.connect(hosts) as cell:
        wait_until(lambda: cell.exists("/jobs/report/done"), "the slot is done", 60)
    start()
    assert (len(pids("began")), len(pids("ended"))) == (2, 1)


@pytest.mark.needs("cron", "unshare")
def test_cron_runs_the_guides_crontab(hosts, tmp_path):
    """It sees only folders of its own, and runs the line at its start in place of each minute."""
    needs_root()
    (table,) = [it.partition("```")[0] for it in PAGE.split("```text\n") if "* * * * *" in it]
    table = table.replace("* * * * *", "@reboot").replace("eu-1,eu-2,eu-3", hosts)
    (tmp_path / "root").write_text(f"HOME={tmp_path}\n{table}".replace("/jobs/", "/cron/"), "utf-8")
    (tmp_path / "report.sh").write_text("#!/bin/sh\necho ran >> runs\n", "utf-8")
    (tmp_path / "report.sh").chmod(0o755)
    script = f"""
        for folder in /var/spool /run /etc/cron.d; do mount -t tmpfs none $folder; done
        mkdir bin
        find /usr/local/bin -name 'python*' -exec cp -a -t bin {{}} +
        mount --bind bin /usr/local/bin
        mount --bind /dev/null /etc/crontab
        printf '#!/bin/sh\\nexec {sys.executable} -m ringleader "$@"\\n' > bin/ringleader
        chmod +x bin/ringleader
        install -D -m 600 root /var/spool/cron/crontabs/root
        exec cron -f"""
    command = [*inside(), "unshare", "--mount", "sh", "-ec", script]
    with subprocess.Popen(command, cwd=tmp_path) as cron, locks.connect(hosts) as cell:
        try:
            wait_until(lambda: cell.exists("/cron/report/done"), "cron has done the slot", 60)
        finally:
            cron.kill()
    assert lines_of(tmp_path / "runs") == ["ran"]


def test_the_command_runs_once_for_each_slot(hosts, python, tmp_path):
    def start(slot, script, *flags):
        lock = ("-m", "ringleader", "lock", "--hosts", hosts, "--timeout=4s", "--once", slot)
        return python(*lock, *flags, "/command", "--", "sh", "-c", script)

    def run(slot, script, *flags):
        return start(slot, f"echo {slot} >> runs; {script}", *flags).wait()

    stopped = start("a", "trap 'exit 0' TERM; echo stopped >> runs; sleep 600 & wait")
    wait_until(lambda: lines_of(tmp_path / "runs"), "the first run has begun", 60)
    assert [run("a", "true"), run("a", "true", "--wait=0")] == [75, 75]
    others = [start("a", "echo a >> runs", "--wait=1m") for _ in range(2)]
    stopped.terminate()
    assert [it.wait() for it in (stopped, *others)] == [76, 0, 0]
    codes = [run("b", "exit 3"), run("b", "true"), run("b", "exit 4"), run("a", "exit 5")]
    assert codes == [3, 0, 0, 0]
    assert lines_of(tmp_path / "runs") == ["stopped", "a", "b", "b"]
    with locks.connect(hosts) as cell:
        assert cell.get("/command/done") == b"a b"


def test_the_command_outwaits_its_killed_predecessor_in_silence(hosts, python, tmp_path, capfd):
    def start(script, timeout):
        lock = ("-m", "ringleader", "lock", "--hosts", hosts, "--timeout", timeout, "--once=a")
        return python(*lock, "/killed", "--", "sh", "-c", script)

    first = start("echo began >> runs; sleep 600", "3s")
    wait_until(lambda: lines_of(tmp_path / "runs"), "the first run has begun", 60)
    assert start("echo early >> runs", "2s").wait() == 75
    os.killpg(first.pid, signal.SIGKILL)
    assert start("echo ended >> runs", "20s").wait() == 0
    assert (lines_of(tmp_path / "runs"), capfd.readouterr()) == (["began", "ended"], ("", ""))


def test_a_job_that_was_told_to_stop_is_not_done(hosts):
    def stop(slot, held):
        relay.is_down = True
        wait_until(lambda: not held, "it is in doubt", step=0.005)
        relay.is_down = False
        wait_until(lambda: held, "the session has survived", step=0.005)

    with closing(Relay(hosts)) as relay, locks.connect(relay.host, timeout=6) as cell:
        with pytest.raises(errors.LockLost, match="the slot a is not done"):
            cell.once("/doubt", "a", stop)
        assert cell.children("/doubt") == []


@pytest.mark.daily
def test_what_once_returns_and_refuses(hosts):
    seen = []

    async def coroutine(slot, held): ...

    def job(slot, held):
        seen.append((slot, bool(held), other.once("/plain", slot, job)))

    with locks.connect(hosts) as cell, locks.connect(hosts) as other:
        with pytest.raises(ZeroDivisionError):
            cell.once("/plain", "a", lambda *_: 1 / 0)
        for slot, wrong in [("a b", job), (1, job), ("a", None), ("a", coroutine)]:
            with pytest.raises((errors.SettingError, errors.SettingTypeError)):
                cell.once("/plain", slot, wrong)
        assert [each.once("/plain", "a", job) for each in (cell, other)] == ["ran", "done"]
        assert (seen, cell.children("/plain")) == ([("a", True, "busy")], ["done"])


@pytest.mark.daily
def test_a_cancelled_job_is_not_done_even_if_it_returns(hosts):
    async def main():
        async def stubborn(slot, held):
            task.cancel()
            with suppress(asyncio.CancelledError):
                await asyncio.sleep(60)

        async with aio.connect(hosts) as cell:
            await asyncio.wait([task := asyncio.create_task(cell.once("/aio", "a", stubborn))])
            outcomes = [await cell.once("/aio", "a", lambda *_: asyncio.sleep(0)) for _ in "ab"]
            return task.cancelled(), outcomes, await cell.children("/aio")

    assert asyncio.run(main()) == (True, ["ran", "done"], ["done"])


@pytest.mark.daily
def test_a_job_has_its_own_task_and_cannot_erase_its_cancellation(hosts):
    name = contextvars.ContextVar("name", default="caller")

    async def uncancels(slot, held):
        task.cancel()
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(60)
        asyncio.current_task().uncancel()

    async def renames(slot, held):
        name.set("job")

    async def main():
        nonlocal task
        async with aio.connect(hosts) as cell:
            await asyncio.wait([task := asyncio.create_task(cell.once("/own", "a", uncancels))])
            return task.cancelled(), await cell.once("/own", "a", renames), name.get()

    task = None
    assert asyncio.run(main()) == (True, "ran", "caller")


@pytest.mark.daily
def test_the_task_of_a_job_ends_before_its_lock_is_released(hosts):
    async def main():
        began, seen = asyncio.Event(), []

        async def job(slot, held):
            began.set()
            try:
                await asyncio.sleep(60)
            finally:
                await asyncio.sleep(0.02)
                seen.append((asyncio.current_task() is caller, len(await cell.contenders("/task"))))

        async with aio.connect(hosts) as cell:
            caller = asyncio.create_task(cell.once("/task", "a", job))
            await began.wait()
            caller.cancel()
            await asyncio.wait([caller])
            return seen, caller.cancelled(), await cell.children("/task")

    assert asyncio.run(main()) == ([(False, 1)], True, [])


@pytest.mark.daily
def test_a_plain_function_may_start_the_tasks_of_a_job(hosts):
    sent = []

    async def send(region):
        await asyncio.sleep(0.01)
        sent.append(region)

    async def main():
        async with aio.connect(hosts) as cell:
            return await cell.once("/tasks", "a", lambda *_: asyncio.gather(send(1), send(2)))

    assert (asyncio.run(main()), sent) == ("ran", [1, 2])


@pytest.mark.daily
def test_a_job_that_handles_a_failure_in_its_task_group_is_done(hosts):
    async def fail():
        raise ConnectionError

    async def job(slot, held):
        with pytest.raises(ExceptionGroup):
            async with asyncio.TaskGroup() as group:
                group.create_task(fail())

    async def main():
        async with aio.connect(hosts) as cell:
            return [await cell.once("/group", "a", job) for _ in "ab"]

    assert asyncio.run(main()) == ["ran", "done"]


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
        outcomes = [cell.once("/full", slot, lambda *_: None) for slot in ("new", "1", "new", "0")]
        assert (outcomes, relay.lose_request) == (["ran", "done", "done", "ran"], b"")


@pytest.mark.daily
@pytest.mark.parametrize(
    "wrong", [["--once="], ["--once=Mon Jan"], ["--once=" + "a" * 65], ["--once=a", "--shared"]]
)
def test_a_wrong_slot_is_refused(wrong):
    result = CliRunner().invoke(app, ["lock", "--hosts=127.0.0.1:1", *wrong, "/a", "true"])
    assert (result.exit_code, "--once" in result.output) == (2, True)
