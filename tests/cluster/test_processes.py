"""The rules of `_internal/process.py`, with threads, asyncio, gevent and each start method."""

import os
import signal
import subprocess
import sys
from contextlib import ExitStack, suppress
from importlib.util import find_spec
from typing import NamedTuple

import pytest
from cluster.cell_servers import cell_of, ready
from cluster.processes import inside

from ringleader import kernels, locks

pytestmark = pytest.mark.soak

needs_gevent = pytest.mark.skipif(not find_spec("gevent"), reason="It needs the package gevent.")
needs_kernel = pytest.mark.skipif(kernels.PURE, reason="Plain Python leaves SIGTERM alone.")
STYLES = ["threads", "asyncio", pytest.param("gevent", marks=needs_gevent)]
KILLED = -signal.SIGTERM

HEAD = """
import os, sys
HOSTS, PATH, STYLE = os.environ["CASE"].split()
if STYLE == "gevent":
    from gevent import monkey
    monkey.patch_all()
import asyncio, contextlib, ctypes, multiprocessing, signal, subprocess, threading, time
from signal import SIGTERM
from ringleader import live, locks
from ringleader.live import aio

def say(word):
    os.write(1, f"{word}\\n".encode())
"""
#: It says "up" when it serves its only partition, and goes on until `stopping` has an item.
WORKER = """
stopping, timeout, pause_s = [], 20, 0

def stop(*given):
    stopping.append(given)

def chained(*given):
    stop()
    if callable(previous):
        previous(*given)

def save(partition, token):
    say("saving")
    time.sleep(pause_s)
    say("saved")

async def main():
    global previous, pause_s, timeout
    {before}
    settings = dict(partitions=1, on_release=save, timeout=timeout)
    if STYLE == "asyncio":
        owner = await aio.own(HOSTS, PATH, "a", **settings)
    else:
        owner = live.own(HOSTS, PATH, "a", **settings)
    while not owner.owned:
        await sleep(0.01)
    {after}
    say("up")
    {meanwhile}
    while not stopping:
        await sleep(0.01)
    await sleep(0.3)
    say("drained" if owner.owned else "dark")
    os._exit(0)

async def sleep(seconds):
    await asyncio.sleep(seconds) if STYLE == "asyncio" else time.sleep(seconds)

async def close(owner):
    await owner.close() if STYLE == "asyncio" else owner.close()

def terminated_child():
    if not (pid := os.fork()):
        ctypes.PyDLL(None).sleep(60)
        os._exit(0)
    os.kill(pid, SIGTERM)
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])

asyncio.run(main()) if STYLE == "asyncio" else main().send(None)
"""


class Row(NamedTuple):
    """How a worker ends and what it says after SIGTERM, given its code around `own`."""

    code: int
    said: str
    before: str = ""
    after: str = ""
    meanwhile: str = ""


AT_SIGTERM = {
    "no-handler": Row(KILLED, "saving saved"),
    "sent-twice": Row(
        KILLED,
        "saving saved",
        before="pause_s = 0.3",
        meanwhile="while owner.owned: await sleep(0.01)\n    os.kill(os.getpid(), SIGTERM)",
    ),
    "two-owners": Row(
        KILLED,
        "saving saving saved saved",
        before="pause_s = 0.5",
        after="other = live.own(HOSTS, PATH + '-2', 'a', **settings)\n"
        "    while not other.owned: await sleep(0.01)",
    ),
    "exits-meanwhile": Row(
        KILLED,
        "saving saved",
        before="pause_s = 0.3",
        meanwhile="while owner.owned: await sleep(0.01)\n    await close(owner); sys.exit()",
    ),
    "release-hangs": Row(KILLED, "saving", before="pause_s, timeout = 600, 2"),
    "holds-the-gil": Row(
        KILLED, "", before="timeout = 2", after="ctypes.PyDLL(None).system(b'echo up; sleep 20')"
    ),
    "closed-before": Row(KILLED, "", after="await close(owner)"),
    "handler-before": Row(0, "drained", before="signal.signal(SIGTERM, stop)"),
    "handler-after": Row(0, "drained", after="signal.signal(SIGTERM, stop)"),
    "handler-chains": Row(0, "drained", after="previous = signal.signal(SIGTERM, chained)"),
    "ignored": Row(0, "drained", before="signal.signal(SIGTERM, signal.SIG_IGN); stop()"),
    "child-was-terminated": Row(
        KILLED, "saving saved", after="assert terminated_child() == -SIGTERM and owner.owned"
    ),
}


