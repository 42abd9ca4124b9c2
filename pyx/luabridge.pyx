# cython: binding=False, embedsignature=True, embedsignature.format=clinic, auto_pickle=False
"""Passes values and calls between Python and a Lua state. `_reference/luabridge.py` is the model.

After an exception, the bridge calls no more Python. So the exception stays set while Lua unwinds.
"""

cimport cython
from csrc.luabridge cimport *
from libc.stdint cimport uint64_t

from types import GeneratorType

cdef object _GENERATOR = GeneratorType
cdef bint _is_bound = False


def bind(bytes path not None, /):
    """Use the Lua 5.1 in the shared library at `path`. Return False if that exports no C API."""
    global _is_bound
    _is_bound = rl_lua_bind(path)
    return _is_bound


cdef list _pop_command(lua_State *L):
    """Empty a stack of strings and numbers, and return their texts."""
    cdef char[RL_LUA_DIGITS] digits
    cdef const char *text
    cdef size_t size = 0
    cdef int at, count = lua_gettop(L)
    cdef list args = [None] * count
    for at in range(count):
        text = rl_lua_argument(L, at + 1, digits, &size)
        args[at] = text[:size]
    lua_settop(L, 0)
    return args


cdef list _pop_values(lua_State *L):
    """Empty the stack, and return its strings, numbers and booleans, and None for the rest."""
    cdef const char *text
    cdef size_t size = 0
    cdef int at, kind, count = lua_gettop(L)
    cdef list values = [None] * count
    for at in range(count):
        kind = lua_type(L, at + 1)
        if kind == LUA_TSTRING:
            text = lua_tolstring(L, at + 1, &size)
            values[at] = text[:size]
        elif kind == LUA_TNUMBER:
            values[at] = lua_tonumber(L, at + 1)
        elif kind == LUA_TBOOLEAN:
            values[at] = lua_toboolean(L, at + 1)
    lua_settop(L, 0)
    return values


cdef int _handle(void *owner, rl_lua_event event) except -1:
    cdef State state = <State>owner
    if event == RL_LUA_CALL:
        reply = state._call(_pop_command(state._bridge.L))
        state._push(state._wait_for(reply) if type(reply) is _GENERATOR else reply)
    elif event == RL_LUA_SERVE:
        state._push(state._serve(_pop_values(state._bridge.L)))
    elif event == RL_LUA_PAUSE:
        state._pause()
    else:
        state._reserve(len(state._args))
        for value in state._args:
            state._push(value)
    return 0


@cython.final
cdef class State:
    """A Lua state whose code calls Python, is paused by the clock, and has bounded memory."""

    cdef rl_lua_bridge _bridge
    cdef object _convert, _call, _serve, _wait
    cdef list _args

    def __cinit__(
        self,
        bytes source not None,
        convert,
        size_t bytes_max,
        size_t step_bytes_max,
        size_t call_bytes_max,
        uint64_t slice_ns,
    ):
        if not _is_bound:
            raise RuntimeError("bind() has found no Lua")
        self._convert = convert
        self._bridge.handle = _handle
        self._bridge.owner = <void *>self
        self._bridge.bytes_max = bytes_max
        self._bridge.step_bytes_max = step_bytes_max
        self._bridge.call_bytes_max = call_bytes_max
        self._bridge.slice_ns = slice_ns
        self._results(rl_lua_open(&self._bridge, source, len(source)))

    def __dealloc__(self):
        if self._bridge.L != NULL:
            lua_close(self._bridge.L)

    @property
    def used_bytes(self):
        """The memory of the state, with its garbage."""
        return self._bridge.used_bytes

    @property
    def is_running(self):
        """Whether a run has begun and not ended."""
        return self._args is not None

    def run(self, list args not None, call=None, serve=None, wait=None, /):
        """Call the function of the source, and return its results."""
        if self._args is not None:
            raise RuntimeError("this Lua state is already running")
        self._args, self._call, self._serve, self._wait = args, call, serve, wait
        try:
            return self._results(rl_lua_run(&self._bridge, wait is not None))
        finally:
            lua_settop(self._bridge.L, 0)
            self._args = self._call = self._serve = self._wait = None

    cdef list _results(self, int status):
        if self._bridge.is_out_of_memory:
            raise MemoryError
        values = _pop_values(self._bridge.L)
        if status:
            raise RuntimeError(*values)
        return values

    cdef object _wait_for(self, steps):
        args = (steps,)  # unlike a plain call, this puts no array on the stack that is switched
        rl_lua_before_switch()
        return self._wait(*args)

    cdef int _pause(self) except -1:
        self._wait_for(None)
        rl_lua_begin_slice(&self._bridge)
        return 0

    cdef int _reserve(self, int slots) except -1:
        if not lua_checkstack(self._bridge.L, slots):
            raise MemoryError
        return 0

    cdef int _push(self, value) except -1:
        """Push a value, and pause if that is due. Even one string can take long, because Lua may
        compare it with thousands of similar ones."""
        cdef lua_State *L = self._bridge.L
        kind = type(value)
        if kind is not bytes and kind is not int and kind is not list and value is not None:
            value = self._convert(value)
            kind = type(value)
        if kind is bytes:
            lua_pushlstring(L, <bytes>value, len(<bytes>value))
        elif kind is int:
            lua_pushnumber(L, value)
        elif value is None:
            lua_pushboolean(L, False)
        elif kind is dict:
            self._push_fields(value)
        else:
            self._push_items(value, len(<list>value) if kind is list else 0)
        if self._bridge.used_bytes > self._bridge.bytes_max and self._wait is not None:
            raise MemoryError
        if rl_lua_is_due(&self._bridge):
            self._pause()
        return 0

    cdef int _push_fields(self, dict fields) except -1:
        self._reserve(3)
        lua_createtable(self._bridge.L, 0, <int>len(fields))
        for name, value in fields.items():
            self._push(name)
            self._push(value)
            lua_rawset(self._bridge.L, -3)
        return 0

    cdef int _push_items(self, items, int room) except -1:
        cdef int count = 0
        self._reserve(2)
        lua_createtable(self._bridge.L, room, 0)
        for item in items:
            self._push(item)
            count += 1
            lua_rawseti(self._bridge.L, -2, count)
        return 0
