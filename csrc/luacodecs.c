#include "luacodecs.h"

#include "lua_job.h"

/* A step is usually quick, but Lua may compare a new string or key with thousands of others. */
enum { STEPS_PER_OFFER = 64 };

void rl_lua_offer_pause(lua_State *L, rl_lua_job *job) {
    job->credit = STEPS_PER_OFFER;
    LUA(pushvalue, RL_LUA_OFFER_PAUSE);
    LUA(call, 0, 0);
}

void rl_lua_grow(lua_State *L, rl_lua_job *job, size_t more) {
    size_t most = job->bytes_max;
    if (more > most - job->size) LUA_STOP("%s handles at most %d bytes", job->name, (int)most);
    size_t room = 2 * job->room + more;
    job->room = room < most ? room : most;
    job->out = memcpy(LUA(newuserdata, job->room), job->out, job->size);
    LUA(replace, 1);
}

void rl_lua_begin(lua_State *L, rl_lua_job *job, const char *name) {
    memset(job, 0, offsetof(rl_lua_job, first));
    job->name = name;
    job->bytes_max = (size_t)LUA(tonumber, RL_LUA_BYTES_MAX);
    job->credit = STEPS_PER_OFFER;
    job->out = job->first;
    job->room = sizeof job->first;
    rl_lua.lua_pushnil(L);
    LUA(insert, 1);
}

int rl_luacodecs_open(lua_State *L) {
    const lua_CFunction functions[] = {rl_lua_json_encode, rl_lua_json_decode, rl_lua_msgpack_pack,
                                       rl_lua_msgpack_unpack};
    const int count = sizeof functions / sizeof *functions;
    for (int at = 0; at < count; at++) {
        for (int upvalue = 1; upvalue <= RL_LUA_UPVALUES; upvalue++) LUA(pushvalue, upvalue);
        LUA(pushcclosure, functions[at], RL_LUA_UPVALUES);
    }
    return count;
}
