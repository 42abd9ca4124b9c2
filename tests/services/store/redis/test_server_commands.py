"""TIME, MEMORY USAGE and OBJECT."""

from services.store.redis.conversation import Error, Talk

from ringleader.services.store.machine.store import Store


def test_time() -> None:
    assert Talk(clock_s=lambda: 1700000000.0625).line("TIME") == [b"1700000000", b"62500"]


def test_the_usage_of_all_keys_is_what_the_limit_counts() -> None:
    store = Store()
    store.run_all([[b"SET", b"text", bytes(500)], [b"HSET", b"hash", b"a", b"", b"b", bytes(90)]])
    text, fields = (store.read([b"MEMORY", b"USAGE", key]) for key in (b"text", b"hash"))
    assert text + fields == store.size
    for samples in (b"0", b"1"):
        assert store.read([b"MEMORY", b"USAGE", b"hash", b"samples", samples]) == fields
    store.keys.expire_at(b"text", 5)
    assert store.read([b"MEMORY", b"USAGE", b"text"], hide_due_ms=5) is None


def test_they_reach_the_shard_of_their_key() -> None:
    talk = Talk()
    for key in "abcd":
        assert talk.line(f"OBJECT ENCODING {key}") is talk.line(f"MEMORY USAGE {key}") is None
        talk.line(f"HSET {key} f v")
        assert talk.line(f"object encoding {key}") == b"hashtable"
        for line in ("MULTI", f"SET {key} v", f"OBJECT ENCODING {key}", f"OBJECT REFCOUNT {key}"):
            talk.line(line)
        assert talk.line("EXEC") == [b"OK", b"raw", 1]
        assert talk.line(f"memory usage {key}") > 2
    for wrong in ("OBJECT FREQ a", "MEMORY USAGE", "MEMORY USAGE a b", "MEMORY USAGE a SAMPLES -1"):
        assert isinstance(talk.line(wrong), Error)
