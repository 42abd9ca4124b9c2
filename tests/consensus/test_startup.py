"""`load_core` gives a core all of its stored state."""

from typing import Any

import pytest

from ringleader.consensus import Driver, MultiPaxos, Outcome, Raft, Recovered, load_core, raft
from ringleader.errors import MisuseError
from ringleader.storage.memory import MemoryDisk, MemoryStorage
from ringleader.storage.record import LogIdentity
from ringleader.storage.wal import GroupStorage


class Text:
    """A state machine that appends its commands, and the transport of a node without peers."""

    text = b""

    def apply(self, entries: Any) -> list[None]:
        commands = [bytes(command) for _, command in entries]
        self.text += b"".join(commands)
        return [None] * len(commands)

    def snapshot(self) -> bytes:
        return self.text

    def restore(self, source: Any) -> None:
        self.text = source.read(0, source.total_bytes)

    def send(self, messages: Any) -> None:
        assert not messages


def elected(core: Any, storage: Any) -> Any:
    driver = Driver(core, storage, Text(), Text(), keep_entries=0)
    for _ in range(30):
        driver.tick()
    return driver


def storage_on(disk: MemoryDisk) -> GroupStorage:
    return GroupStorage(disk, LogIdentity("text", 1))


@pytest.mark.parametrize("algorithm", [Raft, MultiPaxos])
def test_a_restart_keeps_the_log_and_the_snapshot(algorithm: Any) -> None:
    disk = MemoryDisk()
    outcomes: list[Outcome] = []
    for seed, letter in enumerate((b"a", b"b", b"c", b"d")):
        storage = storage_on(disk)
        driver = elected(load_core(algorithm, 1, [1], storage, seed=seed), storage)
        driver.propose([letter], outcomes.append)
        if letter == b"b":
            driver.take_snapshot()
    assert [outcome.kind for outcome in outcomes] == ["applied"] * 4
    assert driver.core.snapshot is not None
    assert driver.machine.text == b"abcd"


def test_every_recovered_field_reaches_the_core() -> None:
    found: Any = Recovered()
    for name in ("log", "hard_state", "snapshot", "partial", "aside"):
        setattr(found, name, [name])
    storage: Any = type("Storage", (), {"load": lambda self: found})()
    given = load_core(lambda id, voters, **rest: rest, 1, [1], storage, seed=7)
    stored = {name: [name] for name in Recovered.__slots__}
    assert given == {"config": None, "seed": 7, **stored}


@pytest.mark.parametrize("is_loaded", [False, True])
def test_the_errors_of_a_core_without_its_state_name_the_remedy(is_loaded: bool) -> None:
    disk = MemoryDisk()
    for seed in range(2):
        storage = storage_on(disk)
        elected(load_core(Raft, 1, [1], storage, seed=seed), storage)
    storage = storage_on(disk)
    if is_loaded:
        storage.load()
    with pytest.raises(MisuseError, match="load_core"):
        elected(Raft(1, [1]), storage)


@pytest.mark.parametrize("algorithm", [Raft, MultiPaxos])
@pytest.mark.parametrize("is_on_disk", [False, True])
@pytest.mark.parametrize("has_hard_state", [False, True])
def test_a_core_without_its_log_is_refused_before_it_writes(
    algorithm: Any, is_on_disk: bool, has_hard_state: bool
) -> None:
    disk, memory = MemoryDisk(), MemoryStorage()

    def reopened() -> Any:
        return storage_on(disk) if is_on_disk else memory

    storage = reopened()
    driver = elected(load_core(algorithm, 1, [1], storage, seed=1), storage)
    driver.propose([b"kept"], lambda outcome: None)
    storage = reopened()
    found = storage.load()
    core = algorithm(1, [1], hard_state=found.hard_state if has_hard_state else None)
    with pytest.raises(MisuseError, match="load_core"):
        Driver(core, storage, Text(), Text())
    storage = reopened()
    assert elected(load_core(algorithm, 1, [1], storage, seed=2), storage).machine.text == b"kept"


def test_a_core_without_its_vote_is_refused() -> None:
    storage = MemoryStorage()
    transport: Any = type("Transport", (), {"send": lambda self, messages: None})()
    core = Raft(1, [1, 2, 3], config=raft.Config(pre_vote=False))
    Driver(core, storage, transport, None).tick(30)
    assert (core.vote, core.log.last) == (1, 0)
    with pytest.raises(MisuseError, match="load_core"):
        Driver(Raft(1, [1, 2, 3]), storage, transport, None)
