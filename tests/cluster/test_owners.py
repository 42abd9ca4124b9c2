"""`live.own` and `live.route` on our lock service and on ZooKeeper."""

import asyncio
import itertools
import json
import re
import signal
import subprocess
import sys
import threading
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest
from click.testing import CliRunner
from cluster.cell_servers import Relay, cell_of, ready, zookeeper_in
from cluster.processes import ROOT, inside, wait_until

from ringleader import Node, errors, live, locks
from ringleader.cli.app import app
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


def owns(owner, partitions):
    wait_until(lambda: owner.owned.keys() == {*partitions}, f"it owns {partitions}", step=0.005)


def have(owners, *sizes):
    """Wait until the workers serve so many partitions, in any order."""

    def is_so():
        return sorted(len(owner.owned) for owner in owners) == sorted(sizes)

    wait_until(is_so, f"their shares are {sizes}", step=0.005)


def fail(partition, token):
    raise OSError("the database is down")


def shown(hosts, path, *flags):
    done = CliRunner().invoke(app, ["cell", "owners", path, "--hosts", hosts, *flags])
    return json.loads(done.output) if flags else done.output


@pytest.mark.daily("ours")
def test_a_worker_that_comes_or_goes_moves_only_its_share(hosts, path, workers):
    router = workers.enter_context(live.route(hosts, path))
    with pytest.raises(errors.EmptyRingError, match="no worker"):
        router.owner("key")
    a = workers.start("a")
    owns(a, range(16))
    tokens, b = a.owned, workers.start("b")
    have([a, b], 8, 8)
    moved = b.owned.keys()
    assert a.owned == {number: tokens[number] for number in tokens.keys() - moved}
    due = ["a" if a.token(key) else "b" for key in range(99)]
    wait_until(lambda: [router.owner(key).name for key in range(99)] == due, "it routes")
    assert (a.ready, a.state, router.state) == (True, "safe", "safe")
    for key in [*range(99), "text", b"bytes"]:
        owner, other = (a, b) if router.owner(key).name == "a" else (b, a)
        assert (owner.token(key), other.token(key)) == (owner.owned[owner.partition(key)], None)
    b.close()
    assert (b.owned, b.ready, b.state) == ({}, False, "lost")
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


@pytest.mark.daily("ours")
def test_a_worker_that_cannot_load_gives_its_partition_back_and_is_not_ready(workers, caplog):
    owns(a := workers.start("a"), range(16))
    sick = workers.start("b", on_gain=fail)
    wait_until(lambda: "on_gain failed for partition" in caplog.text, "it has tried", step=0.005)
    owns(a, range(16))
    assert (a.ready, sick.ready) == (True, False)
    assert [number for number in range(16) if len(workers.events[number]) > 1] == [15]


@pytest.mark.daily("ours")
def test_a_worker_without_a_share_is_ready(workers):
    owns(workers.start("a", partitions=1), [0])
    spares = [workers.start(node, partitions=1) for node in ("b", Node("c", weight=0))]
    wait_until(lambda: all(each.ready for each in spares), "they are ready", step=0.005)
    assert [each.owned for each in spares] == [{}, {}]


@pytest.mark.daily("ours")
def test_workers_of_one_address_are_reported(workers, caplog):
    have([workers.start(Node(name, address="web:80")) for name in "ab"], 8, 8)
    assert caplog.text.count("the workers a, b have the same address web:80") == 2


@pytest.mark.ci("ours")
def test_an_operator_sees_what_nobody_serves(hosts, path, workers, caplog):
    assert "no worker has ever" in shown(hosts, path)
    owns(a := workers.start("a"), range(16))
    may_end = threading.Event()
    b = workers.start("b", on_gain=lambda *_: may_end.wait(), timeout=SHORT_S)
    workers.callback(may_end.set)
    wait_until(lambda: "partition 15 has run for more than 2 s" in caplog.text, "it is logged")
    assert (len(a.owned), b.ready) == (15, False)
    assert shown(hosts, path).splitlines() == [
        "worker  weight  address  state        assigned  served",
        "a       1       -        serving      15        15",
        "b       1       -        not serving  1         0",
        "",
        "Partitions that are served: 15 of 16",
        "",
        "assigned to  not served because        partitions",
        "b            on_gain has not returned  15",
    ]
    may_end.set()
    have([a, b], 8, 8)
    wait_until(lambda: not shown(hosts, path, "--json")["unserved"], "all are served")
    a.close()
    b.close()
    assert shown(hosts, path).splitlines()[-1].split(maxsplit=1) == [
        "-",
        "there is no worker  0-15",
    ]


