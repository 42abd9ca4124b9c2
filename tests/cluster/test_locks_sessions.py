"""What only real sockets, threads, processes and event loops can show of `ringleader.locks`.

tests/locks/test_locks_protocol.py has the rules themselves, on a clock that it moves.
"""

import asyncio
import itertools
import logging
import socket
import ssl
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from queue import Queue

import pytest
from click.testing import CliRunner
from cluster.cell_servers import Relay, cell_of, ready, secure, zookeeper_in
from cluster.processes import ROOT, wait_until
from prometheus_client.parser import text_string_to_metric_families

from ringleader import Node, errors, live, locks
from ringleader.cli.app import app
from ringleader.locks import aio

pytestmark = pytest.mark.soak

LONG_S = 60
#: The shortest timeout that the ZooKeeper of these tests grants.
SHORT_S = 2
_numbers = itertools.count()


@pytest.fixture(scope="module", params=["ours", "zookeeper"])
def hosts(request, tmp_path_factory):
    directory = tmp_path_factory.mktemp(request.param)
    with cell_of(directory, 1) if request.param == "ours" else zookeeper_in(directory) as at:
        yield ready(at)


@pytest.fixture
def cell(hosts):
    with locks.connect(hosts, timeout=LONG_S) as made:
        yield made


@pytest.fixture
def relay(hosts):
    with closing(Relay(hosts)) as made:
        yield made


@pytest.fixture
def path():
    return f"/sessions/{next(_numbers)}"


def in_loop(main):
    """Run a coroutine.  No callback of the loop may fail, and no task may be left."""

    async def checked():
        asyncio.get_running_loop().set_exception_handler(
            lambda _, context: failures.append(context)
        )
        async with asyncio.timeout(2 * LONG_S):
            await main
            while len(asyncio.all_tasks()) > 1:
                await asyncio.sleep(0.001)

    failures = []
    asyncio.run(checked())
    assert not failures


# --- threads ------------------------------------------------------------------------------------


@pytest.mark.daily("ours")
def test_a_released_lock_is_free_for_another_session(hosts, cell, path):
    with locks.connect(hosts, timeout=LONG_S) as other:
        for _ in range(20):
            with cell.lock(path) as held:
                pass
            assert other.contenders(path) == []
            with pytest.raises(errors.SequencerError):
                other.check(held.sequencer)
        held = cell.lock(path)
        with pytest.raises(errors.SettingError):
            held.release(-1)
        assert (bool(held), held.release(), bool(held)) == (True, True, False)


@pytest.mark.daily("ours")
def test_an_election_outlives_a_partition(relay, cell, path):
    states = Queue()
    with (
        ThreadPoolExecutor() as pool,
        locks.Election(relay.host, path, data=b"a", timeout=SHORT_S) as election,
    ):
        first, session = next(election), election.cell()
        told = pool.submit(first.lost.wait)
        session.on_state(states.put)
        relay.is_silent = True
        with cell.lock(path, timeout=LONG_S):
            assert told.done()
        relay.is_silent = False
        second = election.campaign(LONG_S)
        assert election.leader()[1:] == (second.sequencer, election.cell().session, b"a")
        assert election.cell().session != session.session
        assert [*iter(lambda: states.get(timeout=LONG_S), "lost")][-1] == "jeopardy"
    assert (second.lost.is_set(), [*election], cell.contenders(path)) == (True, [], [])


@pytest.mark.daily("ours")
def test_a_leader_whose_loop_ends_steps_down(hosts, cell, path):
    def lead():
        for held in election:
            assert (election.state, election.is_leader, bool(held)) == ("safe", True, True)
            raise ZeroDivisionError

    with locks.Election(hosts, path) as election:
        assert (election.state, election.is_leader) == ("jeopardy", False)
        with pytest.raises(ZeroDivisionError) as kept:  # its traceback refers to the loop's frame
            lead()
        assert (election.is_leader, kept.type) == (False, ZeroDivisionError)
        cell.lock(path, timeout=LONG_S).release()
        for _ in election:
            break
        cell.lock(path, timeout=LONG_S).release()
        held = next(election)
        assert (bool(held), election.is_leader, len(cell.contenders(path))) == (True, True, 1)
    assert (election.state, election.is_leader) == ("lost", False)


