"""A transfer destroys nothing, and exits with 0 only if the target has everything.

Both directions are the same code, so these tests copy from one real Redis to another.
"""

import sqlite3
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner
from cluster.processes import Connection, wait_until
from cluster.redis_servers import connect, redis_on_port
from cluster.test_transfer_redis import LATER_MS, content, do, fill, pairs, reasons, transfer
from support.certificates import Authority
from support.ports import free_ports

from ringleader.cli.app import app
from ringleader.cli.transfer import redis_copy
from ringleader.cli.transfer.journal import CHANGED, DELETED, NOT_WRITTEN
from ringleader.cli.transfer.redis_client import Client

pytestmark = pytest.mark.usefixtures("journals")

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


@pytest.mark.ci
def test_a_database_that_the_source_does_not_use_is_spared(source: Redis, target: Redis) -> None:
    target("MSET order:1 1 order:2 2", db=2)
    assert "end the URL with /0" in reasons(copy(source.url, target, code=1))["*"]
    source("DEL a")
    result = CliRunner().invoke(app, ["import", source.url, "--to", target.url, *LAST_STEP])
    assert result.stderr.startswith("The source lacks 1 of the 3 keys in database 0 of the target")
    copy(f"{source.url}/0", target, *LAST_STEP)
    assert (target("DBSIZE"), target("DBSIZE", db=2)) == (2, 2)


@pytest.mark.ci
def test_a_queue_that_has_drained_does_not_come_back(source: Redis, target: Redis) -> None:
    source("RPUSH jobs pay", db=1)
    copy(source.url, target)
    source("LPOP jobs", db=1)
    for words in (LAST_STEP, ["--check"]):
        (problem,) = copy(source.url, target, *words, code=1)["problems"]
        assert (problem["database"], "FLUSHDB" in problem["reason"]) == (1, True)
    target("FLUSHDB", db=1)
    copy(source.url, target, *LAST_STEP)


@pytest.mark.ci
def test_functions_are_no_success(source: Redis, target: Redis) -> None:
    source(["FUNCTION", "LOAD", "#!lua name=l\nredis.register_function('f', function() end)"])
    for url in (source.url, source.limited_url):
        assert "FUNCTION FLUSH" in reasons(copy(url, target, "--resume", code=1))["*"]
    source("ACL SETUSER ann -function")
    assert "may not list them" in copy(source.limited_url, target, "--check")["warnings"][0]
    source("FUNCTION FLUSH")
    assert not copy(source.url, target, *LAST_STEP)["warnings"]


@pytest.mark.ci
@pytest.mark.parametrize("database", ["", "/0"])
def test_keys_of_another_application_stay(source: Redis, target: Redis, database: str) -> None:
    copy(url := source.url + database, target)
    target("MSET order 1 both theirs")
    source("MSET a 9 both ours", "DEL b")
    assert "another application, choose an empty" in copy(url, target, code=2)["message"]
    result = copy(url, target, *LAST_STEP, code=1)
    assert reasons(result) == {"order": NOT_WRITTEN, "both": NOT_WRITTEN}
    assert "--force" in result["warnings"][0]
    assert target("MGET a b order both") == [b"9", None, b"1", b"theirs"]
    assert [*reasons(copy(url, target, "--resume", "--force", code=1))] == ["order"]
    assert copy(url, target, *LAST_STEP, "--force")["deleted"] == 1


@pytest.mark.ci
def test_keys_from_another_source_stay(
    start: Callable[..., Redis], source: Redis, target: Redis
) -> None:
    copy(source.url, target)
    (other := start())("SET a 9")
    source("SET a 9", db=1)
    for url in (f"{other.url}/0", f"{source.url}/1"):
        result = copy(url, target, "--db", 0, *LAST_STEP, code=1)
        assert reasons(result) == dict.fromkeys("abc", NOT_WRITTEN)


@pytest.mark.ci
def test_a_run_after_the_switch_changes_nothing(source: Redis, target: Redis) -> None:
    fill(source.connection)
    source(*(f"XGROUP CREATE s{n} g 0 MKSTREAM" for n in range(3)))
    copy(source.url, target)
    changes = {
        "a": "INCR a",
        "c": "EXPIRE c 1000",
        "n": "PERSIST n",
        "list": "LMOVE list list LEFT RIGHT",
        "set": "SREM set a",
        "hash": "HSET hash f w",
        "zset": "ZADD zset 0.10000000000000002 b",
        "stream": "XACK stream workers 2000-1",
        "s0": "XGROUP SETID s0 g 1",
        "s1": "XGROUP CREATECONSUMER s1 g c",
        "s2": "XADD s2 MAXLEN 0 1 f v",
    }
    target(*changes.values(), "DEL geo", "SET order 1")
    expected = dict.fromkeys(changes, CHANGED) | {"geo": DELETED, "order": NOT_WRITTEN}
    before = content(target.connection)
    for _ in range(2):
        assert reasons(copy(source.url, target, *LAST_STEP, code=1)) == expected
        assert content(target.connection) == before
        source(["DEL", *changes])


