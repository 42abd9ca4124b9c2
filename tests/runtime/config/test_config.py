"""The cluster file: what is right reads the same again; what is wrong is named, with what to do."""

import copy
import os
import re
import tomllib
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from support.cluster_file import to_toml

from ringleader.errors import ClusterFileError, IdentityError
from ringleader.runtime.config import node_file
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.config.parse import load_config, parse_config


def cluster(dcs: str = "eu us ap", per_dc: int = 3, **settings: Any) -> dict[str, Any]:
    names = dcs.split()
    return {
        "name": "orders",
        "shards": 24,
        "replicas": 3,
        "nodes": [
            {
                "name": f"{dc}-{number}",
                "dc": dc,
                "zone": f"{dc}-{'abc'[number % 3]}",
                "host": "127.0.0.1",
                "port": 7001 + per_dc * at + number,
                "peer_port": 7101 + per_dc * at + number,
                "http_port": 7201 + per_dc * at + number,
            }
            for at, dc in enumerate(names)
            for number in range(per_dc)
        ],
        **settings,
    }


def refused(given: dict[str, Any]) -> str:
    with pytest.raises(ClusterFileError) as caught:
        parse_config(given, path="cluster.toml")
    text = str(caught.value)
    assert all(line.startswith("cluster.toml: ") for line in text.splitlines())
    return text


def test_the_least_file(tmp_path: Path) -> None:
    path = tmp_path / "cluster.toml"
    path.write_text(
        'name = "x"\nshards = 4\nreplicas = 1\n[[nodes]]\nname = "a"\nhost = "::1"\n',
        encoding="utf-8",
    )
    config = load_config(path)
    node = config.node("a")
    assert (node.port, node.peer_port, node.http_port, node.weight) == (6379, 16379, 26379, 1.0)
    assert (config.consensus, config.leaders, config.password) == ("raft", (), "")
    assert (config.tick_ms, config.heartbeat_ms, config.election_ms) == (10, 50, 150)
    assert config.directory("a") == tmp_path / "data" / "a"
    assert [len(shard.slots) for shard in config.layout.shards] == [4096] * 4
    with pytest.raises(ClusterFileError, match=r"no node 'b'.*the nodes are a"):
        config.node("b")


def test_it_reads_again_what_it_writes(tmp_path: Path) -> None:
    (tmp_path / "secret").write_text("hush\n", encoding="utf-8")
    for name in ("cert", "key", "ca"):
        (tmp_path / name).write_text("pem", encoding="utf-8")
    given = cluster(
        consensus="paxos",
        replicas={"eu": 2, "us": 2, "ap": 1},
        leaders=["eu", "us"],
        password_file="secret",
        timing={
            "election_ms": 900,
            "heartbeat_ms": "auto",
            "readonly_bound_ms": 77,
            "settle_ms": 99,
        },
        wan={"eu": {"us": 80, "ap": 180}, "us": {"ap": 150.5}},
        tls={"cert": "cert", "key": "key", "ca": "ca", "clients": True, "peers": True},
        limits={"clients_max": 5},
        log={"level": "debug", "format": "json"},
    )
    given["nodes"][0] |= {"weight": 2.5, "bind": "0.0.0.0"}
    path = tmp_path / "cluster.toml"
    config = parse_config(given, path=str(path))
    assert config.password == "hush"
    assert "hush" not in repr(config) + to_toml(config)
    path.write_text(to_toml(config), encoding="utf-8")
    again = load_config(path)
    assert again == config
    assert to_toml(again) == to_toml(config)
    assert again.wan[frozenset(("us", "ap"))] == 150.5
    assert again.identity() == config.identity()


def test_passwords_come_from_the_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    given = cluster(password_env="RINGLEADER_TEST_PASSWORD")
    assert "is not set" in refused(given)
    monkeypatch.setenv("RINGLEADER_TEST_PASSWORD", "hush")
    assert parse_config(given).password == "hush"
    monkeypatch.setenv("RINGLEADER_TEST_PASSWORD", "")
    assert "empty" in refused(given)
    monkeypatch.delenv("RINGLEADER_TEST_PASSWORD")
    assert parse_config(given, secrets=False).password == ""


