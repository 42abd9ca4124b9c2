"""`ringleader import` and `ringleader export` between a real Redis and real nodes."""

import json
import re
import signal
import ssl
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner
from cluster.processes import ROOT, Cluster, Connection, wait_until
from cluster.redis_servers import connect, redis_on_port
from cluster.test_cluster_clients import add_second_ports
from support.certificates import Authority
from support.ports import free_ports

from ringleader.cli.app import app
from ringleader.cli.transfer import redis_client, redis_copy
from ringleader.limits import TRANSFER_PAGE_ITEMS

pytestmark = [pytest.mark.soak, pytest.mark.usefixtures("journals")]

LATER_MS = int(time.time() + 86_400) * 1000 + 123
MANY = 2 * TRANSFER_PAGE_ITEMS + 1
STAGING_PASSWORD = "the-password-of-staging"


@pytest.fixture
def port(tmp_path: Path) -> Iterator[int]:
    with redis_on_port(tmp_path, "--databases", "20") as found:
        yield found


@pytest.fixture
def redis(port: int) -> Iterator[Connection]:
    with connect(port) as connection:
        yield connection


@pytest.fixture
def ours(cluster: Cluster) -> Iterator[Connection]:
    """A connection to the shared cluster, which is empty."""
    cluster.healthy("eu-1")
    with cluster.connect("eu-1", seconds=30) as connection:
        do(connection, ["FLUSHALL"])
        yield connection


def do(connection: Connection, *commands: Any) -> list[Any]:
    connection.send(*(it.split() if isinstance(it, str) else it for it in commands))
    replies = [connection.reply() for _ in commands]
    assert not [reply for reply in replies if isinstance(reply, Exception)]
    return replies


def transfer(verb: str, url: str | int, *words: object, code: int = 0) -> Any:
    url = url if isinstance(url, str) else f"redis://127.0.0.1:{url}"
    words = tuple(
        word
        for it in words
        for word in (("--config", it.config) if isinstance(it, Cluster) else [it])
    )
    result = CliRunner().invoke(
        app, [verb, url, *map(str, words), "--json"], catch_exceptions=False
    )
    assert result.exit_code == code, result.output
    return json.loads(result.stdout)


def reasons(result: Any) -> dict[str, str]:
    return {problem["name"]: problem["reason"] for problem in result["problems"]}


def pairs(items: list[Any]) -> dict[bytes, Any]:
    return dict(zip(items[::2], items[1::2], strict=True))


def content(connection: Connection) -> dict[bytes, Any]:
    """All that a client can see of a database, read by other commands than a transfer uses."""

    def stream(key: bytes) -> Any:
        groups = {}
        for group in map(pairs, connection.call("XINFO", "GROUPS", key)):
            name = group[b"name"]
            pending = connection.call("XPENDING", key, name, "-", "+", 10**6)
            rows = [(at, who, idle_ms > 3_000_000, count) for at, who, idle_ms, count in pending]
            groups[name] = group[b"last-delivered-id"], group[b"consumers"], rows
        last_id = pairs(connection.call("XINFO", "STREAM", key))[b"last-generated-id"]
        return connection.call("XREVRANGE", key, "+", "-"), last_id, groups

    def scores(key: bytes) -> Any:
        found = pairs(connection.call("ZRANGE", key, 0, -1, "WITHSCORES"))
        return [(member, float(score)) for member, score in found.items()]

    readers = {
        b"string": lambda key: connection.call("GET", key),
        b"hash": lambda key: pairs(connection.call("HGETALL", key)),
        b"list": lambda key: connection.call("LRANGE", key, 0, -1),
        b"set": lambda key: set(connection.call("SMEMBERS", key)),
        b"zset": scores,
        b"stream": stream,
    }
    return {
        key: (readers[connection.call("TYPE", key)](key), connection.call("PEXPIRETIME", key))
        for key in connection.call("KEYS", "*")
    }


