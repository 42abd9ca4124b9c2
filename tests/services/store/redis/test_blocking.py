"""Blocking commands on three nodes with two shards, while the test moves time and messages."""

import random
from types import SimpleNamespace
from typing import Any

import pytest
from services.store.redis.conversation import Talk, replies_in
from support.node_group import NAMES, NodeGroup
from support.resp import encoded

from ringleader import limits
from ringleader.runtime.config.slots import slot_of
from ringleader.runtime.datadir.level import Level
from ringleader.services.store.redis import blocked, key_waits
from ringleader.services.store.redis.commands.table import TABLE
from ringleader.services.store.redis.session import RedisSession
from ringleader.services.store.redis.state import ServerState

#: The keys "b" and "c" are in shard 0, which node a leads. "a" and "d" are in shard 1, led by b.
assert [slot_of(key) // 8192 for key in (b"a", b"b", b"c", b"d")] == [1, 0, 0, 1]


class Cluster:
    def __init__(self, consensus: str = "raft") -> None:
        self.group = group = NodeGroup((NAMES, NAMES), consensus)
        self.states: dict[str, ServerState[RedisSession]] = {
            name: ServerState(
                group[name].router,
                SimpleNamespace(name=name, level=Level(), is_hidden=lambda name: False),
                TABLE,
            )
            for name in NAMES
        }
        self.clients: list[Client] = []
        group.lead("a", 0)
        group.lead("b", 1)

    def settle(self) -> None:
        """Let everything happen that needs no time."""
        for _ in range(6):
            self.group.settle()
            for state in self.states.values():
                state.blocking.tick()
            for client in self.clients:
                client.session.drain()
                client.data += client.session.output.take()

    def pass_s(self, seconds: float) -> None:
        for _ in range(round(seconds * 20)):
            self.group.tick(5)
            self.settle()

    def send(self, node: str, line: str) -> Client:
        """Send a command on a new connection."""
        return Client(self, node).send(line)

    def ask(self, line: str, node: str = "c") -> Any:
        client = self.send(node, line)
        self.pass_s(0.05)
        (reply,) = client.replies()
        return reply

    def log_sizes(self) -> list[int]:
        return [shard.last_index for shard in self.group["a"].shards]

    def assert_clean(self) -> None:
        for name, state in self.states.items():
            assert not state.blocking.commands
            assert state.blocking.unsettled_count == state.blocking.waits.held_bytes == 0
            assert not any(shard.machine.keys.awaited for shard in self.group[name].shards)


class Client:
    def __init__(self, cluster: Cluster, node: str) -> None:
        self.cluster = cluster
        self.session = RedisSession(cluster.states[node], lambda session: None)
        self.data = b""
        cluster.clients.append(self)

    def send(self, *lines: str) -> Client:
        self.session.receive(b"".join(encoded(*line.split()) for line in lines))
        self.cluster.settle()
        return self

    def replies(self) -> list[Any]:
        data, self.data = self.data, b""
        return replies_in(data)


@pytest.fixture
def cluster() -> Cluster:
    return Cluster()


@pytest.mark.parametrize("node", ["a", "c"])
@pytest.mark.parametrize(
    ("command", "write", "reply"),
    [
        ("BLPOP c b 0", "RPUSH b 1 2", [b"b", b"1"]),
        ("brpop a b 0", "RPUSH b 1 2", [b"b", b"2"]),
        ("BLMOVE b c RIGHT LEFT 0", "RPUSH b 1 2", b"2"),
        ("BRPOPLPUSH b c 0", "RPUSH b 1 2", b"2"),
        ("BZPOPMIN b 0", "ZADD b 1.5 x 2 y", [b"b", b"x", b"1.5"]),
        ("BZPOPMAX b 0", "ZADD b 1.5 x 2 y", [b"b", b"y", b"2"]),
        ("XREAD BLOCK 0 STREAMS c b $ $", "XADD b 1-1 f v", [[b"b", [[b"1-1", [b"f", b"v"]]]]]),
    ],
)
def test_a_write_ends_a_wait_that_used_no_log(
    cluster: Cluster, node: str, command: str, write: str, reply: Any
) -> None:
    sizes = cluster.log_sizes()
    client = cluster.send(node, command)
    cluster.pass_s(1.1)
    assert (client.replies(), cluster.log_sizes()) == ([], sizes)
    assert len(cluster.states[node].blocking.commands) == 1
    cluster.ask(write)
    assert client.replies() == [reply]
    cluster.assert_clean()


@pytest.mark.parametrize("command", ["BRPOP a b 0.3", "BLMOVE b c LEFT LEFT .3", "BZPOPMIN b 3e-1"])
def test_a_timeout_gives_a_null_array_and_later_commands_wait_for_it(
    cluster: Cluster, command: str
) -> None:
    client = Client(cluster, "c").send(command, "PING")
    cluster.pass_s(0.25)
    assert client.data == b""
    assert not client.session.admission.is_full  # or its end would not be noticed
    cluster.pass_s(0.1)
    assert client.data == b"*-1\r\n+PONG\r\n"
    cluster.assert_clean()


def test_the_oldest_waiters_get_the_elements_and_no_others_are_woken(cluster: Cluster) -> None:
    clients = []
    for node in "cbacab":
        clients.append(cluster.send(node, "BLPOP b 0"))
        cluster.pass_s(0.3)  # so the older ones have renewed their waits
    cluster.ask("RPUSH b 1")
    assert [bool(each.replies()) for each in clients] == [True] + [False] * 5
    before = cluster.group["a"].shards[0].sequence
    cluster.ask("RPUSH b 2 3")
    assert [bool(each.replies()) for each in clients] == [False, True, True, False, False, False]
    assert cluster.group["a"].shards[0].sequence - before <= 5  # with two new sessions


def test_the_first_key_with_elements_wins_across_shards(cluster: Cluster) -> None:
    for key in "acd":
        cluster.ask(f"RPUSH {key} 1")
    assert [cluster.ask("BLPOP b d c a 1", node)[0] for node in "aab"] == [b"d", b"c", b"a"]
    cluster.assert_clean()


def test_only_a_first_look_finds_the_wrong_type(cluster: Cluster) -> None:
    client = cluster.send("c", "BLPOP b 0")
    cluster.pass_s(1.05)
    cluster.ask("HSET b f v")
    assert cluster.ask("BLPOP a b 0").startswith("WRONGTYPE")
    assert cluster.ask("XREAD BLOCK 0 STREAMS b $").startswith("WRONGTYPE")
    cluster.pass_s(1.05)
    cluster.ask("RPUSH c x")
    cluster.ask("RENAME c b")
    assert client.replies() == [[b"b", b"x"]]


def test_a_stream_wakes_all_readers_whose_id_is_passed(cluster: Cluster) -> None:
    cluster.ask("XADD b 1-1 f v")
    readers = [cluster.send("c", f"XREAD BLOCK 500 STREAMS b {id}") for id in ("$", "1-1", "9")]
    cluster.ask("XADD b 2-1 g w")
    cluster.pass_s(0.5)
    entry = [[b"b", [[b"2-1", [b"g", b"w"]]]]]
    assert [each.replies() for each in readers] == [[entry], [entry], [None]]
    assert cluster.ask("XREAD BLOCK 0 STREAMS b 1-1") == entry


def test_a_client_that_leaves_while_it_waits_takes_nothing(cluster: Cluster) -> None:
    first, second = cluster.send("c", "BLPOP a b 0"), cluster.send("c", "BLPOP b 0")
    first.session.ending.end()
    assert first.session.ending.is_finished
    cluster.ask("RPUSH b x")
    assert second.replies() == [[b"b", b"x"]]
    cluster.assert_clean()


@pytest.mark.parametrize("is_answered", [False, True])
@pytest.mark.parametrize(
    ("write", "pop", "read", "left"),
    [
        ("RPUSH b 1 2", "BLPOP b 0", "LRANGE b 0 -1", [b"1", b"2"]),
        ("RPUSH b 1 2", "BRPOP b 0", "LRANGE b 0 -1", [b"1", b"2"]),
        ("ZADD b -inf x", "BZPOPMIN b 0", "ZRANGE b 0 -1 WITHSCORES", [b"x", b"-inf"]),
        ("RPUSH b 1 2", "BRPOPLPUSH b c 0", "LRANGE b 0 -1", [b"1"]),
    ],
)
def test_an_unsent_element_is_pushed_back_even_if_memory_is_full(
    cluster: Cluster, write: str, pop: str, read: str, left: Any, is_answered: bool
) -> None:
    cluster.ask(write)
    cluster.group["a"].router.is_full = True
    client = Client(cluster, "a")
    client.session.receive(encoded(*pop.split()))
    if is_answered:
        cluster.group.tick(2)
    assert client.session.can_resume() == is_answered
    client.session.ending.close()
    cluster.pass_s(0.1)
    assert cluster.ask(read) == left
    assert cluster.states["a"].blocking.pushed_back_count == ("BRPOPLPUSH" not in pop)
    cluster.assert_clean()


@pytest.mark.parametrize("consensus", ["raft", "paxos"])
@pytest.mark.parametrize("outage_s", [0.4, 2.5])
def test_a_pop_whose_replies_are_lost_outlasts_its_timeout(consensus: str, outage_s: float) -> None:
    cluster = Cluster(consensus)
    cluster.ask("RPUSH b 0 1 2")
    cluster.ask("LPOP b")  # opens the node's session
    router = cluster.group["c"].router
    execute = router.execute_until_known

    def muted(*arguments: Any) -> Any:
        cluster.group.mute.add("a")
        router.execute_until_known = execute  # type: ignore[method-assign]
        return execute(*arguments)

    router.execute_until_known = muted  # type: ignore[method-assign, assignment]
    client = cluster.send("c", "BLPOP b 0.1")
    cluster.pass_s(outage_s)
    assert client.replies() == []
    cluster.group.mute.clear()
    cluster.pass_s(0.2)
    is_closed = outage_s > router.timeout_s
    assert client.session.closing == is_closed
    assert client.replies() == ([] if is_closed else [[b"b", b"1"]])
    assert cluster.ask("LRANGE b 0 -1") == ([b"1", b"2"] if is_closed else [b"2"])


def test_a_wait_follows_a_new_leader(cluster: Cluster) -> None:
    client = cluster.send("c", "BLPOP b 0")
    cluster.group.cut("a")
    cluster.pass_s(0.6)
    cluster.ask("RPUSH b x")
    cluster.pass_s(0.6)
    assert client.replies() == [[b"b", b"x"]]


def test_a_deposed_leader_never_reports_an_empty_list(cluster: Cluster) -> None:
    cluster.group.cut("a")
    cluster.pass_s(0.15)  # its lease has ended
    client = cluster.send("a", "BLPOP b 0.05")
    cluster.pass_s(3.2)
    assert (client.data, client.session.ending.is_finished) == (b"", True)


def test_the_reservation_of_a_lost_node_ends(cluster: Cluster) -> None:
    cluster.send("c", "BLPOP b 0")
    cluster.group.mute.add("a")
    cluster.group.held["a"] = []
    cluster.ask("RPUSH b x", "a")
    cluster.group.cut("c")
    cluster.group.mute.clear()
    client = cluster.send("a", "BLPOP b 0.05")
    cluster.pass_s(0.5)
    assert client.replies() == []  # no null either, because the list is not empty
    cluster.pass_s(0.6)
    assert client.replies() == [[b"b", b"x"]]


def test_a_stopping_node_closes_waiters_and_answers_pops(cluster: Cluster) -> None:
    cluster.ask("RPUSH b x")
    waiting, popping = cluster.send("a", "BLPOP c 0"), Client(cluster, "a")
    popping.session.receive(encoded("BLPOP", "b", "0"))
    cluster.states["a"].blocking.stop()
    popping.session.ending.end()
    cluster.pass_s(0.05)
    assert waiting.session.ending.is_finished
    assert popping.session.ending.is_finished
    assert (waiting.replies(), popping.replies()) == ([], [[b"b", b"x"]])


def test_many_waiters_are_woken_in_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(blocked, "BLOCKING_STEP_ITEMS", 4)
    talk = Talk()
    for _ in range(10):
        Talk(talk.router, state=talk.state).send("BLPOP", "q", 0)
    assert b"blocked_clients:10\r\n" in talk.line("INFO clients")
    talk.ask("RPUSH", "q", *range(10))
    talk.state.blocking.flush()
    assert 0 < talk.line("LLEN q") < 10
    for _ in range(10):
        talk.state.blocking.tick()
    assert talk.line("LLEN q") == 0


def test_waits_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    talk = Talk()
    assert "at most 1024 keys" in talk.ask("BLPOP", *range(limits.BLOCKING_KEYS_MAX + 1), 0)
    assert "bytes" in talk.ask("BLPOP", *(b"%d" % at * 60_000 for at in range(5)), 0)
    monkeypatch.setattr(key_waits, "BLOCKING_WAITS_BYTES_MAX", 1500)
    Talk(talk.router, state=talk.state).send("BLPOP", "q", 0)
    assert "too many clients are blocked" in talk.line("BLPOP q 0")


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("BLPOP q -1", "ERR timeout is negative"),
        ("BLPOP q -inf", "ERR timeout is negative"),
        ("BZPOPMIN q nan", "ERR timeout is not a float or out of range"),
        ("BRPOP q 1e400", "ERR timeout is out of range"),
        ("BLMOVE q q up LEFT x", "ERR syntax error"),
        ("XREAD BLOCK 0 STREAMS a b 0 0", "CROSSSLOT"),
        ("XREAD BLOCK 0 STREAMS a x", "ERR Invalid stream ID"),
    ],
)
def test_errors(line: str, error: str) -> None:
    assert Talk().line(line).startswith(error)


