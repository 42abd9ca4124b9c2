"""SLOWLOG and INFO commandstats, as redis-py parses them."""

from itertools import count
from typing import Any

import redis
from services.store.redis.conversation import Talk
from services.store.redis.fake_router import FakeRouter
from support.resp import encoded

PARSE = redis.Redis(protocol=2).response_callbacks


def slow(**settings: Any) -> Talk:
    talk = Talk(**settings)
    talk.state.stats.clock_s = count().__next__
    return talk


def calls(talk: Talk) -> dict[str, int]:
    found = PARSE["INFO"](talk.line("INFO commandstats"))
    return {name.removeprefix("cmdstat_"): fields["calls"] for name, fields in found.items()}


def test_each_command_counts_once() -> None:
    talk = Talk(FakeRouter(deferred=True))
    lines = ["SET k v"] * 100 + ["CLIENT ID", "get k", "gEt k", "NOSUCH"]
    talk.session.receive(b"".join(encoded(*line.split()) for line in lines))
    talk.commit()
    assert calls(talk) == {"set": 100, "get": 2, "client": 1}
    assert b"cmdstat" not in talk.line("INFO")
    talk.line("CONFIG RESETSTAT")
    assert calls(talk) == {"config": 1}
    assert PARSE["INFO"](talk.line("INFO"))["total_commands_processed"] == 2


def test_entries_are_short_and_few() -> None:
    talk = slow()
    talk.ask("MGET", "k" * 200, *range(99))
    (entry,) = PARSE["SLOWLOG GET"](talk.line("SLOWLOG GET"))
    assert entry["duration"] == 10**6
    assert entry["command"].startswith(b"MGET " + b"k" * 128 + b"... (72 more bytes) 0 1")
    assert entry["command"].endswith(b" 28 ... (70 more arguments)")
    assert [talk.line("SLOWLOG LEN") for _ in range(200)][-1] == 128
    assert [len(talk.line(f"SLOWLOG GET {n}")) for n in ("", 0, -1)] == [10, 0, 128]
    assert talk.line("SLOWLOG GET -2").startswith("ERR count")
    assert b"RESET" in talk.line("SLOWLOG HELP")
    talk.state.stats.clock_s = lambda: 0
    talk.line("SLOWLOG RESET")
    assert talk.line("SLOWLOG LEN") == 0


def test_no_password_is_logged() -> None:
    talk = slow(password="sesame")
    for line in ("auth", "HELLO 2 AUTH default", "AUHT", "CONFIG SET requirepass", ""):
        talk.line(f"{line} sesame")
    talk.state.stats.log(talk.session, [b"cluster", b"backup", b"sesame"], 1)
    entries = talk.line("SLOWLOG GET")
    assert len(entries) == 4
    assert "sesame" not in repr(entries)
