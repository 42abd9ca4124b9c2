/* What the codecs of luacodecs.h share: Lua's API, and a job that can be interrupted.
 *
 * An error of Lua leaves by longjmp. So a job owns no memory: its buffer belongs to Lua. */
#ifndef RL_LUA_JOB_H
#define RL_LUA_JOB_H

#include "base.h"

typedef struct lua_State lua_State;
typedef int (*lua_CFunction)(lua_State *);

/* The types of values, and the pseudo-indices of the upvalues that all functions have. */
enum { LUA_TNIL = 0, LUA_TBOOLEAN = 1, LUA_TNUMBER = 3, LUA_TSTRING = 4, LUA_TTABLE = 5 };
enum { RL_LUA_NULL = -10003, RL_LUA_STOP = -10004, RL_LUA_SHARED = -10005 };

/* The part of Lua 5.1's API that is used here, as in section 3.7 of its manual. */
#define RL_LUA_API(X)                                                   \
    X(void, lua_call, (lua_State *, int, int))                          \
    X(const char *, lua_pushfstring, (lua_State *, const char *, ...))  \
    X(int, lua_checkstack, (lua_State *, int))                          \
    X(void, lua_createtable, (lua_State *, int, int))                   \
    X(int, lua_gettop, (lua_State *))                                   \
    X(void, lua_insert, (lua_State *, int))                             \
    X(void *, lua_newuserdata, (lua_State *, size_t))                   \
    X(int, lua_next, (lua_State *, int))                                \
    X(void, lua_pushboolean, (lua_State *, int))                        \
    X(void, lua_pushcclosure, (lua_State *, lua_CFunction, int))        \
    X(void, lua_pushlstring, (lua_State *, const char *, size_t))       \
    X(void, lua_pushnil, (lua_State *))                                 \
    X(void, lua_pushnumber, (lua_State *, double))                      \
    X(void, lua_pushvalue, (lua_State *, int))                          \
    X(int, lua_rawequal, (lua_State *, int, int))                       \
    X(void, lua_rawgeti, (lua_State *, int, int))                       \
    X(void, lua_rawset, (lua_State *, int))                             \
    X(void, lua_rawseti, (lua_State *, int, int))                       \
    X(void, lua_remove, (lua_State *, int))                             \
    X(void, lua_replace, (lua_State *, int))                            \
    X(void, lua_settop, (lua_State *, int))                             \
    X(int, lua_toboolean, (lua_State *, int))                           \
    X(const char *, lua_tolstring, (lua_State *, int, size_t *))        \
    X(double, lua_tonumber, (lua_State *, int))                         \
    X(void *, lua_touserdata, (lua_State *, int))                       \
    X(int, lua_type, (lua_State *, int))                                \
    X(const char *, lua_typename, (lua_State *, int))                   \
    X(int, luaL_error, (lua_State *, const char *, ...))

#define RL_LUA_FIELD(result, name, parameters) result(*name) parameters;
typedef struct {
    RL_LUA_API(RL_LUA_FIELD)
} rl_lua_api;
extern rl_lua_api rl_lua;

/* Calls a function of the API on the variable `L`. */
#define LUA(name, ...) rl_lua.lua_##name(L, __VA_ARGS__)
#define LUA_POP(count) LUA(settop, -1 - (count))
#define LUA_FAIL(...) rl_lua.luaL_error(L, __VA_ARGS__)
/* Stops the script at a limit that Redis does not have. It does not return. */
#define LUA_STOP(...) \
    (LUA(settop, 0), LUA(pushvalue, RL_LUA_STOP), LUA(pushfstring, __VA_ARGS__), LUA(call, 1, 0))

/* What all jobs of one Lua runtime share. Many short jobs are interrupted like one long job. */
typedef struct {
    size_t bytes_max;
    int64_t credit;    /* the work that may be done before the next look at the clock */
    uint64_t began_ns; /* when the last job was continued */
} rl_lua_shared;

typedef struct rl_lua_job rl_lua_job;
/* Continue a job. Return the number of its results on top of the stack, or RL_LUA_UNFINISHED. */
typedef int (*rl_lua_run)(lua_State *, rl_lua_job *);
enum { RL_LUA_UNFINISHED = -1 };

/* Slot 1 of a job's stack holds its buffer once that has outgrown `first`. Its arguments follow. */
struct rl_lua_job {
    rl_lua_run run;
    const char *name;
    rl_lua_shared *shared;
    int phase, depth;
    int64_t index, length; /* of the innermost table; the stack has those of the others */
    int64_t options[6];
    const char *text; /* the input, which is on the stack and ends with a zero byte */
    size_t text_size, at;
    char *out;
    size_t size, room;
    char first[1024];
};

/* Prepare a job, and move the arguments up by one slot. */
void rl_lua_begin(lua_State *L, rl_lua_job *job, rl_lua_run run, const char *name);
/* Run a job that was just prepared, and return to Lua as luacodecs.h describes. */
int rl_lua_start(lua_State *L, rl_lua_job *job);
int rl_lua_is_late(rl_lua_shared *shared);
void rl_lua_grow(lua_State *L, rl_lua_job *job, size_t more);

/* Count one step, and return whether the job must be interrupted before it. */
RL_INLINE int rl_lua_is_due(rl_lua_job *job) {
    return RL_UNLIKELY(--job->shared->credit < 0) && rl_lua_is_late(job->shared);
}

/* Count the work on the bytes of a string. */
RL_INLINE void rl_lua_charge(rl_lua_job *job, size_t bytes) {
    job->shared->credit -= (int64_t)(bytes / 32);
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
