"""Members inside a program: starting, stopping, joining, replacing, removing and refetching."""

import asyncio
import errno
import gc
import logging
import shutil
import signal
import socket
import sys
import threading
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
import structlog
from replicated.counter_nodes import Cluster, add, execute, local_total, node_of, running
from runtime.counter import wait_for
from support.ports import free_ports

from ringleader.errors import IdentityError, MisuseError, RefusedError, SettingError, StorageError
from ringleader.replicated.embedded import EmbeddedNode
from ringleader.runtime.membership import standalone
from ringleader.runtime.monitor.collect import fetch
from ringleader.runtime.start import listen

pytestmark = pytest.mark.soak

BOTH = ["raft", "paxos"]


def process_state() -> tuple[object, ...]:
    loggers = [logging.getLogger(), logging.getLogger("ringleader.replicated")]
    return (
        [signal.getsignal(number) for number in signal.valid_signals()],
        [(each.level, [*each.handlers], each.propagate) for each in loggers],
        (structlog.is_configured(), structlog.get_config()),
        (gc.isenabled(), gc.get_threshold(), gc.get_freeze_count() > 0, [*gc.callbacks]),
    )


def leader_of(cluster: Cluster) -> EmbeddedNode:
    def find() -> EmbeddedNode | None:
        live = (node for node in cluster.nodes.values() if not node.ended.done())
        return next((it for it in live if any(each.leads for each in it.runtime.shards)), None)

    return wait_for(find, "a leader")


