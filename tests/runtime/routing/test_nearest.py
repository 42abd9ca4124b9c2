"""READONLY reads at a node without a replica: "c" is far from the leader "a", and near to "b"."""

import struct
from random import Random

import pytest
from support.node_group import NodeGroup, Respond
from support.scale import seeds

from ringleader.runtime.base.replies import ReplyError
from ringleader.runtime.groups.routing import Origin
from ringleader.runtime.peers.codec import PeerRequest, PeerResponse
from ringleader.runtime.routing.relay import NO_SHARD


def started(consensus: str = "raft") -> NodeGroup:
    group = NodeGroup([("a", "b")], consensus)
    group.rtts_ms = {"a": 80.0, "b": 0.3}
    group.lead("a")
    group["a"].ask("SET", "k", "0")
    group["c"].origin.readonly = True
    group.tick(10)
    group["c"].ask("GET", "k")  # "b" learns its age
    group.tick(60)
    return group


@pytest.fixture(params=["raft", "paxos"])
def group(request: pytest.FixtureRequest) -> NodeGroup:
    return started(request.param)


def asked(group: NodeGroup) -> list[str]:
    return [to for sender, to, _, _ in group.wire if sender == "c"]


def test_the_nearest_replica_answers(group: NodeGroup) -> None:
    for _ in range(3):
        got = [group["c"].ask("GET", "k") for _ in range(2)]
        assert asked(group) == ["b", "b"]
        group.settle()
        assert got == [[b"0"], [b"0"]]
        group.tick(600)


def test_the_leader_answers_for_a_stale_replica(group: NodeGroup) -> None:
    group["b"].shards[0].stale.fresh_s -= 10
    got = group["c"].ask("GET", "k")
    group.settle()
    assert got == []
    group["c"].router.tick()
    assert asked(group) == ["a"]
    group.settle()
    assert got == [b"0"]


def test_the_leader_answers_for_a_silent_replica(group: NodeGroup) -> None:
    group.held["b"] = []
    got = [group["c"].ask("GET", "k") for _ in range(2)]
    group.tick(5)
    assert got == [[], []]
    group.cuts = {frozenset("bc")}
    group.tick(2)
    assert got == [[b"0"], [b"0"]]


def test_reads_go_on_while_writes_wait_for_the_leader(group: NodeGroup) -> None:
    group.cuts = {frozenset("ac")}
    write = group["c"].ask("SET", "k", "1", origin=Origin(0.5))
    got = group["c"].ask("GET", "k")
    group.settle()
    assert (write, got) == ([], [b"0"])


def test_a_read_sees_no_later_write(group: NodeGroup) -> None:
    group.held["b"] = []
    before = group["c"].ask("GET", "k")
    group["c"].ask("SET", "k", "1")
    after = group["c"].ask("GET", "k")
    group.tick(5)
    group.held.pop("b")[0](PeerResponse(0, "refused"))
    group.tick(5)
    assert (before, after) == ([b"0"], [b"1"])


def test_a_read_sees_no_older_state_than_the_last(group: NodeGroup) -> None:
    origin = group["c"].origin
    origin.positions[0].index += 1  # as if the leader had answered from a later entry
    group["c"].ask("GET", "k")
    _, to, request, _ = group.wire.pop()
    assert (to, served(group, "b", request.args).status) == ("b", "refused")


def served(group: NodeGroup, name: str, args: list[bytes], epoch: int = 0) -> PeerResponse:
    respond, responses = Respond(), list[PeerResponse]()
    respond.calls[1] = responses.append
    group[name].router.serve([PeerRequest(1, NO_SHARD, "read", args, 100, epoch)], respond)
    (response,) = responses
    return response


def test_bytes_and_bad_requests(group: NodeGroup) -> None:
    index = group["b"].shards[0].applied_index
    good = [b"READ.STALE", b"0", bytes.fromhex("88130000000000000100000000000000"), b"GET", b"k"]
    assert served(group, "b", good).reply == struct.pack("<Q", index) + b"\xc4\x010"
    assert served(group, "b", good, epoch=1 << 48).status == "refused"
    assert served(group, "b", [*good[:3], b"SET", b"k", b"1"]).status == "refused"
    assert served(group, "a", [b"READ.INDEX", b"0", b"1"]).reply == bytes([0x92, index, 0])
    assert served(group, "b", [b"READ.INDEX", b"0"]).reply == b"\x91\x00"
    random = Random(0)
    for _ in range(500):
        args = [random.choice([good[0], b"READ.INDEX"]), *good[1 : random.randrange(6)]]
        args[random.randrange(len(args))] = random.randbytes(random.choice([0, 1, 16, 5000]))
        served(group, random.choice("abc"), args)


@pytest.mark.ci
@pytest.mark.parametrize("seed", seeds(range(4), 100))
def test_bound_and_order_hold_under_faults(seed: int) -> None:
    random, group = Random(seed), started(("raft", "paxos")[seed % 2])
    clock, acknowledged = group["c"].time, [(0.0, 0)]
    writes, reads = [], []
    for step in range(600):
        if random.random() < 0.04:
            group.cuts = {frozenset(it) for it in ("ab", "ac", "bc") if random.random() < 0.2}
            group.choked = {name for name in "ab" if random.random() < 0.15}
        if random.random() < 0.5:
            writes.append(group["a"].ask("INCR", "k"))
        for _ in range(random.randrange(3)):
            least = max(n for at_s, n in acknowledged if at_s < clock.seconds - 0.5)
            reads.append((least, group["c"].ask("GET", "k")))
        group.tick(1 if step % 50 else 30)
        if done := [got[0] for got in writes if got and isinstance(got[0], int)]:
            acknowledged.append((clock.seconds, max(done)))
    group.cuts, group.choked = set(), set()
    group.tick(150)
    values = [(least, int(got)) for least, (got,) in reads if not isinstance(got, ReplyError)]
    assert len(values) > len(reads) / 2
    assert all(value >= least for least, value in values)
    assert [value for _, value in values] == sorted(value for _, value in values)
    assert group["c"].origin.parked_count == 0
    assert not group["c"].origin.remote