@pytest.mark.daily("ours")
def test_a_session_logs_each_change_of_its_state_once(relay, cell, path, caplog):
    def lines():
        about = (it for it in caplog.records if f"session {own.session:#x} is" in it.getMessage())
        return [(it.levelname, it.getMessage().split()[3]) for it in about]

    caplog.set_level(logging.INFO, "ringleader.locks")
    with locks.connect(relay.host, timeout=LONG_S) as own:
        session = own._session
        own.lock(path)
        with session.transport.mutex:
            session.safe_until = session.now()
            session.check_clock()
            session.check_clock()
            session.connection_lost("the test")
        session.transport.wake()
        wait_until(lambda: len(lines()) == 2, "the session is safe again")
        with session.transport.mutex:
            session.end(errors.SessionLost, "the session has expired")
    wait_until(lambda: len(lines()) == 3, "the loss is logged, although the cell is closed")
    assert lines() == [("WARNING", "in"), ("INFO", "safe"), ("WARNING", "lost")]
    assert "locks in doubt: 1" in caplog.text
    with locks.connect(relay.host) as own:
        pass
    assert lines() == []


@pytest.mark.daily("ours")
def test_a_session_does_not_reconnect_after_its_close_is_confirmed(hosts, caplog):
    """The session's thread may see the end of the connection before the closing thread wakes."""
    with locks.connect(hosts, timeout=LONG_S) as own:
        session = own._session
        caplog.set_level(logging.INFO, "ringleader.locks")
        with closing(session.close()) as steps:
            with session.transport.mutex:
                next(steps)
            wait_until(lambda: session.ended, "the session ends without its caller")
        assert f"session {session.id:#x}" not in caplog.text


@pytest.mark.ci("ours")
def test_the_gauges_and_the_probe_of_the_manual(hosts, relay, path):
    def gauges():
        families = text_string_to_metric_families(names["metrics"](election, owner))
        return [family.samples[0].value for family in families]

    page = (ROOT / "docs/howto/monitor.md").read_text("utf-8")
    exec(page.split("```python")[1].partition("```")[0], names := {})
    with (
        closing(Relay(hosts)) as second,
        locks.Election(relay.host, f"{path}/leader", timeout=SHORT_S) as election,
        live.own(second.host, f"{path}/carts", "a", partitions=4, timeout=SHORT_S) as owner,
    ):
        next(election)
        wait_until(lambda: (gauges(), names["ready"](owner)) == ([1, 1, 1, 4], 200), "all is well")
        relay.is_down = second.is_down = True
        wait_until(lambda: (gauges(), names["ready"](owner)) == ([0, 0, 0, 0], 503), "it shows")


def test_close_ends_the_loop_of_a_waiting_candidate(hosts, cell, path):
    with ThreadPoolExecutor() as pool, cell.lock(path):
        with locks.Election(hosts, path, timeout=LONG_S) as election:
            terms = pool.submit(list, election)
            wait_until(lambda: len(cell.contenders(path)) == 2, "it stands")
        assert (terms.result(LONG_S), len(cell.contenders(path))) == ([], 1)


@pytest.fixture
def name(hosts, relay, monkeypatch):
    """A name for two addresses: the relay's, and once `healthy` is set also the server's."""
    real, healthy = socket.getaddrinfo, threading.Event()

    def resolve(host, port, *args, **hints):
        if host != "cell.test":
            return real(host, port, *args, **hints)
        ports = [int(each.rpartition(":")[2]) for each in (relay.host, hosts)]
        found = [(socket.AF_INET, socket.SOCK_STREAM, 6, "", ("127.0.0.1", each)) for each in ports]
        return found if healthy.is_set() else found[:1]

    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    # Our cell would tell the session its own address.
    monkeypatch.setattr("ringleader.locks.protocol.session.servers", lambda config: [])
    return "cell.test", healthy


@pytest.mark.daily("ours")
def test_a_name_fails_over_to_its_other_addresses(name, relay, path):
    host, healthy = name
    with locks.connect(host, timeout=LONG_S) as cell, cell.lock(path) as held:
        healthy.set()
        relay.is_down = True
        assert cell.check(held.sequencer)


@pytest.mark.daily("ours")
def test_a_chroot_also_holds_for_caches_members_and_commands(hosts, cell, path):
    rooted = hosts + path
    with locks.connect(rooted, timeout=LONG_S) as inside, inside.cache("/") as cache:
        inside.set("/rate", b"5")
        assert cache["/rate"] == cell.get(f"{path}/rate") == b"5"
    with live.announce(rooted, "/ring", Node("a")), live.from_cell(hosts, f"{path}/ring") as ring:
        assert ring["key"] == "a"
    assert CliRunner().invoke(app, ["cell", "get", "/rate", "--hosts", rooted]).output == "5"
    plain, chrooted = (
        CliRunner().invoke(app, ["cell", "sessions", "--hosts", each]) for each in (hosts, rooted)
    )
    assert chrooted.exit_code == plain.exit_code


# --- asyncio ------------------------------------------------------------------------------------


