"""A pipeline of writes without an id is forwarded as one request, and ends as its writes would."""

from collections.abc import Callable
from random import Random
from typing import Any

import msgspec
import pytest
from support.node_group import NAMES, Answer, Node, NodeGroup

from ringleader.limits import PEER_PIPELINE_COMMANDS_MAX
from ringleader.runtime.base.replies import ReplyError, pack
from ringleader.runtime.groups import replica as replica_module
from ringleader.runtime.groups.replica import BUSY
from ringleader.runtime.peers.codec import PeerRequest, PeerResponse
from ringleader.runtime.routing import pipelines
from ringleader.runtime.routing import router as router_module
from ringleader.runtime.routing.pending import UNCERTAIN
from ringleader.runtime.routing.router import FULL

_encode = msgspec.msgpack.encode


def started(consensus: str = "raft") -> NodeGroup:
    """Return three nodes, of which "a" leads."""
    group = NodeGroup(consensus=consensus)
    for node in group.nodes.values():
        node.router.needs_id = lambda command, number: False
    group.lead("a")
    return group


@pytest.fixture
def group() -> NodeGroup:
    return started()


def send(node: Node, *lines: str) -> list[list[Any]]:
    """Begin writes as a session does. Return, for each, the list that will hold its reply."""
    commands = [line.encode().split() for line in lines]
    answers = [Answer() for _ in commands]
    if node.router.begin_writes(node.origin, commands, 0, answers):
        return [answer.got for answer in answers]
    return [node.ask(*args) for args in commands]


def appends(node: Node, letters: str) -> list[list[Any]]:
    return send(node, *(f"APPEND k {letter}" for letter in letters))


def value(group: NodeGroup) -> bytes:
    read = group["c"].ask("GET", "k")
    group.tick(2)
    return bytes(read[0] or b"")


def test_a_pipeline_is_one_request() -> None:
    group = started()
    got = send(group["b"], "SET k v", "INCR k", "INCR n", "HINCRBYFLOAT h f 1.5", "SETNX k w")
    assert len(group.wire) == 1
    read = group["b"].ask("GET", "n")
    group.settle()
    error = ReplyError("ERR value is not an integer or out of range")
    assert [*got, read] == [["OK"], [error], [1], [b"1.5"], [0], [b"1"]]
    router = group["b"].router
    assert (router.forwarded, router.pipelined_count, group["b"].origin.remote) == (6, 0, {})


def test_a_lost_response_leaves_every_write_uncertain(group: NodeGroup) -> None:
    group.mute.add("a")
    got = appends(group["b"], "xyz")
    group.settle()
    group.mute.clear()
    assert got == [[UNCERTAIN]] * 3
    assert group["b"].router.uncertain == 3
    assert value(group) == b"xyz"


def test_nothing_overtakes_a_pipeline_that_was_not_sent(group: NodeGroup) -> None:
    group.choked.add("a")
    got = appends(group["b"], "uv")
    group.choked.clear()
    got += appends(group["b"], "wx")
    got.append(group["b"].ask("APPEND", "k", "y"))
    group.tick(3)
    assert got == [[1], [2], [3], [4], [5]]
    assert value(group) == b"uvwxy"


def test_a_retry_keeps_the_deadline_of_the_pipeline(group: NodeGroup) -> None:
    group.held["a"] = []
    got = appends(group["b"], "xy")
    group.tick(90)
    group.choked.add("a")
    group.held.pop("a")[0](PeerResponse(0, "refused"))
    group.tick(5)
    assert got == [[], []]
    group.tick(10)
    assert [reply.text.split()[0] for (reply,) in got] == ["TRYAGAIN"] * 2


