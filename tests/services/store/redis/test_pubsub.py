"""Pub/sub on sessions without sockets: its bytes beside a real Redis, its order, and its limits."""

import random
import socket
from collections.abc import Callable
from pathlib import Path

import pytest
from services.store.redis.conversation import Talk
from services.store.redis.fake_router import FakeRouter
from support.resp import encoded
from support.store_parts import redis_server

from ringleader import limits
from ringleader.services.store.redis import pubsub as module
from ringleader.services.store.redis.commands import pubsub as commands


def pair() -> tuple[Talk, Talk]:
    """Return a publisher, and a subscriber of the channel c on the same node."""
    publisher = Talk(FakeRouter(deferred=True))
    return publisher, subscriber_of(publisher)


def subscriber_of(node: Talk, channel: str = "c") -> Talk:
    talk = Talk(node.router, state=node.state)
    assert talk.ask("SUBSCRIBE", channel) == [b"subscribe", channel.encode(), 1]
    return talk


def messages(talk: Talk) -> list[bytes]:
    return [reply[-1] for reply in talk.read()]


@pytest.mark.parametrize("protocol", [2, 3])
def test_random_commands_get_the_bytes_of_redis(tmp_path: Path, protocol: int) -> None:
    # Redis goes through several patterns, and all of a client's channels, in no fixed order.
    own = ["SUBSCRIBE a", "subscribe a b a", "UNSUBSCRIBE a", "UNSUBSCRIBE b x", "PSUBSCRIBE [ab]*"]
    own += ["PUNSUBSCRIBE", "PUNSUBSCRIBE x", "PING", "PING x", "GET k", "SUBSCRIBE", "RESET"]
    other = ["PUBLISH a 1", "PUBLISH b 2", "PUBLISH ab 3", "PUBLISH x 4", "PUBLISH a"]
    other += ["PUBSUB NUMSUB a x", "PUBSUB NUMPAT", "PUBSUB CHANNELS a*", "PUBSUB CHANNELS a b"]
    other += ["MULTI;PUBLISH a 5;SET j 1;PUBLISH b 6;EXEC", "MULTI;PUBLISH a 7;DISCARD"]
    rng, first = random.Random(protocol), Talk(FakeRouter(deferred=True))
    talks = [first, Talk(first.router, state=first.state)]
    with (
        redis_server(tmp_path) as path,
        socket.socket(socket.AF_UNIX) as listener,
        socket.socket(socket.AF_UNIX) as sender,
    ):
        sockets = [listener, sender]
        for each in sockets:
            each.connect(str(path))
            each.settimeout(10)

        def exchange(who: int, line: str) -> tuple[bytes, bytes]:
            data = b"".join(encoded(*part.split()) for part in f"{line};PING end".split(";"))
            sockets[who].sendall(data)
            talks[who].session.receive(data)
            ours = theirs = b""
            while not theirs.endswith(b"end\r\n"):
                theirs += sockets[who].recv(65536)
            for _ in range(4):
                first.router.commit()
                talks[who].session.drain()
                ours += talks[who].session.output.take()
            return ours, theirs

        line = "RESET"
        for _ in range(600):
            if line == "RESET":
                exchange(0, f"HELLO {protocol}")
            who = rng.randrange(2)
            line = rng.choice(other if who else own)
            ours, theirs = exchange(who, line)
            assert ours == theirs, line


def test_unsubscribing_from_all_ends_the_subscribed_mode() -> None:
    talk, names = Talk(), [b"%d" % number for number in range(100)]
    talk.send("SUBSCRIBE", *names)
    talk.send("UNSUBSCRIBE")
    talk.send("UNSUBSCRIBE")
    talk.send("GET", "k")
    assert talk.read() + talk.commit() == [
        *([b"subscribe", name, at + 1] for at, name in enumerate(names)),
        *([b"unsubscribe", name, 99 - at] for at, name in enumerate(names)),
        [b"unsubscribe", None, 0],
        None,
    ]
    assert not talk.state.pubsub.channels


@pytest.mark.parametrize(
    "lines",
    [
        "SETEX k 9 v;PUBLISH c m",
        "MULTI;SETEX k 9 v;PUBLISH c m;EXEC",
        "SETEX k 9 v;MULTI;PUBLISH c m;EXEC",
    ],
)
def test_a_message_follows_the_writes_before_it(lines: str) -> None:
    publisher, subscriber = pair()
    for line in lines.split(";"):
        publisher.send(*line.split())
    assert messages(subscriber) == []
    publisher.commit()
    assert messages(subscriber) == [b"m"]


def test_a_transaction_that_does_not_run_publishes_nothing() -> None:
    publisher, subscriber = pair()
    for line in ["WATCH k", "SET k 1", "MULTI", "PUBLISH c m"]:
        publisher.line(line)
    assert publisher.line("EXEC") is None
    for line in ["MULTI", "PUBLISH c m", "SUBSCRIBE c"]:
        publisher.line(line)
    assert publisher.line("EXEC").startswith("EXECABORT")
    assert messages(subscriber) == []


