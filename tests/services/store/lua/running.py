"""Runs scripts in a sandbox without a store."""

import pytest

from ringleader import kernels, limits
from ringleader._reference import luabridge as reference
from ringleader.runtime.base.replies import NULL_ARRAY, ReplyError
from ringleader.runtime.base.scheduler import finish
from ringleader.services.store.lua.sandbox import ScriptLimitError, script_sha
from ringleader.services.store.machine.script_calls import UNKNOWN_COMMAND

WRONG_TYPE = ReplyError("WRONGTYPE Operation against a key holding the wrong kind of value")
#: What the commands of these tests reply, here and on the prepared Redis.
REPLIES = {
    b"ping": "PONG",
    b"get": None,
    b"hlen": 1,
    b"hgetall": {b"f": b"v"},
    b"hmget": (b"v", None),
    b"zscore": 1.5,
    b"smembers": {b"m"},
    b"lpop": NULL_ARRAY,
    b"scan": [b"0", []],
    b"incr": WRONG_TYPE,
    b"many": [b"%d" % number for number in range(5000)],
}


class Calls:
    """Answers from `REPLIES`. The command `later` is an `echo` that pauses first."""

    def __init__(self):
        self.made = []

    def call(self, args):
        self.made.append(args[0])
        if args[0] == b"later":
            return self._later(args[1])
        return args[1] if args[0] == b"echo" else REPLIES.get(args[0], UNKNOWN_COMMAND)

    def _later(self, reply):
        yield
        return reply

    def note_error(self, error):
        pass


def pausing(sandbox, text, *argv, calls=None):
    """Yield at each pause of a script, and return its reply. An error that is sent stops it."""
    run = sandbox.run(script_sha(text.encode()), text.encode(), [b"h"], [*argv], calls or Calls())
    try:
        steps = next(run)
        while True:
            stop = yield
            steps = run.throw(stop) if stop else run.send(steps and finish(steps))
    except StopIteration as end:
        return end.value
    finally:
        run.close()


def counted(sandbox, text, *argv, pauses_max=-1):
    """Return a script's reply, and how often it has paused."""
    run, pauses = pausing(sandbox, text, *argv), 0
    try:
        while True:
            run.send(ScriptLimitError("ERR its time is over") if pauses == pauses_max else None)
            pauses += 1
    except StopIteration as end:
        return end.value, pauses


def evaluate(sandbox, text, *argv, pauses_max=-1):
    return counted(sandbox, text, *argv, pauses_max=pauses_max)[0]


def used_bytes(sandbox):
    return max(lua.state.used_bytes for lua in sandbox._idle)


def collect(sandbox):
    for lua in sandbox._idle:
        finish(lua.collecting())


def use_bridge(patch, name):
    """Give new Lua states the "native" or the "reference" bridge."""
    if name == "reference":
        patch.setattr(kernels, "luabridge", reference)
    elif kernels.PURE:
        pytest.skip("nothing is compiled")


def pause_always(patch):
    """Let new Lua states pause at every chance, as on an infinitely slow machine."""
    patch.setattr(limits, "LUA_PAUSE_SECONDS", 0)


def pause_never(patch):
    patch.setattr(limits, "LUA_PAUSE_SECONDS", 10**6)
