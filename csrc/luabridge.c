#if !defined(_WIN32)
#define _POSIX_C_SOURCE 200809L
#endif

#include "luabridge.h"

#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include "luacodecs.h"

#if defined(__SANITIZE_ADDRESS__)
#include <sanitizer/asan_interface.h>
#endif

/* One instruction can compare or copy megabytes, so the hook's period is short. After a large
 * allocation, whose pages may be new, it does not even wait for that. */
enum { PERIOD = 16, LARGE_BYTES = 1 << 20 };
/* The registry holds `enter` under this key. */
enum { ENTRY = 1 };

static uint64_t now_ns(void) {
#if defined(_WIN32) /* `rl_lua_bind` fails there */
    return 0;
#else
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (uint64_t)now.tv_sec * 1000000000u + (uint64_t)now.tv_nsec;
#endif
}

int rl_lua_is_due(const rl_lua_bridge *bridge) { return now_ns() >= bridge->pause_at_ns; }

void rl_lua_begin_slice(rl_lua_bridge *bridge) { bridge->pause_at_ns = now_ns() + bridge->slice_ns; }

/* A switch copies the stack and reuses its addresses, so AddressSanitizer must forget the frames. */
void rl_lua_before_switch(void) {
#if defined(__SANITIZE_ADDRESS__)
    __asan_handle_no_return();
#endif
}

static rl_lua_bridge *bridge_of(lua_State *L) {
    void *bridge;
    LUA(getallocf, &bridge);
    return bridge;
}

/* Have the owner handle an event. Raise an error if the run is stopped, before or after that. */
static void notify(lua_State *L, rl_lua_bridge *bridge, rl_lua_event event) {
    if (!bridge->is_stopped) {
        int was_limited = bridge->is_limited;
        bridge->is_limited = 0;
        bridge->is_stopped = bridge->handle(bridge->owner, event) != 0;
        bridge->is_limited = was_limited;
    }
    if (bridge->is_stopped) {
        rl_lua.lua_pushnil(L);
        rl_lua.lua_error(L);
    }
}

/* --- time and memory ------------------------------------------------------------------------- */

static void hook(lua_State *L, lua_Debug *unused) {
    rl_lua_bridge *bridge = bridge_of(L);
    if (RL_UNLIKELY(bridge->is_hurried)) {
        bridge->is_hurried = 0;
        LUA(sethook, hook, LUA_MASKCOUNT, PERIOD);
    }
    if (RL_UNLIKELY(bridge->is_stopped || rl_lua_is_due(bridge))) notify(L, bridge, RL_LUA_PAUSE);
}

/* No hook runs inside a C function, so a long one calls this. */
static int offer_pause(lua_State *L) {
    hook(L, NULL);
    return 0;
}

static void *allocate(void *context, void *block, size_t old_size, size_t size) {
    rl_lua_bridge *bridge = context;
    if (size > old_size && bridge->is_limited) {
        size_t growth = size - old_size;
        if (growth > bridge->step_bytes_max || bridge->used_bytes + growth > bridge->bytes_max) {
            bridge->is_stopped = bridge->is_out_of_memory = 1;
            return NULL;
        }
        if (growth >= LARGE_BYTES) {
            bridge->is_hurried = 1;
            rl_lua.lua_sethook(bridge->L, hook, LUA_MASKCOUNT, 1);
        }
    }
    void *moved = NULL;
    if (!size) free(block);
    else if (!(moved = realloc(block, size))) {
        bridge->is_stopped = bridge->is_out_of_memory = 1;
        return NULL;
    }
    bridge->used_bytes += size - old_size;
    return moved;
}

/* --- calls of the owner ---------------------------------------------------------------------- */