@pytest.mark.daily("ours")
def test_asyncio_has_all_calls(hosts, path):
    async def main():
        async with aio.connect(hosts + path, timeout=LONG_S) as cell:
            changes = asyncio.Queue()

            async def on_change(change):
                await changes.put((*change, await cell.exists("/nothing")))
                raise ValueError("this ends nothing")

            async with cell.watch("/a", on_change), cell.cache("/") as cache:
                assert await cell.create("/a", b"1") == "/a"
                assert (await cell.set("/a", b"2")).version == (await cell.read("/a"))[1].version
                assert await cell.get("/a") == await cache["/a"] == b"2"
                assert await cell.children("/") == await cache.children() == ["a"]
                await cell.delete("/a")
                assert await cache.get("/a", 7) == 7
                for kind in ("created", "changed", "deleted"):
                    assert await changes.get() == (kind, "/a", None)
            held = await asyncio.create_task(cell.lock("/l", data=b"me"))
            assert await cell.check(held.sequencer, "/l") == held.generation
            with pytest.raises(errors.LockTimeout):
                await cell.lock("/l", timeout=0)
            assert [each.data for each in await cell.contenders("/l")] == [b"me"]
            assert (bool(held), await held.release(), bool(held)) == (True, True, False)
        with pytest.raises(errors.SessionLost, match="closed"):
            await cell.get("/")

    in_loop(main())


@pytest.mark.ci("ours")
def test_tasks_and_threads_exclude_each_other(hosts, cell, path):
    def in_thread():
        for _ in range(5):
            with cell.lock(f"{path}/lock"):
                cell.set(path, b"%d" % (int(cell.get(path)) + 1))

    async def in_task(own):
        for _ in range(5):
            async with own.lock(f"{path}/lock"):
                await own.set(path, b"%d" % (int(await own.get(path)) + 1))

    async def main():
        async with aio.connect(hosts, timeout=LONG_S) as own:
            await asyncio.gather(asyncio.to_thread(in_thread), *map(in_task, [own] * 3))

    cell.set(path, b"0")
    in_loop(main())
    assert cell.get(path) == b"20"


class CancelledAt:
    """Awaits a coroutine, and cancels the task at its n-th suspension: as it begins to wait, or
    when what it waits for has just happened."""

    def __init__(self, coroutine, number, is_late):
        self.coroutine, self.number, self.is_late = coroutine, number, is_late

    def __await__(self):
        steps, task = self.coroutine.__await__(), asyncio.current_task()
        with suppress(StopIteration):
            for _ in range(self.number):
                yield next(steps)
            awaited = next(steps)
            if self.is_late and awaited is not None:
                awaited.add_done_callback(lambda _: task.cancel())
            else:
                task.cancel()
            try:
                yield awaited
            except asyncio.CancelledError as error:
                awaited = steps.throw(error)
            while True:
                yield awaited
                awaited = next(steps)


@pytest.mark.daily("ours-False", "ours-True")
@pytest.mark.parametrize("is_late", [False, True])
def test_a_task_that_is_cancelled_at_any_await_strands_no_lock(hosts, path, is_late):
    async def use(cell, lock):
        async with cell.lock(lock):
            await asyncio.sleep(0)

    async def give_way(cell, holder, lock, task):
        while len(await cell.contenders(lock)) < 2 and not task.done():
            pass
        await holder.release()

    async def main():
        async with aio.connect(hosts, timeout=LONG_S) as cell:
            for is_taken in (False, True):
                for number in itertools.count():
                    lock = f"{path}/{is_taken}/{number}"
                    holder = await cell.lock(lock) if is_taken else None
                    task = asyncio.ensure_future(CancelledAt(use(cell, lock), number, is_late))
                    if holder:
                        await give_way(cell, holder, lock, task)
                    await asyncio.wait([task])
                    async with cell.lock(lock, timeout=LONG_S):
                        assert len(await cell.contenders(lock)) == 1
                    if not task.cancelled():
                        break
                assert (task.result(), number >= 4) == (None, True)

    in_loop(main())


@pytest.mark.daily("ours")
def test_tasks_release_their_locks_when_all_tasks_are_cancelled(hosts, cell, path):
    async def hold(own):
        async with own.lock(path):
            await asyncio.Event().wait()

    async def main():
        async with aio.connect(hosts, timeout=LONG_S) as own:
            tasks = [asyncio.create_task(hold(own)) for _ in range(3)]
            while len(await own.contenders(path)) < 3:
                pass
            for task in asyncio.all_tasks() - {asyncio.current_task()}:
                task.cancel()
            await asyncio.wait(tasks)
            assert await own.lock(path, timeout=LONG_S)

    in_loop(main())
    assert cell.contenders(path) == []


