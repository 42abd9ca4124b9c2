"""A compiled hasher for pymemcache's `HashClient`, and for Django's `PyMemcacheCache` above it.

Pass the class, not an instance: `HashClient(servers, hasher=Hasher)`. In Django's settings, write
`"OPTIONS": {"hasher": Hasher}`. Every key stays on its server, so clients can switch one by one.
"""

from __future__ import annotations

from ringleader import kernels

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable
    from typing import Any

__all__ = ["Hasher"]


class Hasher:
    """Replaces pymemcache's `RendezvousHash`, and chooses the same node for every key.

        >>> hasher = Hasher(["10.0.0.1:11211", "10.0.0.2:11211", "10.0.0.3:11211"])
        >>> hasher.get_node("user:42")
        '10.0.0.1:11211'

    Like pymemcache, it formats the key as text and hashes the low 8 bits of each character. So
    `b"k"` is hashed as the text `b'k'`, and may have another node than `"k"`. It has no
    `hash_function`: with a function of your own, keep `RendezvousHash`.

    Threads may look keys up while another thread adds or removes nodes. A lookup takes O(nodes).

    Args:
        nodes: the first nodes. `HashClient` passes none, and adds each server as "host:port".
        seed: the seed of MurmurHash3, of which the low 32 bits count.

    Attributes:
        nodes: the list of nodes, in the order in which they were added.
    """

    def __init__(self, nodes: Iterable[Any] | None = None, seed: int = 0) -> None:
        if not isinstance(nodes, list):
            nodes = [] if nodes is None else list(nodes)
        self.nodes: list[Any] = nodes
        self.seed = seed
        self._hash_seed = seed & 0xFFFFFFFF  # As in pymemcache, assigning to `seed` moves no key.
        self._table = self._build()

    def _build(self) -> tuple[list[Any], kernels.clients.Servers]:
        """Return a copy of the nodes, and the table of that copy."""
        nodes = list(self.nodes)
        return nodes, kernels.clients.Servers(tuple(nodes), self._hash_seed)

    def add_node(self, node: Any) -> None:
        """Add a node, unless it is there already. Keys move only to this node."""
        if node not in self.nodes:
            self.nodes.append(node)

    def remove_node(self, node: Any) -> None:
        """Remove a node. Only its keys move.

        Raises:
            ValueError: there is no such node.
        """
        try:
            self.nodes.remove(node)
        except ValueError:
            raise ValueError(f"there is no node {node!r} to remove") from None

    def get_node(self, key: object) -> Any:
        """Return the node of a key, or None if there are no nodes."""
        # Servers come one by one, so the first lookup after a change builds the table. Comparing
        # the lists needs no lock, and also notices a program that edits `nodes` itself.
        nodes, servers = self._table
        if nodes != self.nodes:
            _, servers = self._table = self._build()
        return servers.owner(key)
