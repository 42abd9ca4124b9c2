"""All nodes are killed under load, with a long log since the last snapshot, and come back."""

import hashlib
from pathlib import Path

import pytest
from cluster.history import Load
from cluster.processes import Cluster, wait_until
from support.scale import SEED, scaled

pytestmark = pytest.mark.soak


def value(number: int) -> bytes:
    return hashlib.sha256(b"%d" % number).digest() * 1024


@pytest.mark.soak("paxos")
def test_a_store_of_several_shards_returns_with_all_keys(tmp_path: Path, consensus: str) -> None:
    with Cluster(tmp_path / "c", settings={"consensus": consensus, "shards": 3}) as cluster:
        cluster.start()
        count = 0

        def answers(name: str, commands: list[tuple[object, ...]]) -> list[object]:
            with cluster.connect(name) as connection:
                connection.send(*commands)
                return [connection.reply() for _ in commands]

        with Load(cluster, SEED) as load:
            for _ in range(scaled(2, 6)):
                for first in range(count, count := count + 3072, 64):  # 96 MiB
                    sets = [("SET", f"large{it}", value(it)) for it in range(first, first + 64)]
                    wait_until(lambda s=sets: answers("eu-1", s) == [b"OK"] * 64, "it is written")
                load.wait_for_progress()
                cluster.kill()
                cluster.start()
                load.wait_for_progress()
        load.verify()
        for first in range(0, count, 64):
            numbers = range(first, first + 64)
            gets = [("GET", f"large{it}") for it in numbers]
            assert answers("eu-2", gets) == [value(it) for it in numbers]
