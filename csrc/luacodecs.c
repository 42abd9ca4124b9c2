#if !defined(_WIN32)
#define _POSIX_C_SOURCE 200809L
#endif

#include "luacodecs.h"

#include "lua_job.h"

rl_lua_api rl_lua;

#if defined(_WIN32) /* lupa exports nothing there */

int rl_luacodecs_bind(const char *path) { return 0; }
static uint64_t now_ns(void) { return 0; }

#else

#include <dlfcn.h>
#include <time.h>

int rl_luacodecs_bind(const char *path) {
    if (rl_lua.luaL_error) return 1;
    void *library = dlopen(path, RTLD_NOW), *symbol; /* it stays open */
    if (!library) return 0;
    rl_lua_api found;
#define FIND(result, name, parameters)               \
    if (!(symbol = dlsym(library, #name))) return 0; \
    memcpy(&found.name, &symbol, sizeof symbol);
    RL_LUA_API(FIND)
    rl_lua = found;
    return 1;
}

static uint64_t now_ns(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (uint64_t)now.tv_sec * 1000000000u + (uint64_t)now.tv_nsec;
}

#endif

/* A step is usually quick, but Lua may compare a new string or key with thousands of others. */
enum { STEPS_PER_LOOK = 64, SLICE_NS = 500000 };

int rl_lua_is_late(rl_lua_shared *shared) {
    shared->credit = STEPS_PER_LOOK;
    return now_ns() - shared->began_ns > SLICE_NS;
}

void rl_lua_grow(lua_State *L, rl_lua_job *job, size_t more) {
    size_t most = job->shared->bytes_max;
    if (more > most - job->size) LUA_STOP("%s handles at most %d bytes", job->name, (int)most);
    size_t room = 2 * job->room + more;
    job->room = room < most ? room : most;
    job->out = memcpy(LUA(newuserdata, job->room), job->out, job->size);
    LUA(replace, 1);
}

void rl_lua_begin(lua_State *L, rl_lua_job *job, rl_lua_run run, const char *name) {
    memset(job, 0, offsetof(rl_lua_job, first));
    job->run = run;
    job->name = name;
    job->shared = LUA(touserdata, RL_LUA_SHARED);
    job->out = job->first;
    job->room = sizeof job->first;
    rl_lua.lua_pushnil(L);
    LUA(insert, 1);
}

/* Replace the values on top of the stack by a table of them. */
static void gather(lua_State *L, int count) {
    LUA(createtable, count, 2);
    LUA(insert, -1 - count);
    for (; count; count--) LUA(rawseti, -1 - count, count);
}

/* Return a table with the whole stack, its size at -1, and a copy of the job at 0. */
static int interrupt(lua_State *L, const rl_lua_job *job) {
    int count = rl_lua.lua_gettop(L);
    gather(L, count);
    LUA(pushnumber, count);
    LUA(rawseti, 1, -1);
    memcpy(LUA(newuserdata, sizeof *job), job, sizeof *job);
    LUA(rawseti, 1, 0);
    return 1;
}

int rl_lua_start(lua_State *L, rl_lua_job *job) {
    int count = job->run(L, job);
    if (count == RL_LUA_UNFINISHED) return interrupt(L, job);
    LUA(pushboolean, 0);
    LUA(insert, -1 - count);
    return count + 1;
}

static int proceed(lua_State *L) {
    LUA(rawgeti, 1, -1);
    LUA(rawgeti, 1, 0);
    int count = (int)LUA(tonumber, 2);
    rl_lua_job job = *(rl_lua_job *)LUA(touserdata, 3);
    LUA(settop, 1);
    /* A step may use five slots without asking for them. */
    if (!LUA(checkstack, count + 5)) LUA_FAIL("stack overflow");
    for (int at = 1; at <= count; at++) LUA(rawgeti, 1, at);
    LUA(remove, 1);
    if (LUA(type, 1) == LUA_TNIL) job.out = job.first;
    job.shared->credit = STEPS_PER_LOOK;
    job.shared->began_ns = now_ns();
    count = job.run(L, &job);
    if (count == RL_LUA_UNFINISHED) return interrupt(L, &job);
    gather(L, count);
    LUA(pushboolean, 0);
    LUA(insert, -2);
    LUA(pushnumber, count);
    return 3;
}

int rl_luacodecs_open(lua_State *L) {
    const lua_CFunction functions[] = {rl_lua_json_encode, rl_lua_json_decode, rl_lua_msgpack_pack,
                                       rl_lua_msgpack_unpack, proceed};
    const int count = sizeof functions / sizeof *functions;
    rl_lua_shared shared = {(size_t)LUA(tonumber, 2), STEPS_PER_LOOK, 0};
    LUA(remove, 2);
    memcpy(LUA(newuserdata, sizeof shared), &shared, sizeof shared);
    for (int at = 0; at < count; at++) {
        LUA(pushvalue, 1);
        LUA(pushvalue, 2);
        LUA(pushvalue, 3);
        LUA(pushcclosure, functions[at], 3);
    }
    return count;
}