@pytest.mark.ci
@pytest.mark.daily("False")
@pytest.mark.parametrize("has_uvloop", [True, False])
def test_a_temporary_member_leaves_nothing_behind(
    has_uvloop: bool, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    if not has_uvloop:
        monkeypatch.setitem(sys.modules, "uvloop", None)
    before, threads, node = process_state(), set(threading.enumerate()), node_of()
    node.start()
    assert type(node.loop).__module__.startswith("uvloop") == has_uvloop
    assert add(node, 5) == 5
    assert process_state() == before
    assert not node.wait(0)
    with pytest.raises(MisuseError, match="cannot wait for itself"):
        node.call(node.stop)
    node.stop()
    node.stop()
    assert node.wait()
    assert not node.directory.exists()
    assert set(threading.enumerate()) <= threads
    assert not [it.message for it in caplog.records if it.levelno >= logging.WARNING]
    with pytest.raises(MisuseError, match="does not run"):
        node.call(int)
    with pytest.raises(MisuseError, match="started before"):
        node.start()


@pytest.mark.daily("raft")
@pytest.mark.parametrize("consensus", BOTH)
def test_three_members_hand_over_and_restart(
    tmp_path: Path,
    consensus: str,
    caplog: pytest.LogCaptureFixture,
    capfd: pytest.CaptureFixture[str],
) -> None:
    caplog.set_level(logging.INFO, "ringleader.replicated")
    before = process_state()
    with running(tmp_path, consensus=consensus) as cluster:
        assert [add(node, 1) for node in cluster.nodes.values()] == [1, 2, 3]
        cluster.wait_for_map()
        with pytest.raises(StorageError, match="is using this directory"):
            cluster.make("a").start()
        old = leader_of(cluster)
        old.stop()
        assert not old.runtime.shards[0].leads, "it stopped without handing over"
        assert add(leader_of(cluster), 1) == 4
        cluster.stop()
        for name in "cba":
            cluster.start(name, "bca")
        assert execute(cluster.nodes["a"], b"VALUE") == 4
        assert process_state() == before
    assert {it.name for it in caplog.records} == {"ringleader.replicated"}
    assert any(it.startswith("a: connected, peer: b") for it in caplog.messages)
    assert capfd.readouterr() == ("", "")
    files = [path for name in "abc" for path in (tmp_path / name).rglob("*")]
    assert not [path for path in files if path.stat().st_mode & 0o077]
    secret = cluster.common["secret"].encode()
    assert not [path for path in files if path.is_file() and secret in path.read_bytes()]


@pytest.mark.ci
@pytest.mark.parametrize("host", ["[::1]", "localhost"])
def test_addresses_may_be_names_or_ipv6(tmp_path: Path, host: str) -> None:
    if host == "[::1]":
        try:
            socket.create_server(("::1", 0), family=socket.AF_INET6).close()
        except OSError:
            pytest.skip("this machine has no IPv6")
    cluster = Cluster(tmp_path, "ab")
    cluster.addresses = {n: it.replace("127.0.0.1", host) for n, it in cluster.addresses.items()}
    try:
        cluster.start("a")
        assert add(cluster.start("b"), 2) == 2
    finally:
        cluster.stop()


@pytest.mark.daily
def test_a_port_in_use_is_reported_by_start(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    node = node_of(me="a", members={"a": f"127.0.0.1:{port}"}, directory=tmp_path)
    with socket.create_server(("127.0.0.1", port)), pytest.raises(OSError, match="at its address"):
        node.start()
    assert node.ended.done()


@pytest.mark.daily
@pytest.mark.parametrize(
    ("error", "suggests_bind"),
    [
        (OSError(errno.EADDRNOTAVAIL, "Cannot assign requested address"), True),
        (OSError(errno.EADDRINUSE, "Address already in use"), False),
    ],
)
def test_an_address_of_another_machine_suggests_bind(error: OSError, suggests_bind: bool) -> None:
    own = Mock(bind="", binding={})
    with pytest.raises(OSError, match="cannot listen") as raised:
        asyncio.run(listen(own, "peer_port", AsyncMock(side_effect=error)()))
    assert ("set bind to" in str(raised.value)) == suggests_bind


@pytest.mark.soak("paxos")
@pytest.mark.ci("raft")
@pytest.mark.parametrize("consensus", BOTH)
def test_members_join_replace_and_leave_and_the_programs_still_start(
    tmp_path: Path, consensus: str
) -> None:
    with running(tmp_path, consensus=consensus) as cluster:
        a, b, c = cluster.nodes.values()
        assert add(a, 7) == 7
        with pytest.raises(RefusedError, match="c cannot be removed"):
            a.remove("c")
        d = cluster.start("d", "da", join=True, replaces="c")
        assert c.wait(60)
        wait_for(lambda: local_total(d) == 7, "the data on the new member")
        e = cluster.start("e", "ed", join=True)
        b.remove("b")
        assert b.wait(60)
        cluster.stop()
        with pytest.raises(IdentityError, match=r"c was removed.*join=True"):
            cluster.start("c")
        a = cluster.start("a")
        cluster.start("d", "da", join=True, replaces="c")
        assert add(a, 1) == 8
        e = cluster.start("e", "ade")
        cluster.start("a", "ade")
        assert add(e, 1) == 9
        assert sorted(e.runtime.config.layout.shards[0].replicas) == ["a", "d", "e"]
        shutil.rmtree(tmp_path / "c")
        with pytest.raises(RefusedError, match="c was removed"):
            cluster.start("c", "ce", join=True)
        cluster.nodes["d"].stop()
        with pytest.raises(SettingError, match="the cluster knows d at"):
            cluster.make("d", members={"d": cluster.addresses["b"]}).start()
        shutil.rmtree(tmp_path / "d")
        with pytest.raises(RefusedError, match='under a new name, with replaces="d"'):
            cluster.start("d", "de", join=True)


def test_one_member_grows_to_three_replicas(tmp_path: Path) -> None:
    with running(tmp_path, "a") as cluster:
        assert add(cluster.nodes["a"], 3) == 3
        b, c = (cluster.start(name, f"{name}a", join=True) for name in "bc")
        wait_for(lambda: len(b.runtime.config.layout.shards[0].replicas) == 3, "three replicas")
        cluster.nodes["a"].stop()
        assert add(c, 1) == 4
        cluster.stop()
        (http_port,) = free_ports(1)
        b = cluster.start("b", "ba", join=True, http_port=http_port)
        a = cluster.start("a")
        assert add(a, 1) == 5
        assert asyncio.run(fetch("127.0.0.1", http_port, "/live"))[0] == 200
        c = cluster.start("c", "ca", join=True, refetch="a label")
        wait_for(lambda: not c.runtime.waiting and local_total(c) == 5, "the refetch")
        wait_for(lambda: c.runtime.config.node("b").http_port == http_port, "the port in the map")
        assert cluster.start("b", "ba", join=True).runtime.own.http_port == 0


def test_a_join_continues_after_a_crash(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with running(tmp_path, "a") as cluster:
        add(cluster.nodes["a"], 3)
        with monkeypatch.context() as patch:
            patch.setattr(standalone, "write_directory", Mock(side_effect=OSError("no power")))
            with pytest.raises(OSError, match="no power"):
                cluster.start("b", "ba", join=True)
        b = cluster.start("b", "ba", join=True)
        wait_for(lambda: local_total(b) == 3, "the data on the new member")


@pytest.mark.ci("raft")
@pytest.mark.parametrize("consensus", BOTH)
def test_a_lost_disk_is_fetched_again_and_each_label_refetches_once(
    tmp_path: Path, consensus: str, caplog: pytest.LogCaptureFixture
) -> None:
    with running(tmp_path, consensus=consensus) as cluster:
        add(cluster.nodes["a"], 115)
        cluster.wait_for_map()
        cluster.nodes["c"].stop()
        shutil.rmtree(tmp_path / "c")
        c = cluster.start("c")
        wait_for(lambda: c.runtime.admission.refetch.incarnation == 1, "the refetch")
        wait_for(lambda: not c.runtime.waiting and local_total(c) == 115, "its end")
        assert "lost its data" in caplog.text
        assert "--" not in caplog.text
        add(c, 1)
        for label, count in (("first", 2), ("first", 2), ("second", 3), ("first", 3)):
            assert cluster.start("c", refetch=label).runtime.admission.refetch.incarnation == count
