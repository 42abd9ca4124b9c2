"""cjson and cmsgpack on random input beside a real Redis, and on the longest input."""

import json
import random
from collections.abc import Iterator
from typing import Any

import msgspec
import pytest
from services.store.lua.running import counted, evaluate, pause_always
from support.scale import scaled
from support.store_parts import Redis, redis_server

from ringleader import kernels, limits
from ringleader.runtime.base.replies import encoded
from ringleader.services.store.lua.sandbox import Sandbox, ScriptLimitError

compiled = pytest.mark.skipif(kernels.PURE, reason="the reference is too slow for the limit")


@pytest.fixture(scope="module", params=["native", "reference"])
def sandbox(request: pytest.FixtureRequest) -> Sandbox:
    made = Sandbox()
    with pytest.MonkeyPatch.context() as patch:
        if request.param == "reference":
            patch.setattr(kernels.luabridge, "bind", lambda path: False)
        elif kernels.PURE:
            pytest.skip("nothing is compiled")
        made.check(b"")
    return made


@pytest.fixture(scope="module")
def redis(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Redis]:
    with redis_server(tmp_path_factory.mktemp("redis")) as path:
        made = Redis(path)
        yield made
        made.close()


@pytest.fixture(autouse=True)
def default_settings(redis: Redis) -> None:
    """Redis keeps the settings of cjson from one script to the next."""
    redis(b"SCRIPT", b"FLUSH")


def some_value(rng: random.Random, depth: int, keys: tuple[Any, ...] = ()) -> Any:
    kind = rng.randrange(8 if depth else 5)
    if kind == 0:
        return rng.choice((None, True, False, 0.5, -0.0, 1e14, 1e14 - 1, 1e15 + 1, 1e300))
    if kind == 1:
        return rng.choice((1, -1)) * 2 ** rng.randrange(63) + rng.randrange(-1, 2)
    if kind == 2:
        return rng.uniform(-1, 1) * 10.0 ** rng.randrange(-20, 20)
    if kind < 5:
        length = rng.choice((0, 1, 3, 31, 32, 256))
        return "".join(rng.choices('aaaaaab/"\\\b\n\0\x1f\x7fé€😀', k=length))
    items = [some_value(rng, depth - 1, keys) for _ in range(rng.choice((0, 1, 2, 3, 4, 16)))]
    names = ("a", "b", "", "x" * 30, *keys)
    return items if kind == 5 else {rng.choice(names): item for item in items}


def damaged(rng: random.Random, data: bytes, alphabet: bytes) -> bytes:
    for _ in range(rng.choice((0, 0, 1, 1, 2))):
        at = rng.randrange(len(data) + 1)
        new = bytes(rng.choices(alphabet, k=rng.randrange(3)))
        data = data[:at] + new + data[at + rng.randrange(3) :]
    return data


#: Both forms of what was read, in the order of its keys. That order differs from Redis's if a key
#: is a table or a long string, and Redis's cjson may drop a key of 2^31 or more. It also puts a
#: position before some errors.
BOTH = """
local function is_ordered(value)
  for key, item in pairs(type(value) == 'table' and value or {}) do
    if type(key) == 'table' or #tostring(key) > 31 or not is_ordered(item) then return false end
    if type(key) == 'number' and key >= 2^31 then return false end
  end
  return true
end
local function try(call, ...)
  local ok, text = pcall(call, ...)
  return ok and text or text:gsub('^user_script:%d+: ', '')
end
local function both(ok, value, ...)
  if not ok then return try(error, value, 0) end
  if not is_ordered({value, ...}) then return #cmsgpack.pack(value, ...) end
  return {try(cjson.encode, value), try(cmsgpack.pack, value, ...), select('#', ...)}
end
"""
SETTINGS = """
cjson.encode_sparse_array(ARGV[2] == '1', ARGV[3], 3)
cjson.decode_invalid_numbers(ARGV[2] == '0')
cjson.encode_invalid_numbers(ARGV[2] == '1' and 'null')
cjson.encode_number_precision(ARGV[3] == '1' and 3 or 14)
cjson.encode_max_depth(ARGV[3] + 1)
cjson.decode_max_depth(ARGV[3] + 1)
"""


def compare(sandbox: Sandbox, redis: Redis, text: str, data: bytes, rng: random.Random) -> None:
    argv = data, b"%d" % rng.randrange(2), b"%d" % rng.choice((1, 2, 2, 9))
    theirs = redis(b"EVAL", text.encode(), b"0", *argv)
    assert encoded(evaluate(sandbox, text, *argv), 2) == theirs, argv