def test_an_emptied_target_is_filled_only_by_a_new_import(source: Redis, target: Redis) -> None:
    copy(source.url, target)
    target("FLUSHALL")
    assert reasons(copy(source.url, target, *LAST_STEP, code=1)) == dict.fromkeys("abc", DELETED)
    source("DEL a")
    copy(source.url, target)
    source("SET a 1")
    assert copy(source.url, target, *LAST_STEP)["copied"] == 1


@pytest.mark.ci
def test_a_copy_that_has_expired_is_no_conflict(
    source: Redis, target: Redis, monkeypatch: pytest.MonkeyPatch
) -> None:
    before_step(monkeypatch, "copying", lambda: source("PEXPIRE a 300"))
    CliRunner().invoke(app, ["import", source.url, "--to", target.url])
    source("SET a 1 EX 1000")
    wait_until(lambda: not target("EXISTS a"), "the copy has expired")
    assert copy(source.url, target, *LAST_STEP)["copied"] == 1


def interrupted(source: Redis, target: Redis, count: int) -> bool:
    """Resume, but stop after `count` writes. Return whether any were left."""
    writing, ask, commands = redis_copy.writing, Client.ask, []

    def note(*arguments: Any) -> Any:
        commands[:], owners = writing(*arguments)
        return commands, owners

    async def stop(self: Client, data: bytes, total: int) -> Any:
        if data != b"".join(commands):
            return await ask(self, data, total)
        await ask(self, b"".join(commands[:count]), min(count, total))
        raise OSError("interrupted")

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(redis_copy, "writing", note)
        patch.setattr(Client, "ask", stop)
        assert copy(source.url, target, "--resume", code=1)["outcome"] == "stopped"
    return count < len(commands)


@pytest.mark.ci
def test_an_import_resumes_after_any_command(
    source: Redis, target: Redis, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ringleader.cli.transfer.redis_values.TRANSFER_BATCH_BYTES", 1)
    count, has_more = 0, True
    while has_more:
        source("FLUSHALL", "SET a 5", "RPUSH l a b", "SADD s a b", "HSET h a 1 b 2")
        source("ZADD z -0 a 2 b", f"PEXPIREAT l {LATER_MS}", "XGROUP CREATE e g 0 MKSTREAM")
        source("XADD x 1 f v", "XADD x 2 f v", "XGROUP CREATE x g 0")
        source("XREADGROUP GROUP g c STREAMS x >", "XDEL x 2")
        has_more = interrupted(source, target, count)
        source("MSET a 1 l 1 h 1 x 1", "DEL s z e")
        copy(source.url, target, *LAST_STEP)
        count += 1
    assert count > 25


def test_changes_after_an_interruption_stay(source: Redis, target: Redis) -> None:
    source("RPUSH list a")
    interrupted(source, target, 100)
    target("SET a 9", "EXPIRE b 1000", "RPUSH list b")
    expected = dict.fromkeys(["a", "b", "list"], CHANGED)
    assert reasons(copy(source.url, target, *LAST_STEP, code=1)) == expected
    target("DEL c")
    assert reasons(copy(source.url, target, *LAST_STEP, code=1)) == expected | {"c": DELETED}


def test_a_journal_that_is_elsewhere(source: Redis, target: Redis, tmp_path: Path) -> None:
    moved = Path(copy(source.url, target)["journal"]).rename(tmp_path / "moved")
    source("SET a 9", "DEL b")
    (tmp_path / "state").rename(tmp_path / "old")
    (tmp_path / "state").touch()
    result = copy(source.url, target, *LAST_STEP, code=1)
    assert reasons(result) == dict.fromkeys("ab", NOT_WRITTEN)
    assert "No journal is kept" in result["warnings"][0]
    copy(source.url, target, *LAST_STEP, "--journal", moved)


def test_an_unusable_journal_is_refused(source: Redis, target: Redis, tmp_path: Path) -> None:
    def refusal(name: str) -> Any:
        return copy(source.url, target, "--journal", tmp_path / name, code=2)["message"]

    (tmp_path / "text").write_bytes(b"notes" * 100)
    assert "not a database" in refusal("text")
    with closing(sqlite3.connect(tmp_path / "other")) as other:
        other.execute("CREATE TABLE orders (id)")
        assert "another program" in refusal("other")
        other.execute("BEGIN EXCLUSIVE")
        assert "another transfer" in refusal("other")
    assert (target("DBSIZE"), (tmp_path / "text").read_bytes()) == (0, b"notes" * 100)


@pytest.mark.ci
@pytest.mark.daily("words2-2", "words3-1")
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


@pytest.mark.ci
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


@pytest.mark.ci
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
    source("SET a 9", "DEL b")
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


@pytest.mark.ci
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


@pytest.mark.ci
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
