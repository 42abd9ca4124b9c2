"""SCAN: what is there from the first call to the last is returned, whatever comes and goes.  And
the patterns of keys."""

import time

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule
from support.store_parts import Shard

from ringleader import hashing
from ringleader.consensus.ready import BytesSource
from ringleader.limits import PATTERN_BYTES_MAX
from ringleader.runtime.base.replies import ReplyError
from ringleader.services.store.machine.globs import matcher

names = st.integers(0, 25).map(lambda number: b"k%d" % number)


class Scanning(RuleBasedStateMachine):
    """Several scans at a time, while keys come and go, on stores that change places."""

    @initialize()
    def begin(self) -> None:
        self.shard = Shard()
        self.scans: list[tuple[bytes, set[bytes], set[bytes]]] = []

    @rule(some=st.lists(names, min_size=1, max_size=20))
    def set(self, some: list[bytes]) -> None:
        self.shard.batch([("SET", key, "v") for key in some])

    @rule(some=st.lists(names, min_size=1, max_size=5))
    def hset(self, some: list[bytes]) -> None:
        self.shard.batch([("HSET", key, "f", "v") for key in some])

    @rule(some=st.lists(names, min_size=1, max_size=9))
    def delete(self, some: list[bytes]) -> None:
        self.shard("DEL", *some)
        for _, stayed, _ in self.scans:
            stayed.difference_update(some)

    @rule(step=st.sampled_from([1, 70_000]))
    def time_passes(self, step: int) -> None:
        self.shard.now += step
        self.shard.batch([])

    @rule()
    def another_replica(self) -> None:
        behind = Shard()  # it has scanned what it had
        behind.line("SET k0 v")
        behind.line("SCAN 0")
        behind.store.restore(BytesSource(self.shard.store.snapshot()))
        self.shard.store = behind.store

    @rule()
    def start(self) -> None:
        if len(self.scans) < 4:
            self.scans.append((b"0", set(self.shard.store.data), set()))

    @rule(which=st.integers(0, 3), count=st.sampled_from([1, 2, 5, 10, 100]))
    def go_on(self, which: int, count: int) -> None:
        if not self.scans:
            self.start()
        which %= len(self.scans)
        cursor, stayed, found = self.scans[which]
        following, some = self.shard("SCAN", cursor, "COUNT", count)
        assert set(some) <= self.shard.store.data.keys()
        assert len(set(some)) == len(some)
        found.update(some)
        if following == b"0":
            assert stayed <= found
            del self.scans[which]
        else:
            assert int(following) > int(cursor)
            assert int(following) < 2**48
            self.scans[which] = (following, stayed, found)


Scanning.TestCase.settings = settings(max_examples=60, stateful_step_count=40)
TestScanning = Scanning.TestCase
TestScanning.pytestmark = pytest.mark.ci


def scanned(shard: Shard, count: int) -> list[list[bytes]]:
    """What each call of a whole scan finds."""
    cursor, calls = b"0", []
    while not calls or cursor != b"0":
        cursor, some = shard("SCAN", cursor, "COUNT", count)
        calls.append(some)
    return [some for some in calls if some]


def test_keys_of_one_hash_come_together() -> None:
    # The first word cancels that of XXH3's secret, so the second is multiplied by 0.
    same = [bytes.fromhex("b8fe6c3923a44bbe") + b"%08d" % n + bytes(16) for n in range(300)]
    assert len({hashing.xxh3_64(key) for key in same}) == 1
    shard = Shard()
    shard.batch([("SET", key, "v") for key in [*same, *(b"%d" % n for n in range(64))]])
    calls = scanned(shard, 1)
    assert len(calls) == 65
    assert same in calls


def test_a_scan_takes_about_as_many_as_asked_for() -> None:
    shard = Shard()
    shard.batch([("SET", f"k{n}", "v") for n in range(1000)])
    calls = scanned(shard, 100)
    assert [len(some) for some in calls] == [100] * 10
    shard.batch([("SET", f"later{n}", "v") for n in range(900)])
    calls = scanned(shard, 100)
    assert all(len(some) <= 200 for some in calls)
    found = [key for some in calls for key in some]
    assert len(found) == len(set(found)) == 1900
    assert shard("SCAN", 2**48) == [b"0", []]
    assert shard("SCAN", 2**64 - 1) == [b"0", []]


def test_a_key_that_is_gone_does_not_come() -> None:
    shard = Shard()
    shard.batch([("SET", f"k{n}", "v") for n in range(10)])
    shard("SCAN", 0)
    shard("DEL", "k3", "k4")
    assert sorted(shard("SCAN", 0, "COUNT", 100)[1]) == sorted(shard.store.data)


def test_a_key_that_went_and_came_back_comes_once() -> None:
    shard = Shard()
    shard.batch([("SET", f"k{n}", "v") for n in range(10)])
    shard("SCAN", 0)
    shard("DEL", "k3")
    shard("HSET", "k3", "f", "v")
    assert sorted(shard("SCAN", 0, "COUNT", 100)[1]) == sorted(shard.store.data)


def test_the_order_is_that_of_the_hash() -> None:
    shard = Shard()
    shard.batch([("SET", f"k{n}", "v") for n in range(100)])
    found = shard("SCAN", 0, "COUNT", 100)[1]
    assert found == sorted(found, key=lambda key: hashing.xxh3_64(key))


# --- patterns ------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("pattern", "matches", "others"),
    [
        ("*", "a ab *", ""),
        ("a*", "a ab", "ba"),
        ("*b*c", "bc abxc bcc", "cb b c bcd"),
        ("h?llo", "hello hallo h?llo", "hllo heello"),
        ("h[ae]llo", "hello hallo", "hillo"),
        ("h[^e]llo", "hallo h^llo", "hello"),
        ("h[a-c]llo", "hallo hbllo", "hdllo"),
        ("h[c-a]llo", "hallo hbllo", "hdllo"),
        ("h\\*llo", "h*llo", "hello"),
        ("[\\]]", "]", "\\"),
        ("[]a", "", "a ]a []a"),
        ("[^]a", "xa", "a"),
        ("[ab", "a b", "c [ab"),
        ("a\\", "a\\", "a"),
        ("", "", "a"),
        ("a.c", "a.c", "abc"),
        ("a+", "a+", "aa"),
    ],
)
def test_patterns(pattern: str, matches: str, others: str) -> None:
    match = matcher(pattern.encode())
    for text in matches.split():
        assert match(text.encode()), text
    for text in others.split():
        assert not match(text.encode()), text


@given(st.binary(max_size=12), st.binary(max_size=12))
def test_any_pattern(pattern: bytes, text: bytes) -> None:
    matcher(pattern)(text)


@given(st.binary(max_size=12))
def test_what_is_escaped_matches_itself(text: bytes) -> None:
    assert matcher(b"".join(b"\\" + text[at : at + 1] for at in range(len(text))))(text)


def test_a_pattern_has_a_limit() -> None:
    assert matcher(b"?" * PATTERN_BYTES_MAX)(b"a" * PATTERN_BYTES_MAX)
    reply = Shard()("KEYS", b"?" * (PATTERN_BYTES_MAX + 1))
    assert isinstance(reply, ReplyError)


def test_a_pattern_of_many_stars_is_no_trap() -> None:
    start = time.perf_counter()
    assert not matcher(b"a*" * 2000 + b"b")(b"a" * 10_000)
    assert not matcher(b"*a" * 2000 + b"b")(b"a" * 10_000)
    assert time.perf_counter() - start < 5