const char *rl_lua_argument(lua_State *L, int index, char digits[RL_LUA_DIGITS], size_t *size) {
    if (LUA(type, index) == LUA_TSTRING) return LUA(tolstring, index, size);
    double number = LUA(tonumber, index);
    if (!(number >= 1 && number < 1e17 && number == (double)(uint64_t)number)) {
        *size = (size_t)snprintf(digits, RL_LUA_DIGITS, "%.17g", number);
        return digits;
    }
    char *const end = digits + RL_LUA_DIGITS, *first = end; /* this gives the same text sooner */
    for (uint64_t rest = (uint64_t)number; rest; rest /= 10) *--first = (char)('0' + rest % 10);
    *size = (size_t)(end - first);
    return first;
}

static int push_error(lua_State *L, const char *text) {
    LUA(createtable, 0, 1);
    LUA(pushlstring, text, strlen(text));
    LUA(setfield, -2, "err");
    return 1;
}

/* redis.pcall */
static int protected_call(lua_State *L) {
    rl_lua_bridge *bridge = bridge_of(L);
    int count = rl_lua.lua_gettop(L);
    uint64_t bytes = 0;
    if (!count) return push_error(L, "ERR Please specify at least one argument for this redis lib call");
    for (int at = 1; at <= count; at++) {
        int type = LUA(type, at);
        if (type == LUA_TSTRING) bytes += LUA(objlen, at);
        else if (type != LUA_TNUMBER)
            return push_error(L, "ERR Lua redis lib command arguments must be strings or integers");
    }
    if (bytes > bridge->call_bytes_max) bridge->is_stopped = bridge->is_out_of_memory = 1;
    notify(L, bridge, RL_LUA_CALL);
    return 1;
}

/* redis.call */
static int call(lua_State *L) {
    protected_call(L);
    if (LUA(type, -1) != LUA_TTABLE) return 1;
    LUA(getfield, -1, "err");
    int has_failed = LUA(toboolean, -1);
    LUA_POP(1);
    return has_failed ? rl_lua.lua_error(L) : 1;
}

static int serve(lua_State *L) {
    notify(L, bridge_of(L), RL_LUA_SERVE);
    return 1;
}

/* --- runs ------------------------------------------------------------------------------------ */

/* Call the function of the source. The owner pushes the arguments here, inside the protected call. */
static int enter(lua_State *L) {
    LUA(pushvalue, LUA_UPVALUE(1));
    notify(L, bridge_of(L), RL_LUA_BEGIN);
    LUA(call, rl_lua.lua_gettop(L) - 1, LUA_MULTRET);
    return rl_lua.lua_gettop(L);
}

typedef struct {
    const char *text;
    size_t size;
} source_text;

static int load_source(lua_State *L) {
    const lua_CFunction functions[] = {call, protected_call, serve, offer_pause, rl_luacodecs_open};
    const int count = sizeof functions / sizeof *functions;
    const source_text *source = LUA(touserdata, 1);
    rl_lua.luaL_openlibs(L);
    if (rl_lua.luaL_loadbuffer(L, source->text, source->size, "=sandbox")) rl_lua.lua_error(L);
    for (int at = 0; at < count; at++) LUA(pushcclosure, functions[at], 0);
    LUA(call, count, 1);
    LUA(pushcclosure, enter, 1);
    LUA(rawseti, LUA_REGISTRYINDEX, ENTRY);
    return 0;
}

int rl_lua_open(rl_lua_bridge *bridge, const char *source, size_t size) {
    source_text text = {source, size};
    lua_State *L = bridge->L = rl_lua.lua_newstate(allocate, bridge);
    return L ? LUA(cpcall, load_source, &text) : LUA_ERRMEM;
}

int rl_lua_run(rl_lua_bridge *bridge, int is_guarded) {
    lua_State *L = bridge->L;
    bridge->is_stopped = bridge->is_out_of_memory = bridge->is_hurried = 0;
    bridge->is_limited = is_guarded;
    if (is_guarded) rl_lua_begin_slice(bridge);
    else bridge->pause_at_ns = UINT64_MAX;
    LUA(sethook, hook, is_guarded ? LUA_MASKCOUNT : 0, PERIOD);
    LUA(rawgeti, LUA_REGISTRYINDEX, ENTRY);
    int status = LUA(pcall, 0, LUA_MULTRET, 0);
    bridge->is_limited = 0;
    return status;
}
