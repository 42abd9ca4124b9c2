"""`live.own` and `live.route` on our lock service and on ZooKeeper."""

from __future__ import annotations

import asyncio
import itertools
import re
import subprocess
import sys
import threading
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest
from cluster.cell_servers import Relay, cell_of, ready, zookeeper_in
from cluster.processes import ROOT, inside, wait_until

from ringleader import HashRing, Node, errors, live, locks
from ringleader.live import aio

pytestmark = pytest.mark.soak

LONG_S, SHORT_S = 20, 2
_numbers = itertools.count()


@pytest.fixture(scope="module", params=["ours", "zookeeper"])
def hosts(request, tmp_path_factory):
    directory = tmp_path_factory.mktemp(request.param)
    with cell_of(directory, 1) if request.param == "ours" else zookeeper_in(directory) as at:
        yield ready(at)


@pytest.fixture
def path():
    return f"/owners/{next(_numbers)}"


class Workers(ExitStack):
    """Starts workers of 16 partitions.  `events` has the calls of all handlers, by partition."""

    def __init__(self, hosts, path):
        super().__init__()
        self.hosts, self.path, self.events = hosts, path, defaultdict(list)

    def start(self, node, hosts=None, **settings):
        def noted(kind):
            return lambda partition, token: self.events[partition].append((kind, node, token))

        given = {f"on_{kind}": noted(kind) for kind in ("gain", "release", "loss")}
        given |= {"partitions": 16, "timeout": LONG_S, **settings}
        return self.enter_context(live.own(hosts or self.hosts, self.path, node, **given))

    def kinds(self, partition):
        return [event[:2] for event in self.events[partition]]


@pytest.fixture
def workers(hosts, path):
    before = set(threading.enumerate())
    with Workers(hosts, path) as made:
        yield made
    wait_until(lambda: set(threading.enumerate()) <= before, "the threads have ended", step=0.005)


def share(name, *names, count=16):
    ring = HashRing([name, *names])
    return {number for number in range(count) if ring[str(number)] == name}


def owns(owner, partitions):
    wait_until(lambda: owner.owned.keys() == {*partitions}, f"it owns {partitions}", step=0.005)


@pytest.mark.daily("ours")
def test_a_change_moves_only_what_the_ring_moves(hosts, path, workers):
    router = workers.enter_context(live.route(hosts, path))
    with pytest.raises(errors.EmptyRingError, match="no worker"):
        router.owner("key")
    a = workers.start("a")
    owns(a, range(16))
    tokens, b = a.owned, workers.start("b")
    owns(b, moved := share("b", "a"))
    assert 0 < len(moved) < 16
    assert a.owned == {number: tokens[number] for number in share("a", "b")}
    wait_until(lambda: {router.owner(key).name for key in range(99)} == {"a", "b"}, "it routes")
    for key in [*range(99), "text", b"bytes"]:
        owner, other = (a, b) if router.owner(key).name == "a" else (b, a)
        assert (owner.token(key), other.token(key)) == (owner.owned[owner.partition(key)], None)
    b.close()
    assert b.owned == {}
    owns(a, range(16))
    story = [("gain", "a"), ("release", "a"), ("gain", "b"), ("release", "b"), ("gain", "a")]
    for number in range(16):
        assert workers.kinds(number) == (story if number in moved else story[:1])
        given = [token for kind, _, token in workers.events[number] if kind == "gain"]
        assert given == sorted({*given})


@pytest.mark.daily("ours")
def test_the_partitions_of_keys_are_frozen(workers):
    owner = workers.start(Node("a", weight=0), partitions=1024)
    assert [owner.partition(key) for key in ("", "user:42", b"user:42", 42)] == [194, 170, 170, 968]


