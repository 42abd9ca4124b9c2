"""Pipelines of writes wait while enough is in flight, and nothing else waits for them."""

import pytest
from services.store.redis.conversation import Talk
from services.store.redis.fake_router import FakeRouter
from support.resp import encoded

from ringleader import limits
from ringleader.services.store.redis.requests import RequestLimits

BYTES_MAX = 200_000
VALUE = "x" * 5000


def pipeline(key: str, count: int = 20) -> bytes:
    """Return writes of which 20 take half of the gate."""
    return encoded("SET", key, VALUE) * count


class Node:
    """Clients of one node, whose shard commits and whose time passes only on request."""

    def __init__(self, shard_count: int = 1) -> None:
        self.now_s = 1000.0
        self.router = FakeRouter(deferred=True, shard_count=shard_count)
        self.router.clock.now_s = lambda: self.now_s
        self.state = Talk(self.router, gate_bytes_max=BYTES_MAX, clock_s=lambda: self.now_s).state
        self.talks: list[Talk] = []

    def client(self, *pieces: bytes) -> Talk:
        self.talks.append(talk := Talk(self.router, state=self.state))
        for data in pieces:
            talk.session.receive(data)
        return talk

    def fill(self) -> list[Talk]:
        return [self.client(pipeline("bulk")) for _ in range(2)]

    def step(self, seconds: float = 0.1, commits: bool = True) -> None:
        self.now_s += seconds
        if commits:
            self.router.commit()
        for gate in self.state.gates.values():
            gate.poll()
        while woken := [it for it in self.talks if it.woken or it.session.can_resume()]:
            for talk in woken:
                talk.woken.clear()
                talk.session.drain()

    def finish(self) -> None:
        while self.router.is_dirty:
            self.step()
        assert not any(gate.shard_bytes or gate.paced_bytes for gate in self.state.gates.values())

    @property
    def is_overloaded(self) -> bool:
        return any(gate.is_overloaded for gate in self.state.gates.values())


def test_a_bulk_load_is_served_in_order() -> None:
    node = Node()
    talks = [node.client(pipeline("bulk")) for _ in range(20)]
    for at in range(0, 20, 2):
        assert node.router.begun_count == 20 * (at + 2)
        assert not any(it.session.origin.is_refusable for it in talks[at:])
        node.step(0.05)
        assert [it.read() for it in talks[at : at + 2]] == [[b"OK"] * 20] * 2


@pytest.mark.parametrize("is_transaction", [False, True])
def test_a_long_bulk_load_is_no_overload_and_leaves_no_client_without_replies(
    is_transaction: bool,
) -> None:
    """redis-py sends a pipeline again after five seconds without any."""
    node = Node()
    data = encoded("RPUSH", "events", VALUE) * 50
    if is_transaction:
        data = encoded("MULTI") + data + encoded("EXEC")
    heard_s = {node.client(data): node.now_s for _ in range(60)}
    while waiting := [it for it in node.talks if it.session.unanswered_count]:
        node.step(0.25)
        heard_s |= {it: node.now_s for it in waiting if it.read()}
        assert node.now_s - min(map(heard_s.get, waiting)) < 2.5
        assert not node.is_overloaded
    assert node.now_s > 1007
    assert node.router.stores[0].read([b"LLEN", b"events"]) == 3000
    node.finish()


def test_the_single_commands_of_waiting_connections_need_room_too() -> None:
    node = Node()
    for _ in range(200):
        node.client(pipeline("bulk"))
    for _ in range(20):
        before = node.router.begun_count
        node.step(1)
        assert 0 < (node.router.begun_count - before) * len(VALUE) < 2 * BYTES_MAX
    assert not any(it.session.unanswered_count for it in node.talks[:4])


@pytest.mark.parametrize(
    ("size", "is_backed_up", "waits"),
    [(50_000, False, False), (50_000, True, True), (limits.CLIENT_LONG_BYTES, False, True)],
)
def test_a_single_write_is_left_to_the_refusals_of_a_leader_that_it_reaches(
    size: int, is_backed_up: bool, waits: bool
) -> None:
    """At the gate, all would wait until their clients give up, if the disk is too slow for them."""
    node = Node()
    node.router.backed_up = {0} if is_backed_up else set()
    last = [node.client(encoded("SET", "key", "x" * size)) for _ in range(20)][-1]
    assert (last.is_at_gate, last.session.origin.is_refusable) == (waits, not waits)
    assert (node.router.begun_count < 20) == waits
    node.finish()