@pytest.mark.parametrize("written", ["hush", "hush\n", "hush\r\n", "\ufeffhush\r\n", "\ufeffhush"])
def test_what_editors_add_is_no_part_of_a_password(
    written: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "secret").write_bytes(written.encode())
    monkeypatch.setenv("RINGLEADER_TEST_PASSWORD", written)
    for key, value in (("file", "secret"), ("env", "RINGLEADER_TEST_PASSWORD")):
        given = cluster(**{f"password_{key}": value})
        assert parse_config(given, path=str(tmp_path / "cluster.toml")).password == "hush"


def test_two_passwords(monkeypatch: pytest.MonkeyPatch) -> None:
    given = cluster(password_env="RINGLEADER_TEST_PASSWORD")
    monkeypatch.setenv("RINGLEADER_TEST_PASSWORD", "\ufeffhush\r\nquiet\r\n")
    config = parse_config(given)
    assert (config.password, config.second_password) == ("hush", "quiet")
    assert "quiet" not in repr(config) + to_toml(config)
    for wrong, words in (("a\n \n", "empty"), ("\r\nb", "empty"), ("a\nb\nc", "two lines")):
        monkeypatch.setenv("RINGLEADER_TEST_PASSWORD", wrong)
        assert words in refused(given)


def test_a_file_as_windows_writes_it(tmp_path: Path) -> None:
    path = tmp_path / "cluster.toml"
    text = to_toml(parse_config(cluster(), path=str(path)))
    path.write_bytes(b"\xef\xbb\xbf" + text.replace("\n", "\r\n").encode())
    assert to_toml(load_config(path)) == text


Change = Callable[[dict[str, Any]], Any]


def put(**values: Any) -> Change:
    return lambda given: given.update(values)


def node(**values: Any) -> Change:
    return lambda given: given["nodes"][1].update(values)


