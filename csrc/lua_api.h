/* The C API of the Lua 5.1 inside another shared library, which is found at run time. */
#ifndef RL_LUA_API_H
#define RL_LUA_API_H

#include "base.h"

typedef struct lua_State lua_State;
typedef struct lua_Debug lua_Debug;
typedef int (*lua_CFunction)(lua_State *);
typedef void (*lua_Hook)(lua_State *, lua_Debug *);
typedef void *(*lua_Alloc)(void *, void *, size_t, size_t);

enum { LUA_TNIL = 0, LUA_TBOOLEAN = 1, LUA_TNUMBER = 3, LUA_TSTRING = 4, LUA_TTABLE = 5 };
enum { LUA_MULTRET = -1, LUA_ERRMEM = 4, LUA_MASKCOUNT = 8, LUA_REGISTRYINDEX = -10000 };
#define LUA_UPVALUE(number) (-10002 - (number))

/* The part of the API that is used here, as in sections 3.7, 3.8 and 4.1 of Lua's manual. */
#define RL_LUA_API(X)                                                          \
    X(void, lua_call, (lua_State *, int, int))                                 \
    X(int, lua_checkstack, (lua_State *, int))                                 \
    X(void, lua_close, (lua_State *))                                          \
    X(int, lua_cpcall, (lua_State *, lua_CFunction, void *))                   \
    X(void, lua_createtable, (lua_State *, int, int))                          \
    X(int, lua_error, (lua_State *))                                           \
    X(lua_Alloc, lua_getallocf, (lua_State *, void **))                        \
    X(void, lua_getfield, (lua_State *, int, const char *))                    \
    X(int, lua_gettop, (lua_State *))                                          \
    X(void, lua_insert, (lua_State *, int))                                    \
    X(lua_State *, lua_newstate, (lua_Alloc, void *))                          \
    X(void *, lua_newuserdata, (lua_State *, size_t))                          \
    X(int, lua_next, (lua_State *, int))                                       \
    X(size_t, lua_objlen, (lua_State *, int))                                  \
    X(int, lua_pcall, (lua_State *, int, int, int))                            \
    X(void, lua_pushboolean, (lua_State *, int))                               \
    X(void, lua_pushcclosure, (lua_State *, lua_CFunction, int))               \
    X(const char *, lua_pushfstring, (lua_State *, const char *, ...))         \
    X(void, lua_pushlstring, (lua_State *, const char *, size_t))              \
    X(void, lua_pushnil, (lua_State *))                                        \
    X(void, lua_pushnumber, (lua_State *, double))                             \
    X(void, lua_pushvalue, (lua_State *, int))                                 \
    X(int, lua_rawequal, (lua_State *, int, int))                              \
    X(void, lua_rawgeti, (lua_State *, int, int))                              \
    X(void, lua_rawset, (lua_State *, int))                                    \
    X(void, lua_rawseti, (lua_State *, int, int))                              \
    X(void, lua_remove, (lua_State *, int))                                    \
    X(void, lua_replace, (lua_State *, int))                                   \
    X(void, lua_setfield, (lua_State *, int, const char *))                    \
    X(int, lua_sethook, (lua_State *, lua_Hook, int, int))                     \
    X(void, lua_settop, (lua_State *, int))                                    \
    X(int, lua_toboolean, (lua_State *, int))                                  \
    X(const char *, lua_tolstring, (lua_State *, int, size_t *))               \
    X(double, lua_tonumber, (lua_State *, int))                                \
    X(void *, lua_touserdata, (lua_State *, int))                              \
    X(int, lua_type, (lua_State *, int))                                       \
    X(const char *, lua_typename, (lua_State *, int))                          \
    X(int, luaL_error, (lua_State *, const char *, ...))                       \
    X(int, luaL_loadbuffer, (lua_State *, const char *, size_t, const char *)) \
    X(void, luaL_openlibs, (lua_State *))

#define RL_LUA_FIELD(result, name, parameters) result(*name) parameters;
typedef struct {
    RL_LUA_API(RL_LUA_FIELD)
} rl_lua_api;
extern rl_lua_api rl_lua;

/* Fill `rl_lua` from the shared library at `path`. Return 0 if that exports no such API.
 * Every call in a process must name the same library. */
int rl_lua_bind(const char *path);

/* Calls a function of the API on the variable `L`. */
#define LUA(name, ...) rl_lua.lua_##name(L, __VA_ARGS__)
#define LUA_POP(count) LUA(settop, -1 - (count))
#define LUA_FAIL(...) rl_lua.luaL_error(L, __VA_ARGS__)

#endif
