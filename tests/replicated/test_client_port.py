"""The client port takes only calls, and bounds what a slow or faulty client can hold."""

import asyncio
import contextlib
import random
from collections.abc import Iterator
from typing import Any

import pytest
from replicated.client_cluster import Counter, RawClient, alone, dial, port_of
from runtime.counter import wait_for
from support.wire_formats import samples

from ringleader import limits
from ringleader.errors import FormatError
from ringleader.replicated import client_token, connect, new_secret
from ringleader.services.objects import entries
from ringleader.services.objects.hosting import frames
from ringleader.services.objects.hosting.client_tls import credentials_of_token
from ringleader.services.objects.hosting.frames import Execute, FrameParser, Goodbye, frame
from ringleader.services.objects.schema import Schema

METHODS = Schema(Counter).newest.methods
SECRET = new_secret()
TOKEN = client_token(SECRET)


def zeros(count: int) -> list[bytes]:
    return entries.query_args(METHODS["zeros"].fingerprint, "", METHODS["zeros"].pack((count,), {}))


def add(claim: int = 0) -> list[bytes]:
    call = (1, "", METHODS["add"].fingerprint, claim, METHODS["add"].pack((1,), {}))
    return entries.call_args((1, 1), 1, [call])


def mutated(rng: random.Random, data: bytes) -> bytes:
    changed = bytearray(data)
    for _ in range(rng.randint(1, 3)):
        at = rng.randrange(len(changed))
        piece = rng.choice([rng.randbytes(1), b"\xdd\xff\xff\xff\xff", b"\xc6\x7f", b"\x91" * 2000])
        changed[at : at + rng.randrange(2)] = piece
    return bytes(changed)


@pytest.mark.parametrize("kind", [frames.FromClient, frames.FromMember], ids=["client", "member"])
def test_the_parser_yields_messages_or_a_format_error(kind: Any) -> None:
    rng, messages = random.Random(1), samples(kind)

    def parse(stream: bytes) -> list[Any]:
        parser = FrameParser.of_client() if kind is frames.FromClient else FrameParser.of_member()
        parser.bytes_max, found = 4096, []
        while stream:
            size = rng.choice([1, 7, 5000, 5000])
            parser.buffer += stream[:size]
            stream = stream[size:]
            found += iter(parser.next, None)
            assert len(parser.buffer) < 4096 + 4
        return found

    for _ in range(20):
        assert parse(b"".join(map(frame, messages))) == messages
    refused = 0
    for _ in range(4000):
        body = mutated(rng, (whole := frame(rng.choice(messages)))[4:])
        try:
            found = parse(rng.choice([len(body).to_bytes(4) + body, mutated(rng, whole)]))
        except FormatError:
            refused += 1
        else:
            assert all(isinstance(each, kind.__value__) for each in found)
    assert 1000 < refused < 4000


@pytest.fixture(scope="module")
def shared() -> Iterator[tuple[Any, str]]:
    with alone(shards=2) as running:
        yield running


HELLO = frame(frames.Hello(frames.VERSION))
VIOLATIONS = {
    "no greeting": (frame(frames.Ping()), "one greeting"),
    "two greetings": (HELLO + HELLO, "one greeting"),
    "newer version": (frame(frames.Hello(2)), "version 2"),
    "http": (b"POST / HTTP/1.1\r\n\r\n", "the limit is 256"),
    "long": (HELLO + (limits.OBJECT_REQUEST_FRAME_BYTES_MAX + 1).to_bytes(4), "the limit is"),
    "a member's message": (HELLO + frame(frames.Changed("")), "malformed"),
    "body": (HELLO + frame(Execute(1, 0, b"CALL", b"\xc1")), "malformed"),
    "no such shard": (HELLO + frame(Execute(1, 2, *entries.open_args(1))), "malformed"),
    "wrong shard": (HELLO + frame(Execute(1, 1, *add())), "another shard"),
    "claim": (HELLO + frame(Execute(1, 0, *add(claim=1))), "a leader's task"),
    **{
        verb.decode(): (HELLO + frame(Execute(1, 0, verb, b"\x90")), "may not send")
        for verb in (b"CLAIM", b"CHECKPOINT", b"VERDICT", b"ACCEPT", b"UPGRADE", b"call")
    },
}


@pytest.mark.parametrize("name", VIOLATIONS)
def test_a_violation_closes_the_connection_and_logs_nothing(shared: Any, name: str) -> None:
    (member, address), (data, reason) = shared, VIOLATIONS[name]
    machines = member._calls.machines.values()
    wait_for(lambda: all(each.index for each in machines), "the first entries")
    before = [each.index for each in machines]
    with RawClient(address) as raw:
        raw.socket.sendall(data)
        assert reason in raw.receive(Goodbye).reason
        assert raw.receive(frames.Reply) is None
    assert [each.index for each in machines] == before


