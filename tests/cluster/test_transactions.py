"""Transactions across the shards of real nodes, with kills, splits, backups and full disks.

`make search` runs the full form of each test, and other runs a short one.
"""

import asyncio
import itertools
import shutil
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random
from typing import Any

import pytest
from cluster.bank import ACCOUNTS, Bank, metric, transact
from cluster.processes import Cluster, wait_until
from cluster.test_backup import restore, run
from cluster.test_disk import disk, leave_free, make_space  # noqa: F401
from support.scale import SEED, scaled

from ringleader.cli.cluster.held_shards import HeldShards
from ringleader.node.backup.file import Backup, new_store
from ringleader.runtime.config.slots import slot_of

pytestmark = pytest.mark.soak

#: The longest time for which a lock may outlive its coordinator or a leader.
LOCK_SECONDS_MAX = 5.0


def started(directory: Path, consensus: str, nodes: int = 3, **settings: object) -> Cluster:
    settings = {"shards": 3, "consensus": consensus} | settings
    cluster = Cluster(directory / "c", dcs={"eu": nodes}, settings=settings)
    cluster.launch()
    return cluster


def values_in(file: Path) -> dict[str, bytes]:
    """Return the keys of a backup, whose shards must have no lock."""
    backup, values = Backup(file), {}
    for source in backup.sources.values():
        (store := new_store()).restore(source)
        assert not store.locked
        values |= {key.decode(): store.data.get(key) for key in store.read([b"KEYS", b"*"])}
    return values


def restored_values(file: Path, directory: Path, shards: int, starts: bool) -> dict[str, bytes]:
    """Restore a backup to one node. Return the keys that it serves, or that its directory has."""
    shutil.rmtree(directory, ignore_errors=True)
    with Cluster(directory, dcs={"us": 1}, settings={"shards": shards}) as new:
        restore(file, new, int(time.time()))
        if not starts:
            run("backup", directory / "again", "--from-dir", new.nodes["us-1"].directory)
            return values_in(directory / "again")
        new.nodes["us-1"].lives = 1  # it is no new cluster
        new.start()
        with new.connect("us-1") as connection:
            keys = connection.call("KEYS", "*")
            found = transact(connection, *(("GET", key) for key in keys))
        return dict(zip(map(bytes.decode, keys), found, strict=True))


def shard_count(cluster: Cluster) -> int:
    return len(cluster.call(cluster.up()[0].name, "CLUSTER", "SLOTS"))


def has_running_job(cluster: Cluster) -> bool:
    jobs = cluster.healthy("eu-1")["jobs"]
    return any(job["state"] == "running" for job in jobs)


@pytest.mark.soak("paxos")
@pytest.mark.ci("raft")
def test_transfers_keep_their_total_through_kills_and_splits(
    tmp_path: Path, consensus: str
) -> None:
    random, rounds = Random(SEED), scaled(2, 8)
    with started(tmp_path, consensus) as cluster:
        cluster.wait_ready()
        bank = Bank(cluster)
        with bank.running(*cluster.nodes, *cluster.nodes):
            for shards in range(4, 4 + rounds):
                bank.go_on()
                cluster.admin("eu-1", "split", f"--shards={shards}", "--wait=0", codes=(0, 1))
                time.sleep(random.uniform(0, 1))
                cluster.kill(victim := random.choice([*cluster.nodes]))
                bank.go_on()
                cluster.start(victim)
                wait_until(lambda shards=shards: shard_count(cluster) == shards, "the split")  # type: ignore[misc]
                wait_until(lambda: not has_running_job(cluster), "all replicas have the new shard")
                cluster.healthy("eu-1")
            bank.go_on()
            cluster.kill()
        bank.errors.clear()
        directories = [f"--from-dir={node.directory}" for node in cluster.nodes.values()]
        for at, two in enumerate(itertools.combinations(directories, 2)):
            assert run("backup", tmp_path / f"salvaged-{at}", *two)["doubtful"] == []
            bank.check_values(values_in(tmp_path / f"salvaged-{at}"))
        cluster.start()
        bank.check("eu-2")


def test_every_backup_restores_to_the_total(tmp_path: Path, consensus: str) -> None:
    count, file = scaled(8, 100), tmp_path / "backup"
    # An election on a busy machine would be an excuse for errors.
    with started(tmp_path, consensus, timing={"election_ms": 1500}) as cluster:
        cluster.wait_ready()
        bank, shard_counts = Bank(cluster), set()
        with bank.running(*cluster.nodes, *cluster.nodes):
            for number in range(count):
                if number == count // 4:
                    cluster.admin(
                        "eu-1", "split", f"--shards={scaled(4, 8)}", "--wait=0", codes=(0, 1)
                    )
                if number == count - 1:
                    wait_until(lambda: shard_count(cluster) == scaled(4, 8), "the splits")
                bank.go_on(5)
                done = dict(bank.done)
                file.unlink(missing_ok=True)
                made = run("backup", file, "--config", cluster.config)
                assert made["paused_ms"] > 0
                shard_counts.add(made["shards"])
                starts = (count - 1 - number) % 25 == 0
                bank.check_values(
                    restored_values(file, tmp_path / "new", made["shards"], starts), done
                )
        assert len(shard_counts) > 1
        assert bank.errors == []
        bank.check("eu-1")


