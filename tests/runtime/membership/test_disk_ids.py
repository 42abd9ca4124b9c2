"""What a node says of itself is checked before it enters the map."""

from unittest.mock import MagicMock

import pytest
from msgspec.structs import replace
from runtime.membership.agents import disk_of
from runtime.membership.test_bootstrap import file, founded

from ringleader.node.node import Node
from ringleader.runtime.datadir.about import About
from ringleader.runtime.membership.map import cluster_map
from ringleader.runtime.membership.map.changes import difference
from ringleader.runtime.membership.map.effective import effective
from ringleader.runtime.membership.map.machine import MapMachine
from ringleader.runtime.membership.planner.decide import AdminRequestRefused
from ringleader.runtime.membership.planner.requests import Add, Describe, Join

GOOD = disk_of("n1")
BAD = ["z" * 32, "abc", "ab", "AB" * 16, GOOD + "00", GOOD + "\n", " " + GOOD[1:], "\u0663" * 32]


@pytest.mark.parametrize("disk", [*BAD, ""])
def test_a_bad_disk_id_is_refused_in_a_join_and_in_a_description(disk):
    for request in (Join("n4", b"key", disk, "127.0.0.9", 1, 2, 3), Describe("n1", disk, 4)):
        with pytest.raises(AdminRequestRefused, match="invalid disk id"):
            founded(file(), Add("n4", b"key"), request)


@pytest.mark.parametrize(
    ("request_", "words"),
    [
        (Join("n4", b"key", GOOD, "127.0.0.9", 1, 2, 3, knows=2**62), "the feature level"),
        (Describe("n1", GOOD, -1), "the feature level"),
        (Describe("n1", GOOD, 4, {"port": "7000"}), "'port' cannot be"),
        (Describe("n1", GOOD, 4, {"port": 70_000}), "port: 70000 is not between"),
        (Describe("n1", GOOD, 4, {"host": 1}), "'host' cannot be"),
        (Describe("n1", GOOD, 4, {"host": "a b"}), "invalid host"),
        (Describe("n1", GOOD, 4, {"leaving": 1}), "'leaving' cannot be"),
        (Describe("n1", GOOD, 4, cell=("n1", "n1")), "listed twice"),
        (Describe("n1", GOOD, 4, cell=(), cell_replicas=10**6), "lock-replicas"),
    ],
)
def test_the_other_fields_are_checked_too(request_, words):
    with pytest.raises(AdminRequestRefused, match=words):
        founded(file(), Add("n4", b"key"), request_)


@pytest.mark.parametrize("field", ["disk", "your_disk", "initial_disks"])
def test_a_hello_with_a_disk_id_of_another_length_is_malformed(field):
    fields = {field: [b"short"] if field == "initial_disks" else b"short"}
    with pytest.raises(ValueError, match="a disk id must have 16 bytes"):
        About(**fields)


def with_disk(map, disk):
    return map.with_nodes(replace(map.nodes["n2"], disk=disk))


@pytest.mark.parametrize("disk", BAD)
@pytest.mark.parametrize("level", [4, 5])
def test_from_level_five_on_no_replica_applies_a_bad_disk_id(level, disk):
    old = founded(file())
    machine = MapMachine(old := replace(old, head=replace(old.head, level=level)))
    assert machine.execute(cluster_map.encode(difference(old, with_disk(old, disk)))) == (
        level == 4
    )


@pytest.mark.parametrize("disk", BAD)
def test_a_map_that_has_a_bad_disk_id_still_works_and_can_be_corrected(disk):
    old = with_disk(founded(file()), disk)
    machine = MapMachine(
        old := cluster_map.decode(cluster_map.encode(replace(old, head=replace(old.head, level=5))))
    )
    node = MagicMock()
    node.name = "n1"
    Node._use_map(node, old, effective(file(), old))
    assert node.peers.use.call_args.kwargs["disks"]["n2"] == b""
    drained = old.with_nodes(replace(old.nodes["n2"], drained_until_ms=1))
    assert machine.execute(cluster_map.encode(difference(old, drained)))
    assert machine.execute(
        cluster_map.encode(difference(machine.map, with_disk(machine.map, GOOD)))
    )
