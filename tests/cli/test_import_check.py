"""`import --check` names what the programs of a real Redis would miss, without a cluster."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner, Result
from cluster.redis_servers import connect, redis_on_port

from ringleader.cli.app import app


@pytest.fixture
def port(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[int]:
    monkeypatch.chdir(tmp_path)
    with redis_on_port(tmp_path, "--databases", "20") as port:
        yield port


def check(port: int, lines: str, *options: str) -> Result:
    with connect(port) as redis:
        for line in lines.split(";"):
            assert not isinstance(redis.call(*line.split()), Exception)
        return CliRunner().invoke(app, ["import", "--check", f"redis://127.0.0.1:{port}", *options])


@pytest.mark.parametrize("database", [0, 1])
def test_keys_in_database_0_need_the_mode_of_a_single_redis(port: int, database: int) -> None:
    done = check(port, f"SELECT {database}; SET a 1", "--json")
    assert (done.exit_code, "redis-mode standalone" in done.stdout) == (0, not database)


def test_the_work_of_operators_and_of_the_check_is_no_misfit(port: int) -> None:
    lines = "ZUNION 1 a; LASTSAVE; LATENCY LATEST; CONFIG SET maxmemory-policy allkeys-lru"
    for _ in range(2):
        done = check(port, f"{lines} notify-keyspace-events Ex")
        assert done.exit_code == 0, done.output
        assert "cluster set notify-keyspace-events 'xE'" in done.output


@pytest.mark.parametrize(
    ("lines", "words"),
    [
        ("GEOPOS a b; GEOPOS a b", "no geospatial indexes (calls: 2)"),
        ("EVAL redis.call('sort','a') 0", "SORT is not supported"),
        ("OBJECT IDLETIME a", "OBJECT IDLETIME"),
        ("CONFIG SET maxmemory 1gb maxmemory-policy allkeys-lru", "evicts keys (allkeys-lru)"),
        ("CONFIG SET notify-keyspace-events Km", "key misses"),
        ("CLIENT TRACKING ON", "CLIENT TRACKING"),
        ("SELECT 17; SET a b", "Database 17"),
    ],
)
def test_a_misfit_is_named(port: int, lines: str, words: str) -> None:
    done = check(port, lines, "--json")
    (misfit,) = json.loads(done.stdout)["misfits"]
    assert (done.exit_code, words in misfit) == (1, True), misfit


def test_it_says_what_the_source_hides(port: int) -> None:
    done = check(port, "ACL SETUSER default -config")
    assert (done.exit_code, "does not answer CONFIG GET" in done.output) == (0, True)
    done = check(port, "ACL SETUSER default -info")
    assert (done.exit_code, "INFO commandstats" in done.output) == (2, True)
