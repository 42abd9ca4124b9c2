"""The arguments of `replicate` are checked before anything is changed on disk."""

import sys
from pathlib import Path
from typing import Any

import pytest
from replicated.counter_nodes import node_of

from ringleader._internal import extras
from ringleader.errors import ClusterFileError, IdentityError, MissingExtra, SettingError
from ringleader.replicated.settings import TlsFiles, resolve
from ringleader.runtime.config.cluster_secret import new_secret
from ringleader.runtime.config.names import is_loopback
from ringleader.runtime.datadir.identity import Identity

SECRET = new_secret()
MEMBERS = {"a": "127.0.0.1:7000", "b": "127.0.0.1:7001", "c": "[::1]:7000"}
FILE = """
name = "shop"
consensus = "paxos"
shards = 2
replicas = 2
nodes = [
    { name = "a", host = "127.0.0.1", peer_port = 7000, http_port = 7010 },
    { name = "b", host = "127.0.0.1", peer_port = 7001 },
]
"""


def test_the_defaults(tmp_path: Path) -> None:
    config = resolve(me="a", members=MEMBERS, directory=tmp_path, secret=SECRET).config
    assert (config.name, config.shards, config.replicas) == ("objects/default", 1, 3)
    assert (config.consensus, config.election_ms) == ("raft", 500)
    assert [(it.host, it.peer_port, it.port, it.http_port) for it in config.nodes] == [
        ("127.0.0.1", 7000, 0, 0),
        ("127.0.0.1", 7001, 0, 0),
        ("::1", 7000, 0, 0),
    ]
    assert SECRET not in repr(resolve(secret=SECRET))
    assert (resolve().directory, resolve().own.peer_port) == (None, 0)


def test_a_cluster_file_gives_the_layout_and_the_directory(tmp_path: Path) -> None:
    (file := tmp_path / "cluster.toml").write_text(FILE, "utf-8")
    found = resolve(me="a", config=file, port=7020)
    assert found.directory == tmp_path / "data" / "a"
    assert (found.config.name, found.config.election_ms) == ("objects/shop", 500)
    assert (found.config.consensus, found.own.port, found.own.http_port) == ("paxos", 7020, 7010)
    with pytest.raises(SettingError, match="leave out shards="):
        resolve(me="a", config=file, shards=2)
    file.write_text(f"{FILE}[locks]", "utf-8")
    with pytest.raises(ClusterFileError, match="locks: only `ringleader serve`"):
        resolve(me="a", config=file)


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ({"me": None}, "me is missing"),
        ({"me": "d"}, "'d' is not in members"),
        *(({"me": it}, "not a valid name") for it in ("", "a b", "a..b", "../a", 1)),
        ({"directory": None}, "directory is missing"),
        *(({"directory": it}, "must be a path") for it in ("", 3, "a\0")),
        *(({"members": it}, "must map names") for it in ({}, ["127.0.0.1:7000"])),
        *(
            ({"members": {"a": it}}, "is not an address")
            for it in ("host", "host:0", "host:65536", "::1:7000", "[host]:1", ":1", "h:٣", 7000)
        ),
        ({"members": {"a": SECRET}}, "this is a secret or a token"),
        ({"members": {"a": "0.0.0.0:7000"}}, "bind='0.0.0.0'"),
        ({"members": {"a": "h:1", "b": "h:1"}}, "a and b both have h:1"),
        ({"members": {"a": "h:1", "A": "h:2"}}, "differ only in case"),
        *(({"secret": it}, "ringleader secret") for it in ("", "hunter2", SECRET[:-1], b"x")),
        *(({"secret": it}, "two during a rotation") for it in ([], [SECRET] * 3)),
        *(
            ({"secret": None, "members": {"a": "127.0.0.1:1", "b": it}}, "secret is missing")
            for it in ("192.0.2.1:1", "127.example.com:1")
        ),
        ({"secret": None, "bind": "0.0.0.0"}, "secret is missing"),
        ({"tls": TlsFiles(ca="a", cert="b", key="c")}, "only one of"),
        ({"secret": None, "tls": {"ca": "a"}}, "must be a TlsFiles"),
        ({"secret": None, "tls": TlsFiles(ca="a", cert="b", key="c")}, "cannot be used"),
        *(({"shards": it}, "shards must be") for it in (0, 10**6, True, "2")),
        ({"replicas": 4}, "from 1 to 3, the number of members"),
        ({"consensus": "zab"}, '"raft" or "paxos"'),
        ({"bind": "0.0.0.0:7000"}, "without a port"),
        ({"port": 7001}, "already that of b"),
        ({"port": 7005, "http_port": 7005}, "already port="),
        ({"http_port": 0}, "http_port must be"),
        ({"join": "b"}, "True or False"),
        ({"join": True, "members": {"a": "h:1"}}, "a running member's"),
        ({"replaces": "c"}, "join=True"),
        ({"replaces": "a", "join": True}, "new name"),
        *(({"refetch": it}, "must be a label") for it in (True, "", "x" * 201)),
    ],
)
def test_bad_arguments_change_nothing(
    tmp_path: Path, arguments: dict[str, Any], error: str
) -> None:
    good = {"me": "a", "members": MEMBERS, "directory": tmp_path / "a", "secret": SECRET}
    with pytest.raises((SettingError, ClusterFileError)) as caught:
        resolve(**good | arguments)
    assert error in str(caught.value)
    assert SECRET[:-1] not in str(caught.value)
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize(
    ("cluster", "arguments", "error"),
    [
        ("default", {}, "it has the data of the store, and this program runs the service"),
        ("objects/default", {}, "it has the data of the service 'objects'"),
        ("counter/default", {"me": "b"}, "belongs to me='a', not 'b'"),
        ("counter/default", {"shards": 2}, "belongs to shards=1, not 2"),
        ("counter/default", {"consensus": "paxos"}, "belongs to consensus='raft'"),
        ("counter/default", {"replicas": 2}, "Pass the members that the cluster began with"),
        (None, {}, "not a member's directory, and has notes.txt"),
    ],
)
def test_a_directory_that_does_not_fit_stays_as_it_is(
    tmp_path: Path, cluster: str | None, arguments: dict[str, Any], error: str
) -> None:
    if cluster:
        Identity(cluster, "raft", 1, (("a", "b", "c"),)).claim(tmp_path, "a")
    (tmp_path / "notes.txt").touch()
    before = {path: path.read_bytes() for path in tmp_path.iterdir()}
    good = {"me": "a", "members": MEMBERS, "directory": tmp_path, "secret": SECRET}
    with pytest.raises(IdentityError, match=error):
        node_of(**good | arguments).start()
    assert {path: path.read_bytes() for path in tmp_path.iterdir()} == before


@pytest.mark.parametrize(
    ("host", "expected"),
    [
        *((host, True) for host in ("localhost", "127.0.0.1", "127.8.9.10", "::1")),
        *((host, False) for host in ("127.example.com", "127.0.0.1.example", "0.0.0.0", "::", "")),
    ],
)
def test_only_addresses_of_this_machine_are_loopback(host: str, expected: bool) -> None:
    assert is_loopback(host) == expected


@pytest.mark.parametrize("package", extras.PACKAGES["replicated"])
def test_a_missing_package_names_the_extra(package: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, package, None)
    monkeypatch.delitem(sys.modules, "ringleader.replicated")
    with pytest.raises(MissingExtra, match=rf'needs {package}.*"ringleader\[replicated\]"'):
        __import__("ringleader.replicated")
