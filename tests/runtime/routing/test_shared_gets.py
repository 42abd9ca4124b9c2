"""The GETs of several connections at "b" travel to the leader "a" in one request."""

from random import Random

import msgspec
import pytest
from support.node_group import NodeGroup, Respond
from support.scale import seeds

from ringleader.limits import SHARD_QUICK_READ_BYTES, SHARED_GETS_BYTES_MAX, SHARED_GETS_MAX
from ringleader.runtime.groups.routing import Origin
from ringleader.runtime.peers.codec import PeerRequest, PeerResponse
from ringleader.runtime.routing.relay import NO_SHARD
from ringleader.runtime.routing.shared_gets import REQUEST
from ringleader.services.store.redis.commands.table import TABLE
from ringleader.services.store.redis.session import RedisSession
from ringleader.services.store.redis.state import ServerState


def started(consensus="raft", rtt_ms=0.3):
    group = NodeGroup(consensus=consensus)
    group.rtts_ms = dict.fromkeys("abc", rtt_ms)
    group.lead("a")
    group["a"].ask("SET", "k", "v")
    group.tick(10)
    return group


@pytest.fixture(params=["raft", "paxos"])
def group(request):
    return started(request.param)


def gets(group, *keys):
    got = [group["b"].ask("GET", key, origin=Origin(0.0), is_alone=True) for key in keys]
    group["b"].turn()
    return got


def sent(group):
    return [request.args for _, _, request, _ in group.wire]


def test_one_request_carries_the_gets_of_a_turn(group):
    leader = group["a"].shards[0]
    got = gets(group, "k", "missing", "k")
    assert sent(group) == [[REQUEST, b"0", b"k", b"missing", b"k"]]
    group.settle()
    assert got == [[b"v"], [None], [b"v"]]
    counts = leader.machine.keys.counts
    assert (leader.reads, counts.hits, counts.misses) == (3, 2, 1)
    assert (group["b"].router.shared_gets.count, group["b"].router.forwarded) == (3, 0)


def test_a_request_has_a_bounded_number_of_keys(group):
    got = gets(group, *["k"] * (SHARED_GETS_MAX + 1))
    assert [len(args) - 2 for args in sent(group)] == [SHARED_GETS_MAX, 1]
    group.settle()
    assert got == [[b"v"]] * (SHARED_GETS_MAX + 1)


@pytest.mark.parametrize("more", [{"rtt_ms": 40.0}])
def test_older_and_distant_leaders_get_single_commands(more):
    group = started(**more)
    gets(group, "k", "k")
    assert sent(group) == [[b"GET", b"k"]] * 2


def test_long_values_and_other_types_are_asked_for_again(group):
    long = b"x" * (SHARD_QUICK_READ_BYTES + 1)
    group["a"].ask("SET", "long", long)
    group["a"].ask("RPUSH", "list", "x")
    group.settle()
    got = gets(group, "long", "k", "list")
    group.settle()
    assert got[:2] == [[long], [b"v"]]
    assert got[2][0].text.startswith("WRONGTYPE")
    assert group["b"].router.forwarded == 2


def test_an_expired_key_is_not_returned(group):
    group["a"].ask("SET", "k", "v", "PX", "5")
    group.tick(10)
    got = gets(group, "k")
    group.settle()
    assert got == [[None]]


def test_a_leader_that_was_replaced_answers_nothing(group):
    got = gets(group, "k")
    late, group.wire = group.wire, []
    group.cut("a")
    group.tick(300)
    group["c"].ask("SET", "k", "new")
    group.tick(10)
    group.cuts, group.wire = set(), late
    group.tick(30)
    assert got == [[b"new"]]


def test_after_a_lost_request_gets_travel_alone_for_a_while(group):
    group.mute.add("a")
    got = gets(group, "k")
    (_, _, _, done), group.wire = group.wire[0], []
    group.mute.clear()
    done(PeerResponse(0, "lost"))
    got += gets(group, "k")
    assert sent(group) == [[b"GET", b"k"]] * 2
    group.tick(600)
    assert got == [[b"v"]] * 2
    gets(group, "k")
    assert sent(group) == [[REQUEST, b"0", b"k"]]


def test_a_write_waits_for_the_shared_get_before_it(group):
    group["a"].ask("SET", "k", long := b"x" * (SHARD_QUICK_READ_BYTES + 1))
    group.settle()
    session = RedisSession(ServerState(group["b"].router, group["b"], TABLE), lambda session: None)
    session.receive(b"GET k\r\n")
    assert not session.admission.is_full  # so its socket is not paused
    session.receive(b"SET k new\r\n")
    group["b"].turn()
    assert sent(group) == [[REQUEST, b"0", b"k"]]
    for _ in range(2):
        group.settle()
        session.drain()
    assert session.output.take() == b"$%d\r\n%b\r\n+OK\r\n" % (len(long), long)


def test_commands_behind_a_get_wait_for_one_timeout_only(group):
    woken = []
    session = RedisSession(ServerState(group["b"].router, group["b"], TABLE), woken.append)
    for _ in range(3):
        session.receive(b"GET k\r\n")
    group.cut("b")
    group.settle()
    woken.pop().drain()
    assert group["b"].router.parked == 3
    group.tick(1100)
    woken.pop().drain()
    assert session.output.take().count(b"-CLUSTERDOWN") == 3


def test_a_response_has_a_bounded_size(group):
    group["a"].ask("SET", "k", value := b"x" * SHARD_QUICK_READ_BYTES)
    group.settle()
    got = gets(group, *["k"] * (count := SHARED_GETS_BYTES_MAX // len(value) + 1))
    group.settle()
    assert (got, group["b"].router.forwarded) == ([[value]] * count, count)


def test_a_pipeline_is_not_held_up_by_its_first_get(group):
    session = RedisSession(ServerState(group["b"].router, group["b"], TABLE), lambda session: None)
    session.receive(b"GET k\r\nSET k new\r\n")
    group["b"].turn()
    assert [args[0] for args in sent(group)] == [b"GET", b"ONCE.OPEN"]


@pytest.mark.parametrize(
    ("args", "epoch"),
    [
        ([], 0),
        ([b"0"], 0),
        ([b"1", b"k"], 0),
        ([b"-1", b"k"], 0),
        ([b"0", b"k"], 1 << 48),
        ([b"0", *[b"k"] * (SHARED_GETS_MAX + 1)], 0),
    ],
)
def test_invalid_requests_and_those_of_another_generation_are_refused(args, epoch):
    respond, responses = Respond(), []
    respond.calls[1] = responses.append
    request = PeerRequest(1, NO_SHARD, "read", [REQUEST, *args], 100, epoch)
    started()["a"].router.serve([request], respond)
    assert responses == [PeerResponse(1, "refused")]


@pytest.mark.parametrize("seed", seeds([1, 2], 20))
def test_each_get_is_answered_once_whatever_the_response_holds(seed):
    group, random = started(), Random(seed)
    valid = msgspec.msgpack.encode([b"v", b"v"])
    for _ in range(100):
        group["b"].router.shared_gets._fallback_until_s.clear()
        got, data = gets(group, "k", "k"), bytearray(valid)
        data[random.randrange(len(data))] = random.randrange(256)
        (_, _, _, done), group.wire = group.wire[0], []
        done(PeerResponse(0, "done", bytes(data[: random.choice([None, 3])])))
        group.settle()
        assert all(reply is None or type(reply) is bytes for [reply] in got)
