"""Damaged requests of visitors that have a key, and damaged answers to a newcomer."""

import contextlib
import random
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.msgpack import encode
from msgspec.structs import replace

from ringleader.errors import FormatError, RefusedError
from ringleader.runtime.base.scheduler import finish
from ringleader.runtime.config.cluster import Tls
from ringleader.runtime.config.parse import parse_config
from ringleader.runtime.datadir.level import OLDEST
from ringleader.runtime.datadir.replica_ids import REPLICA_ID_MAX
from ringleader.runtime.membership import joining
from ringleader.runtime.membership.admin_server import AdminServer
from ringleader.runtime.membership.joining import (
    JoinAccepted,
    JoinApplication,
    JoinDenied,
    JoinTerms,
)
from ringleader.runtime.membership.map import bootstrap, cluster_map
from ringleader.runtime.membership.map.effective import effective
from ringleader.runtime.membership.planner import decide, goal
from ringleader.runtime.membership.planner.requests import Add, AdminRequest
from ringleader.runtime.peers import admin

CONFIG = parse_config(
    {"name": "c", "shards": 2, "replicas": 1, "nodes": [{"name": "n1", "host": "127.0.0.1"}]}
)
PORTS = {"port": 1, "peer_port": 2, "http_port": 3}


def granted(map: cluster_map.ClusterMap, request: AdminRequest) -> cluster_map.ClusterMap:
    return finish(decide.decide(map, request, goal.Observations(0, {}, {}))).map


MAP = granted(
    replace(bootstrap.completed(bootstrap.initial_map(CONFIG), {}, b"key", OLDEST), epoch=1),
    Add("n2", b"secret"),
)


def damaged(data: bytes) -> Iterator[bytes]:
    chance = random.Random(1)
    for _ in range(600):
        at = chance.randrange(len(data))
        yield data[:at] + chance.randbytes(1) + chance.choice([b"", data[at:], data[at + 1 :]])
    yield b"\x81\xa1x" + b"\x91" * 100_000
    yield b"\x81\xa5ports\xdf\xff\xff\xff\xff"


def test_a_cluster_that_has_not_chosen_to_talk_in_the_clear_admits_no_remote_node() -> None:
    peers, agent, call = Mock(disks=None), Mock(), Mock(key=b"secret", names=None)
    peers.name, peers.rpc_handlers = "n1", {}
    AdminServer(peers, agent, None, bytes, Mock(), Mock(), Mock(), Mock()).use(MAP, CONFIG)
    application = JoinApplication(bytes(32), "192.0.2.1", PORTS, OLDEST)
    peers.rpc_handlers["join"].serve(call, encode(application))
    assert b"tls.peers: is missing" in call.reply.call_args.args[0]
    assert not agent.submit.called


@pytest.mark.parametrize(
    ("purpose", "whole"),
    [
        ("join", JoinApplication(bytes(32), "127.0.0.2", PORTS, OLDEST)),
        ("map", {"epoch": 1, "name": "n3", "map": cluster_map.encode(MAP)}),
    ],
)
def test_a_request_is_refused_or_gives_a_map_that_nodes_can_use(
    purpose: str, whole: object
) -> None:
    peers, agent, found = Mock(connected=lambda name: False), Mock(), []
    peers.name, peers.disks = "n1", None
    agent.adopt = found.append
    agent.submit = lambda request, done: found.append(granted(MAP, request))
    AdminServer(peers, agent, None, bytes, Mock(), Mock(), Mock(), Mock()).use(MAP, CONFIG)
    for request in damaged(encode(whole)):
        with contextlib.suppress(FormatError, decide.AdminRequestRefused):
            peers.rpc_handlers[purpose].serve(Mock(key=b"secret", names=None), request)
    assert 0 < len(found) < 600
    for map in found:
        effective(CONFIG, cluster_map.decode(cluster_map.encode(map)))


@pytest.mark.parametrize(
    "whole", [JoinTerms("n2", "h", PORTS, False), JoinAccepted(b"m", b"s"), JoinDenied("")]
)
def test_an_answer_raises_nothing_but_format_errors(whole: object) -> None:
    for answer in damaged(encode(whole)):
        with contextlib.suppress(FormatError):
            assert type(joining.decoded(answer, type(whole))) is type(whole)


def test_a_damaged_key_file_is_refused(tmp_path: Path) -> None:
    admin.write_key(tmp_path, b"key", [("127.0.0.1", 1)], Tls())
    file = tmp_path / admin.FILE_NAME
    for text in damaged(file.read_bytes()):
        file.write_bytes(text)
        with contextlib.suppress(RefusedError):
            assert admin._read(file).nodes


def test_no_map_has_a_replica_id_that_does_not_fit_on_the_wire() -> None:
    group = replace(
        MAP.groups[0], replicas=(cluster_map.ReplicaDescriptor("n1", REPLICA_ID_MAX + 1),)
    )
    with pytest.raises(FormatError, match=f"<= {REPLICA_ID_MAX}"):
        cluster_map.decode(cluster_map.encode(MAP.with_groups(group)))
