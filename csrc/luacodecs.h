/* The encoders and decoders of cjson and cmsgpack, as a module for the Lua 5.1 of another library.
 *
 * Redis's own libraries cannot be interrupted, and need 100 ms for a long text. These keep all their
 * state on Lua's stack, so that they can return after about half a millisecond and continue later.
 * services/store/lua/native.lua calls them. */
#ifndef RL_LUACODECS_H
#define RL_LUACODECS_H

/* Find Lua's C API in the loaded shared library at `path`. Return 0 if it exports none.
 * Every call in a process must name the same library. */
int rl_luacodecs_bind(const char *path);

/* For `package.loadlib`, after `rl_luacodecs_bind` has succeeded. It takes cjson.null and the most
 * bytes of a result, and returns the functions encode, decode, pack, unpack and proceed.
 *
 * The first four return false and their results, or else a job that is not finished. `proceed` takes
 * that, and returns the next job, or else false, a table of the results, and their number. */
struct lua_State;
#if defined(__GNUC__)
__attribute__((visibility("default")))
#endif
int rl_luacodecs_open(struct lua_State *L);

#endif
