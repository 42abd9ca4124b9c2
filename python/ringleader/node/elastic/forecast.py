"""What a map's goals will cost, and what the cluster survives afterwards."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Hashable, Sequence
from typing import Final

from ringleader.node.elastic import goal
from ringleader.node.elastic.balance import Sliced, breath
from ringleader.node.elastic.goal import Facts
from ringleader.node.elastic.map import MAP_GROUP, Group, Map
from ringleader.node.elastic.requests import Plan, Planned, Survives

#: What a move takes beside its copy.
MOVE_SECONDS: Final = 1.0
#: A split is prepared, so its pause is some round trips and syncs, whatever the shard's size.
#: `bench.split` measures it.
SPLIT_SECONDS: Final = 0.3


def forecast(old: Map, new: Map, facts: Facts) -> Sliced[Plan]:
    """The way from the replicas of `old` to the goals of `new`."""
    moves, leads, longest = [], 0, 0
    sent: Counter[str] = Counter()
    turns: Counter[tuple[str, str]] = Counter()
    for at, (number, group) in enumerate(sorted(new.groups.items())):
        pairs = goal.left(new, group)
        longest = max(longest, len(pairs))
        for source, target in pairs:
            size = facts.sizes.get(number, 0) if target else 0
            moves.append(Planned(number, source, target, size))
            # The leader sends the copy, whichever node gives up its replica.
            order = sorted(group.nodes, key=lambda name: (name in facts.down, name == source))
            sent[order[0]] += size
            turns.update(side for side in (("from", source), ("to", target)) if side[1])
        if number < MAP_GROUP:
            leads += goal.wanted(group)[0] != old.groups[number].replicas[0].node
        yield from breath(at, 16)
    policy = new.policy
    rounds = max(longest, math.ceil(max(turns.values(), default=0) / policy.moves))
    copies = sent.total() / max(1, len(moves)) * rounds
    seconds = max([copies, *sent.values()]) / policy.rate + rounds * MOVE_SECONDS
    before = yield from survives(old, [group.nodes for group in _serving(old)])
    after = yield from survives(new, [goal.wanted(group) for group in _serving(new)])
    return Plan(
        moves=tuple(moves), leads=leads, bytes=sent.total(), seconds=round(seconds, 1),
        rate=policy.rate, before=before, after=after,
    )  # fmt: skip


def _serving(map: Map) -> list[Group]:
    return [group for number, group in map.groups.items() if number != MAP_GROUP]


def survives(map: Map, sets: Sequence[tuple[str, ...]]) -> Sliced[Survives]:
    """What may be lost while each of these sets of nodes keeps its majority."""
    found = set()
    for at, names in enumerate(dict.fromkeys(sets)):
        zones = [(map.nodes[name].dc, map.nodes[name].zone) for name in names]
        found.add((_losses(names), _losses(zones), _losses([dc for dc, _ in zones])))
        yield from breath(at)
    return Survives(*(min(column) for column in zip(*found, strict=True)))


def _losses(places: Sequence[Hashable]) -> int:
    counts = sorted(Counter(places).values(), reverse=True)
    return sum(2 * sum(counts[: at + 1]) < len(places) for at in range(len(counts)))
