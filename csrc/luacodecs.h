/* The encoders and decoders of cjson and cmsgpack, as a module for the Lua 5.1 of another library.
 *
 * Redis's own libraries cannot pause, and need 100 ms for a long text. These can. They do not recurse,
 * so a pause has little of the C stack to copy. services/store/lua/native.lua calls them. */
#ifndef RL_LUACODECS_H
#define RL_LUACODECS_H

/* Call `rl_lua_bind`. This also makes the linker keep `rl_luacodecs_open`, which only Lua calls. */
int rl_luacodecs_bind(const char *path);

/* For `package.loadlib`, after that has succeeded. It takes cjson.null, the most bytes of a
 * result, a function that stops the script with a reason, and one that offers a pause. It returns
 * the functions encode, decode, pack and unpack. */
struct lua_State;
#if defined(__GNUC__)
__attribute__((visibility("default")))
#endif
int rl_luacodecs_open(struct lua_State *L);

#endif