@pytest.mark.daily("ours")
def test_a_worker_serves_between_its_handlers_and_keeps_the_lock_for_them(hosts, path, workers):
    began, may_end = threading.Semaphore(0), threading.Semaphore(0)

    def slow(partition, token):
        began.release()
        assert may_end.acquire(timeout=LONG_S)

    cell, lock = workers.enter_context(locks.connect(hosts)), f"{path}/partitions/0"
    a = workers.start("a", partitions=1, on_gain=slow, on_release=slow)
    assert began.acquire(timeout=LONG_S)
    assert a.token("key") is None
    may_end.release()
    token = wait_until(lambda: a.token("key"), "it serves", step=0.005)
    b = workers.start(Node("b", weight=0.01), partitions=1)
    with ThreadPoolExecutor() as pool:
        stopping = pool.submit(a.close)
        assert began.acquire(timeout=LONG_S)
        wait_until(lambda: len(cell.contenders(lock)) == 2, "the next one waits", step=0.005)
        assert (a.token("key"), b.token("key"), stopping.done()) == (None, None, False)
        may_end.release()
    assert wait_until(lambda: b.token("key"), "the next one serves", step=0.005) > token


@pytest.mark.ci("ours")
def test_a_partition_whose_state_cannot_be_loaded_is_tried_again(workers, caplog):
    tokens = []

    def load(partition, token):
        tokens.append(token)
        if len(tokens) == 1:
            raise OSError("the database is down")

    owner = workers.start("a", partitions=1, on_gain=load)
    assert wait_until(lambda: owner.token("key"), "it serves") == tokens[1] > tokens[0]
    assert ("the database is down" in caplog.text, workers.events) == (True, {})


@pytest.mark.ci("ours")
def test_a_worker_that_is_cut_off_stops_first_and_returns(hosts, workers):
    relay, overlaps = workers.enter_context(closing(Relay(hosts))), []
    a = workers.start("a", relay.host, timeout=SHORT_S)
    owns(a, range(16))
    relay.is_silent = True
    b = workers.start("b", on_gain=lambda *_: overlaps.extend(a.owned))
    owns(b, range(16))
    wait_until(lambda: all(len(each) == 2 for each in workers.events.values()), "a is told")
    assert (overlaps, workers.kinds(0)) == ([], [("gain", "a"), ("loss", "a")])
    relay.is_silent = False
    owns(a, share("a", "b"))


@pytest.mark.ci("ours")
def test_a_lock_that_somebody_breaks_is_lost_and_taken_again(hosts, path, workers):
    cell = workers.enter_context(locks.connect(hosts))
    a = workers.start("a", partitions=1, timeout=3 * SHORT_S)
    token = wait_until(lambda: a.token("key"), "it serves")
    cell.delete(f"{path}/partitions/0/{cell.children(f'{path}/partitions/0')[0]}")
    wait_until(lambda: (a.token("key") or 0) > token, "it serves again")
    assert workers.kinds(0) == [("gain", "a"), ("loss", "a"), ("gain", "a")]


@pytest.mark.daily("ours")
def test_a_newer_worker_of_the_same_name_takes_over(workers):
    old = workers.start("a")
    owns(old, range(16))
    new = workers.start("a")
    owns(new, range(16))
    assert (old.replaced, new.replaced, old.owned) == (True, False, {})
    new.close()
    owns(old, range(16))
    assert [kind for kind, _ in workers.kinds(0)] == ["gain", "release"] * 2 + ["gain"]


@pytest.mark.daily("ours")
def test_bad_arguments_change_nothing(hosts, path, workers):
    async def handler(partition, token): ...

    wrong = [{"partitions": each} for each in (0, 1025, "16", True, 1.0)]
    for settings in [*wrong, {"on_gain": 1}, {"on_loss": handler}]:
        with pytest.raises((errors.SettingError, errors.SettingTypeError)):
            workers.start("a", **settings)
    cell = workers.enter_context(locks.connect(hosts))
    assert cell.exists(path) is None
    workers.start("a").close()
    with pytest.raises(errors.SettingError, match=r"has 16 partitions, but .* partitions=32"):
        workers.start("b", partitions=32)
    assert cell.children(f"{path}/members") == []


@pytest.mark.daily("ours")
def test_a_handler_cannot_wait_for_itself(workers, caplog):
    owner = workers.start("a", partitions=1, on_release=lambda *_: owner.close())
    owns(owner, [0])
    owner.close()
    assert "a handler cannot close its owner" in caplog.text


