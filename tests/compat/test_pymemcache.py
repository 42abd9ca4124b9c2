"""`Hasher` beside pymemcache's own hasher: alone, in its client, and in Django."""

import enum
import sys
import threading
from collections.abc import Iterator
from contextlib import closing, suppress
from random import Random
from typing import Any

import pytest
from django.core.cache import CacheHandler
from pymemcache import Client, HashClient, MemcacheError, MemcacheIllegalInputError
from pymemcache.client.rendezvous import RendezvousHash
from support.memcached import Address, memcached_servers

from ringleader.compat.pymemcache import Hasher


class Color(enum.StrEnum):
    RED = "red"


class Formatted(str):
    def __format__(self, spec: str) -> str:
        return "another text"


NAMES = [f"10.0.0.{number}:11211" for number in range(1, 8)]
PATTERNS = ["user:{}", "naïve:{}", "ключ{}", "{}日本語", "😀{}", "it's\\{}"]
TEXTS = [pattern.format(7**power) for pattern in PATTERNS for power in range(8)]
KEYS: list[Any] = [
    *TEXTS,
    *(text.encode() for text in TEXTS),
    *(0, -1, 42, 2**70, True, 1.5, None, ("a", 1), "", b"", "\ud800", "k" * 300),
    *(bytearray(b"k"), Color.RED, Formatted("k")),
]


def owners(hasher: Any, keys: list[Any] = KEYS) -> list[Any]:
    return [hasher.get_node(key) for key in keys]


@pytest.mark.parametrize(
    "nodes",
    [NAMES, ["/run/a.sock", "кэш:1", "é", ""], [1, 22, ("h", 3)], ("a", "b"), ["a", "a"], [], None],
    ids=["addresses", "alphabets", "objects", "tuple", "twice", "empty", "none"],
)
def test_every_key_has_the_same_node(nodes: Any) -> None:
    assert owners(Hasher(nodes)) == owners(RendezvousHash(nodes))


@pytest.mark.parametrize("seed", [1, 2**32 - 1, 2**40 + 5, -3])
def test_seeds(seed: int) -> None:
    assert owners(Hasher(NAMES, seed), TEXTS) == owners(RendezvousHash(NAMES, seed), TEXTS)


def test_equal_scores() -> None:
    for nodes in (["nA", "n\u0141"], ["n\u0141", "nA"]):  # their low bytes are the same
        assert Hasher(nodes).get_node("k") == RendezvousHash(nodes).get_node("k")


def test_changes_have_the_same_effects_and_errors() -> None:
    random, ours, theirs = Random(1), Hasher(), RendezvousHash()
    for _ in range(100):
        node, keys = random.choice(NAMES[:4]), random.sample(KEYS, 4)
        if random.random() < 0.5:
            ours.add_node(node)
            theirs.add_node(node)
        else:
            is_there = node in theirs.nodes
            for hasher in (ours, theirs):
                if is_there:
                    hasher.remove_node(node)
                else:
                    with pytest.raises(ValueError, match=node):
                        hasher.remove_node(node)
        assert (ours.nodes, owners(ours, keys)) == (theirs.nodes, owners(theirs, keys))


def test_a_program_may_edit_the_list_of_nodes() -> None:
    nodes = ["a"]
    hasher = Hasher(nodes)
    assert hasher.get_node("k") == "a"
    nodes[0] = "b"
    assert hasher.get_node("k") == "b"
    hasher.nodes = ["c"]
    assert hasher.get_node("k") == "c"


def test_a_change_shows_at_once_while_another_thread_looks_keys_up() -> None:
    hasher, done, seen = Hasher(["a"]), threading.Event(), set()
    key = next(key for key in TEXTS if RendezvousHash(["a", "b"]).get_node(key) == "b")

    def look_up() -> None:
        while not done.is_set():
            seen.add(hasher.get_node(key))

    thread, interval = threading.Thread(target=look_up), sys.getswitchinterval()
    sys.setswitchinterval(1e-5)
    thread.start()
    try:
        for _ in range(1_000):
            hasher.add_node("b")
            assert hasher.get_node(key) == "b"
            hasher.remove_node("b")
            assert hasher.get_node(key) == "a"
    finally:
        done.set()
        thread.join()
        sys.setswitchinterval(interval)
    assert seen <= {"a", "b"}


