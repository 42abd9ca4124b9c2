"""Run the quick starts of 23 frameworks against a cluster of three nodes, or against Redis.

    .ci/frameworks [--db 0|1] [--shards N] [--all] [--redis] [NAME ...]

Each script in quickstarts/ uses one framework as its documentation shows, with real workers. The
frameworks live in an environment of their own, which `.ci/frameworks` sets up. Without `--all` or
a name, the scripts that are known to fail are left out. With them, such a script must fail.
By default, all run in database 0 with one shard, as after `ringleader up`, and then with three.
"""

import argparse
import os
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from importlib.metadata import distributions
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from cluster.processes import ROOT, Cluster, Connection, inside, wait_until
from support.ports import free_ports

QUICKSTARTS = Path(__file__).resolve().with_name("quickstarts")
#: Each is named after its package.
NAMES = sorted(path.stem.removeprefix("use_") for path in QUICKSTARTS.glob("use_*.py"))
ENVIRONMENT = Path(os.environ.get("RINGLEADER_FRAMEWORKS", ROOT / "build/venv-frameworks"))
NODE_MODULES = ROOT / "build/bullmq/node_modules"
#: These are in the dependency group frameworks-old-redis.
WITH_OLD_REDIS = {"arq", "limits", "saq"}
#: The quick starts that fail in database 0 with several shards. docs/howto/store.md says why.
FAILING = {"channels_redis", "dramatiq", "limits", "python_redis_lock", "rq"}
SECONDS_MAX = 60
LINES_SHOWN = 40


def version(name: str) -> str:
    folders = [*ENVIRONMENT.glob("lib/*/site-packages")]
    if name in WITH_OLD_REDIS:
        folders = [ENVIRONMENT / "old-redis"]
    return next(iter(distributions(name=name, path=[*map(str, folders)]))).version


def call(port: int, *command: object) -> object:
    with Connection(socket.create_connection(("127.0.0.1", port), 30)) as connection:
        return connection.call(*command)


@contextmanager
def ringleader(directory: Path, shards: int = 3) -> Iterator[list[int]]:
    """Yield the ports of three nodes, whose database 0 has so many shards."""
    with Cluster(directory, settings={"shards": shards}) as cluster:
        cluster.start()
        cluster.healthy("eu-1")
        yield [node.port for node in cluster.nodes.values()]


@contextmanager
def redis(directory: Path) -> Iterator[list[int]]:
    (port,) = free_ports(1)
    command = [*inside(), "redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    with subprocess.Popen(command, cwd=directory, stdout=subprocess.DEVNULL) as server:
        try:
            wait_until(lambda: call(port, "PING"), "Redis serves")
            yield [port]
        finally:
            server.kill()


def passes(name: str, url: str, log: Path) -> bool:
    """Run one quick start, and then kill the workers that it has left."""
    path = [ENVIRONMENT / "old-redis"] * (name in WITH_OLD_REDIS) + [QUICKSTARTS]
    variables = {"REDIS_URL": url, "PYTHONPATH": os.pathsep.join(map(str, path)), "no_proxy": "*"}
    with log.open("wb") as output:
        process = subprocess.Popen(
            [ENVIRONMENT / "bin/python", QUICKSTARTS / f"use_{name}.py"],
            env={**os.environ, **variables},
            cwd=log.parent,
            stdout=output,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
    try:
        return process.wait(SECONDS_MAX) == 0
    except subprocess.TimeoutExpired:
        return False
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"one of {', '.join(NAMES)}")
    parser.add_argument("--db", type=int, choices=(0, 1), default=0, help="the database")
    parser.add_argument("--shards", type=int, help="only with so many shards in database 0")
    parser.add_argument("--all", action="store_true", help="also those that are known to fail")
    parser.add_argument("--redis", action="store_true", help="use redis-server, where all pass")
    options = parser.parse_args()
    if unknown := set(options.names) - set(NAMES):
        parser.error(f"There is no quick start for {', '.join(sorted(unknown))}.")
    logs = ROOT / "build/frameworks"
    logs.mkdir(parents=True, exist_ok=True)
    surprises = 0
    db = options.db
    for shards in (options.shards or 1,) if options.shards or options.redis or db else (1, 3):
        server = redis if options.redis else partial(ringleader, shards=shards)
        with tempfile.TemporaryDirectory() as directory, server(Path(directory)) as ports:
            failing = set() if options.redis or db or shards == 1 else FAILING
            names = options.names or [name for name in NAMES if options.all or name not in failing]
            passed = 0
            for name in names:
                port = ports[NAMES.index(name) % len(ports)]  # so that most talk to a follower
                assert call(port, "FLUSHALL") == b"OK"
                log, began = logs / f"{name}-{db}-{shards}.log", time.monotonic()
                has_passed = passes(name, f"redis://127.0.0.1:{port}/{db}", log)
                passed += has_passed
                outcome = (
                    f"{'passed' if has_passed else 'failed'} in {time.monotonic() - began:.1f} s"
                )
                print(f"database {db}  {name:18} {version(name):8} {outcome}", flush=True)
                if has_passed == (name in failing):
                    surprises += 1
                    lines = log.read_text("utf-8", "replace").splitlines()[-LINES_SHOWN:]
                    print(f"That is not what FAILING says. The end of {log}:", *lines, sep="\n    ")
            print(f"With --shards {shards}, {passed} of {len(names)} quick starts passed.\n")
    return 1 if surprises else 0


if __name__ == "__main__":
    sys.exit(main())
