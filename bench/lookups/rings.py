"""The hash rings of other libraries, each in the fastest form that its documentation shows."""

import hashlib
from abc import ABC, abstractmethod
from bisect import bisect_left
from collections.abc import Callable, Sequence
from typing import Any, ClassVar

from bench.lookups.loops import call_loop, subscript_loop
from bench.support.cases import ONLY_PAGE
from bench.support.harness import Absent, Contestant
from bench.support.peers import missing


class RingPeer(ABC):
    """A hash ring of another library: nodes x 160 points; takes `str` unless `keys` converts."""

    name: ClassVar[str]
    needs: ClassVar[tuple[str, ...]]

    @abstractmethod
    def build(self, names: Sequence[str]) -> Any:
        """A ring of these nodes."""

    @abstractmethod
    def lookup(self, ring: Any) -> Callable[[Any], Any]:
        """What gives the owner of a key: to be called in the loop, with nothing in between."""

    def loop(self, ring: Any, keys: list[Any]) -> Callable[[], Any]:
        """A lap that looks up every key, one by one; gives the last answer."""
        return call_loop(self.lookup(ring), keys)

    def keys(self, keys: list[str]) -> list[Any]:
        """The keys as this ring takes them."""
        return keys

    def node(self, answer: Any) -> str:
        """The node's name in an answer of `lookup`."""
        return answer  # type: ignore[no-any-return]

    def missing(self) -> str | None:
        return missing(*self.needs)


class ChangingPeer(RingPeer):
    """A ring whose nodes come and go while it serves."""

    @abstractmethod
    def replicas(self, ring: Any) -> Callable[[Any, int], Any]:
        """What gives the first so many distinct nodes of a key."""

    def add(self, ring: Any, name: str) -> None:
        ring.add_node(name)

    def remove(self, ring: Any, name: str) -> None:
        ring.remove_node(name)


class Fastring(ChangingPeer):
    name = "fastring"
    needs = ("fastring",)

    def build(self, names: Sequence[str]) -> Any:
        import fastring

        ring = fastring.HashRing(virtual_nodes=160)
        for name in names:
            ring.add_node(name)
        return ring

    def lookup(self, ring: Any) -> Callable[[Any], Any]:
        return ring.get_node  # type: ignore[no-any-return]

    def loop(self, ring: Any, keys: list[Any]) -> Callable[[], Any]:
        return subscript_loop(ring, keys)

    def replicas(self, ring: Any) -> Callable[[Any, int], Any]:
        return ring.get_replicas  # type: ignore[no-any-return]

    def batch(self, ring: Any) -> Callable[[list[str]], list[Any]]:
        return ring.get_node_batch  # type: ignore[no-any-return]


class Uhashring(ChangingPeer):
    name = "uhashring"
    needs = ("uhashring",)
    options: ClassVar[dict[str, Any]] = {}

    def build(self, names: Sequence[str]) -> Any:
        import uhashring

        return uhashring.HashRing(nodes=list(names), **self.options)

    def lookup(self, ring: Any) -> Callable[[Any], Any]:
        return ring.get_node  # type: ignore[no-any-return]

    def replicas(self, ring: Any) -> Callable[[Any, int], Any]:
        return lambda key, count: [node["nodename"] for node in ring.range(key, count)]


class UhashringXxhash(Uhashring):
    name = "uhashring with xxhash"
    needs = ("uhashring", "xxhash")

    def build(self, names: Sequence[str]) -> Any:
        import uhashring
        from xxhash import xxh3_64_intdigest

        return uhashring.HashRing(list(names), hash_fn=lambda key: xxh3_64_intdigest(key.encode()))


class UhashringKetama(Uhashring):
    name = "uhashring in Ketama mode"
    options: ClassVar[dict[str, Any]] = {"hash_fn": "ketama"}


class Tooz(ChangingPeer):
    name = "tooz"
    needs = ("tooz",)

    def build(self, names: Sequence[str]) -> Any:
        from tooz.hashring import HashRing

        return HashRing(names, partitions=160)

    def keys(self, keys: list[str]) -> list[Any]:
        return [key.encode() for key in keys]

    def lookup(self, ring: Any) -> Callable[[Any], Any]:
        return ring.get_nodes  # type: ignore[no-any-return]

    def replicas(self, ring: Any) -> Callable[[Any, int], Any]:
        return lambda key, count: ring.get_nodes(key, replicas=count)

    def node(self, answer: Any) -> str:
        (name,) = answer
        return name  # type: ignore[no-any-return]


class Md5Bisect(RingPeer):
    """What many write by hand: MD5 of the standard library, a sorted list, bisect."""

    name = "hashlib.md5 + bisect"
    needs = ()

    @staticmethod
    def _hash(text: str) -> int:
        digest = hashlib.md5(text.encode(), usedforsecurity=False).digest()
        return int.from_bytes(digest[:8], "little")

    def build(self, names: Sequence[str]) -> Any:
        points = [(self._hash(f"{name}-{i}"), name) for name in names for i in range(160)]
        points.sort()
        return [token for token, _ in points], [name for _, name in points]

    def lookup(self, ring: Any) -> Callable[[Any], Any]:
        tokens, nodes = ring
        nodes = [*nodes, nodes[0]]
        md5 = hashlib.md5

        def get(key: str) -> str:
            digest = md5(key.encode(), usedforsecurity=False).digest()
            return nodes[bisect_left(tokens, int.from_bytes(digest[:8], "little"))]  # type: ignore[no-any-return]

        return get


class XxhashJump(RingPeer):
    """Jump consistent hashing: no ring, and only the last node can ever leave."""

    name = "xxhash + jump-consistent-hash"
    needs = ("xxhash", "jump-consistent-hash")

    def build(self, names: Sequence[str]) -> Any:
        return list(names)

    def lookup(self, ring: Any) -> Callable[[Any], Any]:
        import jump
        from xxhash import xxh3_64_intdigest

        bucket, count = jump.hash, len(ring)

        def get(key: str) -> str:
            return ring[bucket(xxh3_64_intdigest(key.encode()), count)]  # type: ignore[no-any-return]

        return get


RINGS: tuple[ChangingPeer, ...] = (Fastring(), UhashringXxhash(), Tooz())
if not ONLY_PAGE:  # With MD5, uhashring is slower in every case than it is with xxhash.
    RINGS += (Uhashring(), UhashringKetama())
LOOKUPS: tuple[RingPeer, ...] = (*RINGS, Md5Bisect(), XxhashJump())


def check_ring(peer: RingPeer, ring: Any, names: Sequence[str], keys: list[Any]) -> None:
    """The peer answers each key with a node of the ring, the same every time, and uses them all."""
    lookup = peer.lookup(ring)
    found = [peer.node(lookup(key)) for key in keys]
    assert found == [peer.node(lookup(key)) for key in keys], peer.name
    assert set(found) <= set(names), peer.name
    if len(keys) >= 50 * len(names):
        assert set(found) == set(names), peer.name


def fastring_batch(names: Sequence[str], keys: list[str]) -> Contestant | Absent:
    """fastring's lookup of a whole list."""
    peer = Fastring()
    if reason := peer.missing():
        return Absent(peer.name, reason)
    built = peer.build(names)
    check_ring(peer, built, names, keys[:20_000])
    batch = peer.batch(built)
    assert batch(keys[:100]) == [built[key] for key in keys[:100]]
    return Contestant(peer.name, lambda: batch(keys), len(keys))