def test_one_worker_holds_the_most_partitions(workers):
    a = workers.start("a", partitions=1024, timeout=10)
    owns(a, range(1024))
    b = workers.start("b", partitions=1024, timeout=10)
    owns(b, share("b", "a", count=1024))
    a.close()
    owns(b, range(1024))
    assert {kind for events in workers.events.values() for kind, _, _ in events} == {
        "gain",
        "release",
    }


@pytest.mark.daily("ours")
def test_asyncio(hosts, path):
    async def main():
        events, loop = asyncio.Queue(), asyncio.get_running_loop()

        async def on_release(partition, token):
            await asyncio.sleep(0.01)
            with pytest.raises(errors.MisuseError):
                await owner.close()
            await events.put((asyncio.get_running_loop(), partition, token))

        handlers = {"on_gain": lambda *given: events.put_nowait(given), "on_release": on_release}
        async with aio.own(hosts, path, "a", partitions=1, **handlers) as owner:
            _, token = await events.get()
            async with aio.route(hosts, path) as router:
                assert (router.owner("key").name, router.stale) == ("a", False)
            while owner.token("key") != token:
                await asyncio.sleep(0.001)
        assert (events.get_nowait(), router.stale) == ((loop, 0, token), True)

        opening = asyncio.ensure_future(aio.own(hosts, path, "b", partitions=1))
        await asyncio.sleep(0)
        opening.cancel()
        while set(threading.enumerate()) - before:  # the worker that nobody got has stopped
            await asyncio.sleep(0.005)

    before = set(threading.enumerate())
    asyncio.run(asyncio.wait_for(main(), 60))


@pytest.mark.daily("ours")
def test_a_task_that_a_handler_has_started_closes_the_owner(hosts, path):
    async def main():
        opened, tasks = asyncio.Future(), asyncio.Queue()

        async def on_gain(partition, token):
            owner = await opened
            tasks.put_nowait(asyncio.create_task(owner.close()))

        async with aio.own(hosts, path, "a", partitions=1, on_gain=on_gain) as owner:
            opened.set_result(owner)
            await (await tasks.get())
            assert owner.owned == {}

    asyncio.run(asyncio.wait_for(main(), 60))


@pytest.mark.daily("ours")
def test_a_coroutine_that_nobody_awaits_is_no_gain(workers, caplog):
    async def load(partition, token): ...

    owner = workers.start("a", partitions=1, on_gain=lambda *given: load(*given))
    wait_until(lambda: owner.owned or "live.aio" in caplog.text, "it has tried", step=0.005)
    assert owner.owned == {}


FORKER = """
import os, sys, threading, time
from ringleader import live
owner = live.own(*sys.argv[1:], "a", partitions=1, on_release=lambda *_: print("saved"))
while not owner.owned:
    time.sleep(0.01)
if not os.fork():
    owner.close()
    print(owner.token("key"))
else:
    os.wait()
    print(bool(owner.token("key")))

    def refuse(thread):  # as Python 3.12 does at its exit
        raise RuntimeError("can't start new thread")

    threading.Thread.start = refuse
"""


@pytest.mark.ci("ours")
def test_a_child_owns_nothing_and_the_exit_hands_over(hosts, path):
    command = [*inside(), sys.executable, "-c", FORKER, hosts, path]
    assert subprocess.check_output(command, encoding="utf-8", timeout=60) == "None\nTrue\nsaved\n"


@pytest.mark.ci("ours")
def test_the_guide(hosts, capsys):
    page = (ROOT / "docs/howto/owners.md").read_text("utf-8")
    source = "".join(block.partition("```")[0] for block in page.split("```python")[1:])
    names = {}
    exec(source.replace("127.0.0.1:7300,127.0.0.1:7301,127.0.0.1:7302", hosts), names)
    names["db"].close()
    assert capsys.readouterr().out.splitlines() == re.findall(r"print\(.*\)  # (.*)", source)


def test_the_example(hosts):
    command = [*inside(), sys.executable, ROOT / "examples/owned_counters/service.py", hosts]
    said = subprocess.check_output(command, encoding="utf-8", timeout=180)
    assert said.count("100 counts were right") == 3
