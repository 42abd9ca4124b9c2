"""A compiled hasher for pymemcache's `HashClient`, and for Django's `PyMemcacheCache` above it.

Pass the class, not an instance: `HashClient(servers, hasher=Hasher)`. In Django's settings, write
`"OPTIONS": {"hasher": Hasher}`. Every key stays on its server, so clients can switch one by one.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping
from functools import partial

from ringleader import kernels
from ringleader._internal.adapter import Adapter
from ringleader._internal.lazy import LazyModule

TYPE_CHECKING = False
if TYPE_CHECKING:
    import copy
    import typing
else:
    copy, typing = LazyModule("copy"), LazyModule("typing")

__all__ = ["Hasher"]


class Hasher(Adapter):
    """Replaces pymemcache's `RendezvousHash`, and chooses the same node for every key.

        >>> hasher = Hasher(["10.0.0.1:11211", "10.0.0.2:11211", "10.0.0.3:11211"])
        >>> hasher.get_node("user:42")
        '10.0.0.1:11211'

    Like pymemcache, it formats the key as text and hashes the low 8 bits of each character. So
    `b"k"` is hashed as the text `b'k'`, and may have another node than `"k"`. With a
    `hash_function` of your own, lookups run in Python.

    Threads may look keys up while another thread adds or removes nodes. A lookup takes O(nodes).

    Args:
        nodes: the first nodes. `HashClient` passes none, and adds each server as "host:port".
        seed: the seed of MurmurHash3, of which the low 32 bits count.
        hash_function: a function of a text and the seed, in place of MurmurHash3.

    Attributes:
        nodes: the list of nodes, in the order in which they were added.
    """

    # A user's subclass may use any name that `RendezvousHash` does not, so ours have a prefix.
    _ringleader_seed = 0
    _ringleader_function: Callable[[str], typing.Any] | None = None
    #: A copy of the nodes, and the table of that copy.
    _ringleader_table: tuple[list[typing.Any] | None, typing.Any] = (None, None)

    def __init__(
        self,
        nodes: Iterable[typing.Any] | None = None,
        seed: int = 0,
        hash_function: Callable[[str, int], typing.Any] | None = None,
    ) -> None:
        if not isinstance(nodes, list):
            nodes = [] if nodes is None else list(nodes)
        self.nodes: list[typing.Any] = nodes
        self.seed = seed  # As in pymemcache, assigning to it moves no key.
        if hash_function is None:
            self._ringleader_seed = seed & 0xFFFFFFFF
        else:
            self._ringleader_function = partial(_seeded, hash_function, seed)

    @property
    def hash_function(self) -> Callable[[str], typing.Any]:
        """The function that scores the text "<node>-<key>". You can assign another one."""
        return self._ringleader_function or partial(_murmur3, self._ringleader_seed)

    @hash_function.setter
    def hash_function(self, function: Callable[[str], typing.Any]) -> None:
        self._ringleader_function = function

    def __setstate__(self, state: typing.Any) -> None:
        attributes, slots = state if isinstance(state, tuple) else (state, {})
        vars(self).update(attributes)
        if not {"_ringleader_seed", "_ringleader_function"} & attributes.keys():
            self._ringleader_seed = attributes.get("_hash_seed", 0)  # a pickle of release 0.3.0
        for name, value in slots.items():
            setattr(self, name, value)

    def add_node(self, node: typing.Any) -> None:
        """Add a node, unless it is there already. Keys move only to this node."""
        if node not in self.nodes:
            self.nodes.append(node)

    def remove_node(self, node: typing.Any) -> None:
        """Remove a node. Only its keys move.

        Raises:
            ValueError: there is no such node.
        """
        try:
            self.nodes.remove(node)
        except ValueError:
            raise ValueError(f"there is no node {node!r} to remove") from None

    def get_node(self, key: object) -> typing.Any:
        """Return the node of a key, or None if there are no nodes."""
        if (score := self._ringleader_function) is not None:
            return _highest(self.nodes, key, score)
        # Servers come one by one, so the first lookup after a change builds the table. Comparing
        # the lists needs no lock, and also notices a program that edits `nodes` itself.
        nodes, servers = self._ringleader_table
        if nodes != self.nodes:
            # pymemcache's `__init__` hides a method of this name, but a subclass may not call it.
            is_own = type(self).hash_function is not Hasher.hash_function
            if is_own and "_ringleader_seed" not in vars(self):
                return _highest(self.nodes, key, self.hash_function)
            nodes = list(self.nodes)
            servers = kernels.clients.Servers(tuple(nodes), self._ringleader_seed)
            self._ringleader_table = nodes, servers
        return servers.owner(key)

    def _ringleader_version(self) -> object:
        return tuple(self.nodes)

    def _ringleader_weights(self) -> Mapping[Hashable, float]:
        return dict.fromkeys(self.nodes, 1)

    def _ringleader_owner(self) -> Callable[..., Hashable | None]:
        return self.get_node

    def _ringleader_order(self, key: object) -> Iterator[Hashable]:
        """The next node is the one that `HashClient` asks once those before it are dead."""
        if (node := self.get_node(key)) is not None:
            yield node
            rest = copy.copy(self)
            while others := [other for other in rest.nodes if str(other) != str(node)]:
                rest.nodes = others
                yield (node := rest.get_node(key))

    def _ringleader_detached(self) -> typing.Self:
        self.nodes = list(self.nodes)
        return self


def _seeded(function: Callable[[str, int], typing.Any], seed: int, text: str) -> typing.Any:
    return function(text, seed)


def _murmur3(seed: int, text: str) -> int:
    return kernels.hashing.murmur3_x86_32(bytes(ord(letter) & 255 for letter in text), seed)


def _highest(
    nodes: Iterable[typing.Any], key: object, score: Callable[[str], typing.Any]
) -> typing.Any:
    """The node of the highest score. As in pymemcache, a score below -1 never wins."""
    best, winner = -1, None
    for node in tuple(nodes):
        own = score(f"{node}-{key}")
        if own >= best:
            best, winner = own, node if own > best else max(str(node), str(winner))
    return winner
