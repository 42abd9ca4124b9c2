"""`PointRing`: the base class of all locators that are a ring of points."""

from __future__ import annotations

from collections.abc import Iterable, Sized

from ringleader import kernels, limits
from ringleader._internal.lazy import LazyModule
from ringleader.errors import PolicyError
from ringleader.placement.bases import CopyMixin
from ringleader.placement.located import Located
from ringleader.placement.node import Node

TYPE_CHECKING = False  # `typing` is slow to import
if TYPE_CHECKING:
    import functools
    import typing

    import numpy as np
    import numpy.typing as npt

    from ringleader import keys as columns
    from ringleader.placement import policies, topology
    from ringleader.placement import ranges as spaces  # methods have these two names
    from ringleader.placement import stats as statistics
else:
    functools, typing = LazyModule("functools"), LazyModule("typing")
    np, npt = LazyModule("numpy"), LazyModule("numpy.typing")
    columns = LazyModule("ringleader.keys")
    policies = LazyModule("ringleader.placement.policies")
    spaces = LazyModule("ringleader.placement.ranges")
    statistics = LazyModule("ringleader.placement.stats")
    topology = LazyModule("ringleader.placement.topology")


class PointRing(CopyMixin, Located, kernels.ring.RingBase):
    """A ring of points. A key belongs to the node of the first token >= its hash.

    Any number of threads may look up keys while another thread changes the ring. Lookups never
    wait, and see the ring either before or after the change.

    A lookup takes O(1) on average.
    """

    if TYPE_CHECKING:

        @property
        def table(self) -> kernels.ring.Table: ...

        @property
        def space(self) -> spaces.Space:
            """The hash space that the ring divides into ranges."""

        def get_nodes(
            self,
            key: columns.Key,
            n: int | topology.Replicas,
            *,
            exclude: Iterable[str | Node] | None = None,
            allow_fewer: bool = False,
        ) -> list[str]:
            """The names of the first distinct nodes clockwise from `key` (`RingBase`)."""

        def copy(self) -> typing.Self:
            """Copy the ring. Later changes of one do not affect the other."""

        def to_bytes(self) -> bytes:
            """Save the ring."""

    if not TYPE_CHECKING:  # `Located` comes first, but these are compiled
        node = _node = kernels.ring.RingBase.node
        __contains__ = kernels.ring.RingBase.__contains__
        handoffs = kernels.ring.direct_handoffs(Located.handoffs, __name__, "PointRing.handoffs")

    @property
    def point_count(self) -> int:
        """The total number of points on the ring."""
        return self.table.point_count

    @property
    def tokens(self) -> npt.NDArray[np.uint64]:
        """A copy of all tokens, in ascending order. A token is a point's place on the ring."""
        return self.table.tokens()

    @property
    def token_owners(self) -> npt.NDArray[np.uint32]:
        """A new array that holds, for each of `tokens`, the position of its node in `nodes`."""
        return self.table.owners()

    def ranges(self, n: int | topology.Replicas = 1) -> spaces.Ranges:
        """Return the ranges of the hash space, with their replicas, in O(points * replicas).

        Args:
            n: number of distinct nodes, or a policy. `Ranges.owners` has one column per replica.

        Raises:
            EmptyRingError: no node has a positive weight.
            TooFewNodes, PolicyError, SettingTypeError: as `lookup_replicas`.
        """
        return self._ranges(self.table, n)

    def _ranges(self, table: kernels.ring.Table, n: int | topology.Replicas) -> spaces.Ranges:
        if isinstance(n, topology.Replicas):
            table.check_wanted(1)
            owners = self._rows(table, n)
        elif (n := table.check_wanted(n)) == 1:
            owners = table.owners()[:, np.newaxis]
        elif n <= limits.REPLICAS_MAX:
            owners = self._rows(table, topology.Replicas(n))
        else:
            raise PolicyError(f"{n} replicas; at most {limits.REPLICAS_MAX} are possible")
        tokens = table.tokens()
        first = np.ones(len(tokens), dtype=bool)  # of equal tokens, the first owns the range
        np.not_equal(tokens[1:], tokens[:-1], out=first[1:])
        if not first.all():
            tokens, owners = tokens[first], owners[first]
        nodes: tuple[Node, ...] = table.nodes  # type: ignore[assignment]
        return spaces.Ranges(self.space, nodes, tokens, owners)

    def _table_replaced(self) -> None:
        self._tables_without = None  # they would keep the old table alive

    def _drain(self, table: kernels.ring.Table, positions: frozenset[int]) -> kernels.ring.Table:
        return table.without(positions)

    def _walks(self, table: typing.Any, n: int, keys: columns.KeyColumn) -> columns.Kernel:
        # Walking the ring is fast, because neighbours mostly have different nodes. A table of
        # successors is a third faster, so it is built only if the column has more keys than rows.
        placing = table.policies.get(n)
        if placing is None:
            worth = 2 <= n <= limits.WALK_ROWS_MAX and isinstance(keys, Sized)
            kernel: columns.Kernel = table.lookup_replicas
            if not worth or len(keys) < table.point_count:  # type: ignore[arg-type]
                return kernel
            # The ring's own slices give three nodes faster still, unless a node often repeats.
            if n <= 3 and table.counts().max() <= table.point_count // 16:
                return kernel
            placing = policies.keep(table, n, topology.Replicas(n))
        return functools.partial(placing.lookup, table)

    def _rows(self, table: kernels.ring.Table, policy: topology.Replicas) -> npt.NDArray[np.uint32]:
        """The replicas of each point. The table does not keep them."""
        nodes: tuple[Node, ...] = table.nodes  # type: ignore[assignment]
        rule = policy.rule(nodes, (table.counts() > 0).tolist())
        return kernels.replicas.RingReplicas(table, rule, 0).rows(table)

    def stats(self, policy: topology.Replicas | None = None) -> statistics.RingStats:
        """Return the exact share of the hash space that each node owns, in O(points * replicas).

            >>> from ringleader import HashRing
            >>> HashRing({"small": 1, "large": 2}).stats().share.round(2)
            array([0.63, 0.37])

        Args:
            policy: count all replicas under this policy, not only the owners. Then `arcs` sum to
                2**64 times the replicas, and `share` to 1. `ideal` compares a node's weight with
                all nodes, or, if the policy names datacenters, with the nodes of its datacenter.

        Raises:
            PolicyError, EmptyRingError: as `ranges`.
        """
        table = self.table
        nodes: tuple[Node, ...] = table.nodes  # type: ignore[assignment]
        weights = np.array([node.weight for node in nodes], dtype=np.float64)
        if policy is not None:
            return statistics.RingStats.of_replicas(
                self.ranges(policy), weights, table.counts(), policy
            )
        return statistics.RingStats.of(table.names, weights, table.counts(), table.arcs())
