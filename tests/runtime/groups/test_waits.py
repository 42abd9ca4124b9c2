"""Every command is answered, also if a fault is never healed."""

from random import Random

import pytest
from support.node_group import NAMES, TICK_S, Answer, NodeGroup

from ringleader.runtime.base.replies import ReplyError
from ringleader.runtime.groups.routing import PENDING, Origin
from ringleader.services.store.machine.keys import Keys

pytestmark = pytest.mark.parametrize("consensus", ["raft", "paxos"])


def run(group: NodeGroup, seconds: float) -> None:
    for _ in range(round(seconds / TICK_S)):
        group.tick()
        for node in group.nodes.values():
            for replica in node.shards:
                replica.poll()
                replica.time_out_commands(node.router.timeout_s)


def reader() -> Origin:
    origin = Origin(3600.0)
    origin.readonly = True
    return origin


@pytest.mark.ci
@pytest.mark.daily(every=7)
@pytest.mark.parametrize("seed", range(12))
def test_all_is_answered_while_links_break_for_good(consensus: str, seed: int) -> None:
    random = Random(seed)
    group = NodeGroup(consensus=consensus)
    group.lead("a")
    group.mute = set(NAMES)  # as `Peers` does, end the calls that get no response
    asked = []
    for link in random.sample(["ab", "ac", "bc"], random.randint(2, 3)):
        group.cuts.add(frozenset(link))
        for _ in range(12):
            node = group[random.choice(NAMES)]
            command = random.choice([("GET", "k"), ("SET", "k", "v", "PX", "30")])
            origin = random.choice([node.origin, Origin(0.5), reader()])
            asked.append((node.name, command, node.ask(*command, origin=origin)))
            run(group, random.choice([0, 0.01, 0.1]))
    run(group, 1.1 * group["a"].router.timeout_s)
    assert [each for each in asked if not each[2]] == []


def test_a_stale_read_ends_though_every_probe_is_lost(consensus: str) -> None:
    group = NodeGroup(consensus=consensus)
    group["b"].shards[0].stale.probe = lambda now_s: None  # type: ignore[method-assign]
    read = group["b"].ask("GET", "k", origin=reader())
    run(group, 1.1 * group["b"].router.timeout_s)
    assert read[0].text.startswith("STALE")


def test_a_stale_read_is_answered_once_there_is_a_leader(consensus: str) -> None:
    group = NodeGroup(consensus=consensus)
    read = group["b"].ask("GET", "k", origin=reader())
    group.lead("a")
    run(group, 0.5)
    assert read == [None]


def test_a_stale_read_does_not_see_half_of_a_batch(
    consensus: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    group = NodeGroup(consensus=consensus)
    group.lead("a")
    run(group, 0.1)
    replica, answer = group["a"].shards[0], Answer()

    def set_half(keys: Keys, pairs: list[bytes]) -> None:
        keys.set(*pairs[:2])
        if keys is replica.machine.keys:
            raise MemoryError

    monkeypatch.setattr(Keys, "set_all", set_half)
    replica.enqueue(b"MSET k 1 l 1".split(), Answer())
    with pytest.raises(MemoryError):
        group.settle()
    assert replica.stale.read(b"MGET k l".split(), answer, 3600.0) is PENDING
    replica.time_out_commands(5.0)
    assert answer.got == [ReplyError("STALE shard 0 has failed on this node")]


def test_wait_ends_with_the_leadership(consensus: str) -> None:
    group = NodeGroup(consensus=consensus)
    group.lead("a")
    group.cut("c")
    node, answer = group["a"], Answer()
    node.ask("SET", "k", "v")
    group.settle()
    assert node.waits.execute(node.origin, 2, 0, answer) is PENDING
    group.lead("b")
    group.tick()
    assert answer.got == [1]
    assert node.waits.execute(node.origin, 2, 0, Answer()) == 1