def fill(redis: Connection) -> None:
    numbers = range(1, MANY + 1)
    do(
        redis,
        *(["SET", "", ""], ["SET", b"\xff\r\n\0", bytes(range(256))], "SET n 12", "SETBIT b 99 1"),
        *("PFADD sparse a b c", ["PFADD", "dense", *range(5000)], "GEOADD geo 13.4 52.5 berlin"),
        *("RPUSH list b a b", ["RPUSH", "long list", *numbers], ["SADD", "set", "", "a"]),
        *("HSET hash f v", ["HSET", "long hash", *(it for n in numbers for it in (n, -n))]),
        *(["SADD", "long set", *numbers], "ZADD zset -inf a 0.1 b 1e-300 c inf d"),
        ["ZADD", "long zset", *(it for n in numbers for it in (n / 7, n))],
        *(["XADD", "stream", f"{n}-1", "f", n, "f", "again"] for n in numbers),
        *("XGROUP CREATE stream workers 0", "XGROUP CREATE stream late $"),
        "XGROUP CREATECONSUMER stream workers idle",
        f"XREADGROUP GROUP workers ann COUNT {MANY - 10} STREAMS stream >",
        *("XACK stream workers 5-1", "XCLAIM stream workers bob 0 7-1 IDLE 3600000 RETRYCOUNT 9"),
        *(f"XDEL stream 8-1 {MANY}-1", "XTRIM stream MINID 3"),
        *("XADD emptied 5-5 f v", "XDEL emptied 5-5", "XGROUP CREATE unused g $ MKSTREAM"),
        *(["PEXPIREAT", key, LATER_MS] for key in ("n", "list", "hash", "set", "zset", "stream")),
    )


def test_all_types_there_and_back(
    cluster: Cluster, ours: Connection, port: int, redis: Connection
) -> None:
    fill(redis)
    before = content(redis)
    result = transfer("import", port, cluster)
    assert (result["copied"], result["verified"]) == (len(before), len(before))
    assert "redis-mode standalone" in str(result["warnings"])
    assert content(ours) == content(redis) == before
    assert do(ours, "PFCOUNT sparse", "PFCOUNT dense") == do(
        redis, "PFCOUNT sparse", "PFCOUNT dense"
    )
    do(ours, "PFADD sparse d")
    do(redis, "FLUSHALL")
    transfer("export", port, cluster)
    assert content(redis) == content(ours)
    assert do(redis, "PFCOUNT sparse") == [4]
    lags = [
        {it[b"name"]: it[b"lag"] for it in map(pairs, side.call("XINFO", "GROUPS", "stream"))}
        for side in (redis, ours)
    ]
    assert lags == [{b"late": 0, b"workers": 9}] * 2
    assert "lately refused" not in str(cluster.healthy("eu-1"))


def test_each_kind_of_difference_is_found_and_repaired(
    cluster: Cluster, ours: Connection, port: int, redis: Connection
) -> None:
    fill(redis)
    do(redis, *(f"XGROUP CREATE s{n} g 0 MKSTREAM" for n in range(3)))
    transfer("import", port, cluster)
    changes = {
        "n": "PERSIST n",
        "b": "SETBIT b 1 1",
        "new": "SET new 1",
        "geo": "DEL geo",
        "list": "LMOVE list list LEFT RIGHT",
        "set": "SREM set a",
        "hash": "HSET hash f w",
        "zset": "ZADD zset 0.10000000000000002 b",
        "stream": "XACK stream workers 2000-1",
        "s0": "XGROUP SETID s0 g 1",
        "s1": "XGROUP CREATECONSUMER s1 g c",
        "s2": "XADD s2 MAXLEN 0 1 f v",
    }
    do(redis, *changes.values())
    before = content(ours)
    assert "the target is not empty" in transfer("import", port, cluster, code=2)["message"]
    assert reasons(transfer("import", port, cluster, "--check", code=1)).keys() == changes.keys()
    assert content(ours) == before
    result = transfer("import", port, cluster, "--resume", code=1)
    assert (result["copied"], [*reasons(result)]) == (len(changes) - 1, ["geo"])
    result = transfer("import", port, cluster, "--resume", "--delete")
    assert (result["copied"], result["deleted"]) == (0, 1)
    assert content(ours) == content(redis)
    do(redis, "FLUSHALL")
    result = transfer("import", port, cluster, "--resume", "--delete", code=2)
    assert "the source is empty" in result["message"]


