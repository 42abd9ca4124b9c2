"""The admin key changes on request and with each removal, and former keys stop working."""

from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from msgspec.msgpack import decode, encode
from msgspec.structs import replace
from runtime.membership.agents import World

from ringleader.errors import FormatError, RefusedError
from ringleader.runtime.config.cluster import Tls
from ringleader.runtime.config.parse import parse_config
from ringleader.runtime.datadir.level import OLDEST
from ringleader.runtime.membership.admin_server import AdminServer
from ringleader.runtime.membership.map import bootstrap, cluster_map
from ringleader.runtime.membership.moves.gossip import MapGossip
from ringleader.runtime.membership.moves.messages import FetchMap
from ringleader.runtime.membership.planner import admin_key
from ringleader.runtime.membership.planner.requests import (
    Add,
    AdminEnvelope,
    AdminReply,
    Pause,
    Remove,
    RotateKey,
)
from ringleader.runtime.peers import admin

FIRST, SECOND = b"1" * 32, b"2" * 32
CONFIG = parse_config(
    {"name": "c", "shards": 1, "replicas": 1, "nodes": [{"name": "n1", "host": "127.0.0.1"}]}
)
BEFORE = replace(
    bootstrap.completed(bootstrap.initial_map(CONFIG), {}, FIRST, OLDEST), epoch=1
).with_nodes(
    cluster_map.NodeDescriptor("n2", disk="02"), cluster_map.NodeDescriptor("gone", disk="03")
)
AFTER = admin_key.after_removals(
    BEFORE,
    replace(
        BEFORE,
        epoch=2,
        nodes={name: BEFORE.nodes[name] for name in ("n1", "n2")},
        removed={"gone": "03"},
        invitations={"n3": cluster_map.Invitation(cluster_map.NodeDescriptor("n3"), b"invited", 1)},
    ),
    lambda: SECOND,
)


def new_world() -> World:
    world = World("raft", "a", shards=1)
    world.run(1)
    return world


def join_and_remove(world: World, name: str) -> None:
    world.join(name)
    world.submit(Remove(name))
    world.until(lambda: name in world.map.removed)


def test_a_rotation_may_be_repeated_and_ends_open_invitations() -> None:
    world = new_world()
    world.submit(Add("b", b"secret"))
    assert "invite b again" in world.submit(RotateKey(SECOND)).notes[0]
    assert not world.submit(RotateKey(SECOND)).changes
    assert (world.map.head.key, world.map.head.rotations, world.map.invitations) == (SECOND, 1, {})
    assert world.ask(RotateKey(b"short")).outcome == "refused"


def test_each_removal_changes_the_key() -> None:
    world, seen = new_world(), set()
    for name in "bc":
        seen.add(world.map.head.key)
        join_and_remove(world, name)
        assert world.map.head.key not in seen
    world.run(3)
    assert world.map.head.rotations == 2


def test_a_key_that_a_node_knew_before_it_could_change_is_replaced() -> None:
    old = replace(BEFORE, removed={"gone": ""})
    assert admin_key.after_removals(old, old, lambda: SECOND).head.key == SECOND


def opened(map: cluster_map.ClusterMap, name: str = "n1", disk: str = "01") -> tuple[Any, Any]:
    """Return the peers and the agent of a node that uses these maps in turn."""
    peers, agent = Mock(connected=lambda name: False), Mock()
    peers.name, peers.disks.id = name, bytes.fromhex(disk)
    server = AdminServer(peers, agent, None, bytes, Mock(), Mock(), Mock(), Mock())
    server.use(BEFORE, CONFIG)
    server.use(map, CONFIG)
    return peers, agent


def test_a_former_key_changes_nothing_through_a_node_whose_map_is_behind() -> None:
    world, answers = new_world(), []
    world.submit(RotateKey(SECOND))
    for map, key in ((BEFORE, FIRST), (AFTER, FIRST), (AFTER, SECOND)):
        peers, agent = opened(map)
        request = encode(AdminEnvelope(Pause(), rotations=1))
        peers.rpc_handlers["admin"].serve(Mock(key=key, names=None), request)
        world.up["a"].agent.admin(agent.admin.call_args[0][0], answers.append)
        world.run(1)
        assert world.map.policy.paused == (key == SECOND)
    assert [decode(each, type=AdminReply).outcome for each in answers] == ["later", "later", "done"]


