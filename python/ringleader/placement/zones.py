"""`Zones`: applies a replica policy without some nodes, in a time that does not grow with the rest.

The kernels' rule for a policy says how many replicas come from new datacenters, from new zones, and
from any nodes. Making it visits all nodes. But a rule that was made *with* an excluded node gives
the right replicas on a walk that skips this node, if the policy would not choose the node even when
the walk met it last. That is so if, for n replicas, one of these is left:

1. n nodes of its zone,
2. n zones of its datacenter,
3. n datacenters, if the policy names none.

In each case, an unchosen node that the policy likes at least as much is met earlier. So a rule must
leave out only the other excluded nodes, and in a large fleet nearly all retries share one rule.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Any

from ringleader import limits
from ringleader.placement.node import Node
from ringleader.placement.topology import Replicas


class Zones:
    """The live nodes of one table, counted by datacenter and zone. It does not refer to the table.

    Args:
        live: for each node, whether it can have replicas.
    """

    nbytes = 0

    def __init__(self, nodes: Sequence[Node], live: list[bool]) -> None:
        self._nodes, self._live = nodes, live
        living = [node for node, is_live in zip(nodes, live, strict=True) if is_live]
        self._in_zone = Counter((node.dc, node.zone) for node in living)
        self._in_dc = Counter(node.dc for node in living)
        self._zones_in_dc = Counter(dc for dc, _ in self._in_zone)
        self._rules: dict[tuple[Replicas, frozenset[int]], Any] = {}

    def left(self, dcs: Iterable[str], excluded: Iterable[int]) -> dict[str, int]:
        """How many live nodes these datacenters have without the nodes at `excluded`."""
        gone = Counter(self._nodes[at].dc for at in excluded if self._live[at])
        return {dc: self._in_dc[dc] - gone[dc] for dc in dcs}

    def rule(self, policy: Replicas, excluded: Iterable[int]) -> Any:
        """A rule for walks that skip the nodes at `excluded`.

        Raises:
            PolicyError: the other nodes cannot satisfy the policy.
        """
        gone: dict[tuple[str, str], list[int]] = {}
        for at in excluded:
            if self._live[at]:
                node = self._nodes[at]
                gone.setdefault((node.dc, node.zone), []).append(at)
        thin = [it for it in gone if self._in_zone[it] - len(gone[it]) < policy.total]
        enough = policy.total + len(thin)  # so many leave n, even if all thin zones are empty
        if policy.by_dc is None and len(self._in_dc) >= enough:
            thin = []
        missed = frozenset(
            [at for zone in thin if self._zones_in_dc[zone[0]] < enough for at in gone[zone]]
        )
        rule = self._rules.get((policy, missed))
        if rule is None:
            live = [is_live and at not in missed for at, is_live in enumerate(self._live)]
            rule = policy.rule(self._nodes, live)
            if len(self._rules) >= limits.RULES_CACHED_MAX:
                self._rules.clear()
            self._rules[policy, missed] = rule
        return rule
