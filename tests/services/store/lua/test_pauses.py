"""Scripts pause, call and are stopped anywhere. No test here depends on the machine's speed."""

import gc
import random
import threading
import weakref
from contextlib import suppress

import pytest
from services.store.lua.running import (
    Calls,
    collect,
    counted,
    evaluate,
    pause_always,
    pause_never,
    pausing,
    use_bridge,
    used_bytes,
)
from support.scale import seeds

from ringleader import limits
from ringleader.services.store.lua.sandbox import Sandbox, ScriptLimitError

#: An idle state with a few short scripts has less memory than this.
EMPTY_BYTES = 2**18


@pytest.fixture(autouse=True, params=["native", "reference"])
def bridge(request, monkeypatch):
    use_bridge(monkeypatch, request.param)
    pause_always(monkeypatch)


#: Statements that call the function `f` once.
PLACES = [
    "f()",
    "pcall(pcall, f)",
    "xpcall(f, error)",
    "xpcall(error, f)",
    "pcall(function() f() redis.call('incr') end)",
    "local function tail(n) if n == 0 then return f() end return tail(n - 1) end tail(150)",
    "local function deep(n) if n == 0 then f() else deep(n - 1) end end deep(150)",
    "for _ in f do end",
    "for _ in function() return f() end do end",
    "local _ = setmetatable({}, {__index = f}).x",
    "setmetatable({}, {__newindex = f}).x = 1",
    "local _ = 1 .. setmetatable({}, {__concat = f})",
    "local _ = -setmetatable({}, {__unm = function() return f() end})",
    "tostring(setmetatable({}, {__tostring = f}))",
    "local meta = {__lt = f} table.sort({setmetatable({}, meta), setmetatable({}, meta)})",
    "table.sort({1, 2}, f)",
    "assert(string.gsub('bab', 'a', f) == 'bab')",
    "string.gsub('a', 'a', setmetatable({}, {__index = f}))",
    "string.gsub(('b'):rep(99) .. 'a', 'a+.-.-', f)",
]


@pytest.mark.parametrize("place", PLACES)
def test_a_script_pauses_and_calls_anywhere(place):
    text = f"""local got
        local function f() for _ = 1, ARGV[1] do end got = redis.call('later', 'x') end
        {place} return got"""
    sandbox = Sandbox()
    (_, few), (reply, many) = (counted(sandbox, text, count) for count in (b"0", b"4000"))
    assert reply == b"x"
    assert many - few > 10


@pytest.mark.parametrize("place", PLACES)
def test_nothing_catches_a_stop(place):
    text = f"local function f() redis.call('later', 1) end {place} redis.call('ping')"
    calls = Calls()
    run = pausing(Sandbox(), text, calls=calls)
    while not calls.made:
        next(run)
    with pytest.raises(ScriptLimitError, match="killed"):
        run.send(ScriptLimitError("ERR killed"))
    assert calls.made == [b"later"]


#: Expressions that are 3.
WORK = [
    "redis.call('later', 3)",
    "#redis.call('echo', 'abc')",
    "#redis.call('hgetall') + #redis.call('smembers')",
    "#redis.call('ping').ok - 1",
    "redis.pcall('incr').err and redis.pcall({}).err and redis.pcall().err and 3",
    "#cjson.decode('[' .. ('{\"a\":[1]},'):rep(29) .. '0]') / 10",
    "#cjson.encode({ARGV[1]:rep(999), {ARGV[1]:rep(99):byte(1, 99)}}) > 1200 and 3",
    "#cmsgpack.unpack(cmsgpack.pack({ARGV[1]:rep(90):byte(1, 90)})) / 30",
    "#redis.sha1hex(ARGV[1]) - 37",
    "math.random(3, 3)",
]


def random_block(rng, depth):
    """Return statements that add to the global variable `sum`, and how much they add."""
    if depth == 0 or rng.random() < 0.2:
        return f"sum = sum + ({rng.choice(WORK)})", 3
    blocks = [random_block(rng, depth - 1) for _ in range(rng.randint(1, 2))]
    body = " ".join(text for text, _ in blocks)
    return f"do local function f() {body} end {rng.choice(PLACES)} end", sum(n for _, n in blocks)


def send_from_depth(depth, run, value):
    """Continue a script with more frames on the C stack, so that the stacks overlap anew."""
    return next(map(send_from_depth, [depth - 1], [run], [value])) if depth else advance(run, value)


def advance(run, value):
    try:
        run.send(value)
    except StopIteration as end:
        return end.value
    except ScriptLimitError as error:
        return error
    return None