def test_mutated_requests_harm_no_member(caplog: pytest.LogCaptureFixture) -> None:
    rng = random.Random(2)
    requests = [zeros(3), add(), entries.open_args(1), entries.close_args((1, 1))]
    with alone() as (member, address):
        answered = 0
        for _ in range(100):
            verb, body = rng.choice(requests)
            with RawClient(address) as raw:
                raw.greet()
                raw.send(Execute(1, 0, verb, mutated(rng, body)))
                answered += isinstance(raw.receive(frames.Reply | Goodbye), frames.Reply)
        assert 0 < answered < 100
        assert member.get().add(1) == 1
    assert not [record for record in caplog.records if record.levelname == "ERROR"]


@pytest.mark.ci
@pytest.mark.daily("plain")
@pytest.mark.parametrize("secret", [None, SECRET], ids=["plain", "tls"])
def test_a_client_that_does_not_read_is_bounded_and_closed(
    monkeypatch: pytest.MonkeyPatch, secret: str | None
) -> None:
    token = secret and TOKEN
    with (
        alone(secret=secret) as (member, address),
        connect(Counter, address, token=token) as client,
        RawClient(address, token and credentials_of_token(token)) as raw,
    ):
        port = port_of(member)
        # Until its first entry is applied, a shard answers a query with an empty "ask again".
        assert client.get().add(0) == 0
        raw.greet()
        raw.send(*(Execute(id, 0, *zeros(2**20)) for id in range(1000)))
        wait_for(lambda: any(it._is_writing_paused for it in [*port.connections]), "the pause")
        assert client.get().add(1) == 1
        assert 0 < port.held_bytes < limits.OBJECT_CLIENT_BYTES_MAX + 2**21
        monkeypatch.setattr(limits, "OBJECT_CLIENT_STALLED_S", 0.1)
        wait_for(lambda: port.refusals["slow client"] and not port.held_bytes, "the close")
        assert client.get().add(1) == 2


@pytest.mark.ci
def test_results_beyond_the_limit_are_asked_for_again(monkeypatch: pytest.MonkeyPatch) -> None:
    async def main(address: str) -> None:
        async with connect(Counter, address) as client:
            counter, data = client.get(), bytes(limits.OBJECT_RUN_BYTES)
            await counter.add.aio(0)
            assert await asyncio.gather(*(counter.echo.aio(data) for _ in range(9))) == [data] * 9
            assert client._dispatcher.sessions[0].retries

    with alone() as (member, address):
        # Several replies become due at once, and only the first one finds room.
        monkeypatch.setattr(limits, "OBJECT_CLIENT_BYTES_MAX", limits.OBJECT_RUN_BYTES)
        monkeypatch.setattr(
            "ringleader.services.objects.hosting.client_port.ClientConnection._must_wait", False
        )
        asyncio.run(main(address))
        assert member.status()["objects"]["methods"]["echo"]["calls"] == 9


def test_slow_and_greedy_senders_are_closed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "OBJECT_CLIENTS_BYTES_MAX", 2**16)
    with alone() as (member, address), RawClient(address) as slow, RawClient(address) as greedy:
        for raw, size in ((slow, 10), (greedy, 2**16)):
            raw.greet()
            raw.socket.sendall((2**20).to_bytes(4) + bytes(size))
        assert "too much memory" in greedy.receive(Goodbye).reason
        monkeypatch.setattr(limits, "OBJECT_CLIENT_STALLED_S", 0.1)
        monkeypatch.setattr(limits, "CLIENT_HANDSHAKE_SECONDS", 0.1)
        assert "too long to send" in slow.receive(Goodbye).reason
        with RawClient(address) as mute:
            assert "did not greet" in mute.receive(Goodbye).reason
        assert port_of(member).held_bytes == 0


@pytest.mark.ci
@pytest.mark.daily("plain")
@pytest.mark.parametrize("secret", [None, SECRET], ids=["plain", "tls"])
def test_idle_connections_keep_no_client_out(
    monkeypatch: pytest.MonkeyPatch, secret: str | None
) -> None:
    monkeypatch.setattr(limits, "OBJECT_CLIENTS_MAX", 2)
    monkeypatch.setattr(limits, "CLIENT_UNAUTHENTICATED_MAX", 2)
    credentials = secret and credentials_of_token(TOKEN)
    with alone(secret=secret) as (_, address), contextlib.ExitStack() as stack:
        idle = [stack.enter_context(dial(address)) for _ in range(6)]
        while idle[0].recv(100):  # it is closed to make room
            pass
        for _ in range(2):
            stack.enter_context(RawClient(address, credentials)).greet()
        with RawClient(address, credentials) as third:
            assert "limit of 2 clients" in third.receive(Goodbye).reason