def test_small_commands_count_with_more_than_their_size() -> None:
    node = Node()
    pushes = encoded("INCR", "a") * 400
    for _ in range(20):
        node.client(pushes)
    each_bytes = len(pushes) + 400 * (BYTES_MAX // limits.CLIENTS_FLIGHT_COMMANDS)
    assert node.router.begun_count == 400 * (BYTES_MAX // each_bytes + 1) < 8000


def test_a_transaction_waits_at_its_first_write_and_counts_whole() -> None:
    node = Node()
    pieces = encoded("MULTI"), pipeline("a"), encoded("EXEC")
    talks = [node.client(*pieces) for _ in range(3)]
    assert [it.is_at_gate for it in talks] == [False, False, True]
    assert talks[2].read() == [b"OK"]
    node.finish()
    assert talks[2].read() == [*[b"QUEUED"] * 20, [b"OK"] * 20]


def test_a_transaction_that_is_no_pipeline_waits_only_at_its_end() -> None:
    node = Node()
    node.fill()
    talk = node.client(encoded("MULTI"), *[pipeline("a", 1)] * 20, encoded("EXEC"))
    assert talk.is_at_gate
    assert talk.read() == [b"OK", *[b"QUEUED"] * 20]
    node.finish()
    assert talk.read() == [[b"OK"] * 20]


def test_a_command_beyond_the_limits_in_a_long_pipeline_gets_its_error() -> None:
    talk = Talk(limits=RequestLimits(bulk_bytes_max=len(VALUE)))
    talk.session.receive(encoded("SET", "a", VALUE * 2) + pipeline("a"))
    error, *rest = talk.read()
    assert (error[:24], rest) == ("ERR a value is too large", [b"OK"] * 20)


def test_pipelines_that_wait_for_their_own_replies_keep_their_room() -> None:
    """Otherwise each commit would admit further ones, beside those that are about to go on."""
    node = Node()
    node.state.unanswered_max = 64
    for _ in range(20):
        node.client(encoded("SET", "a", "x" * 500) * 640)
    node.finish()
    assert node.router.begun_count == 20 * 640
    assert node.router.widest_count * 500 < 1.25 * BYTES_MAX


@pytest.mark.parametrize("args", [("SET", "a", VALUE, "EX", 9), ("MSET", "{a}1", VALUE, "{a}2", 1)])
def test_pipelines_of_simple_writes_begin_whole_and_in_turn(args: tuple) -> None:
    """If they waited for reservations, all would be admitted, and all would end late."""
    node = Node()
    node.state.stable_shards.add(0)
    talks = [node.client(encoded(*args) * 50) for _ in range(5)]
    assert node.router.begun_count == 50
    assert all(it.is_at_gate for it in talks[1:])


def test_a_lone_pipeline_is_not_held_up_by_its_own_bytes() -> None:
    node = Node()
    node.client(*[pipeline("a")] * 10)
    assert node.router.begun_count == 200


@pytest.mark.parametrize(
    "data",
    [encoded("PING") * 5000, encoded("GET", "k" * 100) * 1000, encoded("MGET", *["k" * 99] * 999)],
    ids=["PING", "GET", "MGET"],
)
def test_reads_do_not_wait(data: bytes) -> None:
    node = Node()
    node.fill()
    talk = node.client(data)
    assert (talk.session.unanswered_count, bool(talk.read())) == (0, True)


@pytest.mark.parametrize("count", [1, 5])
def test_the_writes_of_an_application_do_not_wait_behind_a_bulk_load(count: int) -> None:
    node = Node()
    for _ in range(10):
        node.client(pipeline("bulk"))
    talk = node.client(pipeline("a", count))
    node.step()
    assert talk.read() == [b"OK"] * count


def test_a_pipeline_that_arrives_in_pieces_moves_to_the_long_ones() -> None:
    node = Node()
    node.fill()
    for _ in range(4):
        node.client(pipeline("short", 10))
    talk = node.client(*[pipeline("a", 5)] * 4)
    node.step(commits=False)
    node.talks[2].session.ending.close()
    assert talk.is_at_gate
    node.finish()
    assert talk.read() == [b"OK"] * 20


def test_connections_that_never_stop_sending_take_turns_with_others() -> None:
    node = Node()
    senders = node.fill()
    talk = node.client(pipeline("a"))
    for _ in range(2):
        for sender in senders:
            sender.session.receive(pipeline("bulk"))
        node.step()
    assert talk.read() == [b"OK"] * 20


@pytest.mark.parametrize("obstacle", ["BRPOP", "unread replies", "closed"])
def test_blocked_connections_keep_nobody_out(obstacle: str) -> None:
    node = Node()
    if obstacle == "BRPOP":
        for _ in range(2):
            node.client(pipeline("a", 1) + encoded("BRPOP", "queue", 0) + pipeline("a", 40))
        node.step()
        node.step()
        assert all(it.session.blocker for it in node.talks)
    for talk in [] if node.talks else node.fill():
        talk.session.ending.close() if obstacle == "closed" else talk.session.set_blocked_output(
            True
        )
    if obstacle == "unread replies":
        node.router.commit()
    assert not node.client(pipeline("b")).is_at_gate


#: Writes to the first of two shards, which has the key "b", with the key in different places.
TO_THE_FIRST = {
    "SET": encoded("SET", "b", VALUE * 20),
    "EVAL": encoded("EVAL", "return redis.call('SET', KEYS[1], ARGV[1])", 1, "b", VALUE * 20),
    "XGROUP": encoded("XGROUP", "CREATE", "b", "g" * 1000, "$", "MKSTREAM") * 100,
    "MULTI": encoded("MULTI") + pipeline("b") + encoded("EXEC"),
    "mixed case": encoded("Set", "b", VALUE * 20, "EX", 100),
}


@pytest.mark.parametrize("name", TO_THE_FIRST)
def test_a_held_shard_holds_up_only_the_writes_that_go_to_it(name: str) -> None:
    node = Node(shard_count=2)
    node.router.held.add(0)
    for _ in range(10):
        node.client(pipeline("b"))
    waiting, other = node.client(TO_THE_FIRST[name]), node.client(pipeline("a"))
    for _ in range(10):
        node.step(1)
        node.client(pipeline("b"))
    assert (waiting.is_at_gate, other.read()) == (True, [b"OK"] * 20)
    assert not node.is_overloaded
    node.router.held.clear()
    node.router.make_dirty()
    node.finish()
    assert not waiting.session.unanswered_count


def test_answered_writes_do_not_count_while_their_replies_wait_for_a_held_shard() -> None:
    node = Node(shard_count=2)
    node.router.held.add(0)
    for _ in range(10):
        talk = node.client(pipeline("b", 1) + pipeline("a"))
        assert not talk.is_at_gate
        node.router.commit()


def test_a_pipeline_stops_at_its_first_write_to_a_full_shard() -> None:
    node = Node(shard_count=2)
    node.client(pipeline("b", 100))
    talk = node.client(pipeline("a", 15) + pipeline("b", 1) + pipeline("a", 1))
    assert (talk.is_at_gate, len(node.router.queues[1])) == (True, 15)
    node.finish()
    assert talk.read() == [b"OK"] * 17


@pytest.mark.parametrize(
    "first", [encoded("MSET", "a", VALUE, "b", VALUE), pipeline("a", 1) + encoded("WAIT", 1, 0)]
)
def test_input_behind_a_command_that_runs_alone_keeps_nobody_out(first: bytes) -> None:
    node = Node(shard_count=2)
    node.router.scheduler.add = lambda job: None
    for _ in range(8):
        node.client(first + pipeline("a", 200))
    assert not node.client(pipeline("a")).is_at_gate


@pytest.mark.parametrize(
    "args", [("SET",), ("MSET", "a"), ("EVAL", "x", "y", "z"), ("EVAL", "x", 9, "z"), ("EXEC",)]
)
def test_a_wrong_write_in_a_long_pipeline_gets_its_error(args: tuple) -> None:
    node = Node(shard_count=2)
    talk = node.client(encoded(*args) + pipeline("a"))
    node.finish()
    error, *rest = talk.read()
    assert (error[:4], rest) == ("ERR ", [b"OK"] * 20)


@pytest.mark.parametrize(
    ("is_muted", "waited_s", "is_dropped"),
    [(True, 2, False), (False, 0.5, False), (False, 2, True)],
)
def test_a_sender_that_closes_while_it_waits_loses_its_writes_only_if_it_has_given_up(
    is_muted: bool, waited_s: float, is_dropped: bool
) -> None:
    node = Node()
    node.fill()
    pushes = encoded("RPUSH", "events", VALUE) * 20
    talk = node.client(encoded("CLIENT", "REPLY", "OFF") * is_muted + pushes)
    assert talk.is_at_gate
    node.now_s += waited_s
    talk.session.ending.client_left(0)
    talk.session.ending.lose_socket()
    node.finish()
    assert node.router.stores[0].read([b"LLEN", b"events"]) == 20 * (not is_dropped)
    assert node.state.dropped_commands == 20 * is_dropped


def with_a_growing_queue() -> tuple[Node, list[Talk]]:
    """Return an overloaded node, and its waiting clients."""
    node = Node()
    while not node.is_overloaded:
        assert node.now_s < 1003
        for _ in range(5):
            node.client(pipeline("peak"))
        node.step(0.25)
    return node, [it for it in node.talks if it.is_at_gate]


def scripts(key: str, count: int = 300) -> bytes:
    """Return scripts of which 300 take more than the gate, although few are in flight at a time."""
    return encoded("EVAL", "return redis.call('SET', KEYS[1], ARGV[1])", 1, key, "x" * 1500) * count


def with_paced_pipelines(shard_count: int = 1) -> Node:
    """Return a node on whose first shard one pipeline of scripts goes on, and two wait."""
    node = Node(shard_count)
    talks = [node.client(scripts("b")) for _ in range(3)]
    node.step()
    assert [it.is_at_gate for it in talks] == [False, True, True]
    return node


def test_a_peak_of_pipelines_of_scripts_queues_and_is_an_overload() -> None:
    """If all took turns, all would end too late, and their retries would keep the peak going."""
    node = Node()
    while not node.is_overloaded:
        assert node.now_s < 1003
        for _ in range(2):
            node.client(scripts("a"))
        node.step(0.25)
    assert sum(it.is_at_gate for it in node.talks) > len(node.talks) / 2


@pytest.mark.parametrize(
    "data", [pipeline("b"), TO_THE_FIRST["EVAL"], scripts("a")], ids=["SETs", "one", "other shard"]
)
def test_only_paced_pipelines_of_the_same_shard_wait_for_paced_ones(data: bytes) -> None:
    node = with_paced_pipelines(shard_count=2)
    other = node.client(data)
    for _ in range(2):
        assert not other.is_at_gate
        node.step()
    node.finish()
    assert [it.read() for it in node.talks[:3]] == [[b"OK"] * 300] * 3


def test_paced_pipelines_that_wait_still_get_replies() -> None:
    node = with_paced_pipelines()
    last = node.talks[-1]
    last.read()
    for _ in range(2):
        node.step(1)
    assert (last.is_at_gate, last.read()) == (True, [b"OK"])


def test_a_short_stall_does_not_end_an_overload() -> None:
    node, _ = with_a_growing_queue()
    node.router.held.add(0)
    for _ in range(3):
        node.step()
    assert node.state.gates[0, True]._detector.is_overloaded


def served_next(node: Node, waiting: list[Talk], count: int) -> list[Talk]:
    """Return the next `count` clients that get a whole admission, in the order of their arrival."""
    gate, served = node.state.gates[0, True], []
    while len(served) < count:
        next(it for it in gate._charges if it not in gate._queue).drop_replies()
        served = [it for it in waiting if it.session.admission not in gate._queue]
    return served


def test_a_growing_queue_keeps_its_order_while_its_clients_stay() -> None:
    """That is how a bulk load begins."""
    node, waiting = with_a_growing_queue()
    served = served_next(node, waiting, 8)
    assert served == waiting[: len(served)]


def test_once_a_client_gives_up_it_mostly_serves_the_newest_and_still_the_oldest() -> None:
    node, waiting = with_a_growing_queue()
    waiting.pop(1).session.ending.give_up()
    assert served_next(node, waiting, 8) == [waiting[0], *waiting[-7:]]


def test_a_client_that_gives_up_does_not_end_the_replies_of_those_that_wait() -> None:
    node, waiting = with_a_growing_queue()
    waiting.pop(0).session.ending.give_up()
    for talk in waiting:
        talk.read()
    for _ in range(7):
        node.step(0.25)
    assert any(it.is_at_gate for it in waiting)
    assert all(it.read() for it in waiting)


@pytest.mark.parametrize(
    ("moves", "departure", "is_overloaded"),
    [(True, "give_up", True), (True, "end", False), (False, "give_up", False)],
    ids=["a slow queue", "a sender that closes at once", "a shard that stands still"],
)
def test_a_client_that_gives_up_shows_an_overload(moves, departure, is_overloaded) -> None:
    node = Node()
    talks = [node.client(pipeline("peak")) for _ in range(20)]
    for _ in range(3):
        node.step(0.25, commits=moves)
    assert (talks[-1].is_at_gate, node.is_overloaded) == (True, False)
    getattr(talks[-1].session.ending, departure)()
    assert node.is_overloaded == is_overloaded
