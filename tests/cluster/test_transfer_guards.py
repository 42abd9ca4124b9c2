"""A transfer destroys nothing, and exits with 0 only if the target has everything.

Both directions are the same code, so these tests copy from one real Redis to another.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner
from cluster.processes import Connection, wait_until
from cluster.redis_servers import connect, redis_on_port
from cluster.test_transfer_redis import do, pairs, reasons, transfer
from support.certificates import Authority
from support.ports import free_ports

from ringleader.cli.app import app
from ringleader.cli.transfer import redis_copy

LIMITED = "ACL SETUSER ann on >pw ~* +@all -@dangerous"
LAST_STEP = "--resume", "--delete"


class Redis:
    """A server that can restart without its data."""

    def __init__(self, folder: Path, *options: str) -> None:
        self._folder, self._options, self._stack, self.port = folder, options, ExitStack(), 0
        self.restart()
        self.url = f"redis://127.0.0.1:{self.port}"
        self.limited_url = f"redis://ann:pw@127.0.0.1:{self.port}"

    def restart(self) -> None:
        self.close()
        server = redis_on_port(self._folder, *self._options, port=self.port)
        self.port = self._stack.enter_context(server)
        self.connection: Connection = self._stack.enter_context(connect(self.port))
        self(LIMITED)

    def close(self) -> None:
        self._stack.close()

    def __call__(self, *commands: Any, db: int = 0) -> Any:
        return do(self.connection, *[["SELECT", db]] * bool(db), *commands, "SELECT 0")[-2]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Callable[..., Redis]]:
    servers = []

    def start(*options: str) -> Redis:
        servers.append(Redis(tmp_path, "--databases", "20", *options))
        return servers[-1]

    yield start
    for server in servers:
        server.close()


@pytest.fixture
def source(start: Callable[..., Redis]) -> Redis:
    (server := start())("MSET a 1 b 2 c 3")
    return server


@pytest.fixture
def target(start: Callable[..., Redis]) -> Redis:
    return start()


def copy(url: str, target: Redis, *words: object, code: int = 0) -> Any:
    return transfer("import", url, "--to", target.url, *words, code=code)


def before_step(monkeypatch: pytest.MonkeyPatch, step: str, action: Callable[[], Any]) -> None:
    """Act once, just before the first scan with this name."""
    scan, actions = redis_copy._Database._scan, [action]

    async def act_and_scan(self: Any, name: str, *more: Any, **options: Any) -> None:
        if name == step and actions:
            actions.pop()()
        await scan(self, name, *more, **options)

    monkeypatch.setattr(redis_copy._Database, "_scan", act_and_scan)


def test_a_database_that_the_source_does_not_use_is_spared(source: Redis, target: Redis) -> None:
    target("MSET order:1 1 order:2 2", db=2)
    assert "end the URL with /0" in reasons(copy(source.url, target, code=1))["*"]
    source("DEL a")
    result = CliRunner().invoke(app, ["import", source.url, "--to", target.url, *LAST_STEP])
    assert result.stderr.startswith("Deleting 1 of the 3 keys in database 0 of the target")
    copy(f"{source.url}/0", target, *LAST_STEP)
    assert (target("DBSIZE"), target("DBSIZE", db=2)) == (2, 2)


def test_a_queue_that_has_drained_does_not_come_back(source: Redis, target: Redis) -> None:
    source("RPUSH jobs pay", db=1)
    copy(source.url, target)
    source("LPOP jobs", db=1)
    for words in (LAST_STEP, ["--check"]):
        (problem,) = copy(source.url, target, *words, code=1)["problems"]
        assert (problem["database"], "FLUSHDB" in problem["reason"]) == (1, True)
    target("FLUSHDB", db=1)
    copy(source.url, target, *LAST_STEP)


def test_functions_are_no_success(source: Redis, target: Redis) -> None:
    source(["FUNCTION", "LOAD", "#!lua name=l\nredis.register_function('f', function() end)"])
    for url in (source.url, source.limited_url):
        assert "FUNCTION FLUSH" in reasons(copy(url, target, "--resume", code=1))["*"]
    source("ACL SETUSER ann -function")
    assert "may not list them" in copy(source.limited_url, target, "--check")["warnings"][0]
    source("FUNCTION FLUSH")
    assert not copy(source.url, target, *LAST_STEP)["warnings"]


def test_one_common_name_of_two_is_no_earlier_copy(source: Redis, target: Redis) -> None:
    target("MSET a 9 order 1")
    assert "end the URL with /0" in copy(source.url, target, *LAST_STEP, code=2)["message"]
    assert target("MGET a order") == [b"9", b"1"]


def test_another_applications_database_must_be_named(source: Redis, target: Redis) -> None:
    source("MSET celery 1 mine 1", db=2)
    target("MSET celery 2 order:1 1 order:2 2", db=2)
    assert "another application, choose an empty" in copy(source.url, target, code=2)["message"]
    for words in (["--resume"], LAST_STEP):
        assert "end the URL with /2" in copy(source.url, target, *words, code=2)["message"]
    assert (target("DBSIZE"), target("GET celery", db=2)) == (0, b"2")
    assert copy(f"{source.url}/2", target, *LAST_STEP)["deleted"] == 2
    assert copy(source.url, target, *LAST_STEP)["verified"] == 5


@pytest.mark.parametrize(
    ("words", "code"), [((), 2), (["--resume"], 2), (LAST_STEP, 2), (["--check"], 1)]
)
def test_a_source_that_is_empty_from_the_start(
    source: Redis, target: Redis, words: Any, code: int
) -> None:
    copy(source.url, target)
    source.restart()
    copy(source.url, target, *words, code=code)
    assert target("DBSIZE") == 3


@pytest.mark.parametrize(
    ("change", "url", "words"),
    [
        (Redis.restart, "url", "has restarted"),
        (Redis.restart, "limited_url", "the right to INFO"),
        (lambda it: it("FLUSHALL"), "url", "has become empty"),
        (lambda it: it(f"REPLICAOF 127.0.0.1 {free_ports(1)[0]}"), "limited_url", "a replica"),
    ],
)
def test_nothing_is_deleted_for_a_source_that_has_changed(
    source: Redis, target: Redis, monkeypatch: pytest.MonkeyPatch, change: Any, url: str, words: str
) -> None:
    copy(source.url, target)
    target("SET gone 1")
    before_step(monkeypatch, "looking for other keys", lambda: change(source))
    assert words in copy(f"{getattr(source, url)}/0", target, *LAST_STEP, code=2)["message"]
    assert target("DBSIZE") == 4


@pytest.mark.parametrize("change", [Redis.restart, lambda it: it("FLUSHALL")])
def test_a_source_that_is_lost_before_the_first_key_is_no_success(
    source: Redis, target: Redis, monkeypatch: pytest.MonkeyPatch, change: Any
) -> None:
    before_step(monkeypatch, "copying", lambda: change(source))
    assert copy(source.url, target, code=1)["outcome"] == "stopped"


def test_a_lost_connection_to_the_same_server_is_made_again(
    source: Redis, target: Redis, monkeypatch: pytest.MonkeyPatch
) -> None:
    killed = []
    before_step(
        monkeypatch,
        "copying",
        lambda: killed.extend(it("CLIENT KILL TYPE normal") for it in (source, target)),
    )
    assert copy(source.url, target)["verified"] == 3
    assert killed == [1, 1]


def test_keys_that_a_later_database_evicts_are_missed(
    source: Redis, target: Redis, monkeypatch: pytest.MonkeyPatch
) -> None:
    source("SET late 1", db=1)
    writing = redis_copy.writing

    def evict(records: Any, server: Any) -> Any:
        if b"late" in records:
            target("DEL a")
        return writing(records, server)

    monkeypatch.setattr(redis_copy, "writing", evict)
    assert [*reasons(copy(source.url, target, code=1))] == ["a"]


def test_a_replica_gives_only_a_first_copy(
    start: Callable[..., Redis], source: Redis, target: Redis
) -> None:
    source("CONFIG SET repl-diskless-sync-delay 0")
    replica = start("--replicaof", "127.0.0.1", str(source.port))
    wait_until(lambda: replica.connection.call("DBSIZE") == 3, "the replica has the keys")
    result = copy(replica.url, target, code=1)
    assert result["verified"] == 3
    assert f"its master at 127.0.0.1:{source.port}" in reasons(result)["*"]
    assert "is a replica" in copy(replica.limited_url, target, *LAST_STEP, code=2)["message"]
    assert "is a replica" in copy(target.url, replica, "--resume", code=2)["message"]
    copy(source.url, target, *LAST_STEP)


def test_a_redis_cluster_is_refused_for_a_user_without_info(
    start: Callable[..., Redis], target: Redis
) -> None:
    master = start("--cluster-enabled", "yes", "--cluster-port", str(free_ports(1)[0]))
    assert "part of a Redis Cluster" in copy(f"{master.limited_url}/0", target, code=2)["message"]


def test_a_server_that_does_not_say_what_it_is_is_refused(
    start: Callable[..., Redis], target: Redis
) -> None:
    old = start("--rename-command", "HELLO", "")
    assert "HELLO or INFO" in copy(old.limited_url, target, code=2)["message"]
    copy(old.url, target)


def test_a_user_without_info_misses_no_database(source: Redis, target: Redis) -> None:
    source("SET far 1", db=19)
    assert copy(source.limited_url, target)["verified"] == 4
    source("ACL SETUSER ann -select")
    assert "end the URL with" in copy(source.limited_url, target, "--check", code=2)["message"]
    copy(f"{source.limited_url}/0", target, "--check")


def test_a_certificate_must_be_for_the_host(
    start: Callable[..., Redis], target: Redis, tmp_path: Path
) -> None:
    authority, (port,) = Authority(tmp_path), free_ports(1)
    pem = authority.issue("other", "subjectAltName=DNS:other.example")
    options = ["--tls-port", port, "--tls-cert-file", pem, "--tls-auth-clients", "no"]
    source = start(*map(str, [*options, "--tls-key-file", pem.with_suffix(".key")]))
    url, trust = f"rediss://ann:pw@127.0.0.1:{port}", ("--source-tls-ca", authority.pem)
    for name in ((), ("--source-tls-name", "third.example")):
        assert "mismatch" in copy(url, target, *trust, *name, code=2)["message"]
    assert b"cmdstat_auth" not in source("INFO commandstats")
    copy(url, target, *trust, "--source-tls-name", "other.example")


@pytest.mark.parametrize(
    ("changes", "lag"),
    [
        ([], 6),
        (["XTRIM jobs MINID 3"], 6),
        (["XTRIM jobs MINID 8"], 3),
        (["XDEL jobs 2-1 7-1 10-1"], 4),
        (["XTRIM jobs MAXLEN 0"], 0),
        (["XGROUP SETID jobs g $"], 0),
    ],
)
def test_a_group_keeps_its_lag(source: Redis, target: Redis, changes: list[str], lag: int) -> None:
    source(*(f"XADD jobs {n}-1 n {n}" for n in range(1, 11)), "XGROUP CREATE jobs g 0")
    source("XREADGROUP GROUP g c COUNT 4 STREAMS jobs >", *changes)
    copy(source.url, target)
    assert pairs(target("XINFO GROUPS jobs")[0])[b"lag"] == lag
    assert pairs(target("XADD jobs * n 11", "XINFO GROUPS jobs")[0])[b"lag"] == lag + 1
