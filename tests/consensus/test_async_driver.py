"""`aio.AsyncDriver`: its clock, its storage, its snapshots and its failures."""

import asyncio
import threading
from collections import deque

import pytest

from ringleader.consensus import Driver, MultiPaxos, Raft, aio, load_core, paxos, raft
from ringleader.consensus.pacing import PacedMachine
from ringleader.errors import ConfigError, MisuseError, StorageError
from ringleader.storage.directory import Directory
from ringleader.storage.memory import MemoryStorage
from ringleader.storage.record import LogIdentity
from ringleader.storage.wal import GroupStorage, Wal


class Register:
    value = b""

    def __init__(self):
        self.batches = []

    def apply(self, entries):
        commands = entries.commands()
        if b"fail" in commands:
            raise ZeroDivisionError
        self.batches.append(len(commands))
        self.value = commands[-1] if commands else self.value
        return [None] * len(commands)

    def restore(self, source):
        self.value = source.read(0, source.total_bytes)


class Pieces:
    def __init__(self, data):
        self.left = deque([*(bytes([it]) for it in data), b""])  # a read after the end fails
        self.threads, self.closes = set(), 0

    def read(self):
        self.threads.add(threading.current_thread())
        return self.left.popleft()

    def close(self):
        self.closes += 1


class CutRegister(Register):
    def cut(self):
        self.pieces = Pieces(self.value)
        return self.pieces


class Network(deque):
    send = deque.extend


def alone(storage, machine):
    core = load_core(Raft, 1, [1], storage, seed=1)
    core.disk_slack_ticks = 30_000  # the ticks are short, and the machine may be busy
    return aio.AsyncDriver(core, storage, Network(), machine, tick_s=0.001, patience_ticks=30_000)


async def until(condition):
    async with asyncio.timeout(30):
        while not condition():
            await asyncio.sleep(0.001)


async def leading(driver):
    running = asyncio.create_task(driver.run())
    await until(lambda: driver.core.role == "leader")
    return running


def is_read_stale(algorithm, config, seed, clock):
    """Pause the followers, let them receive before any timer runs, and cut their leader off."""
    network, cut_off, drivers = Network(), set(), {}
    for id in 1, 2, 3:
        core = algorithm(id, (1, 2, 3), config=config, seed=seed)
        drivers[id] = aio.AsyncDriver(core, MemoryStorage(), network, Register(), tick_s=1)

    def deliver():
        while network:
            message = network.popleft()
            if not cut_off & {message.sender, message.to}:
                drivers[message.to].receive(message)

    def tick(awake):
        clock[0] += 1
        for driver in awake:
            driver.wake()

    def writes(driver, value):
        outcomes = []
        driver.propose([value], outcomes.append)
        deliver()
        return [it.kind for it in outcomes] == ["applied"]

    for _ in range(60):
        tick(drivers.values())
        deliver()
    (old,) = (it for it in drivers.values() if it.core.role == "leader")
    assert writes(old, b"old")
    for _ in range(9):
        tick([old])
    deliver()
    cut_off.add(old.core.id)
    for _ in range(100):
        tick(drivers.values())
        deliver()
        if any(it is not old and writes(it, b"new") for it in drivers.values()):
            return old.reads_now()
    raise AssertionError("the followers have elected nobody")


@pytest.mark.parametrize(("algorithm", "module"), [(Raft, raft), (MultiPaxos, paxos)])
def test_a_pause_of_the_followers_does_not_shorten_their_promise(algorithm, module, monkeypatch):
    clock = [0]
    monkeypatch.setattr(aio, "elapsed_s", lambda: clock[0])

    async def main():
        config = module.Config(lease=True)
        return [is_read_stale(algorithm, config, seed, clock) for seed in range(10)]

    assert not any(asyncio.run(main()))


