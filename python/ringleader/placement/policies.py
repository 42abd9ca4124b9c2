"""Replica policies applied to a table: the kernel of each, which the table keeps.

One kernel serves all lookups of a policy on a table, with and without `allow_fewer`, and its
handoffs. A table that skips nodes derives its rule from that of the table which it wraps, so a
retry does not visit all nodes.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from ringleader import kernels, limits
from ringleader.placement.exclusion import is_skipping, live_flags
from ringleader.placement.topology import Replicas

if TYPE_CHECKING:
    from ringleader.placement.locator import Placing


def applied(table: Any, policy: Replicas, allow_fewer: bool) -> Placing:
    """The kernel of the policy on this table.

    Raises:
        PolicyError: the nodes cannot satisfy the policy, or with `allow_fewer` no part of it.
        EmptyRingError: the table has no nodes.
    """
    placing = _cached(table, policy)
    if placing is None or (placing.rule.is_short and not allow_fewer):
        policy._check(table.nodes, _live_flags(table))
    assert placing is not None
    return placing


def _cached(table: Any, policy: Replicas) -> Placing | None:
    placing: Placing | None = table.policies.get(policy)
    return keep(table, policy, policy) if placing is None else placing


def keep(table: Any, key: Any, policy: Replicas) -> Placing | None:
    """Make the policy's kernel, and keep it under `key`. None if it could choose no node."""
    table.check_wanted(1)
    if is_skipping(table):
        whole = _cached(table.state.table, policy)
        rule = None if whole is None else whole.rule.without(table.state.positions)
    else:
        rule = policy._rule(table.nodes, live_flags(table))
    if rule is None or rule.total == 0:
        return None
    placing: Placing
    if hasattr(table, "state"):
        placing = kernels.replicas.PlacerReplicas(table, rule)
    else:
        placing = kernels.replicas.RingReplicas(table, rule, limits.SUCCESSORS_BYTES_MAX)
    remember(table, key, placing)
    return placing


def remember(table: Any, key: Any, value: Any) -> None:
    """Keep a value that has `nbytes` with the table, in place of the oldest if need be."""
    policies: dict[Any, Any] = table.policies
    while len(policies) >= limits.POLICIES_CACHED_MAX:
        policies.pop(next(iter(list(policies)), None), None)
        table.recent_policies[0] = ()  # or they would keep its memory
    policies[key] = value


def _live_flags(table: Any) -> list[bool]:
    if not is_skipping(table):
        return live_flags(table)
    flags, excluded = live_flags(table.state.table), table.state.positions
    return [is_live and at not in excluded for at, is_live in enumerate(flags)]
