"""The states and holds of one connection's admission, without a session."""

from types import SimpleNamespace

import pytest

from ringleader import limits
from ringleader.runtime.groups.routing import Origin
from ringleader.runtime.users import Users
from ringleader.services.store.redis.admission import Admission
from ringleader.services.store.redis.flow import ReplyPool
from ringleader.services.store.redis.gate import Gate
from ringleader.services.store.redis.turn import TurnBudget
from ringleader.services.store.redis.waiters import ReplySlot

LIMIT = 100_000


class Node:
    """What the connections of a node share."""

    def __init__(self) -> None:
        self.now_s = 0.0
        self.clock_s = lambda: self.now_s
        self.gates = {
            (it, is_long): Gate(LIMIT, self.clock_s) for it in (0, 1) for is_long in (0, 1)
        }
        self.reply_pool, self.turn, self.users = ReplyPool(), TurnBudget(), Users()
        self.unanswered_max = 100
        self.long = self.gates[0, True]

    def writing(self, *shards: int, size: int = LIMIT) -> ReplySlot:
        """Let a new connection begin one write, and return the slot for its reply."""
        client = Client(self, size)
        slot = client.write(shards, size)
        assert slot is not None
        client.update(has_more=False)
        return slot

    def has_room(self, *shards: int) -> bool:
        client = Client(self)
        has_room = client.write(shards) is not None
        client.admission.drop_replies()
        return has_room


class Client:
    """A connection that has parsed a long pipeline."""

    def __init__(self, node: Node, size: int = 80_000) -> None:
        self.origin, self.wakes = Origin(0.0), []
        self.admission = Admission(node, self.origin, lambda: self.wakes.append(None))
        self.admission.note_parsed(size, 1)

    def write(self, shards: tuple[int, ...] = (0,), size: int = 1000) -> ReplySlot | None:
        admission = self.admission
        assert admission.begin_step(0, 0)
        if not admission.may_write(shards, size):
            return None
        admission.note_write(shards, size, slot := ReplySlot(SimpleNamespace(is_awake=True)))
        admission.end_step()
        return slot

    def update(self, has_more: bool = True, in_flight: int = 0, buffered: int = 0) -> str:
        self.admission.update(has_more, in_flight, buffered, 0, False, True)
        return self.admission.state


def test_a_write_waits_until_its_shard_has_room() -> None:
    node = Node()
    slot, client = node.writing(0), Client(node)
    assert (client.write(), client.update()) == (None, "WAITING")
    assert not client.admission.may_begin(0, 0)
    assert not client.wakes
    slot.resolve("OK")
    assert (client.admission.state, len(client.wakes)) == ("ADMITTED", 1)
    client.write().resolve("OK")
    assert client.update(has_more=False) == "OPEN"
    assert (node.long.shard_bytes, node.long.total_bytes) == ({}, 0)


def test_no_shard_alone_fills_its_database_but_two_do() -> None:
    node = Node()
    node.writing(0, size=10 * LIMIT)
    assert [node.has_room(0), node.has_room(1)] == [False, True]
    slot = node.writing(1)
    assert not node.has_room(2)
    slot.resolve("OK")
    assert node.has_room(2)


def test_writes_across_shards_hold_up_only_each_other() -> None:
    node = Node()
    node.writing(0)
    slot, waiting = node.writing(0, 1, size=10 * LIMIT), Client(node)
    assert (waiting.write((1, 2)), waiting.update()) == (None, "WAITING")
    assert node.has_room(1)
    slot.resolve("OK")
    assert waiting.admission.state == "ADMITTED"


def test_a_full_database_keeps_no_write_out_of_another() -> None:
    node = Node()
    node.writing(0), node.writing(1)
    bystander = Client(node)
    bystander.admission.note_database(1)
    assert bystander.write((5,))


