"""The Lua sandbox: its replies beside a real Redis, its walls, and its limits."""

import random
import subprocess
import sys
from collections.abc import Iterator

import pytest
from services.store.lua.running import (
    REPLIES,
    collect,
    evaluate,
    pause_never,
    pausing,
    use_bridge,
    used_bytes,
)
from support.store_parts import Redis, redis_server

from ringleader import limits
from ringleader.runtime.base.replies import CommandError, ReplyError, encoded
from ringleader.services.store.lua import interpreter
from ringleader.services.store.lua import sandbox as module
from ringleader.services.store.lua.sandbox import (
    Sandbox,
    ScriptLimitError,
)


@pytest.fixture(scope="module", params=["native", "reference"])
def bridge(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture(scope="module")
def sandbox(bridge: str) -> Sandbox:
    made = Sandbox()
    with pytest.MonkeyPatch.context() as patch:
        use_bridge(patch, bridge)
        patch.setattr(limits, "LUA_MEMORY_BYTES_MAX", 2**26)
        made.check(b"")
    return made


@pytest.fixture(scope="module")
def redis(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Redis]:
    with redis_server(tmp_path_factory.mktemp("redis")) as path:
        made = Redis(path)
        made(b"HSET", b"h", b"f", b"v")
        made(b"ZADD", b"z", b"1.5", b"m")
        made(b"SADD", b"s", b"m")
        yield made
        made.close()


AS_IN_REDIS = r"""
return
return 1, 2
return {1.9, -1.9, 'a', true, false, {}, {{2}}, nil, 3}
return {2^53, 2^63, -2^63, 1/0, 0/0}
return true
return false
return ''
return function() end
return {KEYS, ARGV, #ARGV}
return {ok = 'a\r\nb'}
return {err = 'MY own'}
return {{ok = 'x'}, {err = 'E y'}, {ok = 1}, {err = {}, 5}}
return redis.status_reply('fine')
return redis.status_reply(1)
return redis.error_reply('MY fault')
return redis.error_reply('-MY fault')
return redis.error_reply('fault')
return redis.error_reply()
return redis.call('ping')
return redis.call('ping').ok
return type(redis.call('get', 'none'))
return type(redis.call('lpop', 'none', 2))
return redis.call('hlen', KEYS[1]) + 1
return redis.call('hgetall', 'h')
return redis.call('hmget', 'h', 'f', 'g')
return redis.call('zscore', 'z', 'm')
return redis.call('smembers', 's')
return redis.call('scan', 0, 'match', 'none')
return {redis.call('echo', 0.1), redis.call('echo', 1e15), redis.call('echo', 2^63)}
return {redis.call('echo', -0), redis.call('echo', 1/0), redis.call('echo', 1766790000123)}
return {redis.call('echo', 1e17 - 16), redis.call('echo', 1e17), redis.call('echo', -7)}
return {('ab'):gsub('.', function(c) return redis.call('echo', c .. c) end)}
table.sort({1, 2}, function() redis.call('incr', 'h') end)
return setmetatable({}, {__index = function(_, key) return redis.call('hlen', key) end}).h
return select('#', unpack({}, 1, 7997))
return redis.call('incr', 'h')
local a = 1\nlocal function f()\n redis.call('incr', 'h') end\nf()
return redis.pcall('incr', 'h')
return redis.pcall('incr', 'h').err
return {pcall(redis.call, 'incr', 'h')}
return {pcall(function() pcall(redis.call, 'ping'); return redis.call('hlen', 'h'), 2 end)}
return {pcall(function() pcall(redis.call, 'incr', 'h'); redis.call('incr', 'h') end)}
return {xpcall(function() redis.call('incr', 'h') end, function(e) return e.err end)}
return {xpcall(function() return redis.call('hlen', 'h') end, error)}
return {pcall(error, 'x')}
return redis.call('nothing')
return redis.call()
return redis.call('echo', {})
return redis.pcall('echo', nil)
return redis.pcall()
error('plain')
error('bare', 0)
error({err = 'MY table'})
error()
return nothing
return 1 +
return {} .. 'x'
string.x = 1
redis.call = 1
return {redis.sha1hex(''), redis.sha1hex('abc'), redis.sha1hex(12)}
return redis.sha1hex()
return redis.log(redis.LOG_DEBUG, 'x', 1)
return redis.log(9, 'x')
return redis.log('x', 'x')
return redis.log(1)
return redis.replicate_commands()
math.randomseed(7) return {math.random(1000), math.random(5, 5000), tostring(math.random())}
math.randomseed(-123456789) return {math.random(2^30), math.random(2^30)}
math.random(0)
local t = {3, 1, 2} table.sort(t) table.insert(t, 1, 9) table.insert(t, 4) return t
local t = {3, 1, 2} table.sort(t, function(a, b) return a > b end) table.remove(t, 1) return t
return {table.concat({1, 'b', 3}, ', '), table.remove({1, 2})}
return {table.maxn({[7] = 1}), unpack({1, 2})}
return {('ab'):rep(2), ('ab'):rep(0), ('aB'):upper()}
return {('%5.1f %q'):format(1.25, 'a'), ('ab'):reverse()}
return {tonumber('0x10'), tonumber('z', 36), tostring(1e100), select('#', 1, nil)}
local n, t = 999, {} while pcall(table.unpack or unpack, t, 1, 2 * n) do n = 2 * n end return n
return {{double = 2.5}, {double = 'x'}, {double = 1/0}, {big_number = '12'}}
return {{map = {a = {1, {set = {[3] = 1}}}}}, {map = {}}, {map = 1, 2}, {set = {red = true}}}
return {verbatim_string = {format = 'txt', string = 'a'}}
return {type(redis), type(math), type(rawget(_G, 'cjson')), type(rawget(math, 'floor')), math}
local n = 0 for _ in pairs(bit) do n = n + 1 end return {n, next(struct) ~= nil}
for name in pairs(_G) do if name == 'redis' then return 1 end end
return {'do', "\" do", [=[ ]] repeat ]=], ('x').todo} --[[ ' do ]] -- " repeat
for i = 1, 2 do (tostring)(i) end repeat break until true do return 1 end
return {string.find('a.b', '.', 1, true), string.gsub('abc', '%w', '%0%0')}
""".strip().splitlines()


@pytest.mark.ci
@pytest.mark.daily(every=11)
@pytest.mark.parametrize("text", AS_IN_REDIS)
def test_replies_are_those_of_redis(sandbox: Sandbox, redis: Redis, text: str) -> None:
    text = text.replace("\\n", "\n") if text.startswith("local a") else text
    theirs = redis(b"EVAL", text.encode(), b"1", b"h", b"a\0\xff", b"")
    assert encoded(evaluate(sandbox, text, b"a\0\xff", b""), 2) == theirs


def test_an_error_in_a_tail_call_has_its_line(
    redis: Redis, monkeypatch: pytest.MonkeyPatch
) -> None:
    use_bridge(monkeypatch, "native")
    text = "local a = 1\nlocal function f()\n return redis.call('incr', 'h') end\nf()"
    assert encoded(evaluate(Sandbox(), text), 2) == redis(b"EVAL", text.encode(), b"0")


SEARCHES = """
local s, p, all = ARGV[1], ARGV[2], {}
for a, b in string.gmatch(s, p) do all[#all + 1] = {a, b} end
return {{s:find(p)}, {s:find(p, -3)}, {s:match(p, 2)}, {s:gsub(p, '<%1%%%0>')}, all,
  {s:gsub(p, {a = 1}, 2)}, {s:gsub(p, function(a, b) return b end)}}
"""


@pytest.mark.ci
def test_searches_in_lua_equal_those_in_c(redis: Redis, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "LUA_MATCH_STEPS_MAX", 0)
    slow, rng = Sandbox(), random.Random(1)
    classes = ["a", "b", ".", "%a", "%(", "[ab]", "[^a]", "[]a]", "[%]-]", " ", "]"]
    items = [name + times for name in classes for times in ("", "*", "+", "-", "?")]
    items += ["()", "(a*)", "(.-)", "((.)b?)", "%b()", "%f[%w]", "(.)%1", "$", "^"] * 3
    for _ in range(500):
        pattern = rng.choice(["", "", "^"]) + "".join(rng.choices(items, k=rng.randrange(4)))
        argv = "".join(rng.choices("aaabb() ]^$", k=rng.randrange(9))).encode(), pattern.encode()
        theirs = redis(b"EVAL", SEARCHES.encode(), b"0", *argv)
        ours = encoded(evaluate(slow, SEARCHES, *argv), 2)
        assert ours == theirs or ours[:1] == theirs[:1] == b"-", argv


def test_only_the_listed_names_exist(sandbox: Sandbox) -> None:
    absent = """python io os debug package require module load loadstring loadfile dofile getfenv
        setfenv newproxy coroutine collectgarbage gcinfo print"""
    for name in absent.split():
        assert "nonexistent global" in evaluate(sandbox, f"return {name}").text
    hidden = "getmetatable(''), getmetatable(_G), getmetatable(string), string.dump, ('').dump"
    assert evaluate(sandbox, f"return not ({hidden.replace(',', ' or')})") == 1


@pytest.mark.parametrize(
    "text",
    [
        "shared = 1",
        "_G.shared = 1; tostring = nil; string = {}",
        "rawset(string, 'shared', 1)",
        "table.insert(string, 1)",
        "select(2, pairs(string)).shared = 1",
        "assert(cjson.encode(0.25) == '0.25'); cjson.encode_number_precision(1)",
        "setmetatable(_G, nil)",
        "getmetatable('').__index.shared = 1",
    ],
)
def test_a_script_leaves_nothing_behind(sandbox: Sandbox, text: str) -> None:
    check = "assert(not (pcall(function() return shared end) or string.shared or string[1]))"
    for _ in range(2):
        assert "assertion" not in repr(evaluate(sandbox, f"{check}; tostring(1); {text}"))
    assert evaluate(sandbox, f"{check}; return tostring(1)") == b"1"


@pytest.mark.parametrize(
    "text",
    [
        b"\x1bLuaQ",
        b"-" * (limits.LUA_TEXT_BYTES_MAX + 1),
        b"return " + b"(" * 5000,
        b"local a, b = 1.5, 'x'; return function() return function(a, b, c, d, e, ...) end end",
    ],
    ids=["bytecode", "long", "deep", "parameters"],
)
def test_texts_that_are_refused(sandbox: Sandbox, text: bytes) -> None:
    assert "Error compiling" in repr(sandbox.check(text))
    assert sandbox.check(b"local t = true; return function(a, b, c, d, ...) return t end") is None


LOOP = "function() while true do end end"
GREEDY = [
    "return ('x'):rep(2^31 - 1)",
    "return ('x'):find(('x?'):rep(200))",
    "table.insert({}, -2^31 + 1, 1)",
    "while true do end",
    f"while true do pcall({LOOP}) end",
    "while true do pcall(type, 1) end",
    f"while true do xpcall({LOOP}, {LOOP}) end",
    f"xpcall(error, {LOOP}) return 1",
    f"pcall(table.sort, {{1, 2}}, {LOOP}) return 1",
    f"pcall(string.gsub, 'a', 'a', {LOOP}) return 1",
    f"pcall(function() return setmetatable({{}}, {{__index = {LOOP}}}).x end) return 1",
    f"table.sort({{1, 2}}, function() pcall({LOOP}) end)",
    f"return setmetatable({{}}, {{__index = function() xpcall({LOOP}, {LOOP}) end}}).x",
    f"for _ in function() pcall(pcall, {LOOP}) end do end",
    "while true do redis.pcall() end",
    "local s = 'x' while true do pcall(function() s = s .. s end) end",
    "local s = ('x'):rep(2^20) while true do local t = s .. s .. s .. s end",
    "local s = ('x'):rep(2^20) s = s .. s local t = s .. 'x' while s < t do end",
    "local s, t = ('x'):rep(2^20), {} for i = 1, 99 do t[i] = s .. i redis.call('ping') end",
    "local s, t = ('x'):rep(2^20), {} for i = 1, 99 do t[i] = s end redis.call(unpack(t))",
    "local s, t = ('x'):rep(2^20), {} for i = 1, 99 do t[i] = s end return t",
    "local t = {} t[1] = t return t",
    "local t = {} for i = 1, 9999 do t[i] = i end return {map = t}",
    "return {map = {[{}] = 1}}",
    "return ('a'):rep(40):find(('a?'):rep(40) .. ('a'):rep(40) .. 'b')",
    "return ('a'):rep(5000):match(('.-'):rep(9) .. 'b')",
    "return ('a'):rep(2^20):gsub('a*b', '')",
    "return ('('):rep(2^20):find('%b()')",
]


@pytest.mark.ci
@pytest.mark.daily(every=7)
@pytest.mark.parametrize("text", GREEDY)
def test_greedy_scripts_are_stopped(sandbox: Sandbox, text: str) -> None:
    with pytest.raises(ScriptLimitError):
        evaluate(sandbox, text, pauses_max=12)
    assert evaluate(sandbox, "return redis.call('hlen', 'h')") == 1
    assert used_bytes(sandbox) < limits.LUA_STEP_BYTES_MAX


LIBRARIES = r"""
cjson.encode({1, 'a/\0\n\127\255"', true, false, cjson.null, {}, {a = {0.1, 1e15, -1/3}}})
cjson.encode({[1] = 1, [5] = 2}), cjson.encode({[0] = 1}), cjson.encode({[1.5] = 1})
cjson.encode(nil)
cjson.encode({[1] = 1, [11] = 2})
cjson.encode({[1798548067123] = 1}), cjson.encode({[2^31] = 1}), cjson.encode({1, [2^32 + 5] = 2})
cjson.encode({[2^31 - 1] = 1})
cjson.encode({[true] = 1})
cjson.encode(1/0)
cjson.encode(type)
cjson.encode()
cjson.encode(_G.x or 1, 2)
cjson.decode({})
cjson.decode(12), type(cjson.null), cjson.decode('null') == cjson.null, cjson.decode('[null,1]')
cjson.decode(('['):rep(1001))
cjson.decode_max_depth(), cjson.encode_sparse_array()
cjson.encode_number_precision(15)
cmsgpack.pack(nil, true, false, '', ('x'):rep(32), ('x'):rep(256), {}, {1, {a = 2}}, {[2] = 1})
cmsgpack.pack(type)
cmsgpack.pack({('x'):rep(16):byte(1, -1)}, ('x'):rep(70000))
cmsgpack.pack((function() local t = {} t[1] = t return t end)())
cmsgpack.pack()
cmsgpack.unpack(cmsgpack.pack(1, 'a', {2, {3}}))
cmsgpack.unpack('\129\161a\222\0\1\1\195').a
cmsgpack.unpack('\146\1')
cmsgpack.unpack('\219\255\255\255\255')
cmsgpack.unpack('\196\1a')
cmsgpack.unpack_one('\1\2\3', 1)
cmsgpack.unpack_limit('\1\2\3', 5, 1)
cmsgpack.unpack_one('\1', 2)
bit.band('12', 10, 9), bit.bor(1), bit.tohex(255, -4), bit.tohex(-1, 20), bit.tohex(1, 0)
bit.band(1, {})
struct.pack('>bHx<i3c2s c0', -1, 258, -2, 'abc', 'de', 'fg'), struct.pack('!4bdi16', 1, 2, -3)
struct.unpack('>Bc0sxh', '\2abc\0-\255\254')
struct.unpack('!bi', '-\1--\2\0\0\0', 2)
struct.size('!bdc3h'), struct.size('bdlT')
struct.size('s')
struct.pack('z')
struct.pack('c3', 'a')
struct.pack('!3')
struct.pack('i33', 1)
struct.unpack('i', 'abc')
struct.unpack('s', 'abc')
struct.unpack('c0', 'abc')
struct.unpack('b', 'a', 0)
""".strip().splitlines()


@pytest.mark.parametrize("values", LIBRARIES)
def test_libraries_are_those_of_redis(sandbox: Sandbox, redis: Redis, values: str) -> None:
    text = f"return {{{values}}}"
    assert encoded(evaluate(sandbox, text), 2) == redis(b"EVAL", text.encode(), b"0")


NUMBERS = """
local x, y, all = tonumber(ARGV[1]), tonumber(ARGV[2]), {}
local function add(value) all[#all + 1] = ('%.17g'):format(value) end
for _, format in ipairs({'b', 'B', '>h', 'I3', 'i', '>i6', 'l', '>L', 'f', '>d'}) do
  if math.abs(x) < 2^63 or format == 'f' or format == '>d' then
    all[#all + 1] = struct.pack(format, x)
    add(struct.unpack(format, all[#all]))
  end
end
for name in ('band bor bxor lshift rshift arshift rol ror bnot bswap tobit'):gmatch('%a+') do
  if math.abs(x) < 2^51 and math.abs(y) < 2^51 then add(bit[name](x, y)) end
end
add(cmsgpack.unpack(cmsgpack.pack(x)))
return {all, cmsgpack.pack(x), cjson.encode(math.abs(x) < 1/0 and x)}
"""


@pytest.mark.ci
def test_numbers_are_encoded_as_in_redis(sandbox: Sandbox, redis: Redis) -> None:
    rng = random.Random(1)
    powers = (0, 5, 7, 8, 15, 16, 24, 31, 32, 52, 53, 63, 64, 127, 128, 1023, -126, -149, -1074)
    numbers = [s * (2.0**it + d) for it in powers for d in (-1, 0, 0.5, 1) for s in (1, -1)]
    numbers += [rng.uniform(-2, 2) * 2.0 ** rng.randrange(-160, 140) for _ in range(100)]
    for number in (*numbers, float("inf"), *(rng.getrandbits(32) for _ in range(50))):
        argv = repr(number).encode(), b"%d" % rng.getrandbits(32)
        theirs = redis(b"EVAL", NUMBERS.encode(), b"0", *argv)
        assert encoded(evaluate(sandbox, NUMBERS, *argv), 2) == theirs, argv


@pytest.mark.ci
def test_json_is_read_as_in_redis(sandbox: Sandbox, redis: Redis) -> None:
    text, rng = "return {cmsgpack.pack(cjson.decode(ARGV[1]))}", random.Random(1)
    words = [*'[]{},:""1e.-+a\\', "-0.5", "2e3", "1E-2", "0x1F", "007", "inf", "true", "null"]
    words += ["tru", r"\n", r"\u00e9"]
    words += [" ", "\0", r"\ud83d\ude00", r"\ud83d", r"\u20ac", r"\u0000", '{"k":', '"s"', "false"]
    for _ in range(700):
        json = rng.choice(('"%s"', "[%s]", "%s")) % "".join(rng.choices(words, k=rng.randrange(5)))
        theirs = redis(b"EVAL", text.encode(), b"0", json.encode())
        assert encoded(evaluate(sandbox, text, json.encode()), 2) == theirs, json


LONG_WORK = r"""
local t = {'a'} for i = 2, 5000 do t[i] = i / 7 end return table.concat(t, ', ', 1, 4999)
local n = 0 for _ in string.gmatch(string.rep('word,', 20000), '[^,]+') do n = n + 1 end return n
return string.match(string.rep('x', 100000) .. 'id=12', 'id=(%d+)')
return #string.match(string.rep('x', 100000) .. ' ', '^%s*(.-)%s*$')
local t = {} for i = 1, 20000 do t[i] = i * 7919 % 10007 end table.sort(t) return t
local t = {} for i = 1, 999 do t[i] = i end table.sort(t, function(a, b) return a%7<b%7 end)return t
return cjson.encode(cjson.decode('[' .. string.rep('{"a\n":[1.5,"b"]},', 5000) .. '0]'))
return #cmsgpack.unpack(cmsgpack.pack(cjson.decode('[' .. string.rep('1000,', 20000) .. '0]')))
""".strip().splitlines()


@pytest.mark.parametrize("text", LONG_WORK)
def test_work_on_100_kb_needs_no_fast_machine(redis: Redis, text: str) -> None:
    assert encoded(evaluate(Sandbox(), text), 2) == redis(b"EVAL", text.encode(), b"0")


@pytest.mark.ci
def test_memory_may_run_out_anywhere(bridge: str, monkeypatch: pytest.MonkeyPatch) -> None:
    text = """local all = {}
        for i = 1, 1e9 do
          redis.log(redis.LOG_WARNING, i)
          all = {all, redis.sha1hex(i), math.random(), pcall(redis.call, 'incr', i),
            redis.call('hgetall'), redis.pcall('incr'), (('ab' .. i):gsub('(.-)b.*.*.*.*', '%1'))}
        end"""
    use_bridge(monkeypatch, bridge)

    def prepared() -> Sandbox:
        made = Sandbox()
        made.check(text.encode())
        collect(made)
        return made

    empty = used_bytes(prepared())
    for size in range(0, 2**15, 97):
        monkeypatch.setattr(limits, "LUA_MEMORY_BYTES_MAX", empty + size)
        own = prepared()
        with pytest.raises(ScriptLimitError, match="it needed more than"):
            evaluate(own, text)
        collect(own)
        assert size < 2**14 or evaluate(own, "return {pcall(redis.call, 'hlen')}") == [1, 1]


def test_an_endless_script_with_calls_pauses(sandbox: Sandbox) -> None:
    with pytest.raises(ScriptLimitError, match="its time is over"):
        evaluate(sandbox, "while true do pcall(redis.call, 'get') end", pauses_max=3)


@pytest.mark.parametrize(
    "text",
    [
        "return unpack({}, 0, 2^31 - 1)",
        "return unpack({}, -2^31, 2^31 - 1)",
        f"error(setmetatable({{}}, {{__tostring = {LOOP}, __index = {LOOP}}}))",
    ],
)
def test_oversized_arguments_are_ordinary_errors(sandbox: Sandbox, text: str) -> None:
    assert isinstance(evaluate(sandbox, text), ReplyError)


def test_no_metamethod_runs_after_the_script(sandbox: Sandbox) -> None:
    text = f"return setmetatable({{1}}, {{__index = {LOOP}, __gc = {LOOP}, __len = {LOOP}}})"
    assert evaluate(sandbox, text) == [1]
    collect(sandbox)


def test_long_values_pass_in_pieces(sandbox: Sandbox) -> None:
    many, large = REPLIES[b"many"], b"x" * 2**22
    assert evaluate(sandbox, "return {redis.call('many'), ARGV}", *many) == [many, many]
    assert evaluate(sandbox, "return redis.call('echo', ARGV[1])", large) == large


@pytest.mark.ci
def test_scripts_leave_no_memory_behind(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "LUA_COMPILED_BYTES_MAX", 2**14)
    pause_never(monkeypatch)
    own = Sandbox()
    for number in range(2000):
        run = pausing(own, f"pcall(redis.call, 'later', {number})")
        next(run)
        run.close()
    collect(own)
    assert used_bytes(own) < 2**18


def test_the_log_gets_a_few_lines() -> None:
    lines: list[str] = []
    evaluate(Sandbox(lines.append), "for i = 1, 99 do redis.log(redis.LOG_WARNING, 'a', i) end")
    assert lines[0] == "a 1"
    assert len(lines) <= 2 * limits.LUA_LOG_LINES_MAX


@pytest.mark.ci
def test_lupa_is_imported_by_the_first_script() -> None:
    code = f"import sys, {module.__name__} as m; m.Sandbox()"
    code += "; assert not {'lupa', 'greenlet'} & set(sys.modules)"
    subprocess.run([sys.executable, "-c", code], check=True)


def test_scripts_need_no_loader_of_libraries() -> None:
    """Only the wheels of lupa's makers have `package.loadlib`."""
    sources = interpreter._sources().values()
    assert not any(b"loadlib" in text or b"require(" in text for text in sources)


def test_a_lupa_without_lua_51_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    assert module.load_problem() is None
    monkeypatch.delattr("lupa.lua51")
    monkeypatch.setitem(sys.modules, "lupa.lua51", None)
    assert "Reinstall lupa" in str(module.load_problem())
    with pytest.raises(CommandError, match="cannot run scripts"):
        module.Sandbox().check(b"return 1")