@pytest.fixture(scope="module")
def hosts(tmp_path_factory):
    with cell_of(tmp_path_factory.mktemp("cell"), 1) as at:
        yield ready(at)


@pytest.fixture
def start(hosts, tmp_path):
    """Starts a program as the module `service`, in a process group that is killed afterwards."""

    def kill(process):
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)

    def started(source, style, *arguments):
        (tmp_path / "service.py").write_text(HEAD + source, "utf-8")
        process = subprocess.Popen(
            [*inside(), sys.executable, "-W", "ignore", *(arguments or ["service.py"])],
            cwd=tmp_path,
            env=os.environ | {"CASE": f"{hosts} /{tmp_path.name} {style}"},
            stdout=subprocess.PIPE,
            encoding="utf-8",
            start_new_session=True,
        )
        stack.enter_context(process)
        stack.callback(kill, process)
        return process

    with ExitStack() as stack:
        yield started


def end_of(worker):
    """Send SIGTERM once a worker is up, and return its exit code and its further words."""
    while (line := worker.stdout.readline()) != "up\n":
        assert line
    worker.terminate()
    code = worker.wait(15)
    with suppress(ProcessLookupError):
        os.killpg(worker.pid, signal.SIGKILL)
    return code, " ".join(worker.stdout.read().split())


@needs_kernel
@pytest.mark.ci(
    *("no-handler-threads", "no-handler-asyncio", "no-handler-gevent", "holds-the-gil-threads"),
    *("handler-chains-threads", "child-was-terminated-threads"),
)
@pytest.mark.parametrize("style", STYLES)
@pytest.mark.parametrize("name", AT_SIGTERM)
def test_at_sigterm(hosts, start, tmp_path, name, style):
    row = AT_SIGTERM[name]
    assert end_of(start(WORKER.format(**row._asdict()), style)) == (row.code, row.said)
    if row.said.endswith("saved"):  # the next owner need not wait for a timeout
        with locks.connect(hosts) as cell:
            assert cell.contenders(f"/{tmp_path.name}/partitions/0") == []


@pytest.mark.parametrize("when", ["before", "after"])
@pytest.mark.parametrize(
    ("style", "code"),
    [
        ("asyncio", "asyncio.get_running_loop().add_signal_handler(SIGTERM, stop)"),
        pytest.param(
            "gevent",
            "kept = sys.modules['gevent'].signal_handler(SIGTERM, stop)",
            marks=needs_gevent,
        ),
    ],
    ids=["asyncio", "gevent"],
)
def test_the_handler_of_an_event_loop_wins(start, style, code, when):
    row = Row(0, "drained")._replace(**{when: code})
    assert end_of(start(WORKER.format(**row._asdict()), style)) == (0, "drained")


MASKS = """
def mask_of_a_program():
    asks = "import signal; print(*signal.pthread_sigmask(signal.SIG_BLOCK, ()), end='')"
    return subprocess.Popen([sys.executable, "-S", "-c", asks], stdout=subprocess.PIPE)

def requests():
    for _ in range(10):
        time.sleep(0)
        programs.append(mask_of_a_program())

programs, thread = [], threading.Thread(target=requests)
thread.start()
while thread.is_alive():
    locks.connect(HOSTS).close()
say({each.stdout.read() for each in programs})
"""


@pytest.mark.ci("gevent")
@pytest.mark.parametrize("style", [STYLES[0], STYLES[2]])
def test_a_program_that_starts_during_a_connect_inherits_no_blocked_signal(start, style):
    assert start(MASKS, style).communicate(timeout=60)[0] == "{b''}\n"


#: All of it runs again in each child that imports it.
WITH_A_POOL = """
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass
from ringleader.replicated import command, replicate

@dataclass
class Counter:
    total: int = 0

    @command
    def add(self) -> int:
        self.total += 1
        return self.total

async def opened():
    return await aio.own(HOSTS, PATH, "a", partitions=4)

if STYLE == "asyncio":
    loop = asyncio.new_event_loop()
    owner = loop.run_until_complete(opened())
    threading.Thread(target=loop.run_forever, daemon=True).start()
else:
    owner = live.own(HOSTS, PATH, "a", partitions=4)
cache = live.announce(HOSTS, PATH + "-ring", "a")
cache.update("a")
while not (owner.ready and cache.announced):
    time.sleep(0.01)
election = locks.Election(HOSTS, PATH + "-leader")
threading.Thread(target=election.campaign, daemon=True).start()
member = replicate(Counter, directory="data").start()
member.wait_ready()
counter = member.get()

def state():
    return len(owner.owned), owner.ready + cache.announced, election.is_leader, member.ready

def report():
    time.sleep(0.3)
    say(state())

def main(method):
    while state() != (4, 2, True, True):
        time.sleep(0.01)
    context = multiprocessing.get_context(method)
    with context.Pool(1) as pool, ProcessPoolExecutor(1, context) as executor:
        pool.apply(report)
        executor.submit(report).result()
        (child := context.Process(target=report)).start()
        child.join()
        report()
    say(counter.add())

if __name__ == "__main__":
    main(sys.argv[1])
"""


