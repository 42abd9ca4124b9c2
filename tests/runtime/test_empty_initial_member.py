"""What a founder with an empty directory begins, by what it has heard.  There is no network."""

import asyncio
import dataclasses
import re
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from ringleader.limits import CELL_GROUP
from ringleader.node.node import Node
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.config.parse import parse_config
from ringleader.runtime.datadir import disks, identity, permit, prior_cluster
from ringleader.runtime.datadir.level import OLDEST
from ringleader.runtime.membership.map import bootstrap, map_file
from ringleader.runtime.membership.map.cluster_map import ClusterMap
from ringleader.runtime.membership.map.effective import config_at_start


def file(count: int, replicas: int = 1, **more: object) -> ClusterConfig:
    nodes = [{"name": f"n{n}", "host": f"127.0.0.{n}"} for n in range(1, count + 1)]
    return parse_config({"name": "c", "shards": count, "replicas": replicas, "nodes": nodes} | more)


def map_of(config: ClusterConfig, disk: bytes, epoch: int) -> ClusterMap:
    return replace(
        bootstrap.completed(bootstrap.initial_map(config), {"n1": disk}, b"key", OLDEST),
        epoch=epoch,
    )


@asynccontextmanager
async def life(config: ClusterConfig, directory: Path) -> AsyncIterator[Node]:
    node = Node(config, "n1", directory, Mock())
    node.peers.tried = lambda name: True
    try:
        yield node
    finally:
        await node.agent_host.close()
        node.disk.close()


async def settle(node: Node) -> None:
    for _ in range(4):
        node.admission.step()
        node.agent_host.tick()
        await asyncio.sleep(0)
        while node.agent_host.agent.replicas._is_saving:
            await asyncio.sleep(0.01)


def test_an_installed_node_founds_its_cluster_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(prior_cluster, "LISTEN_S", 0)
    config, directory = dataclasses.replace(file(1), is_installed=True), tmp_path / "n1"

    async def test() -> None:
        permit.grant(directory)
        async with life(config, directory) as node:
            await settle(node)
            assert (node.admission.disks.state, permit.is_granted(directory)) == (
                disks.MEMBER,
                False,
            )
        shutil.rmtree(directory)
        async with life(config, directory) as node:
            await settle(node)
            assert (node.admission.disks.state, node.admission.disks.initial_disks) == (
                disks.NEW,
                (),
            )
            assert re.search("data is gone.*n1 --restore.*n1 --new", node.waiting)

    asyncio.run(test())


def test_an_installed_node_says_that_its_cluster_still_runs(tmp_path: Path) -> None:
    async def test() -> None:
        async with life(dataclasses.replace(file(1), is_installed=True), tmp_path / "n1") as node:
            node.peers.hello.on_prior_cluster("n9 saw another disk", False)
            assert re.search("n9 saw.*cluster replace.*n1 --restore.*n1 --new", node.waiting)

    asyncio.run(test())


@pytest.mark.ci
def test_an_only_replica_begins_empty_only_by_a_map_with_the_new_disk(tmp_path: Path) -> None:
    """An older map may lack replicas that have its data."""
    config = file(3)
    config.check_identity(tmp_path, "n1")
    identity.update(tmp_path, {identity.STATE: disks.LOST})

    async def test() -> None:
        async with life(config, tmp_path) as node:  # it ends before it has saved the map
            node.agent_host.agent.adopt(map_of(config, b"o" * 16, 1))
            node.admission.step()
            assert node.waiting is None
        async with life(config, tmp_path) as node:
            await settle(node)
            assert not node.registry.running
            node.agent_host.agent.adopt(map_of(config, b"o" * 16, 1))
            await settle(node)
            assert not node.registry.running
        async with life(config, tmp_path) as node:
            node.agent_host.agent.adopt(map_of(config, node.admission.disks.id, 2))
            await settle(node)
            assert list(node.registry.running) == [it.number for it in config.layout.of("n1")]
            assert identity.STATE not in identity.read(tmp_path)

    asyncio.run(test())


def make_member(config: ClusterConfig, directory: Path) -> None:
    config.check_identity(directory, "n1")
    identity.update(directory, {identity.STATE: None})


@pytest.mark.parametrize("is_known", [True, False])
def test_a_new_lock_service_has_no_replica_on_a_later_disk(tmp_path: Path, is_known: bool) -> None:
    """The disk that the last map names may have voted in it."""
    config = file(3, replicas=3, locks={})
    make_member(config, tmp_path)

    async def test() -> None:
        async with life(config, tmp_path) as node:
            old = map_of(config, node.admission.disks.id if is_known else b"o" * 16, 1)
            new = replace(old, epoch=2).with_reserved_group(config.cell.replicas)
            for each in (old, new):
                node.agent_host.agent.adopt(each)
                await settle(node)
            assert (CELL_GROUP in node.registry.running) == is_known

    asyncio.run(test())
    (tmp_path / map_file.FILE_NAME).write_bytes(b"damaged")
    assert config_at_start(config, "n1", tmp_path, refetch=True).cell == config.cell


@pytest.mark.ci
def test_a_stray_node_stops_no_cluster_that_others_have_confirmed(tmp_path: Path) -> None:
    async def stops(config: ClusterConfig, name: str, *, has_map: bool) -> bool:
        config.check_identity(tmp_path / name, "n1")
        identity.update(tmp_path / name, {identity.STATE: None})
        async with life(config, tmp_path / name) as node:
            if has_map:
                node.agent_host.agent.adopt(map_of(config, node.admission.disks.id, 1))
            node.peers.hello.on_prior_cluster("n9 saw another disk", False)
            return identity.PRIOR_CLUSTER in identity.read(tmp_path / name)

    assert asyncio.run(stops(file(1), "a", has_map=True))
    assert asyncio.run(stops(file(3), "b", has_map=False))
    assert not asyncio.run(stops(file(3), "c", has_map=True))
    assert not asyncio.run(stops(file(3, replicas=3), "d", has_map=False))


def test_a_mark_stops_neither_another_cluster_nor_a_restore(tmp_path: Path) -> None:
    born, directory = file(1).identity(), tmp_path / "n1"
    born.claim(directory, "n1")
    prior_cluster.write_marker(directory, born.cluster_id)
    assert (tmp_path / "n1.grown").read_text("utf-8") == f"{born.cluster_id.hex()}\n"
    assert "n1.grown" in prior_cluster.evidence(directory, born.cluster_id)
    assert not prior_cluster.evidence(directory, file(2).identity().cluster_id)
    born.claim_restored(directory, "n1", bytes(16), ())
    assert not prior_cluster.evidence(directory, born.cluster_id)
