/* A Lua state whose code calls its owner, is paused by the clock, and has bounded memory.
 *
 * Lua 5.1 cannot yield from a hook. So a pause is an ordinary call of the owner, which switches to
 * another stack and returns later. Nothing else may use the state meanwhile.
 *
 * An error of Lua leaves by longjmp, and must not skip the owner's frames. So the limits are lifted
 * while the owner runs. It reports a failure by its result, and the bridge then raises the error.
 * From then on the run is *stopped*: the hook and every call of the owner raise an error again. */
#ifndef RL_LUABRIDGE_H
#define RL_LUABRIDGE_H

#include "lua_api.h"

/* What the bridge asks of its owner. */
typedef enum {
    RL_LUA_BEGIN, /* Push the arguments of the run. */
    RL_LUA_CALL,  /* Replace the strings and numbers on the stack by the reply to that command. */
    RL_LUA_SERVE, /* Replace the values on the stack by the answer to that request. */
    RL_LUA_PAUSE  /* Let other work run, and leave the stack as it is. */
} rl_lua_event;

typedef struct {
    /* The owner zeroes the struct, and sets these. `handle` returns 0, or -1 to stop the run. */
    int (*handle)(void *owner, rl_lua_event event);
    void *owner;
    size_t bytes_max;      /* all memory of the state, with its garbage */
    size_t step_bytes_max; /* the growth by one allocation, which is filled without a pause */
    size_t call_bytes_max; /* the strings of one command */
    uint64_t slice_ns;     /* the time from one pause to the next */

    lua_State *L;
    size_t used_bytes;
    uint64_t pause_at_ns;
    int is_limited;       /* whether the allocator applies the limits now */
    int is_hurried;       /* whether the hook runs before the next instruction */
    int is_stopped;       /* whether the owner has failed or memory has run out, in this run */
    int is_out_of_memory; /* whether the latter is the reason */
} rl_lua_bridge;

/* Make the state, after `rl_lua_bind` has succeeded, and run `source` in it. That gets the functions
 * call, pcall, serve, offer_pause and `rl_luacodecs_open`, and returns the one that each run calls.
 * Return Lua's status. Unless `L` stays NULL, the owner closes it, and must not move the bridge. */
int rl_lua_open(rl_lua_bridge *bridge, const char *source, size_t size);

/* Call that function, with the hook and the limits if `is_guarded`. The stack must be empty.
 * Return Lua's status, and leave the results or the error on the stack. */
int rl_lua_run(rl_lua_bridge *bridge, int is_guarded);

/* Return whether the time slice has ended. The owner begins the next one after each pause. */
int rl_lua_is_due(const rl_lua_bridge *bridge);
void rl_lua_begin_slice(rl_lua_bridge *bridge);

/* The owner calls this just before it may switch stacks. */
void rl_lua_before_switch(void);

/* Return the text of the string or number at `index`, as an argument of a command of Redis. */
enum { RL_LUA_DIGITS = 32 };
const char *rl_lua_argument(lua_State *L, int index, char digits[RL_LUA_DIGITS], size_t *size);

#endif