@pytest.mark.parametrize(
    ("change", "words"),
    [
        (lambda given: given.pop("name"), ["name: is missing", "orders"]),
        (lambda given: given.pop("shards"), ["shards: is missing", "not merged"]),
        (lambda given: given.pop("replicas"), ["replicas: is missing"]),
        (lambda given: given.pop("nodes"), ["nodes: is missing", "[[nodes]]"]),
        (put(shard=3), ["shard: unknown key", "did you mean 'shards'"]),
        (put(zzz=3), ["zzz: unknown key", "the keys are name"]),
        (put(name="a b"), ["name: invalid value 'a b'"]),
        (put(name=3), ["name: must be a string in quotes, not an integer"]),
        (put(shards="4"), ["shards: must be a whole number, not a string"]),
        (put(shards=True), ["shards: must be a whole number, not a boolean"]),
        (put(shards=0), ["shards: 0 is not between 1 and 4096"]),
        (put(consensus="rafft"), ["consensus: 'rafft' is not one of raft, paxos", "'raft'"]),
        (put(replicas=10), ["replicas: ", "there are only 9", "request fewer"]),
        (put(replicas=0), ["replicas: 0 is not between"]),
        (put(replicas=[1]), ["replicas: must be a number or a table, not a list"]),
        (put(replicas={}), ["replicas: the table is empty"]),
        (put(replicas={"eu": 4}), ["replicas: ", "4 in 'eu'", "only 3"]),
        (put(replicas={"eux": 1}), ["replicas.eux: unknown datacenter", "'eu'"]),
        (put(leaders=["eu", "mars"]), ["leaders: unknown datacenter 'mars'", "eu, us, ap"]),
        (put(leaders=["eu", "eu"]), ["leaders: 'eu' is listed twice"]),
        (put(leaders="eu"), ["leaders: must be a list"]),
        (put(password="x"), ["password: not allowed here", "password_file"]),
        (put(password_file="none"), ["password_file: ", "No such file"]),
        (put(timing={"election": 5}), ["timing.election: unknown key", "election_ms"]),
        (put(timing={"election_ms": "fast"}), ["timing.election_ms: must be a whole number"]),
        (
            put(timing={"election_ms": 150, "heartbeat_ms": 100}),
            ["timing.heartbeat_ms: 100 ms is not shorter than a leader's lease"],
        ),
        (
            put(timing={"tick_ms": 1, "heartbeat_ms": 1, "election_ms": 300_000}),
            ["timing.election_ms: 300000 is 300000 ticks: raise tick_ms"],
        ),
        (put(wan={"eu": {"us": 80}}), ["wan.eu.ap: is missing", "wan.us.ap: is missing"]),
        (put(wan={"eu": {"mars": 80}}), ["wan.eu.mars: unknown datacenter 'mars'"]),
        (put(wan={"eu": {"eu": 80}}), ["wan.eu.eu: name two different datacenters"]),
        (put(wan={"eu": {"us": 1}, "us": {"eu": 2}}), ["wan.us.eu: the other direction says 1 ms"]),
        (put(wan={"eu": 3}), ["wan.eu: must be a table, not an integer"]),
        (put(wan={"eu": {"us": float("nan")}}), ["wan.eu.us: nan is not between"]),
        (put(tls={"peers": True}), ["tls.cert: is missing", "tls.ca: is missing"]),
        (
            put(tls={"cert": "x"}),
            ["tls: set clients or peers to true", "tls.cert: ", "No such file"],
        ),
        (put(tls=[]), ["tls: must be a table, not a list"]),
        (put(limits={"client_max": 1}), ["limits.client_max: unknown key", "'clients_max'"]),
        (put(limits={"value_bytes_max": 2**26}), ["limits.command_bytes_max: ", "raise it"]),
        (
            put(limits={"value_bytes_max": 2**26 + 1}),
            ["limits.value_bytes_max: ", "is not between"],
        ),
        (
            put(limits={"command_args_max": 2**20 + 1}),
            ["limits.command_args_max: ", "is not between"],
        ),
        (
            put(limits={"command_bytes_max": 2**27 + 1}),
            ["limits.command_bytes_max: ", "is not between"],
        ),
        (put(limits={"clients_bytes_max": 2**26}), ["limits.clients_bytes_max: ", "raise it"]),
        (put(log={"level": "loud"}), ["log.level: 'loud' is not one of"]),
        (put(nodes=[]), ["nodes: must be [[nodes]] tables"]),
        (put(nodes=[3]), ["nodes[0]: must be a table"]),
        (node(name="eu-0"), ["nodes: two nodes are named 'eu-0'"]),
        (node(name="EU-0"), ["nodes: 'EU-0' and 'eu-0' differ only in case"]),
        (node(name=""), ["nodes[1].name: invalid value ''"]),
        (node(name=".."), ["nodes[..].name: invalid value '..'"]),
        (node(host="a b"), ["nodes[eu-1].host: invalid value 'a b'"]),
        (node(host="b..example"), ["nodes[eu-1].host: invalid host name 'b..example'"]),
        (node(host="a" * 64), ["nodes[eu-1].host: ", "invalid host name"]),
        (node(bind="a..b"), ["nodes[eu-1].bind: invalid host name 'a..b'"]),
        (node(hots="a"), ["nodes[eu-1].hots: unknown key", "'host'"]),
        (node(port=7001), ["nodes[eu-1].port: 127.0.0.1:7001 is already eu-0's port"]),
        (
            node(http_port=7102),
            ["nodes[eu-1].http_port: 127.0.0.1:7102 is already eu-1's peer_port"],
        ),
        (node(port=0), ["nodes[eu-1].port: 0 is not between 1 and 65535"]),
        (node(weight=-1), ["nodes[eu-1].weight: -1 is not between"]),
        (node(weight="1"), ["nodes[eu-1].weight: must be a number"]),
        (node(dc="a.b"), ["nodes[eu-1].dc: invalid value 'a.b'"]),
    ],
)
def test_faults_are_named(change: Change, words: list[str]) -> None:
    given = copy.deepcopy(cluster())
    change(given)
    text = refused(given)
    for word in words:
        assert word in text, text