@pytest.mark.ci("ours")
def test_a_first_worker_that_hangs_keeps_two_partitions(workers):
    began, may_end = [], threading.Event()

    def hang(partition, token):
        began.append(partition)
        may_end.wait()

    workers.start("a", partitions=64, on_gain=hang, timeout=SHORT_S)
    workers.callback(may_end.set)
    wait_until(lambda: len(began) == 2, "its first loads hang")
    owns(workers.start("b", partitions=64), {*range(64)} - {*began})
    assert len(began) == 2


@pytest.mark.ci("ours")
def test_a_lone_worker_whose_first_loads_hang_serves_the_rest(workers):
    may_end = threading.Event()
    a = workers.start("a", on_gain=lambda number, _: number < 2 and may_end.wait(), timeout=SHORT_S)
    workers.callback(may_end.set)
    owns(a, range(2, 16))


@pytest.mark.ci("ours")
def test_a_successor_that_hangs_keeps_two_partitions(workers):
    have([a := workers.start("a"), workers.start("b")], 8, 8)
    may_end = threading.Event()
    b = workers.start("b", on_gain=lambda *_: may_end.wait(), timeout=SHORT_S)
    workers.callback(may_end.set)
    have([a, b], 14, 0)
    may_end.set()
    have([a, b], 8, 8)


@pytest.mark.ci("ours")
def test_a_stopping_worker_serves_each_partition_until_its_turn(hosts, path, workers):
    turns = threading.Semaphore(0)
    a = workers.start("a", partitions=96, on_release=lambda *_: turns.acquire())
    b, router = workers.start("b", partitions=96), workers.enter_context(live.route(hosts, path))
    turns.release(48)
    have([a, b], 48, 48)
    while turns.acquire(blocking=False):  # b may have got some that a had not loaded yet
        pass

    def routed():
        return {a.partition(key) for key in range(2000) if router.owner(key).name == "a"}

    with ThreadPoolExecutor() as pool, ExitStack() as stack:
        stack.callback(turns.release, 48)
        pool.submit(a.close)
        for left in (32, 16):
            have([a, b], left, 80 - left)
            wait_until(lambda: routed() == a.owned.keys(), "the router follows")
            assert not a.ready
            turns.release(16)
    owns(b, range(96))


@pytest.mark.ci("ours")
def test_an_invalid_assignment_is_replaced(hosts, path, workers, caplog):
    cell = workers.enter_context(locks.connect(hosts))
    have(both := [workers.start(name) for name in "ab"], 8, 8)
    cell.set(f"{path}/assignment", b"[" * 5000)
    wait_until(lambda: cell.get(f"{path}/assignment").startswith(b"{"), "it is written again")
    have(both, 8, 8)
    assert "assignment is ignored" in caplog.text


@pytest.mark.ci("ours")
def test_a_worker_whose_event_loop_hangs_leaves_and_returns(hosts, path, workers, caplog):
    other, losses = workers.start("a"), []

    async def main():
        on_loss = lambda partition, token: losses.append(partition)  # noqa: E731
        async with aio.own(hosts, path, "b", partitions=16, timeout=SHORT_S, on_loss=on_loss) as b:
            await asyncio.to_thread(have, [other, b], 8, 8)
            had = sorted(b.owned)
            owns(other, range(16))  # this blocks the loop
            assert (b.owned, b.ready, losses) == ({}, False, [])
            await asyncio.to_thread(have, [other, b], 8, 8)
            assert sorted(losses) == had

    asyncio.run(asyncio.wait_for(main(), 60))
    assert caplog.text.count("the event loop has stood still for 2 s") == 1


