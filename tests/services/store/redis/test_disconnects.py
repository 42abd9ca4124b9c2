"""A write whose outcome is unknown gets -UNCERTAIN, so that no client repeats it unasked."""

import pytest
from services.store.redis.conversation import Talk
from services.store.redis.fake_router import FakeRouter
from support.resp import encoded

from ringleader.runtime.routing.pending import UNCERTAIN

RECORD = "MULTI;ZADD unacked_index 1 tag;HSET unacked tag job;EXEC"


@pytest.mark.parametrize("uses_sentinel", [False, True])
@pytest.mark.parametrize("database", [0, 1])
@pytest.mark.parametrize(
    "pipeline",
    [
        "ZREM due job",
        "MULTI;ZREM due job;EXEC",
        "MULTI;SADD seen ann;SADD today ann;EXEC",
        "MULTI;HGET results id;HDEL results id;EXEC",
        RECORD,
        f"{RECORD};{RECORD}",
    ],
)
def test_no_connection_closes_in_place_of_uncertain(database, pipeline, uses_sentinel):
    talk = Talk(FakeRouter(1, deferred=True))
    for line in (f"SELECT {database}", "SET opens 1"):
        talk.line(line)
    talk.session.receive(b"".join(encoded(*it.split()) for it in pipeline.split(";")))
    assert talk.session.ending.may_repeat_a_write
    if uses_sentinel:
        talk.session.ending.stop_waiting()
    else:
        for _, waiter in [it for queue in talk.router.queues for it in queue]:
            waiter.resolve(UNCERTAIN)
        talk.session.drain()
    assert UNCERTAIN.text in talk.read()
    assert not talk.state.unanswered_connections
    assert talk.session.closing == uses_sentinel