def test_a_backup_starts_again_and_leaves_no_pause(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with started(tmp_path, "raft") as cluster:
        cluster.wait_ready()
        bank, ids = Bank(cluster), []
        step = ("CLUSTER", "BACKUP")
        for words in (
            ["FREEZE"],
            ["THAW", "x"],
            ["PAUSE"],
            ["PAUSE", "x"],
            ["HOLD", "x"],
            ["READY", -1],
            ["RESUME", 1, 2],
        ):
            with cluster.connect("eu-1") as connection:
                assert str(connection.call(*step, *words)).startswith("ERR"), words
        with cluster.connect("eu-1") as connection:
            assert "does not answer" in str(connection.call(*step, "FREEZE", 99))
            assert all(connection.call(*step, "PAUSE", "x" * 16))
            assert "no replica" in str(connection.call(*step, "HOLD", "x" * 16, 99))
        began_s = time.monotonic()
        bank.check("eu-2")
        assert time.monotonic() - began_s < 4, "the pause has outlived its client"

        ask_all = HeldShards._ask_all

        async def disturbed(held: HeldShards, nodes: dict[int, str], *args: bytes) -> Any:
            replies = await ask_all(held, nodes, *args)
            has_failed = any(isinstance(it, Exception) for it in replies.values())
            if args[0] == b"HOLD" and args[1] not in ids and not has_failed:
                ids.append(args[1])
                if len(ids) == 1:
                    assert all(cluster.call("eu-2", *step, "RESUME", args[1]))
                elif len(ids) == 2:
                    await asyncio.to_thread(cluster.admin, "eu-1", "split", "--shards=4")
                elif len(ids) == 3:
                    cluster.kill(held.sources[0])
            return replies

        monkeypatch.setattr(HeldShards, "_ask_all", disturbed)
        with bank.running(*cluster.nodes):
            bank.go_on()
            done = dict(bank.done)
            assert run("backup", tmp_path / "backup", "--config", cluster.config)["shards"] == 4
            bank.go_on()
        assert len(ids) >= 4
        bank.check_values(values_in(tmp_path / "backup"), done)


@pytest.mark.parametrize("role", ["coordinator", "leader"])
def test_no_lock_outlives_a_killed_node_for_long(tmp_path: Path, consensus: str, role: str) -> None:
    with started(tmp_path, consensus) as cluster:
        cluster.wait_ready()
        bank, recovered = Bank(cluster), 0.0
        for number in range(scaled(1, 10) + 10):
            victim = cluster.leader(ACCOUNTS[number % len(ACCOUNTS)])
            others = [name for name in cluster.nodes if name != victim]
            with bank.running(*([victim] * 8 if role == "coordinator" else others * 4)):
                bank.go_on(40)
                cluster.kill(victim)
                killed_s = time.monotonic()
            bank.check(others[0])
            wait_until(lambda: not metric(cluster, "prepared"), "no lock", step=0.01)
            assert time.monotonic() - killed_s < LOCK_SECONDS_MAX
            recovered += metric(cluster, "recovered")
            if number + 1 >= scaled(1, 10) and (recovered or role == "leader"):
                return
            cluster.start(victim)
        pytest.fail("No kill has left a prepared transaction.")


def test_the_other_shards_go_on_while_one_has_no_majority(tmp_path: Path, consensus: str) -> None:
    with started(tmp_path, consensus, 5, shards=5, limits={"patience_ms": 2000}) as cluster:
        cluster.wait_ready()
        names = {node.port: node.name for node in cluster.nodes.values()}
        holders = {
            range(first, last + 1): {names[it[1]] for it in replicas}
            for first, last, *replicas in cluster.call("eu-1", "CLUSTER", "SLOTS")
        }
        victims, lost = next(
            (pair, lost[0])
            for pair in itertools.combinations(cluster.nodes, 2)
            if len(lost := [it for it, on in holders.items() if on.issuperset(pair)]) == 1
        )
        alive = [name for name in cluster.nodes if name not in victims]
        bank = Bank(cluster)
        with bank.running(*alive * 3):
            bank.go_on(50)
            cluster.kill(*victims)
        used = {*map(slot_of, map(str.encode, (*ACCOUNTS, *bank.done)))}
        free = [key for key in map(str, range(200)) if slot_of(key.encode()) not in used]
        key_in = {
            slots: next(it for it in free if slot_of(it.encode()) in slots) for slots in holders
        }
        healthy = [key for slots, key in key_in.items() if slots != lost]
        for key in healthy:
            wait_until(lambda key=key: cluster.call(alive[0], "SET", key, 0), "a leader")  # type: ignore[misc]

        with cluster.connect(alive[0]) as connection, ThreadPoolExecutor() as pool:
            refusal = transact(connection, ("INCR", healthy[0]), ("INCR", key_in[lost]))
            assert str(refusal).startswith("CLUSTERDOWN")

            def count_up() -> None:
                for number in itertools.count(1):
                    reply = transact(connection, *(("INCR", key) for key in healthy))
                    assert reply == [number] * len(healthy)
                    if has_failed and number >= scaled(50, 1000):
                        return

            has_failed = False
            counting = pool.submit(count_up)
            try:
                backup = ("backup", tmp_path / "no", "--config", cluster.config, "--patience=0")
                assert "no replica serves" in run(*backup, code=1)
            finally:
                has_failed = True
            counting.result()
        cluster.start(*victims)
        bank.check(alive[0])
        wait_until(lambda: not metric(cluster, "prepared"), "no lock")


def test_two_clients_use_the_same_keys_in_opposite_order(tmp_path: Path, consensus: str) -> None:
    count, keys = scaled(200, 10_000), ["b", "c", "a"]
    assert [slot_of(key.encode()) * 3 // 16384 for key in keys] == [0, 1, 2]

    def count_up(name: str, order: list[str]) -> list[int]:
        with cluster.connect(name) as connection:
            replies = [transact(connection, *(("INCR", it) for it in order)) for _ in range(count)]
        assert [it for it in replies if not isinstance(it, list) or len(set(it)) > 1] == []
        return [reply[0] for reply in replies]

    with started(tmp_path, consensus, timing={"election_ms": 1500}) as cluster:
        cluster.wait_ready()
        with ThreadPoolExecutor() as pool:
            first, second = pool.map(count_up, ["eu-1", "eu-2"], [keys, keys[::-1]])
        assert sorted(first + second) == list(range(1, 2 * count + 1))
        assert max(first[0], second[0]) < min(first[-1], second[-1]), "they have not overlapped"


def test_a_full_disk_leaves_no_lock(tmp_path: Path, disk: Path, consensus: str) -> None:  # noqa: F811
    def is_unlocked() -> bool:
        return not metric(cluster, "prepared") and all(cluster.call("eu-2", "MGET", *ACCOUNTS))

    make_space(disk)
    with started(tmp_path, consensus) as cluster:
        cluster.wait_ready()
        bank, log = Bank(cluster), cluster.nodes["eu-1"].log
        cluster.kill("eu-3")  # so every shard needs the small disk
        for _ in range(scaled(1, 5)):
            with bank.running(*["eu-1", "eu-2"] * 3):
                bank.go_on()
                bank.errors.clear()
                leave_free(disk, 100 * 2**20)
                wait_until(lambda: any(it.startswith("OOM") for it in bank.errors), "a refusal")
            wait_until(is_unlocked, "no lock", LOCK_SECONDS_MAX)
            bank.check("eu-2")
            (disk / "ballast").unlink()

        def has_failed() -> bool:
            leave_free(disk, 0)
            with cluster.connect("eu-2") as connection:  # never refused, and it fills the log
                connection.call("DEL", *["x" * 1000] * 1000)
            return "the disk failed" in log.read_text("utf-8")

        cluster.start("eu-3")
        with bank.running(*cluster.nodes, *cluster.nodes):
            wait_until(has_failed, "the reserve is used up", step=0)
            bank.go_on()
        wait_until(is_unlocked, "no lock", LOCK_SECONDS_MAX)
        bank.check("eu-2")


def test_pipelines_share_entries_and_keep_their_order_through_splits(
    tmp_path: Path, consensus: str
) -> None:
    depth, stop = 20, threading.Event()

    def count(node: str, first: int) -> int:
        """Send one pipeline of transactions that raise eight counters, and return their value."""
        counters = [("INCR", f"{node}:{at}") for at in range(8)]
        with cluster.connect(node) as connection:
            connection.send(*[("MULTI",), *counters, ("EXEC",)] * depth)
            replies = [connection.reply() for _ in range(10 * depth)][9::10]
        assert replies == [[first + at + 1] * 8 for at in range(depth)]
        return first + depth

    def keep_counting(node: str, value: int) -> None:
        while not stop.is_set():
            value = count(node, value)

    def applied() -> int:
        return int(cluster.call("eu-1", "CLUSTER", "BACKUP", "READY", 0)[0][3])

    with started(tmp_path, consensus, shards=1) as cluster, ThreadPoolExecutor() as pool:
        cluster.wait_ready()
        cluster.healthy("eu-1")
        before = applied()
        values = {node: count(node, 0) for node in cluster.nodes}
        assert applied() - before < depth
        clients = [pool.submit(keep_counting, *it) for it in values.items()]
        try:
            cluster.admin("eu-1", "split", "--shards=3", "--wait=0", codes=(0, 1))
            wait_until(lambda: shard_count(cluster) == 3, "the splits")
        finally:
            stop.set()
        for client in clients:
            client.result()
