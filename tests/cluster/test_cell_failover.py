"""kazoo's sessions and locks while nodes die, stand still and come back."""

import json
import resource
import socket
import struct
import time
from collections.abc import Iterator
from typing import Any

import pytest
from click.testing import CliRunner
from cluster.cells import LONG_S, CellCluster, exchange, greet, rest, sized
from cluster.processes import wait_until
from support.scale import scaled

from ringleader.cli.app import app
from ringleader.limits import CELL_GROUP, CELL_MULTI_MAX

pytestmark = pytest.mark.soak

LARGE = bytes(500_000)
#: To save time, most tests run with one algorithm.
once = pytest.mark.parametrize("shared", ["raft"], indirect=True)


@pytest.fixture(scope="module", params=["raft", "paxos"])
def shared(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[CellCluster]:
    settings = {"consensus": request.param, "locks": {"timeout_ms_min": 1000}}
    with CellCluster(tmp_path_factory.mktemp("cell"), settings=settings) as cluster:
        yield cluster


@pytest.fixture
def cell(shared: CellCluster) -> Iterator[CellCluster]:
    yield shared
    shared.end_clients()
    for node in shared.nodes.values():
        log = node.log.read_text("utf-8")
        assert "Traceback" not in log
        assert "a step of a turn failed" not in log


@once
def test_mntr_counts_followers_and_open_files(cell: CellCluster) -> None:
    def mntr(name: str) -> dict[str, str]:
        with cell.dial(name) as sock:
            sock.sendall(b"mntr")
            return dict(line.split("\t") for line in rest(sock).decode().splitlines())

    leader, first, _ = cell.whole()
    wait_until(lambda: mntr(leader).get("zk_synced_followers") == "2", "both are synced")
    values = mntr(first)
    assert "zk_followers" not in values
    assert 3 < int(values["zk_open_file_descriptor_count"]) < 200
    cell.kill(first)
    wait_until(lambda: mntr(leader).get("zk_followers") == "1", "one follower is missed")


def test_a_dead_holder_expires_though_each_leader_stalls(cell: CellCluster) -> None:
    leader, other, _ = cell.whole()
    with cell.dial(other) as sock:
        greet(sock, 6)
        before = cell.locks(other)["sessions"]
    for _ in range(12):
        time.sleep(2)
        if cell.locks(other)["sessions"] < before:
            return
        cell.pause(leader := cell.cell_leader())
        time.sleep(0.7)
        cell.resume(leader)
    raise AssertionError("the session still lives after four timeouts")


@pytest.mark.soak("paxos")
def test_the_death_of_the_leader_disturbs_no_client_of_another_node(cell: CellCluster) -> None:
    leader, *others = cell.whole()
    clients = [cell.client(others[number % 2]) for number in range(100)]
    clients[0].create("/once")
    sent = []
    for turn in range(6):
        for number, client in enumerate(clients):
            sent.append(client.create_async(f"/once/{number}-{turn}-", sequence=True))
            if (turn, number) == (3, 50):
                cell.kill(leader)
    made = [each.get(timeout=LONG_S).removeprefix("/once/") for each in sent]
    clients[0].sync("/")
    assert sorted(clients[0].get_children("/once")) == sorted(made)
    for number, client in enumerate(clients):
        places = [name[-10:] for name in made[number::100]]
        assert places == sorted(places)
        assert client.states == []


@once
def test_clients_of_a_dead_node_keep_their_locks(cell: CellCluster) -> None:
    names = cell.whole()
    holder = cell.client(*names)
    session, sequencer = holder.client_id, holder.take("/moved")
    cell.kill(names[0])
    wait_until(lambda: "CONNECTED" in holder.states, "it goes on elsewhere")
    assert holder.client_id == session
    assert holder.holds(sequencer)
    assert not cell.client(names[2]).Lock("/moved").acquire(blocking=False)


@once
def test_every_node_tells_a_valid_sequencer_from_a_stale_one(cell: CellCluster) -> None:
    names = cell.whole()
    services = [cell.client(name) for name in names]
    for name in names:
        holder = cell.client(name)
        sequencer = holder.take("/checked")
        assert all(service.holds(sequencer) for service in services)
        holder.delete("/checked", recursive=True)
        assert not any(service.holds(sequencer) for service in services)


@once
def test_a_rolling_restart_keeps_locks(cell: CellCluster) -> None:
    names = cell.whole()
    holder = cell.client(*names)
    sequencer = holder.take("/rolling")
    for name in names:
        assert cell.stop(name) == {name: 0}
        assert holder.holds(sequencer)
        cell.whole()
    assert "LOST" not in holder.states


def silent_session(cell: CellCluster, name: str, path: str, timeout_s: float) -> float:
    """Make an ephemeral, ping a little later, and vanish.  Returns when the ping was sent."""
    anyone = struct.pack(">ii", 1, 31) + sized(b"world") + sized(b"anyone")
    create = sized(path.encode()) + sized(b"") + anyone + struct.pack(">i", 1)
    with cell.dial(name) as sock:
        greet(sock, timeout_s)
        if exchange(sock, struct.pack(">ii", 1, 1) + create)[12:16] != bytes(4):
            raise ConnectionError("the session of an earlier try is still there")
        time.sleep(0.3)
        sent_s = time.monotonic()
        exchange(sock, struct.pack(">ii", -2, 11))
    return sent_s


@once
def test_no_session_expires_early(cell: CellCluster) -> None:
    for kills in (False, True):
        leader, near, far = cell.whole()
        observer = cell.client(far)
        sent_s = wait_until(lambda n=near: silent_session(cell, n, "/brief", 1.5), "it pings")
        if kills:
            cell.kill(leader)
        observer.sync("/")
        wait_until(lambda o=observer: not o.exists("/brief"), "it expires", step=0.01)
        assert time.monotonic() - sent_s >= 1.5


@once
def test_time_without_nodes_counts_for_no_session(cell: CellCluster) -> None:
    names = cell.whole()
    holder = cell.client(*names)
    sequencer = holder.take("/outage")
    wait_until(lambda: silent_session(cell, names[0], "/absent", 3), "it pings")
    cell.kill()
    time.sleep(scaled(0, 30))
    back_s = time.monotonic()
    cell.whole()
    wait_until(lambda: not holder.retry(holder.exists, "/absent"), "who stays away expires")
    assert time.monotonic() - back_s >= 3
    assert holder.holds(sequencer)
    assert "LOST" not in holder.states


def wal(cell: CellCluster, name: str, *words: str) -> str:
    done = CliRunner().invoke(app, ["wal", *words, str(cell.nodes[name].directory / "log")])
    if done.exit_code:
        raise OSError(done.output)
    return done.output


def logged(cell: CellCluster, name: str) -> Any:
    groups = json.loads(wal(cell, name, "verify", "--json"))["groups"]
    return next(each for each in groups if each["group"] == CELL_GROUP)


@once
def test_a_pipeline_of_the_largest_transactions(cell: CellCluster) -> None:
    client, results = cell.client(cell.whole()[1]), []
    client.create("/many")
    for _ in range(8):
        transaction = client.transaction()
        for _ in range(CELL_MULTI_MAX):
            transaction.set_data("/many", b"")
        results.append(transaction.commit_async())
    versions = [each.get(timeout=LONG_S)[0].version for each in results]
    assert versions == list(range(1, 8 * CELL_MULTI_MAX, CELL_MULTI_MAX))


@once
def test_a_replica_catches_up_by_a_snapshot(cell: CellCluster) -> None:
    leader, other, behind = cell.whole()
    holder = cell.client(leader)
    sequencer = holder.take("/snapshot")
    cell.kill(behind)
    holder.create("/ballast")
    lacks = logged(cell, behind)["last"] + 1

    def is_gone() -> bool:
        for _ in range(100):
            holder.set("/ballast", LARGE[:20_000])
        return all(logged(cell, name)["base"] > lacks for name in (leader, other))

    wait_until(is_gone, "no log has the entry that it lacks")
    cell.whole()
    late = cell.client(behind)
    assert late.holds(sequencer)
    assert late.get("/ballast") == holder.get("/ballast")
    assert f"group {CELL_GROUP} " in wal(cell, behind, "dump", "--group", str(CELL_GROUP))


@once
def test_a_word_is_answered_to_a_half_closed_socket(cell: CellCluster) -> None:
    for name in cell.whole():
        with cell.dial(name) as sock:
            sock.sendall(b"ruok\n")
            sock.shutdown(socket.SHUT_WR)
            assert rest(sock) == b"imok"


@once
def test_a_client_that_never_reads_costs_little_and_is_closed(cell: CellCluster) -> None:
    name = cell.whole()[0]
    other = cell.client(name)
    other.create("/large", LARGE)

    def memory() -> float:
        return float(cell.page(name, "/metrics").split("\nringleader_memory_bytes ")[1].split()[0])

    before = memory()
    with cell.dial(name) as sock:
        greet(sock, 3)
        sock.sendall(sized(struct.pack(">ii", 1, 4) + sized(b"/large") + b"\0") * 2000)  # 1 GB

        def is_closed() -> bool:
            other.set("/", b"")
            assert memory() < before + 2**27
            return bool(cell.locks(name)["connections"] == 1)

        wait_until(is_closed, "it is closed", step=0.2)
    assert other.states == []


@once
@pytest.mark.skipif(not hasattr(resource, "prlimit"), reason="limits another process")
def test_clients_leave_a_node_whose_disk_failed(cell: CellCluster) -> None:
    names = cell.whole()
    holder = cell.client(*names)
    sequencer = holder.take("/disk")
    resource.prlimit(cell.status(names[0])["pid"], resource.RLIMIT_FSIZE, (2**17, 2**17))
    holder.retry(holder.set, "/disk", LARGE)
    wait_until(lambda: "CONNECTED" in holder.states, "it goes on elsewhere")
    assert holder.holds(sequencer)
    node = cell.nodes[names[0]]
    assert node.process.wait(60) == 1, "the whole node exits for its supervisor"
    log = node.log.read_text("utf-8")
    assert log.count("the disk failed") == 1
    assert "File too large" in log
    code, said = cell.run("status", "--check")
    assert code == 1
    assert node.name in said
    cell.whole()
    assert cell.client(names[0]).get("/disk")[0] == LARGE


def test_a_long_log_and_a_lock_outlast_the_loss_of_all_nodes(cell: CellCluster) -> None:
    names = cell.whole()
    holder = cell.client(*names)
    sequencer = holder.take("/outage/lock")
    holder.create("/outage/data")
    for _ in range(120):  # 60 MB
        version = holder.retry(holder.set, "/outage/data", LARGE).version
    for _ in range(20):
        holder.set_async("/outage/data", LARGE)
    cell.kill()
    cell.whole()
    data, stat = holder.retry(holder.get, "/outage/data")
    assert (data, version <= stat.version <= version + 20) == (LARGE, True)
    assert holder.retry(holder.holds, sequencer)
    assert "LOST" not in holder.states
