"""The drop-in for `uhashring.HashRing`."""

from __future__ import annotations

import struct
from collections import Counter
from types import GenericAlias

from ringleader.compat._rings import ChangeLock, DropIn, State, check_total, numbered
from ringleader.compat.uhashring.custom import CustomPoints
from ringleader.kernels import continuum

TYPE_CHECKING = False  # `typing` is slow to import
if TYPE_CHECKING:
    from collections.abc import Callable, Hashable, Iterator, KeysView
    from typing import Any, Generic, TypedDict, TypeVar

    #: The type of the nodes' names.
    Name = TypeVar("Name", default=str)
    #: The settings that a caller gives for one node. Any of them may be missing.
    Settings = dict[str, Any]

    class NodeSettings(TypedDict, Generic[Name]):
        """All settings of one node."""

        hostname: Name | str
        instance: Any  # whatever the caller keeps there, such as a client
        nodename: Name
        port: int | None
        vnodes: int
        weight: int

    class _OfNames(Generic[Name]):
        pass

else:
    Name = object

    class _OfNames:
        """Lets programs write `HashRing[int]`, as `typing.Generic` would."""

        __slots__ = ()
        __class_getitem__ = classmethod(GenericAlias)


__all__ = ["HashRing"]

VNODES = 160
KETAMA_VNODES = 40
DIGEST_WORDS = 4
#: With the type of a list, pyright would take the type of the names from this default.
_NO_NODES: str = []  # type: ignore[assignment]
_WEIGHT_ONE: Settings = {"weight": 1}


def _digest(key: object) -> bytes:
    import hashlib  # It is slow to import, and the compiled lookups do not need it.

    return hashlib.md5(str(key).encode("utf-8"), usedforsecurity=False).digest()


def _default_hash(key: object) -> int:
    return int.from_bytes(_digest(key), "big")


def _ketama_hash(key: object, replica: int = 0) -> int:
    return int(struct.unpack("<4I", _digest(key))[replica])


def _count(number: int) -> int:
    """Return `number`, or 0 if it is negative. A float raises TypeError, as in uhashring."""
    return max(range(number).stop, 0)


