"""The entries and snapshots of feature levels 8 to 10 keep their recorded bytes and meaning."""

import json
from pathlib import Path

import pytest

from ringleader.consensus.ready import BytesSource
from ringleader.runtime.base.replies import pack
from ringleader.runtime.base.scheduler import finish
from ringleader.services.store.machine.store import Store


def vectors(level: int) -> dict:
    return json.loads((Path(__file__).parents[3] / f"vectors/level_{level}.json").read_bytes())


def recorded(level: int, source: str) -> Store:
    """Return the state of a level's vectors, from their log or their snapshot."""
    store = Store(lambda: level)
    if source == "snapshot":
        store.restore(BytesSource(bytes.fromhex(vectors(level)["snapshot"])))
    else:
        for index, (name, step) in enumerate(vectors(level)["steps"].items(), 1):
            replies = finish(store.applying(index, bytes.fromhex(step["entry"])))
            assert pack(replies).hex() == step["replies"], name
    return store


@pytest.mark.parametrize("source", ["log", "snapshot"])
def test_the_bytes_of_level_10_give_the_recorded_state(source: str) -> None:
    store = recorded(10, source)
    last = bytes.fromhex([*vectors(10)["steps"].values()][-1]["entry"])
    repeated = b"\xc1C\0" + store.last_batch + bytes(range(16)) + last[35:]
    assert finish(store.applying(store.applied + 1, repeated)) == [[4]]
    assert store.read([b"LRANGE", b"q", b"0", b"-1"]) == [b"1", b"2", b"3", b"4"]


@pytest.mark.parametrize("source", ["log", "snapshot"])
def test_the_bytes_of_level_9_give_the_recorded_state(source: str) -> None:
    store = recorded(9, source)

    def members(key: bytes) -> list[bytes]:
        return list(store.read([b"ZRANGE", key, b"0", b"-1"]))

    assert members(b"union") == [b"e", b"a", b"b", b"c", b"d"]
    assert store.read([b"ZCOUNT", b"union", b"17", b"17"]) == 1
    assert (members(b"both"), members(b"only")) == ([b"b", b"c"], [b"a"])
    assert members(b"top") == [b"c", b"d"]
    assert store.read([b"LRANGE", b"q", b"0", b"-1"]) == [b"2"]
    assert len(store.deliveries) == 1


@pytest.mark.parametrize("source", ["log", "snapshot"])
def test_the_bytes_of_level_8_give_the_recorded_state(source: str) -> None:
    store, last = recorded(8, source), len(vectors(8)["steps"])

    def run(at_ms: int, *lines: str) -> object:
        link = store.last_batch + at_ms.to_bytes(16)
        entry = store.encode_linked(link, at_ms, [line.encode().split(b" ") for line in lines])
        return finish(store.applying(store.applied + 1, entry))

    assert store.read([b"GET", b"n"]) == b"1"
    end = b"\xc1E\0" + last.to_bytes(16) + (last + 1).to_bytes(16)
    assert finish(store.applying(last + 1, end)) == [7]
    state = "POP.SETTLE  ", "LRANGE q 0 -1", "LLEN taken", "ZCOUNT z 1.5 1.5", "GET n"
    assert run(10_999, *state) == [0, [b"4", b"5"], 1, 0, b"2"]
    assert run(11_000, *state) == [3, [b"1", b"2", b"3", b"4", b"5"], 0, 1, b"2"]


@pytest.mark.parametrize(
    ("command", "kept"),
    [
        (b"\x93\xc4\x0bPOP.CONFIRM\xc4\x00\xc4\x00", 3),
        (b"\x93\xc4\x0bPOP.CONFIRM\xc4\x10aaaaaaaaaaaaaaa3\xc4\x00", 2),
        (b"\x91\xc4\x0aKEYS.CLEAR", 3),
        (b"\x91\xc4\x0bSHARD.CLEAR", 0),
    ],
)
def test_which_of_its_overdue_deliveries_later_commands_keep(command: bytes, kept: int) -> None:
    store = Store(lambda: 9)
    store.restore(BytesSource(bytes.fromhex(vectors(8)["snapshot"])))
    entry = b"\xc1C\0" + store.last_batch + bytes(range(16)) + b"\x92\xcd\xff\xff\x91" + command
    assert finish(store.applying(store.applied + 1, entry)) in ([0], ["OK"])
    assert len(store.deliveries) == kept
