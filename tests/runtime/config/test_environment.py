"""The environment variables of a node: their translation, and the errors that name them."""

import contextlib
import random
from pathlib import Path

import pytest
from click.testing import CliRunner, Result
from support.certificates import Authority

from ringleader.cli.app import app
from ringleader.errors import ClusterFileError
from ringleader.runtime.config import environment
from ringleader.runtime.config.cluster_secret import new_secret
from ringleader.runtime.lifecycle.environment import proposal, provisional

SECRET = new_secret()
BASE = {"PEERS": "a.db,b.db,c.db", "NODE": "a", "SECRET": SECRET, "DIR": "/nowhere"}


def variables(**changes: str) -> dict[str, str]:
    return {f"RINGLEADER_{key}": value for key, value in (BASE | changes).items()}


def check(directory: Path, **changes: str) -> Result:
    given = variables(**{"DIR": str(directory), **changes})
    return CliRunner().invoke(app, ["serve", "--check"], env=given)


def test_variables_become_the_keys_of_a_cluster_file() -> None:
    env = environment.read(
        variables(
            NODE="d", ZONE="", DC="eu", REPLICAS="eu=2,us=1", LIMITS_MEMORY_BYTES_MAX="1.5GiB",
            ROUND_TRIPS="eu.us=80", PROTECTED_MODE="no", PEERS="a.db,x=b.db:7",
        )
    )  # fmt: skip
    assert env.peers == (("a", "a.db", 16379), ("x", "b.db", 7))
    assert (env.node["host"], env.node["dc"], "zone" in env.node) == ("d.db", "eu", False)
    assert env.settings == {
        "replicas": {"eu": 2, "us": 1},
        "limits": {"memory_bytes_max": 3 * 2**29},
        "round_trips": {"eu": {"us": 80}},
        "protected_mode": False,
    }
    assert SECRET not in repr(env)
    assert environment.read(variables(), name="b").node["host"] == "b.db"


@pytest.mark.parametrize(
    ("changes", "shards"),
    [
        ({}, 1),
        ({"PEERS": "a.db"}, 1),
        ({"PEERS": "a.db,b.db,c.db,d.db,e.db", "REPLICAS": "eu=3,us=2"}, 1),
        ({"SHARDS": "12"}, 12),
    ],
)
def test_a_new_cluster_has_one_shard_if_each_node_holds_all_data(
    changes: dict[str, str], shards: int
) -> None:
    assert proposal(environment.read(variables(**changes))).cluster["shards"] == shards


def test_only_misspelt_variables_get_a_warning() -> None:
    link = "tcp://10.0.0.1:6379"
    env = environment.read(
        variables(
            PORT=link, CLIENT_PORT=link, SERVICE_HOST="10.0.0.1", PEERS_SERVICE_PORT_PEER="1",
            PORT_6379_TCP_ADDR="10.0.0.1", ZOEN="a",
        )
    )  # fmt: skip
    (warning,) = env.warnings
    assert "RINGLEADER_ZONE" in warning
    assert "port" not in env.node


@pytest.mark.parametrize(
    ("variable", "value"),
    [
        ("PEERS", "a,a"),
        ("PEERS", "10.0.0.1"),
        ("PEERS", "a:0"),
        ("PEERS", "http://a"),
        ("NODE", "a/b"),
        ("HOST", "other"),
        ("ZONE", "two words"),
        ("SECRET", ""),
        ("SECRET", "hunter2"),
        ("PASSWORD", "hunter2\nb\nc"),
        ("PASSWORD_FILE", "/nowhere"),
        ("SHARDS", "many"),
        ("SHARDS", "0"),
        ("REPLICAS", "5"),
        ("REPLICAS", "eu=1.5"),
        ("CONSENSUS", "zab"),
        ("CLUSTER", "a b"),
        ("CLIENT_PORT", "70000"),
        ("HTTP_PORT", "6379"),
        ("LOCKS", "perhaps"),
        ("LOCKS_ADDRESS", "locks.shop.svc"),
        ("LOCKS_ADDRESS", "locks.shop.svc:65536"),
        ("TLS_ALLOW_PLAIN", "true"),
        ("LIMITS_MEMORY_BYTES_MAX", "4 apples"),
        ("LIMITS_CLIENTS_MAX", "0"),
        ("LOG_LEVEL", "loud"),
        ("RESTORE", "/nowhere"),
        ("DIR", str(Path(__file__).parent)),
    ],
)
def test_a_bad_value_gets_one_error_that_names_its_variable(
    tmp_path: Path, variable: str, value: str
) -> None:
    result = check(tmp_path / "data", **{variable: value})
    assert result.exit_code == 2
    (line,) = result.output.splitlines()
    assert f"RINGLEADER_{variable}:" in line
    assert "hunter2" not in line
    assert not any(tmp_path.iterdir())


def test_a_secret_goes_with_a_certificate_only_for_clients(tmp_path: Path) -> None:
    authority = Authority(tmp_path / "tls")
    cert = authority.issue("store", "subjectAltName=DNS:*.db", "extendedKeyUsage=serverAuth")
    tls = {"TLS_CERT": str(cert), "TLS_KEY": str(cert.with_suffix(".key")), "TLS_CLIENTS": "true"}
    for more in ({}, {"TLS_CA": str(authority.pem)}):
        assert check(tmp_path / "data", **tls, **more).exit_code == 0
    for more, words in (
        ({"TLS_CA": str(authority.pem), "TLS_PEERS": "true"}, "with RINGLEADER_TLS_PEERS"),
        ({"TLS_KEY": str(authority.pem.with_suffix(".key"))}, "cannot be used"),
    ):
        result = check(tmp_path / "data", **tls | more)
        assert (result.exit_code, words in result.output) == (2, True)
    assert not (tmp_path / "data").exists()


def test_a_check_warns_of_a_missing_password_and_writes_nothing(tmp_path: Path) -> None:
    results = check(tmp_path / "data"), check(tmp_path / "data", PASSWORD="hunter2", NODE="d")
    assert [it.exit_code for it in results] == [0, 0]
    assert ["RINGLEADER_PASSWORD" in it.output for it in results] == [True, False]
    assert not any(tmp_path.iterdir())


@pytest.mark.ci
def test_random_values_raise_only_errors_of_the_settings() -> None:
    rng = random.Random(1)
    names = ["PEERS", "NODE", "HOST", "REPLICAS", "SHARDS", "ROUND_TRIPS", "PEER_PORT", "WEIGHT"]
    names += ["LEADERS", "LOCKS_REPLICAS", "TIMING_TICK_MS", "LIMITS_MEMORY_BYTES_MAX", "BIND"]
    pieces = [*"a1=,.:[]-_ é", "eu", "auto", "GB", "9" * 19]
    for _ in range(400):
        given = {rng.choice(names): "".join(rng.choices(pieces, k=rng.randint(1, 5)))}
        with contextlib.suppress(ClusterFileError):
            env = environment.read(variables(**{"SHARDS": "1", **given}))
            provisional(env, may_bootstrap=rng.random() < 0.5)
