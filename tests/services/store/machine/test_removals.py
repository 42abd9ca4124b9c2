"""Long removals are done by the kernel, and leave the state that released commits leave."""

import sys
from typing import Any

import pytest
from support.store_parts import Shard

from ringleader import kernels
from ringleader.limits import STORE_STEP_BYTES, STORE_STEP_ITEMS
from ringleader.services.store.machine.store import encode_batch

COUNT = 2000 if kernels.PURE else 6000
ELEMENTS = [b"%d" % at if at % 3 else b"same" for at in range(COUNT)]
MEMBERS = [b"%05d" % at for at in range(COUNT)]
MOST = COUNT - 500


def filled(kind: str) -> Shard:
    """A shard whose key `k` is watched, expires, and holds `COUNT` items."""
    shard = Shard()
    if kind == "list":
        shard("RPUSH", "k", *ELEMENTS)
    elif kind == "stream":
        shard.batch([("XADD", "k", at + 1, "f", "v") for at in range(COUNT)])
    else:
        scores = range(COUNT) if kind == "scores" else [0] * COUNT
        shard("ZADD", "k", *(it for pair in zip(scores, MEMBERS, strict=True) for it in pair))
    shard("EXPIRE", "k", 1000)
    shard("WATCH", "k")
    return shard


def work_of(shard: Shard, *command: Any) -> tuple[int, int]:
    """Apply a command. Return the number of its pauses, and of the calls that Python has made."""
    args = [it if type(it) is bytes else str(it).encode() for it in command]
    steps, events = shard.store.applying(1, encode_batch(shard.store.now, [args])), []
    sys.setprofile(lambda frame, event, _: events.append(event))
    try:
        pauses = sum(1 for _ in steps)
    finally:
        sys.setprofile(None)
    return pauses, events.count("call") + events.count("c_call")


@pytest.mark.parametrize(
    ("kind", "command", "left"),
    [
        ("list", ("LTRIM", "k", MOST, -1), 500),
        ("stream", ("XTRIM", "k", "MAXLEN", 500), 500),
        ("scores", ("ZREMRANGEBYRANK", "k", 100, MOST + 99), 500),
        ("scores", ("ZREMRANGEBYSCORE", "k", 500, "inf"), 500),
        ("scores", ("ZPOPMIN", "k", MOST), 500),
        ("members", ("ZREMRANGEBYLEX", "k", "-", b"(" + MEMBERS[MOST]), 500),
    ],
)
def test_a_range_touches_its_key_once_for_each_1024_items(
    kind: str, command: tuple[Any, ...], left: int
) -> None:
    """The versions of watches are replicated, so every release must count alike."""
    shard = filled(kind)
    version, expiry = shard.store.keys.watch_version, shard.store.data.expiry(b"k")
    pauses, _ = work_of(shard, *command)
    assert pauses >= MOST // STORE_STEP_ITEMS
    assert len(shard.store.data[b"k"]) == left
    assert shard.store.keys.watch_version - version == -(-MOST // 1024) + (command[0] == "LTRIM")
    assert shard.store.data.expiry(b"k") == expiry


def test_only_a_long_range_takes_a_pass_over_all_members() -> None:
    shard = filled("scores")
    assert work_of(shard, "ZREMRANGEBYRANK", "k", 0, 99)[0] == 0
    assert work_of(shard, "ZREMRANGEBYRANK", "k", 0, COUNT * 2 // 3)[0] > COUNT // STORE_STEP_ITEMS


@pytest.mark.parametrize("count", [0, 1, 500, -1, -500, COUNT, -(2**63)])
def test_lrem_makes_no_call_for_each_element_but_touches_its_key(count: int) -> None:
    shard = filled("list")
    version = shard.store.keys.watch_version
    _, calls = work_of(shard, "LREM", "k", count, "same")
    found = range(0, COUNT, 3)
    gone = set(found[count:] if count < 0 else found[: count or None])
    kept = [element for at, element in enumerate(ELEMENTS) if at not in gone]
    assert shard.store.data[b"k"].listed(0, COUNT, 2**60)[1] == kept
    assert shard.store.keys.watch_version - version == len(gone)
    assert kernels.PURE or calls < COUNT // 20


def test_lrem_compares_few_long_elements_in_a_step() -> None:
    shard, element = Shard(), bytes(STORE_STEP_BYTES)
    shard("RPUSH", "k", *[element] * 8)
    assert work_of(shard, "LREM", "k", 0, element)[0] >= 7
    assert shard("EXISTS", "k") == 0