@pytest.mark.ci("ours-1.5-0")
@pytest.mark.parametrize(("timeouts", "pauses"), [(1.5, 0), (3.5, 1)])
def test_a_load_that_blocks_the_loop_ends(hosts, path, caplog, timeouts, pauses):
    async def load(partition, token):
        time.sleep(SHORT_S * timeouts)

    async def main():
        async with aio.own(hosts, path, "a", partitions=1, timeout=SHORT_S, on_gain=load) as owner:
            await asyncio.to_thread(owns, owner, [0])

    asyncio.run(asyncio.wait_for(main(), 60))
    assert caplog.text.count("gives its partitions up") == pauses


def test_short_handlers_that_block_one_turn_of_the_loop_are_no_hang(hosts, path, caplog):
    async def main():
        settings = {"partitions": 32, "timeout": SHORT_S, "on_gain": lambda *_: time.sleep(0.3)}
        async with aio.own(hosts, path, "a", **settings) as owner:
            await asyncio.to_thread(owns, owner, range(32))

    asyncio.run(asyncio.wait_for(main(), 60))
    assert "stood still" not in caplog.text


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
    have([a, b], 8, 8)


def test_a_partition_that_falls_due_in_jeopardy_is_gained_when_that_ends(hosts, workers):
    relay, has_begun = workers.enter_context(closing(Relay(hosts))), threading.Event()

    def load(partition, token):
        if not has_begun.is_set():
            has_begun.set()
            wait_until(lambda: relay.is_down and a.state != "safe", "it is in doubt", step=0.005)
            fail(partition, token)

    a = workers.start("a", relay.host, partitions=1, on_gain=load, timeout=12)
    assert has_begun.wait(LONG_S)
    relay.is_down = True
    wait_until(lambda: a.state != "safe", "it is in doubt", step=0.005)
    time.sleep(1.2)  # the pause after the failure ends meanwhile
    relay.is_down = False
    owns(a, [0])


@pytest.mark.ci("ours")
def test_a_lock_that_somebody_breaks_is_lost_and_taken_again(hosts, path, workers):
    cell = workers.enter_context(locks.connect(hosts))
    a = workers.start("a", partitions=1, timeout=3 * SHORT_S)
    token = wait_until(lambda: a.token("key"), "it serves")
    cell.delete(f"{path}/partitions/0/{cell.children(f'{path}/partitions/0')[0]}")
    wait_until(lambda: (a.token("key") or 0) > token, "it serves again")
    assert workers.kinds(0) == [("gain", "a"), ("loss", "a"), ("gain", "a")]


@pytest.mark.daily("ours")
def test_a_newer_worker_of_the_same_name_takes_over(workers, caplog):
    old = workers.start("a")
    owns(old, range(16))
    new = workers.start("a")
    owns(new, range(16))
    assert (old.replaced, new.replaced, old.owned) == (True, False, {})
    assert (old.ready, new.ready, caplog.text.count("also named 'a'")) == (False, True, 1)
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
    have([a, b], 512, 512)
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
                async with asyncio.timeout(5):  # which is less than the session's timeout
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
def test_a_signal_that_interrupts_a_handler_closes_the_owner(hosts, path):
    async def main():
        opened, stops, loop = asyncio.Future(), asyncio.Queue(), asyncio.get_running_loop()

        def stop(*_):
            stops.put_nowait(asyncio.run_coroutine_threadsafe(opened.result().close(), loop))

        async def on_gain(partition, token):
            await opened
            signal.raise_signal(signal.SIGTERM)
            await asyncio.sleep(0.1)

        signal.signal(signal.SIGTERM, stop)
        async with aio.own(hosts, path, "a", partitions=1, on_gain=on_gain) as owner:
            opened.set_result(owner)
            await asyncio.wrap_future(await stops.get())
            assert (owner.owned, owner.state) == ({}, "lost")

    before = signal.getsignal(signal.SIGTERM)
    try:
        asyncio.run(asyncio.wait_for(main(), 60))
    finally:
        signal.signal(signal.SIGTERM, before)