def test_a_port_beyond_the_last_is_asked_for() -> None:
    given = cluster("eu", 1, replicas=1)
    given["nodes"] = [{"name": "a", "host": "h", "port": 60_000}]
    assert "peer_port: set it: its default, 70000, is not a valid port" in refused(given)


def test_all_faults_are_told_at_once_but_not_without_end() -> None:
    given = cluster(shards="x", consensus="y", log=3)
    assert len(refused(given).splitlines()) == 3
    given |= {f"unknown{n}": 1 for n in range(100)}
    assert "and 83 more errors" in refused(given)


@pytest.mark.parametrize(
    ("content", "words"),
    [
        (b"name = ", "invalid TOML"),
        (b"\xff", "invalid UTF-8 at byte 0"),
        (b"a = " + b"[" * 5000, "cluster file|invalid TOML"),
        (b"#" * (2**20 + 1), "larger than"),
    ],
)
def test_files_that_are_none(tmp_path: Path, content: bytes, words: str) -> None:
    path = tmp_path / "cluster.toml"
    with pytest.raises(ClusterFileError, match="No such file"):
        load_config(path)
    path.write_bytes(content)
    with pytest.raises(ClusterFileError, match=words):
        load_config(path)


JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=5),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=5), inner),
    max_leaves=8,
)
KEYS = [
    "name",
    "consensus",
    "shards",
    "replicas",
    "leaders",
    "nodes",
    "timing",
    "wan",
    "round_trips",
    "tls",
    "limits",
    "log",
    "data_dir",
    "password_file",
    "password_env",
]


@pytest.mark.ci
@given(st.dictionaries(st.sampled_from(KEYS), JSON), st.dictionaries(st.text(max_size=8), JSON))
@settings(max_examples=60, deadline=None)
def test_anything_else_is_refused_with_a_message(
    changes: dict[str, Any], in_node: dict[str, Any]
) -> None:
    given = cluster(**changes)
    if isinstance(given["nodes"], list) and given["nodes"] and isinstance(given["nodes"][0], dict):
        given["nodes"][0] |= in_node
    try:
        config = parse_config(given, secrets=False)
    except ClusterFileError:
        return
    assert parse_config(tomllib.loads(to_toml(config)), secrets=False) == config


@st.composite
def valid(draw: st.DrawFn) -> dict[str, Any]:
    """Cluster files that are right, with anything in them that may be."""
    name = st.from_regex(r"[A-Za-z0-9][A-Za-z0-9_-]{0,20}", fullmatch=True)
    dcs = draw(st.lists(name, min_size=1, max_size=4, unique_by=str.casefold))
    nodes = []
    for at, dc in enumerate(dcs):
        for number in range(draw(st.integers(1, 3))):
            nodes.append(
                {
                    "name": f"n.{at}-{number}",
                    "dc": dc,
                    "zone": draw(st.just("") | name),
                    "host": draw(st.sampled_from(["127.0.0.1", "::1", "node.example"])),
                    "port": 1000 + 10 * len(nodes),
                    "weight": draw(st.floats(0.01, 100)),
                    "bind": draw(st.sampled_from(["", "0.0.0.0", "fe80::1%eth0"])),
                }
            )
    wan = {
        one: {other: draw(st.floats(0, 500)) for other in dcs[at + 1 :]}
        for at, one in enumerate(dcs[:-1])
    }
    return {
        "name": draw(name),
        "shards": draw(st.integers(1, 30)),
        "replicas": draw(st.integers(1, len(nodes)) | st.just(dict.fromkeys(dcs, 1))),
        "leaders": draw(st.lists(st.sampled_from(dcs), unique=True)),
        "nodes": nodes,
        "data_dir": draw(st.text(st.characters(exclude_characters="\0"), min_size=1, max_size=9)),
        draw(st.sampled_from(["wan", "round_trips"])): wan if draw(st.booleans()) else {},
        "timing": draw(st.fixed_dictionaries({}, optional={"settle_ms": st.integers(0, 9999)})),
        "limits": draw(st.fixed_dictionaries({}, optional={"clients_max": st.integers(1, 10**6)})),
        "log": {"format": draw(st.sampled_from(["auto", "json", "console"]))},
    }


