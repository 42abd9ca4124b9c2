"""`Snapshot`: one state of a locator, for threads and for compiled code.

Only the lookups of columns need NumPy, so they import it when they are called.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial

from ringleader import kernels, limits
from ringleader._internal.lazy import LazyModule
from ringleader.errors import NodeTypeError
from ringleader.placement.tables import Placer

TYPE_CHECKING = False  # `typing` is slow to import
if TYPE_CHECKING:
    import typing

    import numpy as np
    import numpy.typing as npt

    from ringleader import keys as columns
    from ringleader.placement import foreign, owners
    from ringleader.placement.foreign import IntKeys
    from ringleader.placement.signatures import Direct

    type State = kernels.placer.State
    type Watcher = kernels.snapshot.Watcher
else:
    State = Watcher = object  # only the type checker has these protocols
    typing, np, npt = LazyModule("typing"), LazyModule("numpy"), LazyModule("numpy.typing")
    columns, owners = LazyModule("ringleader.keys"), LazyModule("ringleader.placement.owners")
    foreign = LazyModule("ringleader.placement.foreign")

DIRECT: Direct[typing.NoReturn] = kernels.lookups.DirectPath(kernels, True)  # type: ignore[assignment]


class _Numbered:
    """Stands for the numbered buckets of a table, whose names are made on demand."""

    is_numbered = True

    def __init__(self, names: Sequence[str]) -> None:
        self.names = names

    def __len__(self) -> int:
        return len(self.names)


class Snapshot(kernels.snapshot.SnapshotBase):
    """An immutable state of a locator. `ring.snapshot()` takes one in O(1).

        >>> from ringleader import HashRing
        >>> ring = HashRing(["cache-1", "cache-2", "cache-3"])
        >>> snapshot = ring.snapshot()
        >>> ring.remove_node("cache-3")
        >>> snapshot["user:42"], snapshot.names[snapshot.position("user:42")]
        ('cache-3', 'cache-3')

    It gives the answers that the locator gave when the snapshot was taken, so its positions always
    fit its `names`. It keeps the tables of that state in memory for as long as it exists.

    Any number of threads may share a snapshot. `ringleader.numba` and the C API look up keys in it
    without the interpreter.
    """

    __slots__ = ("__weakref__", "_column_table", "_int_key", "_name_tuple")
    _column_table: Placer
    _int_key: Watcher | None  # it is set with `_column_table`, and is that of a locator
    _name_tuple: tuple[str, ...]
    _every_key: object = None  # the direct path of columns asks, as it asks a locator

    def __init__(
        self,
        table: State | None = None,
        names: Sequence[str] | None = None,
        int_keys: str | None = None,
        watcher: Watcher | None = None,
        lacks_spread: bool = False,
    ) -> None:
        # It takes only the state of a table, and so keeps none of its caches alive. `names` is
        # immutable, and may make its items on demand. `watcher` refuses int keys.
        if table is None or names is None:
            raise NodeTypeError("a Snapshot is not constructed; call snapshot() on a locator")
        super().__init__(table, names, int_keys, watcher, lacks_spread)

    @property
    def names(self) -> tuple[str, ...]:
        """The names of all nodes, by position."""
        if not hasattr(self, "_name_tuple"):
            self._name_tuple = tuple(self._names)
        return self._name_tuple

    @property
    def int_keys(self) -> str | None:
        """The `int_keys` of the snapshot's locator, which is "text", "bytes" or None."""
        return self._int_keys

    def __iter__(self) -> Iterator[str]:
        return iter(self._names)

    def __reversed__(self) -> Iterator[str]:
        return reversed(self._names)

    def __contains__(self, name: object) -> bool:
        # A tuple of very many numbered buckets would fill the memory.
        names = self.names if len(self) <= limits.CATEGORIES_MAX else self._names
        return getattr(name, "name", name) in names

    def __repr__(self) -> str:
        return f"<{type(self).__name__} of {len(self)} nodes>"

    def copy(self) -> Snapshot:
        """Return a new object that shares this snapshot's state, in O(1) time.

        On free-threaded Python, threads with a copy each never count references to one object.
        """
        kind = Snapshot if self._every_key is None else CheckedSnapshot
        return kind(self._state, self._names, self._int_keys, self._watcher, self._lacks_spread)

    def __copy__(self) -> Snapshot:
        return self.copy()

    def __deepcopy__(self, memo: dict[int, object]) -> Snapshot:
        return self.copy()

    def __reduce__(self) -> typing.NoReturn:
        raise TypeError(
            "a Snapshot cannot be pickled; send the locator or the path of its file, and take the "
            "snapshot in the other process"
        )

    def _column_for(self, keys: columns.KeyColumn) -> columns.KeyColumn:
        return keys

    def _for_columns(self) -> Placer:
        """The table that looks up columns. The first of them makes it, so `snapshot()` is quick."""
        if not hasattr(self, "_column_table"):
            self._check_wanted(1)
            names: typing.Any = self._names  # they stand for the nodes, which a lookup only counts
            table: Placer = kernels.placer.Placer(
                self._state, *((names, names) if type(names) is tuple else [_Numbered(names)])
            )
            table.needs_spread = self._lacks_spread
            is_text = self._watcher is None and self._int_keys == "text"
            self._int_key = foreign.IntKeys("text") if is_text else self._watcher
            self._column_table = table
        return self._column_table

    def _keyed(self, kernel: columns.Kernel) -> columns.Kernel:
        return kernel if self._int_key is None else self._int_key.around(kernel)

    @DIRECT.lookup
    def lookup(
        self,
        keys: columns.KeyColumn,
        out: npt.NDArray[np.uint32] | None = None,
        threads: int = 1,
        nulls: owners.Nulls = "refuse",
    ) -> npt.NDArray[np.uint32]:
        """The position in `names` of each key's owner. The arguments are those of a locator."""
        if nulls != "refuse":
            return owners.with_nulls(partial(self.lookup, threads=threads), keys, nulls, out)
        kernel, keys = self._keyed(self._for_columns().lookup), self._column_for(keys)
        return columns.compute(keys, kernel, "uint32", None, out, threads, by_value=True)

    @DIRECT.lookup_replicas
    def lookup_replicas(
        self,
        keys: columns.KeyColumn,
        n: int,
        out: npt.NDArray[np.uint32] | None = None,
        threads: int = 1,
        nulls: owners.Nulls = "refuse",
    ) -> npt.NDArray[np.uint32]:
        """The positions of the first `n` distinct nodes of each key, owner first.

        The arguments are those of a locator, but `n` cannot be a policy.
        """
        n = self._check_wanted(n)
        if nulls != "refuse":
            return owners.with_nulls(
                partial(self.lookup_replicas, n=n, threads=threads), keys, nulls, out
            )
        kernel, keys = self._keyed(self._for_columns().lookup_replicas), self._column_for(keys)
        return columns.compute(keys, kernel, "uint32", n, out, threads, by_value=True)

    @DIRECT.lookup_names
    def lookup_names(
        self,
        keys: columns.KeyColumn,
        *,
        to: owners.Library | None = None,
        threads: int = 1,
        nulls: owners.Nulls = "refuse",
    ) -> typing.Any:
        """The name of each key's owner. The arguments and the result are those of a locator."""
        return owners.named(
            partial(self.lookup, threads=threads), self._for_columns(), keys, to, nulls
        )

    @DIRECT.group_keys
    def group_keys(
        self,
        keys: columns.KeyColumn,
        n: int | None = None,
        *,
        rows: bool = False,
        threads: int = 1,
        nulls: owners.Nulls = "refuse",
    ) -> dict[str, typing.Any]:
        """The keys by their owner, or by their first `n` nodes, as a locator groups them."""
        lookup = partial(self.lookup, threads=threads)
        if n is not None:
            lookup = partial(self.lookup_replicas, n=self._check_wanted(n), threads=threads)
        return owners.grouped(lookup, self._for_columns().names, keys, rows, nulls)


class CheckedSnapshot(Snapshot):
    """A snapshot whose watcher sees every key, and may replace it. It serves no compiled code."""

    __slots__ = ()
    _every_key = True

    if TYPE_CHECKING:

        @property
        def _watcher(self) -> IntKeys: ...

    def __getitem__(self, key: columns.Key) -> str:
        return super().__getitem__(self._watcher(key))

    def get_node(self, key: columns.Key) -> str:
        return super().get_node(self._watcher(key))

    def position(self, key: columns.Key) -> int:
        return super().position(self._watcher(key))

    def get_nodes(self, key: columns.Key, n: int) -> list[str]:
        return super().get_nodes(self._watcher(key), n)

    def _column_for(self, keys: columns.KeyColumn) -> columns.KeyColumn:
        return self._watcher.column(keys)
