"""`Adapter`: what plans and bounded loads need of a class of `ringleader.compat`."""

from __future__ import annotations

TYPE_CHECKING = False  # `typing` is slow to import
if TYPE_CHECKING:
    from collections.abc import Callable, Hashable, Iterator, Mapping
    from typing import Self


class Adapter:
    """A placement with another library's methods. Users subclass it, so our names have a prefix."""

    __slots__ = ()

    def _ringleader_version(self) -> object:
        """A value that is another one after a change of the nodes, and is quick to compare."""
        raise NotImplementedError

    def _ringleader_weights(self) -> Mapping[Hashable, float]:
        """The weight of each node. A node that can own no key has 0."""
        raise NotImplementedError

    def _ringleader_order(self, key: object) -> Iterator[Hashable]:
        """The key's nodes, beginning with its owner. A node may come more than once."""
        raise NotImplementedError

    def _ringleader_owner(self) -> Callable[..., Hashable | None]:
        """The quickest function from a key to the first node of its order, or to None."""
        raise NotImplementedError

    def _ringleader_detached(self) -> Self:
        """Let this shallow copy share nothing that a change of the original modifies."""
        return self