@pytest.mark.ci
@given(valid())
@settings(max_examples=60, deadline=None)
def test_every_right_file_reads_again_what_it_writes(given: dict[str, Any]) -> None:
    config = parse_config(given, secrets=False)
    again = parse_config(tomllib.loads(to_toml(config)), secrets=False)
    assert again == config
    assert again.identity().digest == config.identity().digest
    assert all(isinstance(words, str) for words in config.warnings())


# --- timing -------------------------------------------------------------------------------------


def times(config: ClusterConfig) -> tuple[int, int, int]:
    return config.tick_ms, config.heartbeat_ms, config.election_ms


def test_auto_timing() -> None:
    assert times(parse_config(cluster("eu"))) == (10, 50, 150)
    assert times(parse_config(cluster())) == (10, 100, 500)
    wan = {"eu": {"us": 80, "ap": 180}, "us": {"ap": 150}}
    for key in ("wan", "round_trips"):
        # A leader in ap waits 150 ms for its nearest other datacenter.
        assert times(parse_config(cluster(**{key: wan}))) == (10, 50, 400)
    near = {"eu": {"us": 1, "ap": 1}, "us": {"ap": 1}}
    assert times(parse_config(cluster(wan=near))) == (10, 50, 150)
    # Two of three replicas in eu: its leaders need no other, but one in us does.
    config = parse_config(cluster("eu us", replicas={"eu": 2, "us": 1}, wan={"eu": {"us": 30}}))
    assert times(config) == (10, 50, 160)


def test_auto_timing_covers_groups_that_span_datacenters() -> None:
    wan = {"eu": {"us": 80, "ap": 180}, "us": {"ap": 150}}
    spread = parse_config(cluster(round_trips=wan))
    local = parse_config(cluster(round_trips=wan, replicas={"eu": 3}))
    assert times(local) == times(spread)


def test_measured_round_trips_are_advice() -> None:
    config = parse_config(cluster(leaders=["eu"]))
    others = {node.name: 80.0 if node.dc == "us" else 300.0 for node in config.nodes[3:]}
    assert config.quorum_round_trip_ms("eu-0", others) == 80.0
    assert config.timing_warning("eu-0", others) is None
    assert config.timing_warning("eu-0", {}) is None
    slow = dict.fromkeys(others, 400.0)
    warning = config.timing_warning("eu-0", slow)
    assert warning is not None
    assert "set it to 900 or more" in warning
    assert config.advisable_election_ms("eu-0", slow) == 900


def test_a_short_timeout_between_near_nodes_suits_them() -> None:
    config = parse_config(cluster("eu", timing={"election_ms": 100}))
    others = {node.name: 0.2 for node in config.nodes[1:]}
    assert config.advisable_election_ms("eu-0", others) < 100
    assert config.timing_warning("eu-0", others) is None
    far = dict.fromkeys(others, 40.0)
    assert config.advisable_election_ms("eu-0", far) > 100
    assert config.timing_warning("eu-0", far) is not None