class HashRing(DropIn, continuum.NodeLookup, _OfNames[Name]):
    """The ring of `uhashring.HashRing`, with compiled lookups and changes.

    A key may be any object, and `str(key)` is hashed. A lookup in an empty ring returns None.
    Any number of threads may read and change the ring. A change that raises leaves it as it was.
    The dictionaries and views that the ring returns do not follow later changes.

    A type checker takes the names for `str`, unless `nodes` or an annotation such as
    `HashRing[int]` says otherwise. It takes hashes for `int`, and knows nothing of an `instance`.

    Args:
        nodes: one name, a list of hashable objects, or a dictionary. The dictionary gives each
            node a whole weight, or a dictionary with some of the settings `hostname`, `instance`,
            `nodename`, `port`, `vnodes` and `weight`.
        hash_fn: "ketama", or a function that hashes a key. A ring with a function runs in Python.
            The default is all 128 bits of MD5.
        vnodes: the default for each node: 160 points, or with ketama 40 digests.
        weight_fn: a function that gets a node's settings as keywords, and returns its weight.
        replicas: with ketama, how many points a digest gives, at most 4.
        **ignored: uhashring accepts any other keyword, and so does this class.

    Raises:
        ValueError: `nodes` or a node's settings have the wrong type.
        TypeError: `hash_fn` or `weight_fn` is not callable, or a weight is not whole.
        LimitError: the ring would have more points than `ringleader.limits` allows.
    """

    _ringleader_never_called = ("_configure_nodes", "_get", "_get_pos")

    def __init__(
        self,
        nodes: str | list[Name] | dict[Name, Any] = _NO_NODES,
        *,
        hash_fn: Callable[[Any], Any] | str | None = None,
        vnodes: int | None = None,
        weight_fn: Callable[..., int] | None = None,
        replicas: int = DIGEST_WORDS,
        **ignored: Any,
    ) -> None:
        self._ringleader_is_ketama = hash_fn == "ketama"
        if hash_fn and not self._ringleader_is_ketama and not callable(hash_fn):
            raise TypeError(f'hash_fn must be a function or "ketama", not {hash_fn!r}')
        if weight_fn and not callable(weight_fn):
            raise TypeError(f"weight_fn must be a function, not {weight_fn!r}")
        if vnodes is None:
            vnodes = KETAMA_VNODES if self._ringleader_is_ketama else VNODES
        self._ringleader_hash_fn = hash_fn if hash_fn and callable(hash_fn) else None
        self._default_vnodes = vnodes
        self._weight_fn = weight_fn
        self._ringleader_replicas = replicas
        self._ringleader_changing = ChangeLock()
        self._ringleader_state = self._ringleader_empty()
        if isinstance(nodes, str):
            self._ringleader_rebuild({nodes: self._ringleader_settings(nodes, {})})
        elif isinstance(nodes, list):
            self._ringleader_rebuild({name: self._ringleader_settings(name, {}) for name in nodes})
        elif isinstance(nodes, dict):
            self._ringleader_rebuild(
                {name: self._ringleader_settings(name, nodes[name]) for name in nodes}
            )
        else:
            raise ValueError(f"nodes must be a name, a list or a dict, not {type(nodes).__name__}")

    # --- changes --------------------------------------------------------------------------------

    def _ringleader_empty(self) -> State:
        if self._ringleader_hash_fn:
            return State(CustomPoints(self._ringleader_hash_fn, {}), {}, Counter())
        return State(continuum.Continuum(self._ringleader_is_ketama), {}, Counter())

    def _ringleader_settings(self, name: Any, given: int | Settings) -> Settings:
        """Complete what the caller has given for a node. Unknown settings are ignored."""
        if isinstance(given, int):
            given = {"weight": given}
        if not isinstance(given, dict):
            raise ValueError(
                f"node {name!r} needs an int weight or a dict of settings, "
                f"not {type(given).__name__}"
            )
        defaults = {"hostname": name, "instance": None, "nodename": name, "port": None}
        defaults |= {"vnodes": self._default_vnodes, "weight": 1}
        settings = {key: given.get(key, default) for key, default in defaults.items()}
        if self._weight_fn:
            settings["weight"] = self._weight_fn(**settings)
        return settings

    def _ringleader_rebuild(self, nodes: dict[Any, Settings]) -> None:
        """Publish the ring that has these nodes, whatever it had before."""
        if self._ringleader_is_ketama:
            self._ringleader_state = self._ringleader_ketama(nodes)
        else:
            self._ringleader_state = self._ringleader_extended(self._ringleader_empty(), nodes)

    def _ringleader_ketama(self, nodes: dict[Any, Settings]) -> State:
        total = sum(settings["weight"] for settings in nodes.values())
        digests = {
            name: _count(settings["vnodes"] * len(nodes) * settings["weight"] // total)
            for name, settings in nodes.items()
        }
        words = _count(self._ringleader_replicas) if any(digests.values()) else 0
        if words > DIGEST_WORDS:
            raise IndexError(f"replicas={words}, but a digest has only {DIGEST_WORDS} words")
        counts = Counter({name: count * words for name, count in digests.items() if count * words})
        check_total(counts.total())
        labels = ((name, f"{name}", digests[name]) for name in counts)
        return State(continuum.Continuum(True).with_points(numbered(labels, words)), nodes, counts)

    def _ringleader_extended(self, state: State, added: dict[Any, Settings]) -> State:
        """Give points to nodes that have none in `state`. The ring is not ketama."""
        counts = Counter(state.counts)
        labels = []
        for name, settings in added.items():
            if count := _count(settings["vnodes"] * settings["weight"]):
                counts[name] = count
                labels.append((name, f"{name}", count))
        check_total(counts.total())
        groups: Any = numbered(labels)
        if hash_fn := self._ringleader_hash_fn:
            groups = (
                (name, [hash_fn(f"{label}-{number}") for number in range(count)])
                for name, label, count in labels
            )
        return State(state.points.with_points(groups), state.nodes | added, counts)

    def _ringleader_without_points(self, name: Any, nodes: dict[Any, Settings]) -> State:
        """Take a node's points away. One that it had taken from another node is not returned."""
        points, _, counts = self._ringleader_state
        if name in counts:
            points, counts = points.without_node(name), Counter(counts)
            del counts[name]
        return State(points, nodes, counts)

    def add_node(self, nodename: Name, conf: int | Settings = _WEIGHT_ONE) -> None:
        """Add a node, or replace its settings. `ring[nodename] = conf` does the same.

        Args:
            nodename: any hashable object.
            conf: a whole weight, or a dictionary of settings as for the class.
        """
        hash(nodename)  # uhashring refuses such a name before it looks at the settings.
        new = self._ringleader_settings(nodename, conf)
        with self._ringleader_changing:
            state = self._ringleader_state
            old = state.nodes.get(nodename)
            nodes = state.nodes | {nodename: new}
            # uhashring computes points again only for a new weight, or if one of these settings
            # is stated and differs. Leaving `vnodes` out therefore keeps the points.
            stated = conf if isinstance(conf, dict) else {}
            compared = [
                (key, stated[key]) for key in stated.keys() & {"nodename", "vnodes", "weight"}
            ]
            if old and all(old[key] == it for key, it in [*compared, ("weight", new["weight"])]):
                self._ringleader_state = State(state.points, nodes, state.counts)
            elif self._ringleader_is_ketama:
                self._ringleader_rebuild(nodes)
            else:
                self._ringleader_state = self._ringleader_extended(
                    self._ringleader_without_points(nodename, nodes), {nodename: new}
                )

    def remove_node(self, nodename: Name) -> None:
        """Remove a node. `del ring[nodename]` does the same.

        Raises:
            KeyError: the ring has no such node.
        """
        with self._ringleader_changing:
            nodes = dict(self._ringleader_state.nodes)
            if nodename not in nodes:
                raise KeyError(f"node '{nodename}' not found, available nodes: {nodes.keys()}")
            del nodes[nodename]
            if self._ringleader_is_ketama:
                self._ringleader_rebuild(nodes)
            else:
                self._ringleader_state = self._ringleader_without_points(nodename, nodes)

    __setitem__ = add_node
    __delitem__ = remove_node

    def regenerate(self) -> None:
        """Build the ring again from the settings in `nodes`, and ask `weight_fn` again."""
        with self._ringleader_changing:
            nodes = self._ringleader_state.nodes
            self._ringleader_rebuild(
                {name: self._ringleader_settings(name, nodes[name]) for name in nodes}
            )

    # --- lookups; `get_node` is inherited from the kernel ---------------------------------------

    if TYPE_CHECKING:

        def get_node(self, key: object) -> Name | None: ...

    def get(self, key: object) -> NodeSettings[Name] | None:
        """Return the settings of the key's node."""
        state = self._ringleader_state
        return state.nodes[state.points.node_of(key)] if state.points else None

    def _ringleader_setting(self, key: object, name: str) -> Any:
        state = self._ringleader_state
        return state.nodes[state.points.node_of(key)][name] if state.points else None

    def get_node_instance(self, key: object) -> Any:
        """Return the `instance` of the key's node. `ring[key]` does the same."""
        state = self._ringleader_state
        return state.nodes[state.points.node_of(key)]["instance"] if state.points else None

    __getitem__ = get_node_instance

    def get_node_hostname(self, key: object) -> Name | str | None:
        """Return the `hostname` of the key's node."""
        hostname: Name | str | None = self._ringleader_setting(key, "hostname")
        return hostname

    def get_node_port(self, key: object) -> int | None:
        """Return the `port` of the key's node."""
        port: int | None = self._ringleader_setting(key, "port")
        return port

    def get_node_weight(self, key: object) -> int | None:
        """Return the `weight` of the key's node."""
        weight: int | None = self._ringleader_setting(key, "weight")
        return weight

    def get_node_pos(self, key: object) -> int | None:
        """Return the index of the key's point in `get_points()`."""
        points = self._ringleader_state.points
        return int(points.position_of(key)) if points else None

    def get_server(self, key: object) -> tuple[int, Name] | None:
        """Return the key's point and the name of its node."""
        points = self._ringleader_state.points
        if not points:
            return None
        position = points.position_of(key)
        return points.point_at(position), points.node_at(position)

    def get_key(self, key: object) -> int:
        """Return the hash of the key."""
        return self.hashi(key)

    @property
    def hashi(self) -> Callable[..., int]:
        """The hash function. With ketama, its argument `replica` chooses a word of the digest."""
        return self._ringleader_hash_fn or (
            _ketama_hash if self._ringleader_is_ketama else _default_hash
        )

    def range(
        self, key: object, size: int | None = None, unique: bool = True
    ) -> Iterator[NodeSettings[Name]]:
        """Yield the settings of nodes, once around the ring, beginning with the key's node.

        Args:
            key: the key.
            size: how many to yield at most. None and 0 mean no limit.
            unique: whether to yield a node only for its first point.
        """
        state = self._ringleader_state
        if unique and not size:
            size = len(state.nodes)
        seen = set()
        yielded = 0
        for name in state.walk(state.points.position_of(key)):
            if unique and name in seen:
                continue
            seen.add(name)
            yield state.nodes[name]
            yielded += 1
            if yielded == size:
                return

    def iterate_nodes(self, key: object, distinct: bool = True) -> Iterator[Name | None]:
        """Yield the `nodename` of each node that `range` yields. An empty ring yields None."""
        is_empty = True
        if (
            self._ringleader_state.points
        ):  # Another thread may still empty the ring before `range` reads it.
            for settings in self.range(key, unique=distinct):
                is_empty = False
                yield settings["nodename"]
        if is_empty:
            yield None

    def _ringleader_owner(self) -> Callable[..., Hashable | None]:
        return self.get_node

    def _ringleader_order(self, key: object) -> Iterator[Hashable]:
        state = self._ringleader_state
        if state.points:
            yield self.get_node(key)  # a subclass may override it
            yield from state.walk(state.points.position_of(key))

    # --- views ----------------------------------------------------------------------------------

    def get_nodes(self) -> KeysView[Name]:
        """Return the names of all nodes."""
        return self._ringleader_state.nodes.keys()

    def get_instances(self) -> list[Any]:
        """Return the `instance` of each node that has one."""
        return list(filter(None, (settings["instance"] for settings in self.nodes.values())))

    def get_points(self) -> list[tuple[int, Name]]:
        """Return each point and the name of its node, in ascending order."""
        return list(self._ringleader_state.pairs())

    def print_continuum(self) -> None:
        """Print the points in the format of libketama."""
        pairs = self.get_points()
        heading = f"Numpoints in continuum: {len(pairs)}" if pairs else "Continuum empty"
        print(heading, *(f"{name} ({point})" for point, name in pairs), sep="\n")

    @property
    def nodes(self) -> dict[Name, NodeSettings[Name]]:
        """The settings of each node. After you edit a weight here, call `regenerate`."""
        return self._ringleader_state.nodes

    @property
    def distribution(self) -> Counter[Name]:
        """How many points each node was given."""
        return Counter(self._ringleader_state.counts)

    @property
    def ring(self) -> dict[int, Name]:
        """The name of the node of each point. Writing to this dictionary moves no key."""
        return self._ringleader_state.nodes_by_point

    @property
    def size(self) -> int:
        """The number of distinct points."""
        return len(self.ring if self._ringleader_is_ketama else self._ringleader_state.points)

    @property
    def runtime(self) -> Any:
        """The views of the ring that uhashring keeps in a second object."""
        return _Runtime(self)

    @property
    def _keys(self) -> list[int]:
        return self._ringleader_state.sorted_points

    conf = _nodes = nodes
    continuum = _ring = ring


class _Runtime:
    """A ring under the names of uhashring's second object."""

    def __init__(self, ring: HashRing[Name]) -> None:
        self._of = ring

    def __getattr__(self, name: str) -> Any:
        ring = object.__getattribute__(self, "_of")
        if name == "_distribution":
            return ring.distribution
        return getattr(ring, "_ringleader_replicas" if name == "_replicas" else name)
