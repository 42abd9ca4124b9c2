"""What databases with different policies do when a datacenter is lost or cut off."""

from pathlib import Path

import hiredis
import pytest
from cluster import wan
from cluster.processes import Cluster, wait_until
from cluster.test_residency import database

from ringleader.runtime.membership.map.cluster_map import MAP_GROUP
from ringleader.runtime.membership.map.effective import stored_map

DCS = {"eu": 3, "us": 2, "ap": 1}
#: The databases: one that is everywhere, one that stays in eu, and one with its majority in us.
SPREAD, IN_EU, MOSTLY_US, UNUSED = 1, 2, 3, 4
POLICIES = {SPREAD: "leaders us,ap", IN_EU: "replicas eu=3", MOSTLY_US: "replicas us=2,eu=1"}


def serves(cluster: Cluster, name: str, db: int, word: str) -> None:
    """Wait until a database takes a write through this node, and read it back."""
    wait_until(lambda: cluster.call(name, "SET", word, name, db=db), f"{name} writes to {db}")
    assert cluster.call(name, "GET", word, db=db) == name.encode()


def is_stopped(cluster: Cluster, name: str, db: int) -> None:
    """Assert that a database takes no write through this node."""
    # UNCERTAIN is the reply if the node has forwarded the write before it gave up on its link.
    words = "^UNCERTAIN|the server closed" if db else "^(CLUSTERDOWN|UNCERTAIN|TRYAGAIN)"
    with pytest.raises((hiredis.ReplyError, ConnectionError), match=words):
        cluster.call(name, "SET", "refused", "v", db=db, seconds=30)


def led_from(cluster: Cluster, db: int, dc: str) -> None:
    """Wait until a database's leader is in this datacenter."""

    def is_led() -> bool:
        return str(database(cluster, "ap-1", db).get("leader")).startswith(dc)

    wait_until(is_led, f"{dc} leads database {db}", step=0.5)


def is_spread(cluster: Cluster) -> bool:
    """Return whether the map has five voters, of which no datacenter has a majority."""
    map = stored_map(cluster.nodes["ap-1"].directory)
    voters = map.groups[MAP_GROUP].nodes if map else ()
    return sorted(name[:2] for name in voters) == ["ap", "eu", "eu", "us", "us"]


@pytest.mark.soak
def test_the_table_of_failures(tmp_path: Path, consensus: str) -> None:
    if reason := wan.missing():
        pytest.skip(reason)
    settings = {"consensus": consensus, "shards": 1, "limits": {"patience_ms": 2000}}
    with wan.Wan(list(DCS)) as network, Cluster(tmp_path, DCS, settings, network) as cluster:
        cluster.start()
        wait_until(lambda: is_spread(cluster), "the map has five voters", step=0.5)
        for db, policy in POLICIES.items():
            cluster.admin("ap-1", "set", "--db", str(db), *policy.split())
            serves(cluster, "eu-1", db, "before")
            serves(cluster, "us-1", db, "also before")
        led_from(cluster, SPREAD, "us")

        # A datacenter is cut off. Each side serves the databases whose majority it has.
        with cluster.connect("eu-1") as kept, cluster.connect("eu-1", seconds=30) as closed:
            kept.call("SELECT", IN_EU)
            closed.call("SELECT", SPREAD)
            network.cut("eu")
            with pytest.raises(ConnectionError):
                closed.reply()
            assert kept.call("SET", "kept", "v") == b"OK"

            def masters() -> dict[bytes, bool]:
                found = kept.call("SENTINEL", "MASTERS")
                return {it[1][-3:]: it[it.index(b"flags") + 1] == b"master" for it in found}

            wait_until(lambda: sum(masters().values()) == 1, "eu-1 is the master of one database")
            assert masters()[b"db%d" % IN_EU]
        serves(cluster, "eu-1", IN_EU, "cut")
        serves(cluster, "us-1", SPREAD, "cut")
        serves(cluster, "us-1", MOSTLY_US, "cut")
        is_stopped(cluster, "eu-1", SPREAD)
        is_stopped(cluster, "us-1", IN_EU)

        # The map has no majority anywhere. Open databases serve, but none is created.
        with cluster.connect("us-1", seconds=30) as closed:
            closed.call("PING")
            network.cut("ap")
            with pytest.raises(ConnectionError):
                closed.reply()
        with pytest.raises(hiredis.ReplyError, match=f"database {UNUSED} was not open"):
            cluster.call("us-1", "SET", "refused", "v", db=UNUSED, seconds=30)
        serves(cluster, "eu-2", IN_EU, "no map")
        serves(cluster, "us-2", MOSTLY_US, "no map")
        network.heal()
        cluster.healthy("ap-1")
        assert cluster.call("eu-1", "GET", "refused", db=UNUSED) is None
        led_from(cluster, SPREAD, "us")

        # The datacenter of one database's leader, and of another's majority, is lost.
        placed = database(cluster, "ap-1", MOSTLY_US)["replicas"]
        cluster.admin("ap-1", "set", "repair-after", "2s")
        cluster.kill("us-1", "us-2")
        led_from(cluster, SPREAD, "ap")
        serves(cluster, "eu-1", SPREAD, "lost")
        serves(cluster, "ap-1", IN_EU, "lost")
        is_repaired = {"eu": 2, "ap": 1}.__eq__
        wait_until(
            lambda: is_repaired(database(cluster, "ap-1", SPREAD)["dcs"]), "repair", step=0.5
        )
        is_stopped(cluster, "eu-1", MOSTLY_US)
        stopped = database(cluster, "ap-1", MOSTLY_US)
        assert (stopped["state"], stopped["replicas"]) == ("no majority", placed)

        cluster.start("us-1", "us-2")
        serves(cluster, "ap-1", MOSTLY_US, "back")
        for db, words in (
            (SPREAD, ["cut", "lost"]),
            (IN_EU, ["cut", "no map", "lost"]),
            (MOSTLY_US, ["cut", "no map"]),
        ):
            assert all(cluster.call("ap-1", "MGET", "before", "also before", *words, db=db))
