"""The first map, the settings that follow from a map, and the file that keeps it."""

import dataclasses
import random
import shutil
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from msgspec.structs import replace
from runtime.membership.agents import disk_of

from ringleader.errors import IdentityError
from ringleader.limits import CELL_GROUP
from ringleader.runtime import founding
from ringleader.runtime.admission import VoterAdmission
from ringleader.runtime.base.scheduler import finish
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.config.parse import parse_config
from ringleader.runtime.datadir import identity
from ringleader.runtime.datadir.about import About
from ringleader.runtime.host import SYSTEM
from ringleader.runtime.membership.map import bootstrap, map_file
from ringleader.runtime.membership.map.cluster_map import ClusterMap
from ringleader.runtime.membership.map.effective import config_at_start, effective, ignored_settings
from ringleader.runtime.membership.map.interfaces import AgentState, LocalReplica
from ringleader.runtime.membership.planner import decide, goal
from ringleader.runtime.membership.planner.requests import (
    Add,
    AdminRequest,
    Describe,
    Join,
    SetNode,
    SetPolicy,
)
from ringleader.runtime.service_set import ServiceSet
from ringleader.services.locks.hosting.service import LockService
from ringleader.services.store.service import StoreService

STORED = Path(__file__).parents[2] / "vectors" / "map-1.json"
HELD = {0: LocalReplica(0, ("n1", "n2", "n3")), 1: LocalReplica(7, is_discarded=True)}


def file(count: int = 3, port: int = 7000, **more: Any) -> ClusterConfig:
    nodes = [
        {"name": f"n{n}", "dc": "eu", "host": f"127.0.0.{n}", "port": port + n}
        for n in range(1, count + 1)
    ]
    return parse_config(
        {"name": "c", "shards": 6, "replicas": min(3, count), "nodes": nodes} | more
    )


def founded(config: ClusterConfig, *then: AdminRequest) -> ClusterMap:
    map = replace(
        bootstrap.completed(bootstrap.initial_map(config), {"n1": bytes(range(16))}, b"key", 4),
        epoch=1,
    )
    for request in then:
        map = finish(decide.decide(map, request, goal.Observations(0, {}, {}))).map
    return map


@pytest.mark.parametrize(("count", "voters"), [(1, 1), (2, 2), (3, 3), (4, 3), (9, 5)])
def test_the_first_map_changes_nothing(count: int, voters: int) -> None:
    config = file(count)
    now = effective(config, founded(config))
    assert (now.nodes, now.layout, now.identity()) == (
        config.nodes,
        config.layout,
        config.identity(),
    )
    assert not list(ignored_settings(config, founded(config)))
    assert len(bootstrap.initial_members(config.identity())) == voters


def test_an_address_follows_the_file_until_it_is_set() -> None:
    map = founded(
        file(),
        SetNode("n1", port=9001),
        Describe("n1", disk_of("n1"), 4, {"port": 8001}),
        Describe("n2", disk_of("n2"), 4, {"port": 8002}),
    )
    edited = file(port=8000)
    assert [node.port for node in effective(edited, map).nodes] == [9001, 8002, 8003]
    alone = dataclasses.replace(edited, is_local=True)
    assert [node.port for node in effective(alone, map).nodes] == [9001, 8002, 7003]
    (said,) = ignored_settings(edited, map)
    assert "has 9001; to change that, run" in said
    assert "`ringleader cluster set n1 port=8001`; to keep it, write it here too" in said


def test_no_warning_advises_an_edit_of_a_weight() -> None:
    (said,) = ignored_settings(file(), founded(file(), SetNode("n1", weight=2)))
    assert said.startswith("weight of n1: the cluster map has 2")
    assert "write it here" not in said


@pytest.mark.parametrize(
    ("edited", "words"),
    [
        (file(4, locks={}), "cluster add n4"),
        (file(2, locks={}), "cluster remove n3"),
        (file(leaders=["eu"], locks={}), "cluster set leaders eu"),
        (file(locks={"replicas": 1}), "cluster set lock-replicas 1"),
        (file(), "add [locks]"),
    ],
)
def test_no_edit_is_ignored_silently(edited: ClusterConfig, words: str) -> None:
    (said,) = ignored_settings(edited, founded(file(), Describe("n1", disk_of("n1"), 4, cell=())))
    assert words in said


def test_a_file_with_one_replica_cannot_notice_a_lost_disk() -> None:
    (said,) = ignored_settings(file(replicas=1), founded(file(replicas=1), SetPolicy(replicas=3)))
    assert "serve --dir" in said


def test_there_is_one_cell() -> None:
    map = founded(
        file(),
        Describe("n2", disk_of("n2"), 4, cell=("n2",)),
        Describe("n1", disk_of("n1"), 4, cell=()),
    )
    assert map.groups[CELL_GROUP].nodes == map.head.cell_initial_members == ("n2",)