def test_a_message_passes_commands_in_flight_but_splits_no_reply() -> None:
    publisher = Talk(FakeRouter(deferred=True))
    talk = Talk(publisher.router, state=publisher.state)
    value = bytes(3 * limits.CLIENT_OUTPUT_TURN_BYTES)
    talk.ask("HELLO", 3)
    talk.ask("SUBSCRIBE", "c")
    talk.send("SET", "k", value)
    publisher.state.pubsub.publish(b"c", b"1")
    assert messages(talk) == [b"1"]
    talk.commit()
    talk.send("GET", "k")
    publisher.router.commit()
    talk.session.drain()
    data = talk.session.output.take()
    assert 0 < len(data) < len(value)
    publisher.state.pubsub.publish(b"c", b"2")
    for _ in range(9):
        talk.session.drain()
        data += talk.session.output.take()
    assert data == b"$%d\r\n%b\r\n>%b" % (len(value), value, encoded("message", "c", "2")[1:])


def test_a_subscriber_that_does_not_read_is_closed() -> None:
    publisher, stuck = pair()
    reading = subscriber_of(publisher)
    stuck.session.set_blocked_output(True)
    counts = []
    for _ in range(20):
        counts.append(publisher.ask("PUBLISH", "c", bytes(limits.PUBSUB_UNREAD_BYTES_MAX // 16)))
        assert stuck.session.output.take() == b""
        assert len(reading.read()) == 1
    assert counts == [2] * 17 + [1] * 3
    assert stuck.session.ending.is_finished
    assert b"evicted_subscribers:1" in publisher.ask("INFO")


def test_held_messages_precede_later_replies() -> None:
    publisher, talk = pair()
    talk.session.set_blocked_output(True)
    publisher.line("PUBLISH c 1")
    talk.send("PING", "2")
    talk.session.set_blocked_output(False)
    talk.session.resume()
    assert messages(talk) == [b"1", b"2"]
    assert talk.session.output.pushed_bytes == 0


def test_many_subscribers_are_served_over_several_turns_in_order() -> None:
    publisher = Talk(FakeRouter(deferred=True))
    talks = [subscriber_of(publisher) for _ in range(600)]
    for talk in talks:
        talk.commit()
    turns: list[Callable[[], None]] = []
    publisher.state.pubsub.call_soon = turns.append
    publisher.send("PUBLISH", "c", "1")
    publisher.state.pubsub.publish(b"c", b"2")
    assert 0 < sum(bool(talk.session.output.chunks) for talk in talks) < 300
    assert publisher.commit() == []
    talks.pop().session.ending.close()
    while turns:
        turns.pop()()
    assert publisher.commit() == [600]
    assert all(messages(talk) == [b"1", b"2"] for talk in talks)


def test_a_backlog_that_overflows_closes_the_subscribers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "PUBSUB_BACKLOG_BYTES_MAX", 2**16)
    publisher, talk = pair()
    turns: list[Callable[[], None]] = []
    publisher.state.pubsub.call_soon = turns.append
    for _ in range(limits.PUBSUB_TURN_WORK):
        publisher.state.pubsub.publish(b"c", b"m")
    assert len(publisher.state.pubsub._backlog) < 200
    while turns:
        turns.pop()()
    assert talk.session.closing


def test_limits_of_subscriptions(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(commands, "PUBSUB_SUBSCRIPTIONS_MAX", 2)
    monkeypatch.setattr(commands, "PUBSUB_PATTERNS_MAX", 1)
    publisher, talk = pair()
    assert publisher.ask("PUBLISH", "c" * 1025, "m").startswith("ERR")
    assert talk.ask("SUBSCRIBE", "c" * 1025).startswith("ERR")
    assert talk.ask("PSUBSCRIBE", "c" * 257).startswith("ERR")
    assert talk.line("PSUBSCRIBE a*")[2] == talk.line("SUBSCRIBE c")[2] == 2
    assert "2 subscriptions" in talk.line("SUBSCRIBE d")
    assert "1 different patterns" in publisher.line("PSUBSCRIBE b*")
    talk.session.ending.close()
    assert publisher.line("PSUBSCRIBE b*")[2] == 1


def test_subscribers_are_listed() -> None:
    publisher, talk = pair()
    talk.line("PSUBSCRIBE a*")
    (line,) = publisher.line("CLIENT LIST TYPE pubsub").splitlines()
    assert {b"flags=P", b"sub=1", b"psub=1"} <= set(line.split())
    info = set(publisher.line("INFO").split())
    assert {b"pubsub_clients:1", b"pubsub_channels:1", b"pubsub_patterns:1"} <= info
    assert publisher.line("CLIENT KILL TYPE pubsub") == 1
    assert publisher.line("PUBSUB CHANNELS") == []