@pytest.mark.parametrize("options", [{}, {"hasher": Hasher}], ids=["pymemcache", "ringleader"])
def test_a_client_without_servers(options: dict[str, Any]) -> None:
    with pytest.raises(MemcacheError, match="All servers seem to be down"):
        HashClient([], **options).get("k")
    with pytest.raises(MemcacheIllegalInputError):
        HashClient([], **options).get("a b")
    assert HashClient([], ignore_exc=True, **options).get_many(["k"]) == {}


@pytest.fixture
def servers() -> Iterator[dict[Address, Any]]:
    with memcached_servers(3) as started:
        yield started


@pytest.mark.needs("memcached")
@pytest.mark.parametrize("pooling", [False, True])
def test_each_client_finds_what_the_other_wrote(servers: dict[Address, Any], pooling: bool) -> None:
    options = {"allow_unicode_keys": True, "default_noreply": False, "use_pooling": pooling}
    texts = {text: text.encode() for text in TEXTS}
    binary = {b"bytes:" + text.encode(): text.encode() for text in TEXTS}
    with (
        closing(HashClient(list(servers), **options)) as old,
        closing(HashClient(list(servers), hasher=Hasher, **options)) as new,
    ):
        assert old.set_many(texts | binary) == []
        assert new.get_many([*texts, *binary]) == texts | binary
        for key in (*texts, *binary):
            new.set(key, b"new")
            assert old.get(key) == b"new"
    for address in servers:
        with closing(Client(address, allow_unicode_keys=True)) as one:
            assert 0 < len(one.get_many([*texts, *binary])) < len(texts | binary)


@pytest.mark.needs("memcached")
def test_both_clients_leave_a_dead_server_alike(servers: dict[Address, Any]) -> None:
    options = {"retry_attempts": 0, "default_noreply": False}
    data = {f"user:{number}": b"%d" % number for number in range(60)}
    with (
        closing(HashClient(list(servers), **options)) as old,
        closing(HashClient(list(servers), hasher=Hasher, **options)) as new,
    ):
        before = owners(new.hasher, list(data))
        dead = next(iter(servers.values()))
        dead.kill()
        dead.wait()
        for client in (old, new):
            with suppress(ConnectionRefusedError):
                client.get_many(data)
            assert len(client.hasher.nodes) == 2
        assert old.set_many(data) == []
        assert new.get_many(data) == data
        assert owners(new.hasher, list(data)) != before
        new.add_server(next(iter(servers)))
        assert owners(new.hasher, list(data)) == before


@pytest.mark.needs("memcached")
def test_django(servers: dict[Address, Any]) -> None:
    plain = {
        "BACKEND": "django.core.cache.backends.memcached.PyMemcacheCache",
        "LOCATION": [f"{host}:{port}" for host, port in servers],
    }
    caches = CacheHandler({"default": plain, "new": {**plain, "OPTIONS": {"hasher": Hasher}}})
    data = {key: [key] for key in (*TEXTS, *range(20))}
    with closing(caches["default"]) as old, closing(caches["new"]) as new:
        assert isinstance(new._cache.hasher, Hasher)
        assert old.set_many(data) == []
        assert new.get_many(data) == data
        for key in data:
            new.set(key, 1)
            assert old.incr(key) == 2


def test_a_seed_that_is_assigned_later_moves_no_key() -> None:
    ours, theirs = Hasher(["a", "b"]), RendezvousHash(["a", "b"])
    for hasher in (ours, theirs):
        hasher.seed = 7
        hasher.add_node("c")
    assert list(map(ours.get_node, range(50))) == list(map(theirs.get_node, range(50)))
