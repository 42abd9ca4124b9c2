"""A script that fails only because this is not Redis changes nothing. Others fail as in Redis."""

import pytest
import redis
from services.store.redis.conversation import Error, Talk
from support.store_parts import redis_server

from ringleader import limits

#: The keys of a script in one shard, and of one across shards.
placements = pytest.mark.parametrize("keys", [("a", "{a}2"), ("a", "b")], ids=["one", "across"])
PRELUDE = """redis.call('set', KEYS[1], 1)
local key, mib = KEYS[2], ('x'):rep(2^20)
local function times(count, value)
  local all = {} for i = 1, count do all[i] = value end return all
end
"""


@pytest.fixture(scope="module")
def real(tmp_path_factory):
    with (
        redis_server(tmp_path_factory.mktemp("redis")) as path,
        redis.Redis(unix_socket_path=str(path), protocol=2, socket_timeout=60) as client,
    ):
        yield client


def outcome(text, keys=("a", "{a}2"), prelude=PRELUDE):
    """Return a script's reply, and whether its first write has stayed."""
    talk = Talk()
    return talk.ask("EVAL", prelude + text, 2, *keys), talk.line("EXISTS a") == 1


def assert_undone(text, keys):
    reply, is_kept = outcome(text, keys)
    assert (type(reply), "changed nothing" in reply, is_kept) == (Error, True, False), reply


LIMITS = [
    "redis.pcall('get', 'undeclared')",
    "redis.pcall('dbsize')",
    "redis.pcall('get', '{a}' .. mib)",
    "redis.pcall('setrange', key, 2^26, 'x')",
    "redis.pcall('setbit', key, 2^29, 1)",
    "redis.pcall('publish', mib, 'x')",
    "redis.call('hset', key, 1, 1) redis.pcall('hscan', key, 0, 'match', mib:sub(-9999) .. '?')",
    "redis.pcall('xgroup', 'create', key, mib, 0, 'mkstream')",
    f"redis.pcall('sunion', unpack(times({limits.STORE_COMBINED_KEYS_MAX + 1}, key)))",
    "cjson.encode(times(5, mib))",
    "cjson.decode('\"' .. mib .. mib .. mib .. mib .. '\"')",
    "cmsgpack.pack(times(5, mib))",
    "struct.pack('sssss', unpack(times(5, mib)))",
    "table.concat(times(5, mib))",
    "redis.sha1hex(mib .. mib .. mib .. mib .. mib)",
    "table.remove(times(2^18 + 2, 1), 1)",
    "mib:rep(2)",
    "string.upper(mib .. 1)",
    "string.format('%s', mib)",
    "string.match(mib .. 1, '^y')",
    "string.find(mib .. mib .. mib, 'y')",
    "string.match('x', ('y'):rep(300))",
    "string.gsub('x', 'x', mib .. 1)",
    "unpack({}, 2^30, 2^30)",
    "redis.pcall('sscan', key, '+1')",
]


@pytest.mark.ci
@pytest.mark.daily(every=7)
@placements
@pytest.mark.parametrize("text", LIMITS)
def test_a_limit_of_ours_undoes_a_script_that_catches_errors(real, text, keys):
    real.flushall()
    assert real.eval(f"{PRELUDE}{text.replace('pcall', 'call')} return 1", 2, *keys) == 1
    assert_undone(f"pcall(function() {text} end) return 1", keys)


@placements
@pytest.mark.parametrize(
    "text",
    [
        "redis.call('sort', key)",
        "redis.call('hexpire', key, 1, 'fields', 1, 'f')",
        "redis.call('json.get', key)",
        "redis.call('memory', 'stats')",
        "redis.call('object', 'idletime', key)",
        "redis.call('xadd', key, 1, 'f', 'v') redis.call('xinfo', 'stream', key, 'full')",
        "return redis.pcall('sort', key)",
        "if not pcall(redis.call, 'info') then error('in other words') end",
        "redis.call('rpush', key, unpack(redis.pcall('sort', key)))",
        "redis.setresp(3)",
        "rawget(redis, 'setresp')(3)",
        "rawget(_G, 'loadstring')('return 1')",
        "redis.call('object', 'help')",
        "mib:gfind('x')",
        "return getmetatable('').__index.len('x')",
    ],
)
def test_a_script_that_fails_for_lack_of_something_is_undone(text, keys):
    assert_undone(text, keys)


@placements
@pytest.mark.parametrize(
    "probe",
    [
        "redis.pcall('sort', key).err",
        "not pcall(redis.call, 'hexpire', key)",
        "not redis.setresp",
        "not pcall(function() return coroutine end)",
    ],
)
def test_a_script_may_probe(probe, keys):
    assert outcome(f"if {probe} then return 7 end", keys) == (7, True)


@pytest.mark.ci
@pytest.mark.daily(every=7)
@placements
@pytest.mark.parametrize(
    "text",
    [
        "redis.call('lpop', KEYS[1])",
        "redis.call('nosuch')",
        "redis.call('multi')",
        "redis.call('get')",
        "redis.call('set', 'help')",
        "redis.call('setrange', key, 2^29, 'x')",
        "return nosuch",
        "redis.nosuch()",
        "cjson.decode('{')",
        "return redis.error_reply('MY own')",
    ],
)
def test_an_error_that_redis_has_too_keeps_the_writes(real, text, keys):
    real.flushall()
    with pytest.raises(redis.ResponseError) as theirs:
        real.eval(PRELUDE + text, 2, *keys)
    reply, is_kept = outcome(text, keys)
    assert reply.endswith(str(theirs.value))
    assert (is_kept, real.exists("a")) == (True, 1)


NAMES = """local names = {}
for name, value in pairs(_G) do
  if name:sub(1, 1) ~= '_' then
    names[#names + 1] = name
    for field in pairs(type(value) == 'table' and value or {}) do
      names[#names + 1] = name .. '.' .. field
    end
  end
end
return names"""
WRITE = "redis.call('set', KEYS[1], 1) "


@pytest.mark.ci
def test_each_name_in_the_lua_of_redis_exists_or_undoes(real):
    names = real.eval(NAMES, 0)
    assert len(names) > 100
    for name in names:
        reply, is_kept = outcome(f"assert({name.decode()})", prelude=WRITE)
        assert is_kept == (reply is None), name


@pytest.mark.ci
def test_each_command_for_the_scripts_of_redis_exists_or_undoes(real):
    real.set_response_callback("COMMAND", lambda reply, **_: reply)
    names = [
        row[0].decode()
        for row in real.execute_command("COMMAND")
        if any(b"noscript" not in it[2] for it in row[9] or [row] if b"|help" not in it[0])
    ]
    assert len(names) > 150
    for name in names:
        reply, is_kept = outcome(f"redis.call('{name}')", prelude=WRITE)
        assert not is_kept or reply is None or "Wrong number of args" in reply, name