@pytest.mark.parametrize("count", [10, 1000, 100_000])
def test_the_last_step_before_and_after_the_switch(
    cluster: Cluster, ours: Connection, port: int, redis: Connection, count: int
) -> None:
    def each(side: Connection, command: str, first: int, step: int = 10) -> list[Any]:
        lines = [command.format(n) for n in range(first, count, step)]
        return [it for at in range(0, len(lines), 1000) for it in do(side, *lines[at : at + 1000])]

    tenth = count // 10
    each(redis, "SET k{} old", 0, 1)
    transfer("import", port, cluster)
    each(redis, "SET k{} new", 0)
    each(redis, "DEL k{}", 1)
    result = transfer("import", port, cluster, "--resume", "--delete")
    assert (result["copied"], result["deleted"]) == (tenth, tenth)
    for first, command in enumerate(["SET k{} old", "SET k{} old", "DEL k{}"]):
        each(ours, command, first)
    result = transfer("import", port, cluster, "--resume", "--delete", code=1)
    assert (result["copied"], result["deleted"], len(result["problems"])) == (0, 0, 3 * tenth)
    assert [{*each(ours, "GET k{}", first)} for first in range(3)] == [{b"old"}, {b"old"}, {None}]
    result = transfer("import", port, cluster, "--resume", "--delete", "--force")
    assert (result["copied"], result["deleted"]) == (2 * tenth, tenth)


def test_what_cannot_be_taken_is_listed(
    cluster: Cluster, ours: Connection, port: int, redis: Connection
) -> None:
    huge, long_key = b"x" * (2**24 + 1), "k" * (2**16 + 1)
    do(redis, "SET good 1", ["SET", "huge", huge], ["RPUSH", "part", "a", huge, "b"])
    do(redis, ["SET", long_key, 1], "SELECT 2", "SET two 2", "SELECT 17", "SET far 1", "SELECT 0")
    expected = {"huge", "part", long_key, "*"}
    do(redis, "HSET fields f v")
    if not isinstance(redis.call("HEXPIRE", "fields", 1000, "FIELDS", 1, "f"), Exception):
        expected.add("fields")
    found = reasons(transfer("import", port, cluster, code=1))
    assert found.keys() == expected
    assert "ERR" in found["huge"]
    assert content(ours).keys() == {b"good", b"fields"} - {it.encode() for it in expected}
    assert do(ours, "SELECT 2", "GET two") == [b"OK", b"2"]
    words = ["import", f"redis://127.0.0.1:{port}", "--config", str(cluster.config), "--check"]
    printed = CliRunner().invoke(app, words).stdout
    assert "database 0, huge: it is missing in the target\n" in printed
    assert f"{len(expected)} not the same" in printed