def test_a_pipeline_that_selects_another_database_asks_the_gate_of_that() -> None:
    node = Node()
    client = Client(node)
    client.write(size=1000)
    client.admission.note_database(1)
    assert client.write((5,))
    assert node.long.shard_bytes == {0: 1000 + node.long.command_bytes}
    assert [*node.gates[1, True].shard_bytes] == [5]


def test_a_shard_that_answers_nothing_does_not_silence_the_queue_of_another() -> None:
    node = Node()
    node.writing(0)
    assert not Client(node).write((0,))
    node.now_s += 1
    node.long.poll()
    slot, clients = node.writing(1), [Client(node, 2 * LIMIT) for _ in range(2)]
    assert not any(it.write((1,)) for it in clients)
    node.now_s += 1
    node.long.poll()
    slot.resolve("OK")
    assert [it.admission.state for it in clients] == ["ADMITTED", "ONE"]


def test_those_that_wait_for_another_shard_are_passed_over() -> None:
    node = Node()
    node.writing(0)
    slot, first, second = node.writing(1), Client(node), Client(node)
    assert first.write((0,)) is second.write((1,)) is None
    slot.resolve("OK")
    assert [first.admission.state, second.admission.state] == ["WAITING", "ADMITTED"]


@pytest.mark.parametrize("hold", ["is_at_barrier", "awaits_reply", "commands", "slow read"])
def test_admitted_input_counts_only_until_something_holds_it_up(hold: str) -> None:
    node = Node()
    client = Client(node, 2 * LIMIT)
    client.write()
    assert (client.update(), node.has_room(0)) == ("ADMITTED", False)
    if hold == "slow read":
        client.admission.note_slow_read()
    elif hold != "commands":
        setattr(client.admission, hold, True)
    assert client.update(in_flight=node.unanswered_max * (hold == "commands")) == "COVERED"
    assert node.has_room(0)


def test_a_covered_pipeline_goes_on_up_to_twice_the_limit() -> None:
    node = Node()
    client = Client(node)
    client.write()
    client.admission.note_slow_read()
    node.writing(0)
    assert client.write(size=LIMIT)
    assert (client.write(), client.admission.state) == (None, "WAITING")


def test_an_admission_does_not_cover_later_input() -> None:
    node = Node()
    client = Client(node)
    client.write()
    node.writing(0)
    client.admission.note_parsed(1, 1)
    assert (client.admission.state, client.write()) == ("OPEN", None)


def test_a_silent_connection_begins_one_write_and_keeps_its_place() -> None:
    node = Node()
    slot, clients = node.writing(0), [Client(node, 2 * LIMIT) for _ in range(3)]
    assert not any(it.write() for it in clients)
    node.now_s += 1
    node.long.poll()
    slot.resolve("OK")
    assert [it.admission.state for it in clients] == ["ADMITTED", "ONE", "ONE"]
    for client in clients[:0:-1]:
        assert client.write()
        assert not client.write()
    clients[0].admission.drop_replies()
    assert [it.admission.state for it in clients] == ["OPEN", "ADMITTED", "WAITING"]


def test_a_short_pipeline_that_grows_asks_the_other_gate() -> None:
    node = Node()
    for _ in range(2):
        node.writing(0, size=60_000)
    client = Client(node, 10_000)
    assert (client.write(), client.update()) == (None, "WAITING")
    assert client.update(buffered=limits.CLIENT_LONG_BYTES) == "OPEN"


def test_little_input_asks_no_gate() -> None:
    node = Node()
    assert not Client(node, limits.CLIENT_SHORT_BYTES).admission.begin_step(0, 0)
    assert Client(node, limits.CLIENT_SHORT_BYTES + 1).admission.begin_step(0, 0)


def test_a_waiting_connection_is_read_ahead_unless_it_is_throttled() -> None:
    client = Client(Node())
    client.update()
    admission, most = client.admission, limits.CLIENT_READ_AHEAD_BYTES
    assert [admission.must_pause(it, True) for it in (most, most + 1)] == [False, True]
    admission.is_throttled = True
    assert admission.must_pause(0, True)