def test_a_transaction_does_not_wait() -> None:
    talk = Talk()
    for line in ("MULTI", "BLPOP q 0", "BRPOPLPUSH q q 0", "XREAD BLOCK 0 STREAMS q $"):
        talk.line(line)
    talk.line("RPUSH q x")
    talk.line("BRPOP q 0")
    talk.send("EXEC")
    assert (
        talk.session.output.take()
        == b"*5\r\n*-1\r\n$-1\r\n*-1\r\n:1\r\n*2\r\n$1\r\nq\r\n$1\r\nx\r\n"
    )


@pytest.mark.parametrize(
    ("wait", "write"), [("BLPOP q 0", "RPUSH q x"), ("XREAD BLOCK 0 STREAMS q $", "XADD q * f v")]
)
def test_waiting_in_a_database_that_does_not_exist_yet(wait: str, write: str) -> None:
    talk = Talk()
    other = Talk(talk.router, state=talk.state)
    talk.line("SELECT 3")
    talk.send(*wait.split())
    assert talk.commit() == []
    other.line("SELECT 3")
    other.line(write)
    talk.state.blocking.flush()
    assert len(talk.commit()) == 1


def test_malformed_waits_of_a_peer_are_answered_once() -> None:
    talk, rng = Talk(), random.Random(1)
    words = [b"", b"0", b"1", b"9" * 30, b"list", b"zset", b"stream", b"\xff" * 16, b"q"]
    talk.line("XADD q 1 f v")
    answers: list[Any] = []
    for _ in range(3000):
        args = [b"t", b"1", b"0", b"1", rng.choice(words[4:7]), b"q", rng.choice(words)]
        args[rng.randrange(7)] = rng.choice(words)
        name = rng.choice([key_waits.WAIT, key_waits.WAIT, key_waits.DONE])
        shard = talk.router.shard_of_slot[slot_of(b"q")]
        talk.router.leader_calls.call(name, shard, args[: rng.randrange(12)], 1, answers.append)
    for word in [*words, b"t"]:
        talk.router.leader_calls.call(key_waits.DONE, shard, [word], 1, lambda reply: None)
    assert len(answers) == 3000
    assert talk.state.blocking.waits.held_bytes == 0


