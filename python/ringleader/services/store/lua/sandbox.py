"""Runs Lua scripts as generators that yield each call of Redis, within limits of time and memory.

The Lua files beside this module hold the other half. `guard.lua` pauses or stops a script, and
`driver.lua` starts and resumes it. `library.lua` and the other files are what a script sees.
"""

from __future__ import annotations

import hashlib
import os
import random
import struct
from collections import OrderedDict
from collections.abc import Callable, Generator
from functools import cached_property
from importlib.resources import files
from itertools import chain, count
from time import monotonic, perf_counter, thread_time
from typing import Any, Final, TypeAlias

from ringleader import kernels, limits
from ringleader.limits import (
    LUA_MEMORY_BYTES_MAX,
    LUA_PAUSE_SECONDS,
    LUA_PIECE_ITEMS,
    LUA_STRETCH_BYTES_MAX,
)
from ringleader.runtime.base.replies import (
    INT64_MIN,
    NULL_ARRAY,
    CommandError,
    Members,
    Reply,
    ReplyError,
    Rows,
    UnsupportedError,
    format_double,
    in_pairs,
)
from ringleader.services.store.lua.bytecode import vararg_parameters
from ringleader.services.store.lua.loops import PAUSE_VARIABLES, with_pauses

#: A running script. It yields a command and is sent its reply, or yields None to offer a pause.
Run: TypeAlias = Generator[list[bytes] | ReplyError | None, Reply, Reply]

# driver.lua has the same numbers for its outcomes, and for the marks in a piece of a reply.
_CALL, _VALUE, _PIECE, _FAILED, _STOPPED, _PAUSED = range(1, 7)
_ARRAY, _END, _STATUS, _ERROR, _DOUBLE, _MAP, _SET = range(1, 8)

_DEPTH_MAX: Final = limits.REPLY_DEPTH_MAX - 2  # a transaction and a batch enclose the reply
#: Room for what lupa allocates outside a protected call, where a failure would end the process.
_SLACK_BYTES: Final = 2**20
#: Lua 5.1 hashes only 32 bytes of a string, so taking in one of many similar strings is slow. The
#: pieces of an array therefore begin with this many items, and grow only while they are quick.
_FIRST_PIECE_ITEMS: Final = 32
_FLAT: Final = frozenset((bytes, type(None)))
_REASONS: Final = {
    b"busy": f"it ran for {limits.LUA_STRETCH_SECONDS_MAX * 1000:g} ms where it cannot pause",
    b"memory": f"it needed more than {LUA_MEMORY_BYTES_MAX >> 20} MiB, or "
    f"{LUA_STRETCH_BYTES_MAX >> 20} MiB at once",
    b"reply": f"its reply has more than {limits.LUA_REPLY_ITEMS_MAX} elements, "
    f"{limits.LUA_REPLY_BYTES_MAX >> 20} MiB or {_DEPTH_MAX} levels, or more than "
    f"{limits.LUA_REPLY_MAPPED_ITEMS_MAX} elements in maps and sets",
}
_BAD_KEY: Final = (
    "ERR The script was stopped and has changed nothing, because a map in its reply has a key that "
    "is neither a string nor a number."
)


class ScriptLimitError(CommandError):
    """Reports that a limit has stopped a script. The caller must undo the script's writes."""


def script_sha(text: bytes) -> bytes:
    """Return the name of a script for EVALSHA: its SHA-1 in lower-case hexadecimal digits."""
    return hashlib.sha1(text, usedforsecurity=False).hexdigest().encode()


