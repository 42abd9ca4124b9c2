from libc.stdint cimport uint64_t


cdef extern from "luabridge.h":
    ctypedef struct lua_State

    enum:
        LUA_TBOOLEAN
        LUA_TNUMBER
        LUA_TSTRING
        RL_LUA_DIGITS

    int lua_checkstack "rl_lua.lua_checkstack" (lua_State *L, int extra) noexcept
    void lua_close "rl_lua.lua_close" (lua_State *L) noexcept
    void lua_createtable "rl_lua.lua_createtable" (lua_State *L, int items, int fields) noexcept
    int lua_gettop "rl_lua.lua_gettop" (lua_State *L) noexcept
    void lua_pushboolean "rl_lua.lua_pushboolean" (lua_State *L, int value) noexcept
    void lua_pushlstring "rl_lua.lua_pushlstring" (lua_State *L, const char *, size_t) noexcept
    void lua_pushnumber "rl_lua.lua_pushnumber" (lua_State *L, double value) noexcept
    void lua_rawset "rl_lua.lua_rawset" (lua_State *L, int index) noexcept
    void lua_rawseti "rl_lua.lua_rawseti" (lua_State *L, int index, int position) noexcept
    void lua_settop "rl_lua.lua_settop" (lua_State *L, int index) noexcept
    bint lua_toboolean "rl_lua.lua_toboolean" (lua_State *L, int index) noexcept
    const char *lua_tolstring "rl_lua.lua_tolstring" (lua_State *L, int index, size_t *) noexcept
    double lua_tonumber "rl_lua.lua_tonumber" (lua_State *L, int index) noexcept
    int lua_type "rl_lua.lua_type" (lua_State *L, int index) noexcept

    ctypedef enum rl_lua_event:
        RL_LUA_BEGIN
        RL_LUA_CALL
        RL_LUA_SERVE
        RL_LUA_PAUSE

    ctypedef struct rl_lua_bridge:
        int (*handle)(void *owner, rl_lua_event event) except -1
        void *owner
        size_t bytes_max
        size_t step_bytes_max
        size_t call_bytes_max
        uint64_t slice_ns
        lua_State *L
        size_t used_bytes
        bint is_out_of_memory

    bint rl_lua_bind(const char *path) noexcept
    # Both return with the exception of `handle` still set.
    int rl_lua_open(rl_lua_bridge *bridge, const char *source, size_t size) except *
    int rl_lua_run(rl_lua_bridge *bridge, bint is_guarded) except *
    bint rl_lua_is_due(const rl_lua_bridge *bridge) noexcept
    void rl_lua_begin_slice(rl_lua_bridge *bridge) noexcept
    void rl_lua_before_switch() noexcept
    const char *rl_lua_argument(lua_State *L, int index, char *digits, size_t *size) noexcept