@pytest.mark.ci
@given(
    rtt=st.floats(0, 3000),
    timing=st.fixed_dictionaries(
        {"election_ms": st.integers(1000, 5000)},
        optional={"tick_ms": st.integers(1, 60), "heartbeat_ms": st.integers(1, 500)},
    ),
)
@example(rtt=301, timing={"election_ms": 1000, "heartbeat_ms": 500})
@example(rtt=90, timing={"tick_ms": 40, "election_ms": 200})
@settings(deadline=None)
def test_who_takes_the_advice_is_not_warned_again(rtt: float, timing: dict[str, int]) -> None:
    def warning(timing: dict[str, int]) -> str | None:
        config = parse_config(cluster("eu", timing=timing))
        return config.timing_warning("eu-0", {node.name: rtt for node in config.nodes[1:]})

    said = warning(timing)
    if said is None:
        return
    advised = re.search(r"set it to (\d+) or more", said)
    assert advised is not None
    for more in (0, 17, 400):
        assert warning({**timing, "election_ms": int(advised[1]) + more}) is None


# --- advice -------------------------------------------------------------------------------------


def advice(*args: Any, **settings: Any) -> str:
    return "\n".join(parse_config(cluster(*args, **settings)).warnings())


def test_a_good_cluster_has_no_warnings() -> None:
    assert advice() == ""
    assert advice("eu") == ""


def test_two_datacenters_are_warned_of() -> None:
    text = advice("eu us", replicas={"eu": 2, "us": 1})
    assert "the loss of datacenter 'eu' stops writes" in text
    assert "'us' stops" not in text
    assert "two datacenters cannot survive the loss of either: add a third" in text
    text = advice("eu us", replicas={"eu": 2, "us": 2})
    assert "'eu' stops writes" in text
    assert "'us' stops writes" in text
    assert "4 replicas survive no more failures than 3" in text


def test_a_datacenter_with_a_majority_is_warned_of() -> None:
    text = advice(replicas={"eu": 3, "us": 1, "ap": 1})
    assert "the loss of datacenter 'eu' stops writes: the others hold no majority" in text
    assert "third" not in text


def test_other_warnings() -> None:
    assert "replicas: 1: while a node is down" in advice("eu", replicas=1)
    assert "leaders: no shard has a replica in 'ap'" in advice(
        replicas={"eu": 1, "us": 2}, leaders=["ap"]
    )
    assert "only forwarding commands: eu-2" in advice("eu", shards=1, replicas=2)
    wan = {"eu": {"us": 80, "ap": 180}, "us": {"ap": 150}}
    assert "election_ms is 200" in advice(wan=wan, timing={"election_ms": 200})
    given = cluster("eu")
    given["nodes"][0]["host"] = "10.0.0.1"
    text = "\n".join(parse_config(given).warnings())
    assert "password: none: set password_file" in text
    assert "protected_mode = false" in text
    assert "tls.peers: off" in text


def test_readable_secrets_are_warned_of(tmp_path: Path) -> None:
    secret = tmp_path / "secret"
    secret.write_text("hush", encoding="utf-8")
    secret.chmod(0o600)
    path = str(tmp_path / "cluster.toml")
    config = parse_config(cluster("eu", password_file="secret"), path=path)
    assert config.warnings() == []
    secret.chmod(0o640)
    assert f"run chmod 600 {secret}" in config.warnings()[0]