class Sandbox:
    """Runs a node's scripts in one Lua runtime. Several scripts may be in progress at once.

    Args:
        log: takes each line of `redis.log` at the levels NOTICE and WARNING.
        seed: makes `math.random` repeatable.
    """

    def __init__(self, log: Callable[[str], object] | None = None, seed: int | None = None) -> None:
        self._log = log
        self._log_second = self._log_lines = 0
        self._random = random.Random(seed)
        self._ids = count()
        #: For each SHA-1, the compiled script and its cost. The least recently used comes first.
        self._compiled: OrderedDict[bytes, tuple[Any, int]] = OrderedDict()
        self._compiled_bytes = 0

    def check(self, text: bytes) -> ReplyError | None:
        """Compile a script, and return the error reply if it is not valid."""
        script = self._script(script_sha(text), text)
        return script if script.__class__ is ReplyError else None

    def run(self, sha: bytes, text: bytes, keys: list[bytes], argv: list[bytes]) -> Run:
        """Run a script, and return its reply, which is an error if the script failed.

        The caller executes each command that is yielded, and sends its reply. After a None, it may
        let other work run first. Closing the generator abandons the script. Throwing a
        `CommandError` into it also frees the script's memory, in further steps. That error is then
        raised in place of any other outcome.

        Raises:
            ScriptLimitError: a limit has stopped the script.
        """
        script = self._script(sha, text)
        if script.__class__ is ReplyError:
            return script
        lua, number = self._lua, next(self._ids)
        usage = _Usage(lua)
        ended = False
        try:
            size = sum(map(len, keys)) + sum(map(len, argv))
            if len(keys) + len(argv) <= LUA_PIECE_ITEMS and size <= limits.LUA_STRING_BYTES_MAX:
                out = usage.step(
                    lua.start, size, number, script, size >> 10, len(keys), *keys, *argv
                )
            else:
                tables = (yield from usage.to_lua(keys)), (yield from usage.to_lua(argv))
                out = usage.step(lua.start, 0, number, script, size >> 10, False, *tables)
                del tables
            while out[0] == _CALL or out[0] == _PAUSED:
                if out[0] == _PAUSED:
                    usage.pause()
                    yield None
                    out = usage.step(lua.proceed, 0, number)
                    continue
                if usage.seconds > usage.pause_at:
                    usage.pause()
                    yield None
                reply = yield [*out[1:]]
                kind = reply.__class__
                if kind is int:
                    out = usage.step(lua.proceed, 0, number, reply)
                elif kind is bytes:
                    out = usage.step(lua.proceed, len(reply), number, reply)
                elif kind is str:
                    line = reply.encode(errors="surrogateescape")
                    out = usage.step(lua.proceed_with_status, len(line), number, line)
                elif kind is list and (size := _size_if_short(reply)) >= 0:
                    out = usage.step(lua.proceed_with_list, size, number, *reply)
                else:
                    reply = yield from usage.to_lua(reply)
                    out = usage.step(lua.proceed, 0, number, reply, kind is ReplyError)
            if out[0] == _VALUE:
                ended = True
                reply = _from_lua(out[1])
            elif out[0] == _FAILED:
                where = b" script: %b, on @user_script:%d." % (sha, out[2])
                reply = ReplyError((out[1] + where).decode(errors="surrogateescape"))
            else:
                reply = yield from self._gather(usage, number, out)
            if usage.lacking:
                yield UnsupportedError(f"ERR {usage.lacking.decode()} is not supported").reply
        except CommandError as error:
            reply = error
        finally:
            if not ended:
                lua.close(number)
        if usage.peak > LUA_STRETCH_BYTES_MAX // 4:
            # Lua collects only while it allocates, so an idle node would keep this memory.
            cycles = 0
            while cycles < 2:
                try:
                    yield None
                except CommandError as error:  # the caller cannot know that the script has ended
                    reply = error
                cycles += lua.collect()
        if isinstance(reply, CommandError):
            raise reply
        return reply

    def _gather(self, usage: _Usage, number: int, out: tuple[Any, ...]) -> Run:
        """Build a script's reply from its pieces, of which `out` is the first."""
        arrays: list[list[Reply]] = [[]]
        marks: list[int] = []
        while True:
            values = iter(out[1:])
            for value in values:
                if value is not True:
                    arrays[-1].append(value if value.__class__ is bytes else _from_lua(value))
                elif (mark := next(values)) in (_ARRAY, _MAP, _SET):
                    arrays.append(Members() if mark == _SET else [])
                    marks.append(mark)
                elif mark == _END:
                    items, is_map = arrays.pop(), marks.pop() == _MAP
                    arrays[-1].append(dict(in_pairs(items)) if is_map else items)
                elif mark == _DOUBLE:
                    arrays[-1].append(float(next(values)))
                elif mark == _ERROR:
                    arrays[-1].append(ReplyError(next(values).decode(errors="surrogateescape")))
                else:
                    line = next(values).decode(errors="replace")
                    arrays[-1].append(line.replace("\r", " ").replace("\n", " "))
            if len(arrays) == 1:
                return arrays[0][0]
            yield None
            out = usage.step(self._lua.proceed, 0, number)

    def _script(self, sha: bytes, text: bytes) -> Any:
        """Return the compiled script from the cache, or compile it, or return an error reply."""
        cached = self._compiled.get(sha)
        if cached is not None:
            self._compiled.move_to_end(sha)
            return cached[0]
        script = self._compile(text)
        if script.__class__ is str:
            return ReplyError(f"ERR Error compiling script (new function): {script}")
        self._compiled[sha] = script, len(text) + 1024
        self._compiled_bytes += len(text) + 1024
        while self._compiled_bytes > limits.LUA_COMPILED_BYTES_MAX:
            self._compiled_bytes -= self._compiled.popitem(last=False)[1][1]
        return script

    def _compile(self, text: bytes) -> Any:
        """Return a Lua function, or a text that says why the script is refused."""
        if len(text) > limits.LUA_TEXT_BYTES_MAX:
            return f"a script may have at most {limits.LUA_TEXT_BYTES_MAX} bytes"
        if text.startswith(b"\x1b"):
            return "a script must be source text, not bytecode"
        if text.startswith(b"#!"):
            return "a first line with #! is not supported, so remove it"
        script, detail = self._lua.compile(text)
        if script is False:
            return detail[: limits.LUA_LINE_BYTES_MAX].decode(errors="replace")
        most = limits.LUA_VARARG_PARAMETERS_MAX
        if b"..." in text and vararg_parameters(detail) > most:
            return f"a function with '...' may have at most {most} other parameters"
        # The added statements can exceed a limit of Lua's compiler, such as that on nesting.
        return self._lua.compile(with_pauses(text))[0] or script

    @cached_property
    def _lua(self) -> _Lua:
        return _Lua(self._write_log, lambda: self._random.getrandbits(31))

    def _write_log(self, line: bytes) -> None:
        """Pass a line of `redis.log` on, unless scripts have written too many in this second."""
        second = int(monotonic())
        self._log_lines = self._log_lines + 1 if second == self._log_second else 1
        self._log_second = second
        if self._log is not None and self._log_lines <= limits.LUA_LOG_LINES_MAX:
            self._log(line[: limits.LUA_LINE_BYTES_MAX].decode(errors="replace"))