def test_a_change_of_the_source_during_the_copy_is_listed(
    cluster: Cluster,
    ours: Connection,
    port: int,
    redis: Connection,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    do(redis, "MSET same 1 value 1 timed 1 gone 1", "SET kept 1 EX 1000")
    changes = ["SET value 2", "EXPIRE timed 1000", "DEL gone", "PERSIST kept", "SET new 1"]
    writing = redis_copy.writing

    def change_first(*arguments: Any) -> Any:
        do(redis, *changes)
        return writing(*arguments)

    monkeypatch.setattr(redis_copy, "writing", change_first)
    found = reasons(transfer("import", port, cluster, code=1))
    assert found.keys() == {change.split()[1] for change in changes}


def test_a_forbidden_database_and_functions_are_reported(
    cluster: Cluster, ours: Connection, port: int, redis: Connection
) -> None:
    library = "#!lua name=l\nredis.register_function('f', function() return 1 end)"
    do(redis, ["FUNCTION", "LOAD", library], "SELECT 3", "SET k 1")
    do(redis, "ACL SETUSER ann on >pw ~* +@all -select")
    result = transfer("import", f"redis://ann:pw@127.0.0.1:{port}", cluster, code=1)
    assert [(it["database"], it["name"]) for it in result["problems"]] == [(3, "*"), (None, "*")]
    assert "functions" in result["problems"][1]["reason"]


def test_users_without_the_right_to_info(
    cluster: Cluster, ours: Connection, port: int, redis: Connection
) -> None:
    rules = "ACL SETUSER ann on >pw ~* +@all -@dangerous"
    do(redis, rules, "SET k 1")
    do(ours, rules)
    target = f"redis://ann:pw@127.0.0.1:{cluster.nodes['eu-1'].port}"
    result = transfer("import", f"redis://ann:pw@127.0.0.1:{port}", "--to", target)
    assert do(ours, "GET k", "ACL DELUSER ann") == [b"1", 1]
    assert [it.startswith("The source does not ") for it in result["warnings"]].count(True) == 3


def test_one_database_into_another(
    cluster: Cluster, ours: Connection, port: int, redis: Connection
) -> None:
    do(ours, "SET other 1")
    do(redis, "SET zero 0", "SELECT 17", "RPUSH far a")
    result = transfer(
        "import", f"redis://127.0.0.1:{port}/17", cluster, "--db", 1, "--check", code=1
    )
    assert reasons(result) == {"far": "it is missing in the target"}
    transfer("import", f"redis://127.0.0.1:{port}/17", cluster, "--db", 1)
    assert do(ours, "KEYS *", "SELECT 1", "KEYS *") == [[b"other"], b"OK", [b"far"]]
    transfer("export", f"redis://127.0.0.1:{port}/1", cluster, "--db", 1)
    assert do(redis, "SELECT 1", "KEYS *") == [b"OK", [b"far"]]
    result = transfer("import", f"redis://127.0.0.1:{port}/17", cluster, code=2)
    assert "has no database 17" in result["message"]


@pytest.mark.parametrize("lists_it", [True, False])
def test_a_key_that_the_verification_missed_is_a_problem(
    port: int, redis: Connection, monkeypatch: pytest.MonkeyPatch, lists_it: bool
) -> None:
    scan = redis_copy._Database._scan

    async def scan_and_write(self: Any, step: str, *more: Any, **options: Any) -> None:
        if lists_it or "missing" not in step:
            await scan(self, step, *more, **options)
        if step == "verifying":
            do(redis, "SET late 1")

    monkeypatch.setattr(redis_copy._Database, "_scan", scan_and_write)
    do(redis, "SET early 1", *["EXPIRE early 999"] * lists_it)
    url = f"redis://127.0.0.1:{port}"
    found = reasons(transfer("import", f"{url}/0", "--to", f"{url}/1", code=1))
    counts = {"*": "the source has 2 keys, and the target has 1"}
    assert found == ({"late": "it is missing in the target"} if lists_it else counts)


def test_a_second_port_is_refused(tmp_path: Path, port: int, redis: Connection) -> None:
    do(redis, "SET k theirs")
    with Cluster(tmp_path / "c", {"eu": 1}, {"shards": 1}) as cluster:
        url = f"redis://127.0.0.1:{add_second_ports(cluster)[0]}"
        cluster.start()
        cluster.healthy("eu-1")
        cluster.call("eu-1", "SET", "k", "ours")
        for verb, flag in (("import", "--to"), ("export", "--from")):
            assert "second_port" in transfer(verb, port, flag, url, code=2)["message"]
        assert cluster.call("eu-1", "GET", "k") == b"ours"


def test_users_and_tls(
    cluster: Cluster, ours: Connection, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    authority, (tls_port,) = Authority(tmp_path), free_ports(1)
    pem = authority.issue("redis", "subjectAltName=IP:127.0.0.1")
    options = ["--tls-port", tls_port, "--tls-cert-file", pem, "--tls-auth-clients", "no"]
    options += ["--tls-key-file", pem.with_suffix(".key")]
    with redis_on_port(tmp_path, *map(str, options)) as port, connect(port) as redis:
        do(redis, "SET a:1 1", "SADD a:2 x", "SET secret 1")
        do(redis, "ACL SETUSER ann on >p/w ~a:* +@read +@connection +info +time")
        do(redis, "ACL SETUSER bob on >pw ~* +@all", "CONFIG SET requirepass other")
        for url, words in {
            f"redis://127.0.0.1:{port}": "NOAUTH",
            f"redis://ann:wrong@127.0.0.1:{port}": "WRONGPASS",
            f"redis://ann:p%2Fw@127.0.0.1:{tls_port}": "begin its URL with rediss://",
            f"rediss://ann:p%2Fw@127.0.0.1:{tls_port}": "is not trusted",
        }.items():
            assert words in transfer("import", url, cluster, code=2)["message"]
        url = f"rediss://ann:p%2Fw@127.0.0.1:{tls_port}"
        result = transfer("import", url, cluster, "--source-tls-ca", authority.pem, code=1)
        assert [*reasons(result)] == ["secret"]
        assert "NOPERM" in reasons(result)["secret"]
        monkeypatch.setenv("WORD", "pw")
        words = "--from", f"redis://127.0.0.1:{cluster.nodes['eu-2'].port}"
        transfer(
            "export",
            f"redis://bob@127.0.0.1:{port}/5",
            *words,
            "--db",
            0,
            "--target-password-env",
            "WORD",
        )
        assert do(redis, "SELECT 5", "DBSIZE") == [b"OK", 2]


def test_a_redis_before_version_7(cluster: Cluster, ours: Connection, tmp_path: Path) -> None:
    options = ("--rename-command", "PEXPIRETIME", "", "--rename-command", "MEMORY", "")
    with redis_on_port(tmp_path, *options) as port, connect(port) as redis:
        do(redis, f"SET a 1 PXAT {LATER_MS}", "SADD b 1")
        transfer("import", port, cluster)
    assert do(ours, "PEXPIRETIME a", "PTTL b") == [pytest.approx(LATER_MS, abs=1000), -1]


def test_a_redis_cluster_is_refused(cluster: Cluster, tmp_path: Path) -> None:
    options = ("--cluster-enabled", "yes", "--cluster-port", str(free_ports(1)[0]))
    with redis_on_port(tmp_path, *options) as port:
        assert "Redis Cluster" in transfer("import", port, cluster, code=2)["message"]


def test_a_full_target_stops_the_transfer(
    cluster: Cluster, ours: Connection, port: int, redis: Connection
) -> None:
    do(ours, *(["SET", n, "x" * 10_000] for n in range(1000)))
    do(redis, "CONFIG SET maxmemory 4mb")
    result = transfer("export", port, cluster, code=1)
    assert (result["outcome"], "OOM" in result["message"]) == ("stopped", True)
    do(redis, "CONFIG SET maxmemory 0")
    assert transfer("export", port, cluster, "--resume")["verified"] == 1000


def test_a_source_that_falls_silent(
    cluster: Cluster,
    ours: Connection,
    port: int,
    redis: Connection,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(redis_client, "TRANSFER_SILENCE_SECONDS", 0.3)
    do(redis, "CLIENT PAUSE 10000")
    assert "no reply for 0.3 s" in transfer("import", port, cluster, code=2)["message"]


@pytest.mark.parametrize("database", [0, 1])
def test_a_killed_import_resumes_and_outlives_a_leader(
    tmp_path: Path, port: int, redis: Connection, database: int
) -> None:
    count = 20_000
    do(redis, ["SELECT", database])
    for first in range(0, count, 1000):
        numbers = range(first, first + 1000)
        do(redis, *(["SET", n, n] if n % 4 else ["RPUSH", n, n, "b"] for n in numbers))
    with Cluster(tmp_path / "c") as cluster:
        cluster.start()
        cluster.healthy("eu-1")
        command = [sys.executable, "-m", "ringleader", "import", f"redis://127.0.0.1:{port}"]
        command += ["--config", str(cluster.config), "--resume", "--json"]

        def size() -> int:
            return cluster.call("eu-1", "DBSIZE", db=database)

        with subprocess.Popen(command) as process:
            wait_until(size, "some keys have arrived", step=0.01)
            process.kill()
        assert process.returncode == -signal.SIGKILL
        status = cluster.admin("eu-1", "status", codes=(0, 1))
        leader = status["databases"][0]["leader"] if database else cluster.leader("k")
        before = size()
        assert 0 < before < count
        with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
            wait_until(lambda: size() > before, "more keys have arrived", step=0.01)
            cluster.kill(leader)
            assert process.poll() is None
            result = json.loads(process.communicate(timeout=200)[0])
        assert result["outcome"] == "same", result
        assert 0 < result["copied"] < count == result["verified"]
        with cluster.connect(cluster.up()[0].name, db=database) as ours:
            reads = [["GET", n] if n % 4 else ["LRANGE", n, 0, -1] for n in range(0, count, 7)]
            assert do(ours, *reads) == do(redis, *reads)


@pytest.fixture
def staging(tmp_path: Path) -> Iterator[Cluster]:
    """One node with TLS and a password, whose files have the names that `init` gives them."""
    authority = Authority(tmp_path / "staging")
    authority.issue("node", "subjectAltName=IP:127.0.0.1")
    (authority.folder / "password").touch(0o600)
    (authority.folder / "password").write_text(STAGING_PASSWORD, "utf-8")
    tls = {"cert": "node.pem", "key": "node.key", "ca": "ca.pem", "clients": True}
    settings = {"name": "staging", "password_file": "password", "tls": tls}
    context = ssl.create_default_context(cafile=authority.pem)
    with Cluster(authority.folder, {"eu": 1}, settings, tls=context) as staging:
        staging.launch()
        staging.healthy("eu-1")
        yield staging


def test_the_guide_brings_back_deleted_keys_from_a_staging_cluster(
    staging: Cluster, cluster: Cluster, ours: Connection, monkeypatch: pytest.MonkeyPatch
) -> None:
    guide = (ROOT / "docs/howto/backup.md").read_text("utf-8").replace("\\\n", "")
    [command] = re.findall(r"ringleader (import rediss://staging.*)", guide)
    command = command.replace("staging:6379", f"127.0.0.1:{staging.nodes['eu-1'].port}")
    monkeypatch.chdir(staging.directory.parent)
    monkeypatch.setenv("STAGING_PASSWORD", STAGING_PASSWORD)
    with staging.connect("eu-1", seconds=30) as saved:
        do(saved, ["AUTH", STAGING_PASSWORD], "SELECT 1")
        do(saved, "RPUSH jobs a b", f"SET token t PXAT {LATER_MS}", "SET count 70")
    do(ours, "SELECT 1", "INCR count", "SET newer 1")
    for journal in ("recovery-1", "recovery-2"):
        do(ours, "DEL jobs token")
        result = transfer(*command.replace("recovery-1", journal).split(), cluster, code=1)
        assert sorted(reasons(result)) == ["count", "newer"]
        assert content(ours) == {
            b"jobs": ([b"a", b"b"], -1),
            b"token": (b"t", LATER_MS),
            b"count": (b"1", -1),
            b"newer": (b"1", -1),
        }
    plain = transfer("import", staging.nodes["eu-1"].port, cluster, code=2)
    assert "begin its URL with rediss://" in plain["message"]
