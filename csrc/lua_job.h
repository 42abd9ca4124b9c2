/* What the codecs of luacodecs.h share: a job that walks through nested tables in short steps.
 *
 * An error of Lua leaves by longjmp. So a job owns no memory: its buffer belongs to Lua. */
#ifndef RL_LUA_JOB_H
#define RL_LUA_JOB_H

#include "lua_api.h"

/* All codecs have the arguments of `rl_luacodecs_open` as their upvalues. */
enum {
    RL_LUA_NULL = LUA_UPVALUE(1),
    RL_LUA_BYTES_MAX = LUA_UPVALUE(2),
    RL_LUA_STOP = LUA_UPVALUE(3),
    RL_LUA_OFFER_PAUSE = LUA_UPVALUE(4),
    RL_LUA_UPVALUES = 4
};

/* Stops the script at a limit that Redis does not have. It does not return. */
#define LUA_STOP(...) \
    (LUA(settop, 0), LUA(pushvalue, RL_LUA_STOP), LUA(pushfstring, __VA_ARGS__), LUA(call, 1, 0))

/* Slot 1 of a job's stack holds its buffer once that has outgrown `first`. Its arguments follow. */
typedef struct {
    const char *name;
    size_t bytes_max;
    int64_t credit; /* the steps that may be done before the next offer of a pause */
    int phase, depth;
    int64_t index, length; /* of the innermost table; the stack has those of the others */
    int64_t options[6];
    const char *text; /* the input, which is on the stack and ends with a zero byte */
    size_t text_size, at;
    char *out;
    size_t size, room;
    char first[1024];
} rl_lua_job;

/* Prepare a job, and move the arguments up by one slot. */
void rl_lua_begin(lua_State *L, rl_lua_job *job, const char *name);
void rl_lua_offer_pause(lua_State *L, rl_lua_job *job);
void rl_lua_grow(lua_State *L, rl_lua_job *job, size_t more);

/* Count one step, before which the script may pause or be stopped. One slot must be free. */
RL_INLINE void rl_lua_step(lua_State *L, rl_lua_job *job) {
    if (RL_UNLIKELY(--job->credit < 0)) rl_lua_offer_pause(L, job);
}

/* Count the work on the bytes of a string. */
RL_INLINE void rl_lua_charge(rl_lua_job *job, size_t bytes) {
    job->credit -= (int64_t)(bytes / 32);
}

RL_INLINE void rl_lua_put(lua_State *L, rl_lua_job *job, const void *data, size_t size) {
    if (RL_UNLIKELY(size > job->room - job->size)) rl_lua_grow(L, job, size);
    memcpy(job->out + job->size, data, size);
    job->size += size;
}

RL_INLINE void rl_lua_put_byte(lua_State *L, rl_lua_job *job, int byte) {
    rl_lua_put(L, job, &(uint8_t){(uint8_t)byte}, 1);
}

/* Make room on the stack for one more table within the others. */
RL_INLINE void rl_lua_nest(lua_State *L, rl_lua_job *job) {
    if (!LUA(checkstack, 12)) LUA_STOP("its tables are nested too deeply for %s", job->name);
}

/* Begin to walk through the table on top. It is followed by two slots for the position in the
 * enclosing table, and by a key, which is nil. Five slots must be free. */
RL_INLINE void rl_lua_enter(lua_State *L, rl_lua_job *job) {
    LUA(pushnumber, (double)job->index);
    LUA(pushnumber, (double)job->length);
    rl_lua.lua_pushnil(L);
    job->index = job->length = 0;
    job->depth++;
}

/* Pop the table of `rl_lua_enter`, whose key is gone, and return to the enclosing one. */
RL_INLINE void rl_lua_leave(lua_State *L, rl_lua_job *job) {
    job->index = (int64_t)LUA(tonumber, -2);
    job->length = (int64_t)LUA(tonumber, -1);
    LUA_POP(3);
    job->depth--;
}

/* Return the key on top if it can be an index of an array, and otherwise 0. */
RL_INLINE int64_t rl_lua_index(lua_State *L) {
    double key = LUA(type, -1) == LUA_TNUMBER ? LUA(tonumber, -1) : 0;
    return key >= 1 && key <= INT32_MAX && key == (double)(int32_t)key ? (int32_t)key : 0;
}

/* (value, precision, depth, sparse ratio, sparse safe, converts sparse, encodes invalid) */
int rl_lua_json_encode(lua_State *L);
/* (text, depth, decodes invalid) */
int rl_lua_json_decode(lua_State *L);
/* (value, ...) */
int rl_lua_msgpack_pack(lua_State *L);
/* (text, most values, offset), with an offset within the text. The next offset is the first result. */
int rl_lua_msgpack_unpack(lua_State *L);

#endif