@pytest.mark.ci("forkserver-script-threads", "forkserver-module-asyncio")
@pytest.mark.parametrize("style", STYLES[:2])  # gevent does not support these pools
@pytest.mark.parametrize("run_as", ["script", "module"])
@pytest.mark.parametrize("method", ["fork", "forkserver"])
def test_the_children_of_a_pool_take_nothing_from_their_parent(start, method, run_as, style):
    as_module = "-c", f"import service; service.main({method!r})"
    source = WITH_A_POOL
    if method == "fork":  # an election refuses its methods there, but keeps its last state
        source = source.replace("election.is_leader", "not multiprocessing.parent_process()")
    program = start(source, style, *(as_module if run_as == "module" else ("service.py", method)))
    said = program.communicate(timeout=120)[0].splitlines()
    assert said == ["(0, 0, False, False)"] * 3 + ["(4, 2, True, True)", "1"]


ASKS_IN_A_POOL = """
import logging
logging.basicConfig(stream=sys.stdout, format="%(levelname)s")
owner = live.own(HOSTS, PATH, "a", partitions=4)
while not owner.ready:
    time.sleep(0.01)

def task():
    for _ in range(2):
        {}

if __name__ == "__main__":
    task()
    with multiprocessing.get_context("forkserver").Pool(1) as pool:
        pool.apply(task)
"""


@pytest.mark.ci("token", "partition")
@pytest.mark.parametrize("name", ["token", "owned", "ready", "state", "replaced", "partition"])
def test_an_owner_in_a_pool_warns_once_when_it_is_asked(start, name):
    question = f"owner.{name}('k')" if name in ("token", "partition") else f"owner.{name}"
    program = start(ASKS_IN_A_POOL.format(f"repr(owner), {question}"), "threads")
    assert program.communicate(timeout=60)[0] == "WARNING\n" * (name != "partition")
    assert program.returncode == 0


SPAWNS_A_POOL = """
from dataclasses import dataclass
from ringleader.replicated import command, replicate

@dataclass
class Counter:
    total: int = 0

    @command
    def add(self) -> None:
        self.total += 1

member = replicate(Counter, directory="data").start()
member.wait_ready()

def is_ready():
    return member.ready

if __name__ == "__main__":
    with multiprocessing.get_context("spawn").Pool(1) as pool:
        say((pool.apply(is_ready), is_ready()))
"""


@pytest.mark.ci
def test_a_spawned_child_leaves_a_member_to_its_parent(start):
    assert start(SPAWNS_A_POOL, "threads").communicate(timeout=60)[0] == "(False, True)\n"


SERVER = """
def serve():
    import application
    while not application.owner.owned:
        time.sleep(0.01)
    say("serves")

if __name__ == "__main__":
    with open("application.py", "w") as file:
        file.write(f"from ringleader import live; owner = live.own({HOSTS!r}, {PATH!r}, 'a', ")
        file.write("partitions=1)")
    (child := multiprocessing.get_context(sys.argv[1]).Process(target=serve)).start()
    child.join()
"""


@pytest.mark.ci("spawn")
@pytest.mark.parametrize("method", ["fork", "forkserver", "spawn"])
def test_a_child_whose_target_imports_the_application_owns(start, method):
    server = start(SERVER, "threads", "service.py", method)
    assert server.communicate(timeout=60)[0] == "serves\n"


@pytest.mark.ci
def test_a_spawned_server_owns_what_its_main_module_has_imported(start):
    """`uvicorn.run("main:app", reload=True)` is such a server, if `main` imports the owner."""
    source = f"{SERVER}else:\n    import application\n"
    server = start(source, "threads", "service.py", "spawn")
    assert server.communicate(timeout=60)[0] == "serves\n"