@pytest.mark.ci
@pytest.mark.parametrize("algorithm", [Raft, MultiPaxos])
def test_a_pause_of_all_nodes_costs_no_election_but_a_dead_leader_does(algorithm, monkeypatch):
    now_s = 0
    monkeypatch.setattr(aio, "elapsed_s", lambda: now_s)

    def run(drivers, ticks, step=1):
        nonlocal now_s
        for _ in range(ticks):
            now_s += step
            for driver in drivers.values():
                driver.wake()
            sent.extend(network)
            while network:
                if (message := network.popleft()).to in drivers:
                    drivers[message.to].receive(message)
        return [it.core for it in drivers.values() if it.core.role == "leader"]

    async def main():
        drivers = {}
        for id in 1, 2, 3:
            core = algorithm(id, (1, 2, 3), seed=id)
            drivers[id] = aio.AsyncDriver(core, MemoryStorage(), network, Register(), tick_s=1)
        (leader,) = run(drivers, 60)
        term = leader.term
        sent.clear()
        for _ in range(5):
            run(drivers, 1, step=100)
            run(drivers, 2)
        assert (leader.term, {it.sender for it in sent}) == (term, {leader.id})
        del drivers[leader.id]
        assert run(drivers, 2 * leader.config.election_ticks // 4 + 4, step=4), "busy followers"

    network, sent = Network(), []
    asyncio.run(main())


class Group:
    """Three drivers on a clock that the test moves. Node 1 leads."""

    def __init__(self, algorithm, monkeypatch, config=None):
        self.now_s, self.network, self.sent, self.drivers = 0, Network(), [], {}
        monkeypatch.setattr(aio, "elapsed_s", lambda: self.now_s)
        for id in 1, 2, 3:
            core = algorithm(id, (1, 2, 3), seed=id, **({"config": config} if config else {}))
            self.drivers[id] = aio.AsyncDriver(
                core, MemoryStorage(), self.network, Register(), tick_s=1
            )
        self.drivers[1].core.campaign()
        self.drivers[1].pump()

    async def deliver(self):
        await asyncio.sleep(0)
        while self.network:
            for _ in range(len(self.network)):
                self.sent.append(message := self.network.popleft())
                self.drivers[message.to].receive(message)
            await asyncio.sleep(0)


@pytest.mark.parametrize("algorithm", [Raft, MultiPaxos])
@pytest.mark.parametrize("at", [1, 2], ids=["leader", "follower"])
@pytest.mark.parametrize("kind", ["propose", "read"])
def test_concurrent_requests_share_their_messages(algorithm, at, kind, monkeypatch):
    async def main():
        group, outcomes = Group(algorithm, monkeypatch), []
        await group.deliver()
        group.sent.clear()
        for number in range(64):
            arguments = [[b"%d" % number]] if kind == "propose" else []
            getattr(group.drivers[at], kind)(*arguments, outcomes.append)
            assert group.network, "a lone request is sent at once"
        await group.deliver()
        assert [it.kind for it in outcomes] == ["applied"] * 64
        assert len(group.sent) <= 12 + 2 * 64 * (at != 1)
        assert kind == "read" or group.drivers[at].machine.value == b"63"

    asyncio.run(main())


def test_requests_that_wait_for_others_end_with_their_driver(monkeypatch):
    async def main():
        group, outcomes = Group(Raft, monkeypatch), []
        await group.deliver()
        leader = group.drivers[1]
        leader.propose([b"a"], outcomes.append)
        leader.propose([b"b"], outcomes.append)
        leader.read(outcomes.append)
        leader.close()
        await group.deliver()
        assert [it.kind for it in outcomes] == ["unknown", "unknown", "refused"]

    asyncio.run(main())


@pytest.mark.parametrize(("algorithm", "module"), [(Raft, raft), (MultiPaxos, paxos)])
def test_a_pause_before_the_shared_round_does_not_lengthen_the_lease(
    algorithm, module, monkeypatch
):
    async def main():
        group, outcomes = Group(algorithm, monkeypatch, module.Config(lease=True)), []
        await group.deliver()
        leader = group.drivers[1]
        leader.propose([b"a"], outcomes.append)
        leader.propose([b"b"], outcomes.append)
        group.now_s += leader.core.config.lease_ticks + 1
        leader.read(outcomes.append)
        await asyncio.sleep(0)
        assert not outcomes
        assert not leader.reads_now()
        await group.deliver()
        assert [it.kind for it in outcomes] == ["applied"] * 3

    asyncio.run(main())


@pytest.mark.parametrize("watches", sorted({aio._WATCHES_DESCRIPTORS, False}))
def test_a_snapshot_is_made_in_pieces_on_another_thread_and_restored(
    tmp_path, monkeypatch, watches
):
    monkeypatch.setattr(aio, "_WATCHES_DESCRIPTORS", watches)

    async def life(command):
        with Directory(tmp_path) as disk:
            driver = alone(GroupStorage(disk, LogIdentity("test", 1)), CutRegister())
            found = driver.machine.value
            running = await leading(driver)
            assert (await aio.propose(driver, [command])).kind == "applied"
            driver.take_snapshot()
            index = driver.core.last_applied
            await until(lambda: driver.core.snapshot and driver.core.snapshot.index == index)
            driver.close()
            await running
        assert driver.machine.pieces.closes == 1
        assert threading.current_thread() not in driver.machine.pieces.threads
        return found

    assert [asyncio.run(life(it)) for it in (b"first", b"second")] == [b"", b"first"]


@pytest.mark.ci
@pytest.mark.parametrize("has_read", [False, True])
def test_a_driver_that_stops_during_a_snapshot_frees_its_cut_and_the_shared_log(tmp_path, has_read):
    async def main(wal):
        driver = alone(wal.group(1), CutRegister())
        running = await leading(driver)
        await aio.propose(driver, [b"value"])
        pacer, read = driver._loop_pacer, driver._loop_pacer.read

        def read_and_stop(cut, done):
            read(cut, done)
            if has_read:
                pacer._thread.submit(int).result()
            driver.close()
            running.cancel()

        pacer.read = read_and_stop
        driver.take_snapshot()
        await asyncio.wait([running])
        assert driver.machine.pieces.closes == 1
        await until(lambda: wal.disk.poll() >= 0 and not wal.is_saving)
        assert driver.machine.pieces.closes == 1
        assert driver.core.snapshot is None

    with Directory(tmp_path) as disk:
        wal = Wal(disk, LogIdentity("test", 1))
        wal.load()
        asyncio.run(main(wal))


def test_a_machine_without_paced_methods_gets_whole_batches():
    async def main():
        driver = alone(MemoryStorage(), Register())
        running = await leading(driver)
        await aio.propose(driver, [b"x"] * 1000)
        running.cancel()
        await asyncio.wait([running])
        assert driver.machine.batches[-1] == 1000
        assert (await aio.propose(driver, [b"x"])).kind == "refused"

    asyncio.run(main())


@pytest.mark.ci
def test_groups_of_one_log_are_polled_and_marked_when_another_has_failed(tmp_path, monkeypatch):
    async def main(wal):
        first, second = (alone(wal.group(number), Register()) for number in (1, 2))
        runs = [await leading(first), await leading(second)]
        await aio.propose(second, [b"fail"])
        with pytest.raises(ZeroDivisionError):
            await runs[1]
        marks = []
        monkeypatch.setattr(wal, "mark", lambda: marks.append(None))
        assert (await aio.propose(first, [b"x"])).kind == "applied"
        await until(lambda: marks)
        first.close()
        await runs[0]

    with Directory(tmp_path) as disk:
        wal = Wal(disk, LogIdentity("test", 1))
        wal.load()
        asyncio.run(main(wal))


@pytest.mark.ci
@pytest.mark.parametrize("machine", [Register, CutRegister])
def test_run_raises_the_failure_of_the_machine(machine, tmp_path):
    async def main(disk):
        driver = alone(GroupStorage(disk, LogIdentity("test", 1)), machine())
        running = await leading(driver)
        assert (await aio.propose(driver, [b"fail"])).kind == "unknown"
        driver.close()
        await running

    with Directory(tmp_path) as disk, pytest.raises(ZeroDivisionError):
        asyncio.run(main(disk))


def test_run_raises_the_failure_of_the_storage():
    class Failing(MemoryStorage):
        failed = None

    async def main():
        driver = alone(Failing(), Register())
        running = await leading(driver)
        driver.storage.failed = StorageError("the disk is gone")
        await running

    with pytest.raises(StorageError, match="the disk is gone"):
        asyncio.run(main())


def test_misuse_is_refused():
    async def main():
        for tick_s in 0, -1, float("nan"), float("inf"), "1":
            with pytest.raises(ConfigError, match="tick_s"):
                aio.AsyncDriver(Raft(1, [1]), MemoryStorage(), Network(), None, tick_s=tick_s)
        driver = alone(MemoryStorage(), Register())
        running = await leading(driver)
        with pytest.raises(MisuseError, match="its own time"):
            driver.tick()
        with pytest.raises(MisuseError, match="already"):
            await driver.run()
        assert driver.failed is None
        driver.close()
        await running

    asyncio.run(main())


def test_a_cut_that_would_never_be_called_causes_a_warning():
    class Derived(PacedMachine):
        def cut(self):
            return Pieces(b"")

    class Whole(MemoryStorage):
        save_pieces = property()

    for machine in CutRegister(), Derived():
        with pytest.warns(RuntimeWarning, match="no pacer"):
            Driver(Raft(1, [1]), MemoryStorage(), Network(), machine)
    for machine in Register(), PacedMachine(), None:  # a warning fails the test
        Driver(Raft(1, [1]), MemoryStorage(), Network(), machine)

    async def main():
        with pytest.warns(RuntimeWarning, match="no save_pieces"):
            alone(Whole(), CutRegister())

    asyncio.run(main())
