"""The router's tables when databases and splits interleave."""

from types import SimpleNamespace

from ringleader.runtime.config.slots import SLOTS
from ringleader.runtime.groups.routing import Origin
from ringleader.runtime.routing.splits import SplitRouting
from ringleader.services.store.redis.replication_waits import ReplicationWaits


def table(*numbers):
    return [number for number in numbers for _ in range(SLOTS // len(numbers))]


def replicas(count):
    return [SimpleNamespace(generation=-1, drain=lambda: True) for _ in range(count)]


def test_a_database_is_routed_only_once_it_is_open():
    local = replicas(2)
    routes = SplitRouting(table(0), 1, local)
    assert routes.begin(table(0), [0, 0], []) == {1}
    assert (routes.generation_of(1), local[1].generation) == (-1, -1)
    assert routes.begin(table(0), [0, 0], [1]) == set()
    assert (routes.generation_of(1), local[1].generation) == (0, 0)
    assert (routes.slot_shards, routes.draining) == ([0], set())


def test_a_database_opens_while_a_shard_drains():
    local = replicas(4)
    routes = SplitRouting(table(0), 1, local)
    routes.begin(table(0, 1), [1, 1], [])
    assert routes.begin(table(0, 1), [1, 1, 0, 0], [2]) == {3}
    assert [routes.generation_of(number) for number in range(4)] == [-1, -1, 0, -1]
    assert routes.switch() == {0: [0, 1]}
    assert routes.generations == [each.generation for each in local] == [1, 1, 0, -1]


def test_children_are_counted_among_the_shards_of_database_0():
    routes = SplitRouting(table(0), 1, replicas(6))
    routes.begin(table(0, 3), [1, 0, 0, 1], [1, 2])
    assert routes.switch() == {0: [0, 3]}
    routes.begin(table(0, 5, 3, 3), [2, 0, 0, 1, 0, 2], [1, 2, 4])
    assert routes.switch() == {0: [0, 5]}
    assert routes.slot_shards == [0, 3, 5]
    assert routes.children(0, 1) == [0, 5, 3]
    assert routes.children(0, 2) == [0, 5]
    assert routes.children(3, 2) == [3]


def test_wait_counts_only_the_databases_that_a_connection_has_selected():
    leader = SimpleNamespace(number=0, leads=True, commit_index=7)
    leader.match_indexes = lambda: {"b": 7, "c": 7}
    router = SimpleNamespace(nodes_of_shard=["abc", "b", "bcdef"], shard_of_database={1: 1, 2: 2})
    router.local_replicas = [leader, None, None]
    waits = ReplicationWaits(router)

    def followers(*selected, pending=()):
        origin = Origin(1.0)
        origin.databases = sum(1 << number for number in selected)
        origin.pending = dict.fromkeys(pending, 1)
        return waits.execute(origin, 2, 0, None)

    assert [followers(), followers(1), followers(2)] == [1, 0, 1]
    assert [followers(*each, pending=[0]) for each in ([], [1], [2])] == [2, 0, 2]


def test_a_restart_from_a_stored_map_finds_no_new_children():
    routes = SplitRouting(table(0, 2), 3, replicas(3))
    assert routes.generation_of(1) == -1
    routes.begin(table(0, 2), [1, 0, 1], [1])
    assert routes.switch() == {0: [0], 2: [2]}
    assert routes.generations == [1, 0, 1]