@pytest.mark.daily("ours")
def test_an_asyncio_election_outlives_a_partition(hosts, relay, path):
    async def main():
        sessions, states = [], asyncio.Queue()
        async with (
            aio.connect(hosts, timeout=LONG_S) as other,
            aio.Election(relay.host, path, timeout=SHORT_S) as election,
        ):
            async for held in election:
                sessions.append(await election.cell())
                if len(sessions) == 2:
                    assert (await election.leader()).sequencer == held.sequencer
                    await election.close()
                    continue
                sessions[0].on_state(states.put)
                told = asyncio.create_task(held.lost.wait())
                relay.is_silent = True
                async with other.lock(path):
                    assert told.done()
                relay.is_silent = False
                while await states.get() != "lost":
                    pass
        assert sessions[0].session != sessions[1].session

    in_loop(main())


@pytest.mark.daily("ours-False", "ours-True")
@pytest.mark.parametrize("is_cancelled", [False, True])
def test_an_asyncio_leader_whose_loop_ends_steps_down(hosts, path, is_cancelled):
    async def lead(election, leads):
        async for _ in election:
            leads.set()
            await asyncio.sleep(LONG_S * is_cancelled)
            raise ZeroDivisionError

    async def main():
        async with aio.connect(hosts) as other, aio.Election(hosts, path) as election:
            task = asyncio.create_task(lead(election, leads := asyncio.Event()))
            await leads.wait()
            if is_cancelled:
                assert election.is_leader
                task.cancel()
            async with other.lock(path, timeout=LONG_S):
                assert (task.done(), election.is_leader, election.state) == (True, False, "safe")
            await asyncio.gather(task, return_exceptions=True)

    in_loop(main())


@pytest.mark.daily("ours")
def test_asyncio_fails_over_to_the_other_addresses_of_a_name(name, relay, path):
    async def main():
        async with aio.connect(host, timeout=LONG_S) as cell, cell.lock(path) as held:
            healthy.set()
            relay.is_down = True
            assert await cell.check(held.sequencer)

    host, healthy = name
    in_loop(main())


@pytest.mark.daily("ours")
def test_a_connect_that_fails_or_is_cancelled_leaves_nothing_behind(relay):
    async def main():
        with pytest.raises(errors.CellUnavailable, match="does not answer"):
            await aio.connect(relay.host, connect_timeout=0.05)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(aio.connect(relay.host), 0.05)

    relay.is_silent = True
    in_loop(main())


# --- TLS ----------------------------------------------------------------------------------------


@pytest.mark.ci
def test_a_late_handshake_is_overtaken_by_one_with_another_server(tmp_path):
    """The third relay is down at first, so it is dialed only once a handshake is late."""

    def relays():
        made = [stack.enter_context(closing(Relay(node))) for _ in range(3)]
        made[2].is_down = True
        return made, [each.host for each in made]

    def fail(made, cell):
        used, other = sorted(made[:2], key=lambda it: it.host != cell._session._server)
        other.is_silent, made[2].is_down, used.is_down = True, False, True

    async def main():
        made, hosts = relays()
        async with aio.connect(hosts, timeout=9, tls=tls) as cell, cell.lock("/b") as held:
            await asyncio.sleep(0.5)
            fail(made, cell)
            assert await cell.check(held.sequencer)
            assert cell._session._server == hosts[2]

    with cell_of(tmp_path, 1, tls=secure(tmp_path)) as node, ExitStack() as stack:
        ready(node, tls := ssl.create_default_context(cafile=tmp_path / "ca.pem"))
        made, hosts = relays()
        with locks.connect(hosts, timeout=9, tls=tls) as cell, cell.lock("/a") as held:
            time.sleep(0.5)
            fail(made, cell)
            assert cell.check(held.sequencer)
            assert cell._session._server == hosts[2]
        in_loop(main())


@pytest.mark.ci("ours")
def test_the_guides_leader_ends_its_work_before_the_next_begins(hosts, path):
    page = (ROOT / "docs/howto/locks.md").read_text("utf-8")
    (block,) = [each for each in page.split("```python") if "def stop(" in each]
    source = block.partition("threading.Thread(")[0].replace("/jobs/leader", path)
    first, second = ({"locks": locks, "hosts": hosts} for _ in range(2))
    events = Queue()

    def work(name):
        events.put(f"{name} begins")
        time.sleep(0.3)
        events.put(f"{name} ends")

    with ThreadPoolExecutor() as pool, ExitStack() as stack:
        for replica in (first, second):
            exec(source, replica)
            stack.callback(replica["stop"])
        leading = [pool.submit(first["lead"], lambda: work("first"))]
        seen = [events.get(timeout=LONG_S)]
        leading.append(pool.submit(second["lead"], lambda: work("second")))
        first["stop"]()
        while seen[-1] != "second begins":
            seen.append(events.get(timeout=LONG_S))
    assert (seen[-2], [each.result() for each in leading]) == ("first ends", [None, None])