class _Lua:
    """Holds a Lua runtime, and the functions of driver.lua in it."""

    def __init__(self, log: Callable[[bytes], None], seed: Callable[[], int]) -> None:
        from lupa import lua51

        runtime = lua51.LuaRuntime(
            encoding=None,
            register_eval=False,
            register_builtins=False,
            unpack_returned_tuples=True,
            attribute_filter=_no_attribute,
            max_memory=0,
        )
        #: The parts of Redis's Lua that the running script has missed.
        self.lacking: set[bytes] = set()
        host = {
            "lacks": self.lacking.add,
            "DUE_SECONDS": limits.LUA_STRETCH_SECONDS,
            "STRETCH_KIB": LUA_STRETCH_BYTES_MAX >> 10,
            "CODEC_BYTES": limits.LUA_CODEC_BYTES_MAX,
            "REPLY_MAPPED_ITEMS": limits.LUA_REPLY_MAPPED_ITEMS_MAX,
            "SECONDS": limits.LUA_STRETCH_SECONDS_MAX,
            "PATTERN_BYTES": limits.LUA_PATTERN_BYTES_MAX,
            "STRING_BYTES": limits.LUA_STRING_BYTES_MAX,
            "MATCH_STEPS": limits.LUA_MATCH_STEPS_MAX,
            "LINE_BYTES": limits.LUA_LINE_BYTES_MAX,
            "CALL_BYTES": limits.CLIENT_BULK_BYTES_MAX + limits.STORE_KEY_BYTES_MAX,
            "REPLY_ITEMS": limits.LUA_REPLY_ITEMS_MAX,
            "REPLY_BYTES": limits.LUA_REPLY_BYTES_MAX,
            "REPLY_DEPTH": _DEPTH_MAX,
            "PIECE_ITEMS": LUA_PIECE_ITEMS,
            "PAUSE_VARIABLES": b" ".join(PAUSE_VARIABLES),
            "monotonic": monotonic,
            "thread_time": thread_time,
            "sha1": _sha1_words,
            "log": log,
            "seed": seed,
        }
        table = runtime.table_from({name.encode(): value for name, value in host.items()})
        loadstring = runtime.eval("function(text) return assert(loadstring(text, '=sandbox')) end")

        def load(name: str, *args: Any) -> Any:
            return loadstring((files(__package__) / name).read_bytes())(table, *args)

        guard = load("guard.lua")
        codec = load("codec.lua", guard)
        if kernels.luacodecs.bind(os.fsencode(lua51.__file__)):
            table[b"CODECS_PATH"] = os.fsencode(kernels.luacodecs.__file__ or "")
            json = msgpack = load("native.lua", guard, codec)
        else:
            json = load("reference_json.lua", guard, codec)
            msgpack = load("reference_msgpack.lua", guard, codec)
        coders = {"bit": None, "cjson": json, "cmsgpack": msgpack, "struct": None}
        libraries = runtime.table_from(
            {name.encode(): load(f"{name}.lua", guard, codec, it) for name, it in coders.items()}
        )
        parts = load("patterns.lua", guard), load("sort.lua", guard), libraries
        driver = load("driver.lua", guard, *load("library.lua", guard, *parts))
        self.compile, self.start = driver[b"compile"], driver[b"start"]
        self.proceed, self.close = driver[b"proceed"], driver[b"close"]
        self.extend, self.line = driver[b"extend"], driver[b"line"]
        self.proceed_with_status = driver[b"proceed_with_status"]
        self.proceed_with_list = driver[b"proceed_with_list"]
        self.collect = driver[b"collect"]
        self.used: Callable[[], int] = runtime.get_memory_used
        self.limit: Callable[[int], None] = runtime.set_max_memory
        self.error: type[Exception] = lua51.LuaError