def test_the_writes_of_a_pipeline_have_their_own_outcomes(
    group: NodeGroup, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The leader proposes two writes, and hands over before it proposes the other two."""
    monkeypatch.setattr(replica_module, "SHARD_BATCH_COMMANDS_MAX", 2)
    leader = group["a"].shards[0]
    got = appends(group["b"], "wxyz")
    group._carry(*group.wire.pop())
    group["a"].turn()
    assert leader.queued == 2
    leader.driver.transfer("c")
    group.settle()
    assert got == [[1], [2], [], []]
    assert group.responders["b", "a"].refuses(0, 0)
    group.tick(5)
    assert got == [[1], [2], [3], [4]]
    assert value(group) == b"wxyz"


def test_a_leader_that_is_cut_off_reports_unknown_outcomes(group: NodeGroup) -> None:
    got = appends(group["b"], "xy")
    group._carry(*group.wire.pop())
    group.cut("a")
    group.settle()
    group["a"].shards[0].time_out_commands(1.0)
    group["a"].time.pass_s(2.0)
    group["a"].shards[0].time_out_commands(1.0)
    assert got == [[UNCERTAIN]] * 2
    assert group["b"].router.uncertain == 2


def test_a_leader_without_room_answers_each_write_as_if_it_came_alone(
    group: NodeGroup, monkeypatch: pytest.MonkeyPatch
) -> None:
    group["a"].router.is_full = True
    got = send(group["b"], "SET k v", "DEL k")
    group.settle()
    assert got == [[FULL], [0]]
    group["a"].router.is_full = False
    monkeypatch.setattr(replica_module, "SHARD_QUEUE_COMMANDS_MAX", 2)
    got = appends(group["b"], "xyz")
    group.settle()
    assert got == [[1], [2], [BUSY]]


def test_the_writes_in_pipelines_are_bounded(
    group: NodeGroup, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(router_module, "PEER_CALLS_MAX", 3)
    got = appends(group["b"], "wx") + appends(group["b"], "yz")
    assert (group["b"].router.pipelined_count, len(group.wire)) == (2, 3)
    group.settle()
    assert got == [[1], [2], [3], [4]]


@pytest.mark.parametrize(
    "rest",
    [
        [],
        [b"\xc1"],
        [_encode([])],
        [_encode([[]])],
        [_encode([[b"SET", b"k", 1]])],
        [_encode([[b"SET", b"k", b"v"]]), b""],
        [_encode([[b"SET", b"k", b"v"], [b"GET", b"k"]])],
        [_encode([[b"SET", b"k", b"v"], [b"NOPE"]])],
        [_encode([[b"SET", b"k", b"v"]] * (PEER_PIPELINE_COMMANDS_MAX + 1))],
    ],
)
def test_an_invalid_pipeline_is_refused_as_a_whole(group: NodeGroup, rest: list[bytes]) -> None:
    responses: list[PeerResponse] = []
    request = PeerRequest(1, 0, "write", [pipelines.PIPELINE, *rest], 1000)
    group.wire.append(("b", "a", request, responses.append))
    group.settle()
    assert [response.status for response in responses] == ["refused"]
    assert value(group) == b""


@pytest.mark.parametrize(
    "reply",
    [
        b"",
        pack(ReplyError("UNCERTAIN too large")),
        _encode([pack([1]), []]),
        _encode([pack(b"xy"), []]),
        _encode([pack(["OK", "O\r\nK"]), []]),
        _encode([pack([1, None]), [[2, "refused", ""]]]),
        _encode([pack([1, None]), [[1, "done", ""]]]),
    ],
)
def test_an_invalid_response_leaves_every_write_uncertain(group: NodeGroup, reply: bytes) -> None:
    got = appends(group["b"], "xy")
    done: Callable[[PeerResponse], None] = group.wire.pop()[3]
    done(PeerResponse(0, "done", reply))
    assert got == [[UNCERTAIN]] * 2


@pytest.mark.parametrize("consensus", ["raft", "paxos"])
@pytest.mark.parametrize("seed", range(4))
def test_pipelines_keep_their_order_while_leadership_moves(
    consensus: str, seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(replica_module, "SHARD_BATCH_COMMANDS_MAX", 3)
    group, random = started(consensus=consensus), Random(seed)
    words: list[str] = []
    got: list[list[Any]] = []
    for _ in range(40):
        new = [f"{len(words) + at:03}" for at in range(random.randint(1, 7))]
        words += new
        got += send(group["b"], *(f"APPEND k {word}" for word in new))
        if random.random() < 0.3 and (leader := group.leader()):
            group[leader].shards[0].driver.transfer(random.choice([*sorted({*NAMES} - {leader})]))
        group.tick(random.choice((0, 1, 2)))
    group.tick(90)
    assert got == [[3 * (at + 1)] for at in range(len(words))]
    assert value(group) == "".join(words).encode()
