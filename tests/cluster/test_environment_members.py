"""Members of a replicated class that their environment alone configures."""

from pathlib import Path

import pytest
from cluster.test_environment import Pods, pods, until  # noqa: F401
from replicated.client_cluster import Counter

from ringleader.replicated import client_token, connect, replicate

pytestmark = pytest.mark.soak


@pytest.fixture
def members(pods: Pods, monkeypatch: pytest.MonkeyPatch) -> Pods:  # noqa: F811
    monkeypatch.chdir(Path(__file__).parents[1])
    for extra in pods.extra.values():
        extra |= {"CLASS": "replicated.client_cluster:Counter", "CLUSTER": "shop", "SHARDS": ""}
    return pods


def add(members: Pods, name: str, amount: int) -> int:
    address = f"127.0.0.1:{members.ports[name][0]}"
    with connect(Counter, [address], token=client_token(members.secret)) as client:
        return client.get().add(amount)


def test_members_form_a_cluster_grow_and_shrink(members: Pods) -> None:
    members.start("dab")
    members.waits("a", "no answer from c")
    members.start("c")
    members.settle("abcd")
    assert [members.map().nodes[name].zone for name in "ad"] == ["zone-a", "zone-d"]
    assert len(members.map().slot_shards) == 1
    assert add(members, "d", 2) == 2
    members.run("a", "cluster", "remove", "c")
    members.waits("c", "cluster add c")
    members.run("a", "cluster", "add", "c")
    until(lambda: "c" in members.map().nodes)
    members.settle("ac")
    assert add(members, "c", 1) == 3
    members.run("a", "cluster", "remove", "d")
    for wipe in (False, True):
        members.stop("d", wipe=wipe)
        members.start("d")
        members.waits("d", "cluster add d")
    assert "d" not in members.map().nodes
    members.stop("abcd")


def test_a_lost_volume_is_refetched_only_when_that_is_safe(members: Pods) -> None:
    members.start("abc")
    members.settle("abc")
    assert add(members, "a", 5) == 5
    members.stop("b")
    members.stop("a", wipe=True)
    members.start("a")
    members.waits("a", "majority")
    assert not (members.folder / "a" / "data" / "identity.json").exists()
    members.extra["b"]["ZONE"] = "elsewhere"
    members.start("b")
    members.settle("abc")
    until(lambda: members.map().nodes["b"].zone == "elsewhere")
    members.stop("c")
    assert add(members, "a", 1) == 6


def test_a_new_cluster_begins_with_a_backup(members: Pods) -> None:
    with replicate(Counter) as member:
        member.get().add(7)
        member.backup(members.folder / "backup")
    for extra in members.extra.values():
        extra["RESTORE"] = str(members.folder / "backup")
    members.start("abc")
    members.settle("abc")
    assert add(members, "b", 1) == 8
    members.stop("a", wipe=True)
    members.start("a")
    members.settle("abc")
    assert add(members, "a", 1) == 9


def test_a_member_forms_no_cluster_with_a_node_of_the_store(members: Pods) -> None:
    members.peers = "ab"
    members.extra["b"] |= {"CLASS": "", "SHARDS": "1"}
    members.start("ab")
    members.waits("a", "RINGLEADER_CLASS")
    members.waits("b", "RINGLEADER_CLASS")
