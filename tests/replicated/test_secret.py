"""Without the cluster's secret nobody gets in, and the secret can be rotated."""

import asyncio
import base64
import hmac
import json
import ssl
from pathlib import Path

import msgspec
import pytest
from replicated.counter_nodes import Cluster, add, local_total, running
from runtime.counter import wait_for

from ringleader.errors import RefusedError, UnreachableError
from ringleader.replicated.settings import TlsFiles
from ringleader.runtime.config.cluster import Tls
from ringleader.runtime.config.cluster_secret import new_secret
from ringleader.runtime.datadir import identity
from ringleader.runtime.membership import joining
from ringleader.runtime.net.tls import peer_dial
from ringleader.runtime.peers import admin
from ringleader.runtime.peers.authority import CLIENTS, MEMBERS, Authority, derive_seed
from ringleader.runtime.peers.rpc import rpc_call

VECTOR = json.loads((Path(__file__).parents[1] / "vectors" / "authority.json").read_text("utf-8"))


@pytest.mark.parametrize("purpose", [MEMBERS, CLIENTS])
def test_an_authority_follows_from_the_secret_as_documented(purpose: str) -> None:
    secret, recorded = VECTOR["secret"], VECTOR["purposes"][purpose]
    key = hmac.digest(b"ringleader authority 1", base64.b32decode(secret[5:]), "sha256")
    seed = hmac.digest(key, purpose.encode() + b"\x01", "sha256")  # RFC 5869
    assert derive_seed(f" {secret}\n", purpose) == seed == bytes.fromhex(recorded["seed"])
    assert Authority(seed).certificate().decode() == recorded["certificate"]


def test_secrets_are_random() -> None:
    assert len({derive_seed(new_secret(), MEMBERS) for _ in range(50)}) == 50


def files(folder: Path, name: str, signer: Authority, trusted: Authority) -> TlsFiles:
    folder.mkdir()
    (folder / "own").write_bytes(signer.issue(name))
    (folder / "ca").write_bytes(trusted.certificate())
    return TlsFiles(ca=folder / "ca", cert=folder / "own", key=folder / "own")


def context(given: TlsFiles) -> ssl.SSLContext | None:
    return peer_dial(Tls(str(given.cert), str(given.key), str(given.ca), peers=True))


@pytest.mark.ci
def test_no_path_of_the_peer_port_is_open_without_a_members_certificate(tmp_path: Path) -> None:
    with running(tmp_path, "a") as cluster:
        a, secret = cluster.nodes["a"], cluster.common["secret"]
        cluster.wait_for_map()
        members = Authority(derive_seed(secret, MEMBERS))
        anonymous = ssl.create_default_context(cadata=members.certificate().decode())
        anonymous.check_hostname = False
        seeds = derive_seed(new_secret(), MEMBERS), derive_seed(secret, CLIENTS)
        others = [files(tmp_path / it.hex(), "b", Authority(it), members) for it in seeds]
        head, address = a.runtime.agent_host.agent.map.head, ("127.0.0.1", a.runtime.own.peer_port)
        invite = msgspec.msgpack.encode(joining.InvitationRequest("counter", "b", b"key"))
        for tls in (None, anonymous, *map(context, others)):
            for purpose in a.runtime.peers.rpc_handlers:
                key = joining.INVITE_KEY if purpose == joining.INVITE else head.key
                request = invite if purpose == joining.INVITE else b"/status"
                with pytest.raises((RefusedError, UnreachableError)):
                    asyncio.run(rpc_call(address, tls, purpose, key, request))
        with pytest.raises(RefusedError, match="secret="):
            cluster.start("b", "ba", join=True, secret=new_secret())
        assert not identity.contents(tmp_path / "b")

        of_c = context(files(tmp_path / "of c", "c", members, members))
        page = asyncio.run(rpc_call(address, of_c, admin.PAGE, head.key, b"/status"))
        assert json.loads(page)["name"] == "a"
        reply = asyncio.run(rpc_call(address, of_c, joining.INVITE, joining.INVITE_KEY, invite))
        assert "certificate must have its name" in joining.decoded(reply, joining.JoinDenied).why
        assert not a.runtime.agent_host.agent.map.invitations


@pytest.mark.ci
def test_a_member_with_another_secret_gets_no_data(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, "abc")
    try:
        a, *_ = map(cluster.start, "abc")
        assert add(a, 0) == 0
        c = cluster.start("c", secret=new_secret())
        assert add(a, 5) == 5
        wait_for(lambda: c.runtime.peers.refused["certificate"], "the refusal")
        assert not a.runtime.peers.connected("c")
        assert not local_total(c)
    finally:
        cluster.stop()


@pytest.mark.soak
def test_three_rolling_restarts_rotate_the_secret(tmp_path: Path) -> None:
    with running(tmp_path) as cluster:
        old, new, total = cluster.common["secret"], new_secret(), 0
        add(cluster.nodes["a"], 0)
        for secrets in ([old, new], [new, old], new):
            for name in "abc":
                total += 1
                node = cluster.start(name, secret=secrets)
                assert add(node, 1) == total
                peers = node.runtime.peers
                wait_for(lambda peers=peers: all(map(peers.connected, peers.names)), "all peers")
        with pytest.raises(RefusedError, match="certificate"):
            cluster.start("d", "da", join=True, secret=old)


@pytest.mark.ci
def test_members_may_have_an_authority_of_their_own(tmp_path: Path) -> None:
    own, cluster = Authority(bytes(32)), Cluster(tmp_path, "ab", secret=None)
    try:
        for name in "ab":
            cluster.start(name, tls=files(tmp_path / f"tls of {name}", name, own, own))
        assert add(cluster.nodes["b"], 2) == 2
        assert cluster.nodes["b"].runtime.contexts.peers is not None
    finally:
        cluster.stop()