def test_a_former_key_only_gets_the_status_and_only_for_a_while() -> None:
    peers, agent = opened(AFTER)
    assert peers.rpc_handlers["admin"].keys == [SECOND]
    watch = peers.rpc_handlers[admin.WATCH]
    watch.serve(Mock(key=FIRST, names=None), encode(AdminEnvelope(Pause())))
    assert decode(agent.admin.call_args[0][0], type=AdminEnvelope).request is None
    assert watch.keys == [FIRST, SECOND]
    _, expire, *arguments = peers.loop.call_later.call_args[0]
    expire(*arguments)
    assert watch.keys == [SECOND]


def swap(peers: Any, names: set[str] | None = None, **fields: Any) -> bytes:
    call = Mock(names=names)
    peers.rpc_handlers["map"].serve(call, encode(fields))
    return decode(call.reply.call_args[0][0])["map"]


@pytest.mark.parametrize(
    ("sender", "is_member"),
    [
        ({"name": "n2", "disk": "02"}, True),
        ({"name": "n2", "disk": "09"}, False),  # an earlier node of that name
        ({"name": "gone", "disk": "03"}, False),
        ({"name": "n2", "disk": "02", "names": {"gone"}}, False),
        ({}, False),
    ],
)
def test_only_a_member_is_sent_the_secrets(sender: dict[str, Any], is_member: bool) -> None:
    sent = swap(opened(AFTER)[0], epoch=1, **sender)
    assert cluster_map.decode(sent).removed == AFTER.removed
    assert (SECOND in sent, b"invited" in sent) == (is_member, is_member)


def test_a_certificate_gets_only_the_map_of_its_own_name() -> None:
    with pytest.raises(FormatError, match="not for 'n2'"):
        swap(opened(AFTER)[0], {"client"}, epoch=1, name="n2", disk="02")


@pytest.mark.parametrize(
    ("sender", "is_taken"),
    [({"name": "new", "disk": "04"}, True), ({"name": "gone", "disk": "03"}, False), ({}, False)],
)
def test_the_map_of_a_removed_node_is_ignored(sender: dict[str, str], is_taken: bool) -> None:
    peers, agent = opened(AFTER)
    swap(peers, epoch=9, map=cluster_map.encode(replace(AFTER, epoch=9)), **sender)
    assert agent.adopt.called == is_taken


def test_a_map_without_its_secrets_reaches_no_member() -> None:
    shown = admin_key.without_secrets(AFTER)
    for name, disk in (("n2", "02"), ("gone", "03")):
        peers, agent = opened(BEFORE, name, disk)
        swap(peers, epoch=2, map=cluster_map.encode(shown), name="n1", disk="01")
        assert agent.adopt.called == (name == "gone")
    send = Mock()
    MapGossip(shown, send, Mock()).send_update("n2", FetchMap(1))
    assert not send.called


def test_a_command_waits_for_its_node_to_write_the_new_key(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def rpc_call(address: Any, context: Any, purpose: str, key: bytes, *more: Any) -> bytes:
        if key != SECOND:
            raise RefusedError("out of date")
        return b"done"

    monkeypatch.setattr(admin, "rpc_call", rpc_call)
    monkeypatch.setattr(admin.time, "sleep", lambda _: admin.replace_key(tmp_path, SECOND))
    admin.write_key(tmp_path, FIRST, [("127.0.0.1", 1)], Tls())
    with pytest.raises(RefusedError, match="out of date"):
        admin.ask(tmp_path, b"")  # nobody rewrites a copy
    assert admin.ask(tmp_path, b"", new_key=SECOND) == b"done"
    (tmp_path / "identity.json").touch()
    assert admin.ask(tmp_path, b"") == b"done"


def test_the_stored_form_of_a_rotated_key_never_changes() -> None:
    stored = b"\x01\x84\xa4name\xa1c\xa9admin_key\xc4\x011\xabrotated_key\xc4\x012\xa9rotations\x03"
    head = cluster_map.decoded_as(stored, cluster_map.MapHeader)
    assert (head.admin_key, head.key, cluster_map.encode(head)) == (b"1", b"2", stored)
