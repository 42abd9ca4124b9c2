"""Balancing, against `Layout` and against a search of all placements."""

import itertools
import random
from collections import Counter

import pytest

from ringleader import placement
from ringleader.runtime.base.scheduler import finish
from ringleader.runtime.config.layout import Layout
from ringleader.runtime.membership.map.cluster_map import NodeDescriptor, total_replicas
from ringleader.runtime.membership.planner.balance import ordered, placed, quotas

pytestmark = pytest.mark.ci


def cluster(rng, most):
    dcs, zones = rng.choice(["a", "ab", "abc"]), rng.choice(["x", "xy", "xyz"])
    nodes = [
        NodeDescriptor(
            f"n{at}", rng.choice(dcs), rng.choice(zones), weight=rng.choice([1, 1, 1, 2, 0.3, 9])
        )
        for at in range(rng.randint(1, most))
    ]
    by_dc = {dc: rng.randint(1, min(n, 3)) for dc, n in Counter(n.dc for n in nodes).items()}
    return nodes, rng.choice([by_dc, rng.randint(1, min(len(nodes), 5))])


def anywhere(rng, nodes, shards):
    names = [node.name for node in nodes] + ["gone"]
    return [rng.sample(names, rng.randint(1, min(4, len(names)))) for _ in range(shards)]


def is_spread(nodes, names, replicas):
    """No replica could go to a datacenter or zone that has two less."""
    has = [node for node in nodes if node.name in names]
    dcs, zones = Counter(n.dc for n in has), Counter((n.dc, n.zone) for n in has)
    if len(has) != total_replicas(replicas) or (isinstance(replicas, dict) and dcs != replicas):
        return False
    return not any(
        zones[a.dc, a.zone] > zones[b.dc, b.zone] + 1
        if a.dc == b.dc
        else isinstance(replicas, int) and dcs[a.dc] > dcs[b.dc] + 1
        for a in has
        for b in nodes
        if b not in has
    )


def test_any_start_ends_spread_and_at_the_quotas_and_stays():
    for seed in range(300):
        rng = random.Random(seed)
        nodes, replicas = cluster(rng, 12)
        held = anywhere(rng, nodes, rng.randint(1, 24))
        sets = finish(placed(nodes, held, replicas))
        due = quotas(nodes, len(held), replicas, Counter(itertools.chain(*held)))
        assert Counter(itertools.chain(*sets)) == Counter(due), seed
        assert all(is_spread(nodes, names, replicas) for names in sets), seed
        assert finish(placed(nodes, sets, replicas)) == sets, seed


def test_no_way_to_the_quotas_copies_less():
    for seed in range(300):
        rng = random.Random(seed)
        nodes, replicas = cluster(rng, 7)
        held = anywhere(rng, nodes, rng.randint(1, 5))
        sets = finish(placed(nodes, held, replicas))
        names = [node.name for node in nodes]
        every = itertools.combinations(names, total_replicas(replicas))
        valid = [set(each) for each in every if is_spread(nodes, each, replicas)]
        least = {tuple(sum(name in each for each in sets) for name in names): 0}
        for had in held:
            before, least = least, {}
            for (room, copies), each in itertools.product(before.items(), valid):
                rest = tuple(n - (name in each) for n, name in zip(room, names, strict=True))
                if min(rest) >= 0:
                    least[rest] = min(least.get(rest, 99), copies + len(each - set(had)))
        copied = sum(len(set(new) - set(old)) for old, new in zip(held, sets, strict=True))
        assert [copied] == list(least.values()), seed


def test_a_new_cluster_is_balanced_already_and_leads_get_as_even_as_there():
    for seed in range(150):
        rng = random.Random(seed)
        nodes, replicas = cluster(rng, 10)
        leaders = rng.choice([(), (nodes[0].dc,)])
        given = [placement.Node(n.name, n.weight, n.dc, n.zone) for n in nodes]
        layout = Layout.of_nodes(given, rng.randint(1, 24), replicas, leaders)
        held, by_name = [shard.replicas for shard in layout.shards], {n.name: n for n in nodes}
        assert finish(placed(nodes, held, replicas)) == held, seed
        assert finish(ordered(by_name, held, leaders)) == held, seed
        ours, theirs = (
            sum(n * n / by_name[name].weight for name, n in Counter(s[0] for s in sets).items())
            for sets in (finish(ordered(by_name, layout.sets(), leaders)), held)
        )
        assert abs(ours - theirs) < 1e-6, seed
