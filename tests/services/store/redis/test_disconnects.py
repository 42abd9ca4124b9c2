"""A connection closes in place of -UNCERTAIN only if its client may send its writes again."""

import pytest
from services.store.redis.conversation import Talk
from services.store.redis.fake_router import FakeRouter
from support.resp import encoded

from ringleader.runtime.routing.pending import UNCERTAIN

RECORD = "MULTI;ZADD unacked_index 1 tag;HSET unacked tag job;EXEC"


@pytest.mark.parametrize("uses_sentinel", [False, True])
@pytest.mark.parametrize(
    ("database", "before", "pipeline", "closes"),
    [
        (1, "PING", RECORD, True),
        (1, "INCR earlier", f"{RECORD};{RECORD}", True),
        (1, "PING", "multi;zrem index tag;hdel unacked tag;sadd s m;exec", True),
        (1, "PING", "MULTI;ZADD z 1 incr;EXEC", True),
        (1, "MULTI", "HSET h f v;EXEC", True),
        (0, "PING", RECORD, False),
        (1, "PING", "ZREM due job", False),
        (1, "PING", "MULTI;HGET results id;HDEL results id;EXEC", False),
        (1, "PING", "MULTI;HSET h f v;INCR n;EXEC", False),
        (1, "PING", "MULTI;ZADD z nx incr 1 m;EXEC", False),
        (1, "PING", "MULTI;HSET h f v;PUBLISH c m;EXEC", False),
        (1, "PING", f"{RECORD};INCR n", False),
        (1, "PING", f"INCR n;{RECORD}", False),
        (1, "WATCH h", "MULTI;HSET h count 2;EXEC", False),
    ],
)
def test_only_a_repeatable_transaction_closes(database, before, pipeline, closes, uses_sentinel):
    talk = Talk(FakeRouter(1, deferred=True))
    for line in (f"SELECT {database}", "SET opens 1", before):
        talk.line(line)
    talk.session.receive(b"".join(encoded(*it.split()) for it in pipeline.split(";")))
    assert talk.session.ending.may_repeat_a_write
    if uses_sentinel:
        talk.session.ending.stop_waiting()
    else:
        for _, waiter in [it for queue in talk.router.queues for it in queue]:
            waiter.resolve(UNCERTAIN)
        talk.session.drain()
    has_error = UNCERTAIN.text in talk.read()
    assert (has_error, talk.state.unanswered_connections) == (not closes, closes)
    assert talk.session.closing == (closes or uses_sentinel)
