#include "lua_api.h"

rl_lua_api rl_lua;

#if defined(_WIN32) /* lupa exports nothing there */

int rl_lua_bind(const char *path) { return 0; }

#else

#include <dlfcn.h>

int rl_lua_bind(const char *path) {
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

#endif