@pytest.mark.ci("ours")
def test_a_handler_cannot_wait_for_a_task_that_closes_the_owner(hosts, path):
    async def main():
        opened, results = asyncio.Future(), asyncio.Queue()

        async def on_gain(partition, token):
            owner = await opened
            results.put_nowait(await asyncio.gather(owner.close(), return_exceptions=True))

        async with aio.own(
            hosts, path, "a", partitions=1, on_gain=on_gain, timeout=SHORT_S
        ) as owner:
            opened.set_result(owner)
            assert [*map(type, await results.get())] == [errors.MisuseError]
            while not owner.owned:  # the refusal has changed nothing
                await asyncio.sleep(0.005)

    asyncio.run(asyncio.wait_for(main(), 60))


@pytest.mark.daily("ours")
def test_a_handler_that_gives_up_on_such_a_task_leaves_the_owner_open(hosts, path):
    async def main():
        opened = asyncio.Future()

        async def on_gain(partition, token):
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(asyncio.create_task((await opened).close()), 0.05)

        async with aio.own(hosts, path, "a", partitions=1, on_gain=on_gain) as owner:
            opened.set_result(owner)
            while not owner.owned and owner.state == "safe":
                await asyncio.sleep(0.005)
            await asyncio.sleep(0.1)
            assert owner.ready

    asyncio.run(asyncio.wait_for(main(), 60))


@pytest.mark.ci("ours")
def test_a_closing_owner_refuses_such_a_task_only_if_its_handler_waits_for_it(hosts, path):
    async def main():
        tasks = []

        async def on_release(partition, token):
            tasks.append(asyncio.create_task(owner.close()))
            await asyncio.wait(tasks)
            tasks.append(asyncio.create_task(owner.close()))
            await asyncio.sleep(0.05)  # as when the handler gives a connection back

        async with aio.own(
            hosts, path, "a", partitions=1, on_release=on_release, timeout=SHORT_S
        ) as owner:
            while not owner.owned:
                await asyncio.sleep(0.005)
        results = await asyncio.gather(*tasks, return_exceptions=True)
        assert [*map(type, results)] == [errors.MisuseError, type(None)]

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


EXITER = """
import sys, time
from ringleader import live, locks
hosts, path = sys.argv[1:]
cell = locks.connect(hosts)

def save(own_path):
    until_s = time.monotonic() + 2
    while cell.children(own_path + "/members") and time.monotonic() < until_s:
        time.sleep(0.01)
    print(cell.children(own_path + "/members"))

for each in (f"{path}/{number}" for number in range(8)):
    owner = live.own(hosts, each, "a", partitions=1, on_release=lambda *_, at=each: save(at))
    while not owner.owned:
        time.sleep(0.01)
"""


@pytest.mark.ci("ours")
def test_at_the_exit_the_others_are_told_while_the_handlers_run(hosts, path):
    command = [*inside(), sys.executable, "-c", EXITER, hosts, path]
    assert subprocess.check_output(command, encoding="utf-8", timeout=60) == "[]\n" * 8


@pytest.mark.ci("ours")
def test_the_guide(hosts, capsys):
    page = (ROOT / "docs/howto/owners.md").read_text("utf-8")
    walk = page.partition("## Keep the state in PostgreSQL")[0]  # test_owners_web.py has the rest
    source = "".join(block.partition("```")[0] for block in walk.split("```python")[1:])
    names = {"__name__": "__main__"}
    exec(source.replace("127.0.0.1:7300,127.0.0.1:7301,127.0.0.1:7302", hosts), names)
    names["db"].close()
    assert capsys.readouterr().out.splitlines() == re.findall(r"print\(.*\)  # (.*)", source)


def test_the_example(hosts):
    command = [*inside(), sys.executable, ROOT / "examples/owned_counters/service.py", hosts]
    said = subprocess.check_output(command, encoding="utf-8", timeout=180)
    assert said.count("100 counts were right") == 3