@pytest.mark.parametrize("seed", seeds([1, 2], 100))
def test_scripts_are_paused_and_killed_at_random(seed, monkeypatch):
    monkeypatch.setattr(limits, "LUA_IDLE_STATES_MAX", 3)
    rng, sandbox = random.Random(seed), Sandbox(seed=seed)
    scripts = [random_block(rng, 4) for _ in range(20)]
    running, endings = [], []
    while len(endings) < 150:
        while len(running) < 6:
            (block, total), name, calls = rng.choice(scripts), b"%d" % rng.randrange(999), Calls()
            text = f"sum, mine = 0, ARGV[1] {block} return {{sum, mine}}"
            run = pausing(sandbox, text, name, calls=calls)
            next(run)
            running.append((run, calls, [total, name]))
        run, calls, expected = entry = running.pop(rng.randrange(len(running)))
        (action,) = rng.choices(("finish", "kill", "abandon"), (30, 2, 1))
        before, outcome = len(calls.made), None
        if action == "finish":
            for _ in range(rng.randrange(30)):
                outcome = outcome or send_from_depth(rng.randrange(4), run, None)
            if outcome is None:
                running.append(entry)
                continue
            assert outcome == expected
        elif action == "kill":
            stop = ScriptLimitError("ERR killed")
            assert send_from_depth(rng.randrange(4), run, stop) is stop
        else:
            run.close()
        assert action == "finish" or len(calls.made) == before
        endings.append(action)
    for run, _, _ in running:
        run.close()
    assert set(endings) == {"finish", "kill", "abandon"}
    collect(sandbox)
    assert len(sandbox._idle) == 3
    assert used_bytes(sandbox) < 2 * EMPTY_BYTES


@pytest.mark.parametrize(
    "text",
    ["local function f() return 1 + f() end f()", "local function f() assert(pcall(f)) end f()"],
)
def test_a_stack_overflow_is_an_ordinary_error(text):
    sandbox = Sandbox()
    assert "stack overflow" in evaluate(sandbox, text).text
    assert evaluate(sandbox, "return redis.call('hlen', 'h')") == 1


def test_each_item_of_a_long_reply_offers_a_pause():
    reply, pauses = counted(Sandbox(), "return #redis.call('many')")
    assert reply == 5000 <= pauses


def test_the_hook_does_not_run_more_often_beside_much_memory():
    text, sandbox = "for _ = 1, 1e4 do end redis.call('ping')", Sandbox()

    def pauses(*argv):
        calls = Calls()
        return sum(not calls.made for _ in pausing(sandbox, text, *argv, calls=calls))

    assert pauses(b"x") == pytest.approx(pauses(b"x" * 2**23), abs=1)


@pytest.mark.parametrize("speed", [pause_always, pause_never])
def test_the_largest_table_is_the_same_at_any_speed(speed, monkeypatch):
    speed(monkeypatch)
    monkeypatch.setattr(limits, "LUA_STEP_BYTES_MAX", limits.LUA_STEP_BYTES_MAX // 64)
    text = "for _ = 1, 3 do local t = {} for i = 1, ARGV[1] do t[-i] = i end end return 1"
    most, sandbox = 2**18 // 64, Sandbox()
    assert evaluate(sandbox, text, b"%d" % most) == 1
    with pytest.raises(ScriptLimitError, match="at once"):
        evaluate(sandbox, text, b"%d" % (most + 1))


GARBAGE = "local t = {} for i = 1, 1e5 do t[i] = {} end"


@pytest.mark.ci
@pytest.mark.parametrize("ending", ["return 1", "error('no')", "return {map = {[{}] = 1}}"])
def test_a_stop_does_not_interrupt_the_freeing_of_memory(ending, monkeypatch):
    """All pauses lie between the collector's steps after the script's end."""
    pause_never(monkeypatch)
    text, pauses = f"{GARBAGE} {ending}", 0
    with suppress(ScriptLimitError):
        for _ in pausing(Sandbox(), text):
            pauses += 1
    assert pauses >= 2
    for at in range(1, pauses + 1):
        sandbox = Sandbox()
        with pytest.raises(ScriptLimitError, match="its time is over"):
            evaluate(sandbox, text, pauses_max=at)
        assert used_bytes(sandbox) < EMPTY_BYTES


def test_the_garbage_of_an_abandoned_script_does_not_count_for_the_next(monkeypatch):
    pause_never(monkeypatch)
    monkeypatch.setattr(limits, "LUA_MEMORY_BYTES_MAX", 10 * 2**20)
    sandbox, text = Sandbox(), f"{GARBAGE} kept = t return redis.call('later', 1)"
    run = pausing(sandbox, text)
    next(run)
    run.close()
    assert used_bytes(sandbox) > 5 * 2**20
    assert evaluate(sandbox, text) == b"1"


@pytest.mark.parametrize("text", ["return redis.call('later', 1)", "string.rep('x', 2^30)"])
def test_an_ended_script_keeps_nothing_of_its_caller(text):
    """The caller holds a copy of the store, which must not wait for Python's collector."""
    sandbox, calls = Sandbox(), Calls()
    gone = weakref.ref(calls)
    gc.disable()
    try:
        with suppress(ScriptLimitError):
            list(pausing(sandbox, text, calls=calls))
        del calls
        assert gone() is None
    finally:
        gc.enable()


def test_a_script_that_another_thread_has_left_does_not_lend_its_state():
    sandbox = Sandbox()
    run = pausing(sandbox, "while true do end")
    thread = threading.Thread(target=lambda: [next(run) for _ in range(20)])
    thread.start()
    thread.join()
    run.close()
    assert evaluate(sandbox, "return redis.call('later', 1)") == b"1"