@pytest.mark.skipif(os.name != "posix" or os.geteuid() != 0, reason="Root must own the file.")
def test_a_mounted_secret_gets_no_advice_to_chmod(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Kubernetes gives the file to the pod's fsGroup, which need not be its primary group."""
    secret = tmp_path / "secret"
    secret.write_text("hush", encoding="utf-8")
    secret.chmod(0o440)
    config = parse_config(cluster("eu", password_file="secret"), path=str(tmp_path / "c.toml"))
    monkeypatch.setattr(os, "geteuid", lambda: 20000)
    monkeypatch.setattr(os, "getegid", lambda: 20000)
    monkeypatch.setattr(os, "getgroups", lambda: [secret.stat().st_gid])
    monkeypatch.setattr(os, "statvfs", lambda _: SimpleNamespace(f_flag=os.ST_RDONLY))
    assert config.warnings() == []
    secret.chmod(0o444)
    (warning,) = config.warnings()
    assert "read-only mount: other users can read it" in warning
    assert "chmod" not in warning.replace(str(secret), "")


def test_delays_between_machines_are_warned_of() -> None:
    wan = {"eu": {"us": 80, "ap": 180}, "us": {"ap": 150}}
    given = cluster(wan=wan)
    given["nodes"][0]["host"] = "10.0.0.1"
    assert any(text.startswith("wan: delays") for text in parse_config(given).warnings())


# --- identity -----------------------------------------------------------------------------------


def identity(*args: Any, **settings: Any) -> Any:
    return parse_config(cluster(*args, **settings)).identity()


def test_a_directory_belongs_to_one_node_of_one_cluster(tmp_path: Path) -> None:
    mine = tmp_path / "deep" / "eu-0"
    identity().claim(mine, "eu-0")
    identity(leaders=["eu"], timing={"election_ms": 900}).claim(mine, "eu-0")  # may change
    written = (mine / "identity.json").read_bytes()
    for other, node, words in (
        (identity(), "eu-1", "the node was 'eu-0', now it is 'eu-1'"),
        (identity(name="other"), "eu-0", "the cluster's name was 'orders', now it is 'other'"),
        (identity(shards=12), "eu-0", "shards was 24, now it is 12"),
        (identity(consensus="paxos"), "eu-0", "consensus was 'raft', now it is 'paxos'"),
        (identity(replicas=5), "eu-0", "24 of 24 shards would move .the replicas, or"),
        (identity(per_dc=4), "eu-0", "ap-3, eu-3, us-3 added"),
        (identity(per_dc=2), "eu-0", "ap-2, eu-2, us-2 removed"),
    ):
        with pytest.raises(IdentityError, match=words):
            other.claim(mine, node)
    assert (mine / "identity.json").read_bytes() == written
    assert len({identity().digest, identity(name="b").digest, identity(shards=12).digest}) == 3
    assert len(identity().cluster_id) == 16


def test_a_directory_of_somebody_else_is_refused(tmp_path: Path) -> None:
    (tmp_path / "photo.jpg").touch()
    with pytest.raises(IdentityError, match=r"photo\.jpg; choose an empty directory"):
        identity().claim(tmp_path, "eu-0")


@pytest.mark.parametrize("damage", [b"", b"{}", b"[]", b"\xff", b'{"node": "eu-0"}'])
def test_a_damaged_identity_is_told(tmp_path: Path, damage: bytes) -> None:
    identity().claim(tmp_path, "eu-0")
    (tmp_path / "identity.json").write_bytes(damage)
    with pytest.raises(IdentityError, match="damaged: the checksum is wrong"):
        identity().claim(tmp_path, "eu-0")


def test_a_flipped_name_is_damage(tmp_path: Path) -> None:
    identity().claim(tmp_path, "eu-0")
    path = tmp_path / "identity.json"
    path.write_text(path.read_text("utf-8").replace("eu-1", "eu-9", 1), encoding="utf-8")
    with pytest.raises(IdentityError, match="damaged: the checksum is wrong"):
        identity().claim(tmp_path, "eu-0")


def test_nodes_talk_in_the_clear_only_if_the_file_says_so() -> None:
    parse_config(given := cluster()).check_start("eu-0")
    given["nodes"][0]["host"] = "192.0.2.1"
    with pytest.raises(ClusterFileError, match=r"tls.peers: is missing.* 192.0.2.1 in the clear"):
        parse_config(given).check_start("eu-0")
    chosen = parse_config(given | {"tls": {"peers": False}})
    chosen.check_start("eu-0")
    assert "[tls]\npeers = false" in node_file.text(chosen)


@pytest.mark.parametrize(("key", "value"), [("dc", "EU"), ("zone", "Eu-A")])
def test_a_new_cluster_has_one_spelling_of_each_place(key: str, value: str) -> None:
    (given := cluster())["nodes"][1][key] = value
    with pytest.raises(ClusterFileError, match=f"{value!r} differs from {value.lower()!r} only"):
        parse_config(given).check_start("us-0")