def test_random_json(sandbox: Sandbox, redis: Redis) -> None:
    text, rng = f"{BOTH} {SETTINGS} return both(pcall(cjson.decode, ARGV[1]))", random.Random(1)
    for _ in range(scaled(200, 20_000)):
        options = {"ensure_ascii": rng.random() < 0.5, "indent": rng.choice((None, None, 0))}
        data = json.dumps(some_value(rng, 3), **options).encode()
        compare(sandbox, redis, text, damaged(rng, data, b'[]{},:"\\u01dex.-+ \0\xff'), rng)


def test_every_byte_is_escaped_as_in_redis(sandbox: Sandbox, redis: Redis) -> None:
    text = """
    local all = {}
    for at = 1, #ARGV[1] do
      local byte = ARGV[1]:sub(at, at)
      all[at] = {cjson.encode(byte), (pcall(cjson.decode, '"a\\' .. byte .. '"'))}
    end
    return {all, cjson.encode(ARGV[1]:rep(9)), cjson.decode(cjson.encode(ARGV[1]))}
    """
    compare(sandbox, redis, text, bytes(range(256)), random.Random(1))


def test_random_msgpack(sandbox: Sandbox, redis: Redis) -> None:
    text, rng = f"{BOTH} {SETTINGS} return both(pcall(cmsgpack.unpack, ARGV[1]))", random.Random(1)
    marks = bytes((0, 1, 0x80, 0x81, 0x90, 0x91, 0xA1, 0xC0, 0xC1, 0xC3, *range(0xCA, 0xE1)))
    for _ in range(scaled(200, 20_000)):
        values = [some_value(rng, 3, (1, 1, 2, 2, 3, 9, 0, 1.5, -(2**40))) for _ in range(2)]
        data = b"".join(map(msgspec.msgpack.encode, values[: rng.randrange(1, 3)]))
        compare(sandbox, redis, text, damaged(rng, data, marks), rng)


def records(size: int) -> bytes:
    rng = random.Random(1)
    some = [{"id": n, "name": f"user/{n}", "more": some_value(rng, 2)} for n in range(100)]
    part = json.dumps(some, separators=(",", ":")).encode().replace(b"/", b"\\/")
    return b"[%b]" % b",".join([part] * (size // (len(part) + 1)))


ROUND_TRIP = """
local value = cmsgpack.unpack(cmsgpack.pack(cjson.decode(ARGV[1])))
return cjson.encode(value)
"""


@pytest.mark.ci
@compiled
def test_the_longest_text_is_handled_with_pauses(
    redis: Redis, monkeypatch: pytest.MonkeyPatch
) -> None:
    pause_always(monkeypatch)
    data = records(limits.LUA_CODEC_BYTES_MAX - 2)
    reply, pauses = counted(Sandbox(), ROUND_TRIP, data)
    assert encoded(reply, 2) == redis(b"EVAL", ROUND_TRIP.encode(), b"0", data)
    assert pauses > 4 * len(data) // 4096


@compiled
@pytest.mark.parametrize(
    "text",
    [
        "return #cjson.encode(cjson.decode(('['):rep(1000) .. ARGV[1] .. (']'):rep(1000)))",
        "return type(cmsgpack.unpack(('\\145'):rep(2000) .. cmsgpack.pack(ARGV[1])))",
        "return select('#', cmsgpack.unpack(('\\1\\192'):rep(3900)))",
        "return {cmsgpack.unpack_limit(cmsgpack.pack(('x'):rep(9999), nil, 3, 4), 3)}",
        "return cmsgpack.pack({[{1, {2}}] = {[true] = ARGV[1]}})",
    ],
)
def test_deep_and_many_values_survive_interruptions(
    redis: Redis, text: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    pause_always(monkeypatch)
    text = f"local last for _ = 1, 20 do last = (function() {text} end)() end return last"
    data = b'"%b"' % (b"x" * 5000)
    assert encoded(evaluate(Sandbox(), text, data), 2) == redis(b"EVAL", text.encode(), b"0", data)


@compiled
@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("cjson.encode({s, s, s, s})", "cjson.encode handles at most 4194304 bytes"),
        ("cmsgpack.pack(s, s, s, s)", "cmsgpack.pack handles at most 4194304 bytes"),
        ("cjson.decode(ARGV[2])", "decode handles at most 4194304 bytes"),
        ("cmsgpack.unpack(('\\145'):rep(30000))", "nested too deeply"),
    ],
)
def test_what_is_too_large_stops_the_script(text: str, error: str) -> None:
    argv = b"x" * 2**20, b"x" * (2**22 + 1)
    with pytest.raises(ScriptLimitError, match=error):
        evaluate(Sandbox(), f"local s = ARGV[1] pcall(function() {text} end)", *argv)


@compiled
@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("cmsgpack.unpack(('\\1'):rep(9000))", "too many"),
        ("cmsgpack.unpack('\\221\\255\\255\\255\\255\\1')", "Missing bytes"),
    ],
)
def test_what_is_too_large_for_redis_too_is_an_error(text: str, error: str) -> None:
    assert error in evaluate(Sandbox(), text).text
