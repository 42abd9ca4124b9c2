"""What the drop-ins for uhashring, hashring and tooz share.

A ring keeps all that a lookup reads in one `State`. A change builds a new state under a lock, and
publishes it with one assignment. So a reader needs no lock, and a failed change leaves no trace.
"""

from __future__ import annotations

import copyreg
from collections import namedtuple
from itertools import chain

from ringleader import forks, limits
from ringleader._internal.adapter import Adapter
from ringleader.errors import LimitError
from ringleader.kernels import continuum

TYPE_CHECKING = False  # `typing` is slow to import
if TYPE_CHECKING:
    from collections.abc import Hashable, Iterable, Iterator, Mapping
    from typing import Any, ClassVar


def check_total(points: int) -> None:
    """Refuse a ring that is too large, before its points are computed."""
    if points > limits.POINTS_MAX:
        raise LimitError(
            f"the ring would have {points} points; at most {limits.POINTS_MAX} are allowed; "
            "use smaller weights"
        )


def numbered(labels: Iterable[tuple[Any, str, int]], words: int = 0) -> Iterator[tuple[Any, bytes]]:
    """Yield each node with its points, given the node, its label and its number of digests."""
    for node, label, digests in labels:
        if digests > 0:
            yield node, continuum.numbered_points(label.encode("utf-8"), digests, words)


class State(namedtuple("State", ["points", "nodes", "counts"])):
    """A ring at one time. The views of its points are built when they are first read."""

    #: A `Continuum`, or uhashring's `CustomPoints`.
    points: Any
    #: What the library knows of each node: its settings or its weight.
    nodes: dict[Any, Any]
    #: For uhashring, how many points each node was given, including those that others took.
    counts: dict[Any, int]

    @forks.cached_property
    def sorted_points(self) -> list[Any]:
        return list(map(self.points.point_at, range(len(self.points))))

    @forks.cached_property
    def nodes_by_point(self) -> dict[Any, Any]:
        return dict(self.pairs())

    def pairs(self) -> Iterator[tuple[Any, Any]]:
        """Yield each point and its node, in ascending order."""
        return zip(map(self.points.point_at, range(len(self.points))), self.walk(0), strict=True)

    def walk(self, position: int) -> Iterator[Any]:
        """Yield the node of each point, once around the ring from `position`."""
        return map(self.points.node_at, chain(range(position, len(self.points)), range(position)))

    def __reduce__(self) -> tuple[Any, ...]:
        # The points depend on the order of past changes, so the nodes alone do not define them.
        # The pickle names no kernel, so that a process with the reference kernels can load it.
        if not isinstance(self.points, continuum.Continuum):
            return State, tuple(self)
        size = self.points.point_bytes
        groups: dict[int, tuple[Any, bytearray]] = {}
        for point, node in self.pairs():
            groups.setdefault(id(node), (node, bytearray()))[1].extend(point.to_bytes(size, "big"))
        saved = [(node, bytes(points)) for node, points in groups.values()]
        return load_state, (size == 4, saved, self.nodes, self.counts)


def load_state(
    is_ketama: bool, groups: list[tuple[Any, bytes]], nodes: dict[Any, Any], counts: dict[Any, int]
) -> State:
    """Rebuild a pickled state. Pickles contain the name of this function."""
    return State(continuum.Continuum(is_ketama).with_points(groups), nodes, counts)


class ChangeLock(forks.Lock):
    """A lock that is pickled and copied as a new one, so that a ring's `__dict__` can be too."""

    __slots__ = ()

    def __reduce__(self) -> tuple[Any, ...]:
        return ChangeLock, ()


#: What pickles of release 0.3.0 have in place of the names with our prefix.
_OLD_NAMES = ("_state", "_is_ketama", "_hash_fn", "_replicas", "_is_compiled", "_is_md5")


class DropIn(Adapter):
    """The base class of the three rings: it pickles them, and checks their subclasses.

    A user's subclass may use any name that the original class does not. So all other private names
    begin with `_ringleader_`. Python's own mangling would not do, as subclasses are often named
    `HashRing` too.
    """

    #: The library's private methods that decide where keys go. A drop-in has none of them.
    _ringleader_never_called: ClassVar[tuple[str, ...]] = ()

    _ringleader_state: State
    _ringleader_changing: ChangeLock

    def __init_subclass__(cls, **arguments: Any) -> None:
        super().__init_subclass__(**arguments)
        for name in cls._ringleader_never_called:
            if hasattr(cls, name):
                raise TypeError(
                    f"{cls.__name__} overrides the private method {name}, which ringleader's "
                    "drop-in never calls, so keys could move; keep the original library for it"
                )

    def _ringleader_version(self) -> object:
        return self._ringleader_state.points, self._ringleader_state.nodes

    def _ringleader_weights(self) -> Mapping[Hashable, float]:
        # Points, not settings, say what a node gets: a ring may keep some after a change.
        state = self._ringleader_state
        counts: dict[Hashable, int] = state.points.counts()
        return dict.fromkeys(state.nodes, 0) | counts

    def __reduce__(self) -> tuple[Any, ...]:
        return vars(copyreg)["__newobj__"], (type(self),), self.__getstate__()

    def __getstate__(self) -> dict[str, Any]:
        """Return a new dict, which a subclass may edit. It has the values of slots too."""
        state: Any = super().__getstate__()
        attributes, slots = state if isinstance(state, tuple) else (state, {})
        return {**attributes, **slots}

    def __setstate__(self, attributes: dict[str, Any]) -> None:
        if "_ringleader_state" not in attributes:
            attributes = {
                f"_ringleader{name}" if name in _OLD_NAMES else name: value
                for name, value in attributes.items()
            }
        for name, value in attributes.items():
            setattr(self, name, value)
        self._ringleader_changing = ChangeLock()