def test_an_entry_wakes_one_consumer_of_each_group() -> None:
    cluster = Cluster()
    for group in "gh":
        cluster.ask(f"XGROUP CREATE b {group} $ MKSTREAM")
    first, second, third, other = (
        cluster.send(node, f"XREADGROUP GROUP {group} {node} BLOCK 0 STREAMS b >")
        for node, group in ("ag", "bg", "cg", "ch")
    )
    sizes = cluster.log_sizes()
    cluster.pass_s(2.5)
    assert cluster.log_sizes() == sizes
    cluster.ask("XADD b 1-1 f v", "a")
    assert first.replies() == other.replies() == [[[b"b", [[b"1-1", [b"f", b"v"]]]]]]
    assert second.replies() == third.replies() == []
    assert cluster.log_sizes()[0] <= sizes[0] + 3
    cluster.ask("XGROUP DESTROY b g")
    assert second.replies()[0].startswith("NOGROUP")
    assert third.replies()[0].startswith("NOGROUP")
    late = cluster.send("c", "XREADGROUP GROUP h c BLOCK 100 STREAMS b >")
    cluster.pass_s(0.2)
    assert late.replies() == [None]
    cluster.assert_clean()


@pytest.mark.parametrize("nodes", ["aa", "ac", "ca", "cc", "bc"])
@pytest.mark.parametrize(
    ("wait", "push", "pop"),
    [
        ("BLPOP b 0", "RPUSH b", "LPOP b"),
        ("BLMOVE b c LEFT LEFT 0", "RPUSH b", "rpoplpush b c"),
        ("BZPOPMIN b 0", "ZADD b 0", "ZPOPMIN b"),
    ],
)
def test_a_later_pop_does_not_overtake_a_waiter(
    cluster: Cluster, nodes: str, wait: str, push: str, pop: str
) -> None:
    """No time passes, so nothing here waits for a reservation to run out."""
    first, second = cluster.send(nodes[0], wait), cluster.send(nodes[0], wait)
    other = Client(cluster, nodes[1])
    other.send(f"{push} x", pop, f"{push} y", pop, f"{push} z", pop)
    for _ in range(3):
        cluster.settle()
    assert ("x" in str(first.replies()), "y" in str(second.replies())) == (True, True)
    *missed, last = other.replies()[1::2]
    assert (len(missed), any(missed), "z" in str(last)) == (2, False, True)
    cluster.assert_clean()


def test_a_pop_yields_only_for_a_second_to_a_waiter_whose_node_is_gone(cluster: Cluster) -> None:
    cluster.send("c", "BLPOP b 0")
    cluster.group.cut("c")
    other = Client(cluster, "a").send("RPUSH b x", "LPOP b")
    assert other.replies() == [1]
    cluster.pass_s(1.1)
    assert other.replies() == [b"x"]