class _Usage:
    """Counts the time and memory of one script, across all its entries into Lua."""

    __slots__ = ("held", "lacking", "lua", "pause_at", "peak", "seconds")

    def __init__(self, lua: _Lua) -> None:
        self.lua = lua
        self.lacking = b""
        self.held = self.peak = 0
        self.seconds = 0.0
        self.pause_at = LUA_PAUSE_SECONDS

    def pause(self) -> None:
        """Note that the script offers a pause now."""
        self.pause_at = self.seconds + LUA_PAUSE_SECONDS

    def step(self, function: Callable[..., Any], size: int, *args: Any) -> Any:
        """Call a function of the driver with arguments of `size` bytes, and return its results.

        Raises:
            ScriptLimitError: the script has reached a limit, before or during the call.
        """
        lua = self.lua
        room = LUA_MEMORY_BYTES_MAX - self.held - size
        if room < 0:
            raise _stopped(b"memory")
        if room > LUA_STRETCH_BYTES_MAX:
            room = LUA_STRETCH_BYTES_MAX
        before = lua.used()
        # These two run no script, and lupa allocates without protection to return their table.
        if function is not lua.extend and function is not lua.line:
            lua.limit(before + size + room + _SLACK_BYTES)
        began = perf_counter()
        try:
            out = function(*args)
        except lua.error as error:  # a limit was reached in the driver, outside the script
            out = _STOPPED, b"busy" if "busy" in str(error) else b"memory"
        finally:
            lua.limit(0)
        self.seconds += perf_counter() - began
        while lua.lacking:
            self.lacking = lua.lacking.pop()
        after = lua.used()
        held = self.held + after - before
        if held > after:  # other scripts have collected this one's garbage
            held = after
        self.held = held if held > 0 else 0
        if held > self.peak:
            self.peak = held
        if out.__class__ is tuple and out[0] == _STOPPED:
            raise _stopped(out[1])
        return out

    def to_lua(self, reply: Reply) -> Generator[None, Any, Any]:
        """Convert a reply to a Lua value, as Redis converts its RESP2 form."""
        kind = reply.__class__
        if kind is bytes:
            return reply
        if reply is None or reply is NULL_ARRAY:
            return False
        if kind is int or kind is bool:
            return int(reply)
        if kind is float:
            return format_double(reply)
        if kind is str or kind is ReplyError:
            field, line = (b"ok", reply) if kind is str else (b"err", reply.text)
            data = line.encode(errors="surrogateescape")
            return self.step(self.lua.line, len(data), field, data)
        if kind is Rows:
            reply = in_pairs(reply)
        table: Any = False
        done, size, most = 0, 0, _FIRST_PIECE_ITEMS
        piece: list[Any] = []
        for item in chain.from_iterable(reply.items()) if kind is dict else reply:
            value = item if item.__class__ is bytes else (yield from self.to_lua(item))
            piece.append(value)
            if value.__class__ is bytes:
                size += len(value)
            if len(piece) == most or size > limits.LUA_STRING_BYTES_MAX:
                before = self.seconds
                table = self.step(self.lua.extend, size, table, done, *piece)
                is_slow = self.seconds - before > LUA_PAUSE_SECONDS
                most = len(piece) // 2 + 1 if is_slow else min(2 * len(piece), LUA_PIECE_ITEMS)
                done, size, piece = done + len(piece), 0, []
                yield None
        table = self.step(self.lua.extend, size, table, done, *piece)
        if self.seconds > self.pause_at:
            self.pause()
            yield None
        return table


def _size_if_short(items: list[Reply]) -> int:
    """Return the bytes in a list of a few short strings and nulls, or -1 for any other list."""
    if len(items) > _FIRST_PIECE_ITEMS or not _FLAT.issuperset(map(type, items)):
        return -1
    size = sum(map(len, filter(None, items)))
    return size if size <= limits.LUA_STRING_BYTES_MAX else -1


def _stopped(reason: bytes) -> ScriptLimitError:
    if reason == b"key":
        return ScriptLimitError(_BAD_KEY)
    why = _REASONS.get(reason) or reason.decode()
    return ScriptLimitError(f"ERR The script was stopped and has changed nothing, because {why}.")


def _from_lua(value: bytes | float | bool) -> Reply:
    """Convert a string, a number or false to a reply. A number loses its fraction, as in Redis."""
    if value is False:
        return None
    if isinstance(value, bytes):
        return value
    return int(value) if -(2**63) <= value < 2**63 else INT64_MIN


def _sha1_words(data: bytes) -> tuple[int, ...]:
    return struct.unpack(">5I", hashlib.sha1(data, usedforsecurity=False).digest())


def _no_attribute(_object: object, _name: object, _setting: bool) -> str:
    raise AttributeError("Lua may not use the attributes of Python objects")
