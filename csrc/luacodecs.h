/* The encoders and decoders of cjson and cmsgpack, for the Lua state of luabridge.h.
 *
 * Redis's own libraries cannot pause, and need 100 ms for a long text. These can. They do not recurse,
 * so a pause has little of the C stack to copy. services/store/lua/native.lua calls them. */
#ifndef RL_LUACODECS_H
#define RL_LUACODECS_H

#include "lua_api.h"

/* A function for Lua. It takes cjson.null, the most bytes of a result, a function that stops the
 * script with a reason, and one that offers a pause. It returns the functions encode, decode, pack
 * and unpack. */
int rl_luacodecs_open(lua_State *L);

#endif
