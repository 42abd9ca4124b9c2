"""Sharded pub/sub answers as on a single Redis, and reaches all nodes."""

from pathlib import Path

import pytest
from cluster.redis_servers import connect, redis_on_port
from services.store.redis.conversation import Talk
from services.store.redis.linked import AP, EU, US, Net, messages

from ringleader.services.store.machine.channels import SHARD


@pytest.mark.soak("100000")
@pytest.mark.parametrize("size", [10, 1000, 100_000])
def test_replies_and_messages_are_those_of_redis(tmp_path: Path, size: int) -> None:
    listener = Talk()
    writer = Talk(listener.router, state=listener.state)
    listener.router.receivers = listener.state.presence.receivers
    many = " ".join(f"c{number}" for number in range(size))
    with redis_on_port(tmp_path) as port, connect(port) as one, connect(port) as other:
        theirs = {listener: one, writer: other}
        for talk, line in (
            (listener, "SUNSUBSCRIBE"),
            (listener, "SUBSCRIBE c1"),
            (listener, "PSUBSCRIBE *"),
            (listener, f"SSUBSCRIBE {many} last"),
            (writer, "SPUBLISH c1 sharded"),
            (writer, "PUBLISH c1 plain"),
            (writer, "PUBLISH c2 plain"),
            (writer, "EVAL return(redis.call('spublish','c2','script')) 0"),
            (writer, "MULTI"),
            (writer, "SPUBLISH c3 queued"),
            (writer, "EXEC"),
            (writer, "PUBSUB CHANNELS"),
            (writer, "PUBSUB SHARDCHANNELS l*"),
            (writer, "PUBSUB SHARDNUMSUB c1 c2 none"),
            (writer, "PUBSUB NUMSUB c1 c2"),
            (listener, "UNSUBSCRIBE"),
            (listener, "UNSUBSCRIBE"),
            (listener, f"SUNSUBSCRIBE {many}"),
            (listener, "SUNSUBSCRIBE"),
            (listener, "PING"),
            (writer, "SPUBLISH c1 nobody"),
        ):
            talk.send(*line.split())
            theirs[talk].send(line.split())
            for each in (writer, listener):
                own = each.read() + each.commit()
                assert own or each is not talk
                assert own == [theirs[each].reply() for _ in own], line[:50]
    assert listener.state.pubsub.shard_count == 0


def test_a_message_reaches_other_nodes_or_closes_its_subscribers() -> None:
    net, name = Net(), "c" * 1024
    sharded, plain = net.client(US, f"SSUBSCRIBE {name}"), net.client(US, f"SUBSCRIBE {name}")
    assert net.ask(AP, f"SPUBLISH {name} one") == 1
    assert (messages(sharded), messages(plain)) == ([b"one"], [])
    assert net.sent[-1][2].endswith(b"\xff\x00ring\x00s" + name.encode() + b"one")
    net.cut(EU, US)
    net.ask(EU, f"SPUBLISH {name} lost")
    net.heal(EU, US)
    assert (sharded.session.closing, plain.session.closing) == (True, False)


def test_its_names_cannot_be_forged() -> None:
    assert "reserved" in Talk().ask("PUBLISH", SHARD + b"c", "m")
    assert "reserved" in Talk().ask("SUBSCRIBE", SHARD + b"c")