def admission_of(config: ClusterConfig, directory: Path) -> VoterAdmission:
    services = ServiceSet([StoreService(), LockService()])
    options = {"refetch": False, "is_new": False, "host": SYSTEM}
    return VoterAdmission(config, "n1", directory, Mock(), services, **options)


def test_a_cell_that_began_without_the_map_is_added_where_it_runs(tmp_path: Path) -> None:
    config = file(locks={})
    config.check_identity(tmp_path, "n1")
    assert config_at_start(config, "n1", tmp_path).cell is None
    identity.update(tmp_path, {identity.CELL: ["n2"]})
    assert config_at_start(config, "n1", tmp_path).cell.replicas == ("n2",)
    map_file.write(tmp_path, AgentState(founded(config)))
    assert founding.proposed_cell(admission_of(config, tmp_path), {"n2": None}) == ("n2",)


@pytest.mark.parametrize(
    ("peer", "words"),
    [
        (None, "down or have no data: n2"),
        (About(cell=b"x", state="refetching"), "down or have no data: n2"),
        (About(), "add [locks] to the cluster file of n2"),
        (About(cell=b"x", has_cell=True), "being added"),
    ],
)
def test_a_cell_is_added_once_all_nodes_can_start_it(
    tmp_path: Path, peer: About | None, words: str
) -> None:
    admission, ready = admission_of(config := file(locks={}), tmp_path), About(cell=b"x")
    assert words in founding.cell_delay(admission, {"n2": peer, "n3": ready})
    assert founding.proposed_cell(admission, {"n2": peer, "n3": ready}) is None
    assert founding.proposed_cell(admission, {"n2": ready, "n3": ready}) == config.cell.replicas


def test_a_removed_node_stays_out_when_its_name_is_used_again(tmp_path: Path) -> None:
    config, new, old = file(4), b"n" * 16, b"o" * 16
    joins = Add("n4", b"secret"), Join("n4", b"secret", new.hex(), "127.0.0.9", 1, 2, 3)
    with pytest.raises(decide.AdminRequestRefused, match="another machine"):
        founded(file(), *joins, Describe("n4", old.hex(), 4))
    map = founded(file(), *joins)
    config.check_identity(tmp_path / "n4", "n4")
    map_file.write(tmp_path / "n4", AgentState(map))
    with pytest.raises(IdentityError, match="n4 was removed"):
        config_at_start(config, "n4", tmp_path / "n4")
    peer = admission_of(config, tmp_path / "n1")
    peer.disks.admit({})
    peer.use(map, effective(config, map))
    peer.disks.on_report = Mock()
    peer.disks.use_map({"n4": new})
    assert "another disk" in peer.disks.record_hello("n4", About(disk=old, refetched=True))
    assert not peer.disks.record_hello("n4", About(disk=new))


def test_the_stored_file_opens(tmp_path: Path) -> None:
    shutil.copy(STORED, tmp_path / map_file.FILE_NAME)
    assert map_file.read(tmp_path) == AgentState(founded(file()), HELD)


def test_the_stored_file_of_level_5_opens(tmp_path: Path) -> None:
    shutil.copy(STORED.with_name("map-1-level-5.json"), tmp_path / map_file.FILE_NAME)
    head = map_file.read(tmp_path).map.head
    assert (head.level, head.admin_key, head.rotated_key, head.rotations) == (5, b"key", b"new", 2)


def test_all_damage_is_noticed(tmp_path: Path) -> None:
    chance, whole = random.Random(1), STORED.read_bytes().strip()
    for _ in range(300):
        at = chance.randrange(len(whole))
        rest = bytes([whole[at] ^ chance.randrange(1, 256)]) + whole[at + 1 :]
        (tmp_path / map_file.FILE_NAME).write_bytes(whole[:at] + chance.choice([b"", rest]))
        with pytest.raises(IdentityError, match=r"damaged.*--refetch"):
            map_file.read(tmp_path)


def test_a_node_does_not_start_without_its_replica_ids_or_its_place(tmp_path: Path) -> None:
    config = file(4)
    config.check_identity(tmp_path, "n4")
    assert config_at_start(config, "n4", tmp_path).epoch == 0
    identity.update(tmp_path, {identity.MAPPED: True})
    with pytest.raises(IdentityError, match=r"map\.json: missing"):
        config_at_start(config, "n4", tmp_path)
    assert config_at_start(config, "n4", tmp_path, refetch=True).epoch == 0
    map_file.write(tmp_path, AgentState(founded(file())))
    with pytest.raises(IdentityError, match="n4 was removed"):
        config_at_start(config, "n4", tmp_path, refetch=True)
    with pytest.raises(IdentityError, match=r"shards was 6.*`split`$"):
        config_at_start(file(4, shards=12), "n4", tmp_path)
