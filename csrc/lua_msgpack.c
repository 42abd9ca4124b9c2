/* MessagePack for Lua values, with the results and the errors that lua-cmsgpack 0.4 has in Redis. */
#include "lua_job.h"

/* --- packing --------------------------------------------------------------------------------- */

enum { PACK_DEPTH = 16 }; /* a table that is nested deeper is packed as nil */
enum { ARGUMENTS };
enum { PUT_NEXT, COUNT_KEYS, PUT_VALUE };
/* While keys are counted, `length` is the highest one, or MAP. A map keeps that. Its `index` is then
 * 1 while a key is written, and its value waits on the stack. */
enum { MAP = -1 };

static void put_marked(lua_State *L, rl_lua_job *job, int mark, uint64_t bits, int size) {
    uint8_t bytes[9] = {(uint8_t)mark};
    for (int at = size; at; at--, bits >>= 8) bytes[at] = (uint8_t)bits;
    rl_lua_put(L, job, bytes, (size_t)size + 1);
}

/* Write an integer after a mark. `mark` is that for `size` bytes, and the next ones double it. */
static void put_integer(lua_State *L, rl_lua_job *job, int64_t number, int mark, int size) {
    uint64_t needed = number < 0 ? ~(uint64_t)number << 1 : (uint64_t)number;
    for (; size < 8 && needed >> 8 * size; size *= 2) mark++;
    put_marked(L, job, mark, (uint64_t)number, size);
}

static void put_number(lua_State *L, rl_lua_job *job, double number) {
    float single = (float)number;
    if (number >= -0x1p63 && number < 0x1p63 && number == (double)(int64_t)number) {
        if (number >= -32 && number < 128) rl_lua_put_byte(L, job, (int)number);
        else put_integer(L, job, (int64_t)number, number < 0 ? 0xD0 : 0xCC, 1);
    } else if (single == number) {
        uint32_t bits;
        memcpy(&bits, &single, 4);
        put_marked(L, job, 0xCA, bits, 4);
    } else {
        uint64_t bits;
        memcpy(&bits, &number, 8);
        put_marked(L, job, 0xCB, bits, 8);
    }
}

/* Write and pop the value on top, or enter it if it is a table. Return the next phase. */
static int put_value(lua_State *L, rl_lua_job *job) {
    int type = LUA(type, -1);
    if (type == LUA_TSTRING) {
        size_t size;
        const char *text = LUA(tolstring, -1, &size);
        if (size < 32) rl_lua_put_byte(L, job, 0xA0 + (int)size);
        else put_integer(L, job, (int64_t)size, 0xD9, 1);
        rl_lua_put(L, job, text, size);
        rl_lua_charge(job, size);
    } else if (type == LUA_TNUMBER) put_number(L, job, LUA(tonumber, -1));
    else if (type == LUA_TBOOLEAN) rl_lua_put_byte(L, job, 0xC2 + LUA(toboolean, -1));
    else if (type != LUA_TTABLE || job->depth == PACK_DEPTH) rl_lua_put_byte(L, job, 0xC0);
    else {
        rl_lua_nest(L, job);
        rl_lua_enter(L, job);
        return COUNT_KEYS;
    }
    LUA_POP(1);
    return PUT_NEXT;
}

/* Count one key. After the last one, write the head of the array or the map. */
static int count_key(lua_State *L, rl_lua_job *job) {
    if (LUA(next, -4)) {
        LUA_POP(1);
        job->index++;
        if (job->length == MAP) return COUNT_KEYS;
        int64_t key = rl_lua_index(L);
        job->length = !key ? MAP : key > job->length ? key : job->length;
        return COUNT_KEYS;
    }
    rl_lua.lua_pushnil(L);
    int is_map = job->length != job->index;
    if (job->index < 16) rl_lua_put_byte(L, job, (is_map ? 0x80 : 0x90) + (int)job->index);
    else put_integer(L, job, job->index, is_map ? 0xDE : 0xDC, 2);
    if (is_map) job->length = MAP;
    job->index = 0;
    return PUT_NEXT;
}

/* Push the next argument, element or key, or else leave the innermost table. */
static int put_next(lua_State *L, rl_lua_job *job) {
    if (!job->depth) LUA(pushvalue, 1 + (int)++job->index);
    else if (job->length != MAP && job->index < job->length) LUA(rawgeti, -4, (int)++job->index);
    else if (job->length == MAP && job->index) job->index = 0;
    else if (job->length == MAP && LUA(next, -4)) {
        LUA(pushvalue, -2);
        job->index = 1;
    } else {
        if (job->length != MAP) LUA_POP(1);
        rl_lua_leave(L, job);
        return PUT_NEXT;
    }
    return PUT_VALUE;
}

static int packing(lua_State *L, rl_lua_job *job) {
    while (job->depth || job->phase != PUT_NEXT || job->index < job->options[ARGUMENTS]) {
        rl_lua_step(L, job);
        job->phase = job->phase == PUT_VALUE  ? put_value(L, job)
                     : job->phase == PUT_NEXT ? put_next(L, job)
                                              : count_key(L, job);
    }
    LUA(pushlstring, job->out, job->size);
    return 1;
}

int rl_lua_msgpack_pack(lua_State *L) {
    rl_lua_job job;
    rl_lua_begin(L, &job, "cmsgpack.pack");
    job.options[ARGUMENTS] = rl_lua.lua_gettop(L) - 1;
    return packing(L, &job);
}

/* --- unpacking ------------------------------------------------------------------------------- */

enum { VALUES_MAX };
enum { GET_VALUE, STORE };
/* `length` is the number of elements of an array, or minus the number of keys and values of a map.
 * `index` counts those that were read. An open table lies above both numbers of the enclosing one. */

static const uint8_t *get_bytes(lua_State *L, rl_lua_job *job, uint64_t size) {
    if (size > job->text_size - job->at) LUA_FAIL("Missing bytes in input.");
    job->at += size;
    return (const uint8_t *)job->text + job->at - size;
}

static uint64_t get_bits(lua_State *L, rl_lua_job *job, int size) {
    const uint8_t *bytes = get_bytes(L, job, (uint64_t)size);
    uint64_t bits = 0;
    for (int at = 0; at < size; at++) bits = bits << 8 | bytes[at];
    return bits;
}

static void get_string(lua_State *L, rl_lua_job *job, uint64_t size) {
    LUA(pushlstring, (const char *)get_bytes(L, job, size), size);
    rl_lua_charge(job, size);
}

static void need_slots(lua_State *L) {
    if (!LUA(checkstack, 12))
        LUA_FAIL("stack overflow (too many return values at once; use unpack_one or unpack_limit instead.)");
}

static int open_table(lua_State *L, rl_lua_job *job, uint64_t count, int is_map) {
    if (count) {
        rl_lua_nest(L, job);
        LUA(pushnumber, (double)job->index);
        LUA(pushnumber, (double)job->length);
        job->index = 0;
        job->length = (int64_t)count * (is_map ? -2 : 1);
        job->depth++;
    }
    LUA(createtable, 0, 0); /* it grows as in Redis, so that its keys have the same order */
    return count ? GET_VALUE : STORE;
}

/* Push the next value, or open a table. Return the next phase. */
static int get_value(lua_State *L, rl_lua_job *job) {
    int mark = *get_bytes(L, job, 1);
    if (mark < 0x80 || mark >= 0xE0) LUA(pushnumber, (int8_t)mark);
    else if (mark < 0xA0) return open_table(L, job, mark & 15, mark < 0x90);
    else if (mark < 0xC0) get_string(L, job, mark & 31);
    else if (mark >= 0xDC) return open_table(L, job, get_bits(L, job, 2 << (mark & 1)), mark >= 0xDE);
    else if (mark >= 0xD9) get_string(L, job, get_bits(L, job, 1 << (mark - 0xD9)));
    else if (mark >= 0xCC && mark <= 0xD3) { /* as in Redis, eight bytes always have a sign */
        int size = 1 << (mark & 3);
        uint64_t sign = mark >= 0xD0 ? (uint64_t)1 << (8 * size - 1) : 0;
        LUA(pushnumber, (double)(int64_t)((get_bits(L, job, size) ^ sign) - sign));
    } else if (mark == 0xCA) {
        uint32_t bits = (uint32_t)get_bits(L, job, 4);
        float number;
        memcpy(&number, &bits, 4);
        LUA(pushnumber, number);
    } else if (mark == 0xCB) {
        uint64_t bits = get_bits(L, job, 8);
        double number;
        memcpy(&number, &bits, 8);
        LUA(pushnumber, number);
    } else if (mark == 0xC0) rl_lua.lua_pushnil(L);
    else if (mark == 0xC2 || mark == 0xC3) LUA(pushboolean, mark == 0xC3);
    else LUA_FAIL("Bad data format in input.");
    return STORE;
}

/* Put the value on top into the innermost table, and close that if it is full. */
static int store(lua_State *L, rl_lua_job *job) {
    job->index++;
    if (!job->depth) {
        need_slots(L);
        return GET_VALUE;
    }
    if (job->length > 0) LUA(rawseti, -2, (int)job->index);
    else if (job->index % 2 == 0) LUA(rawset, -3);
    if (job->index != job->length && job->index != -job->length) return GET_VALUE;
    job->index = (int64_t)LUA(tonumber, -3);
    job->length = (int64_t)LUA(tonumber, -2);
    LUA(replace, -3);
    LUA_POP(1);
    job->depth--;
    return STORE;
}

static int unpacking(lua_State *L, rl_lua_job *job) {
    while (job->depth || job->phase == STORE ||
           (job->at < job->text_size && job->index < job->options[VALUES_MAX])) {
        rl_lua_step(L, job);
        job->phase = job->phase == STORE ? store(L, job) : get_value(L, job);
    }
    LUA(pushnumber, job->at < job->text_size ? (double)job->at : -1);
    LUA(insert, -1 - (int)job->index);
    return (int)job->index + 1;
}

int rl_lua_msgpack_unpack(lua_State *L) {
    rl_lua_job job;
    rl_lua_begin(L, &job, "cmsgpack.unpack");
    job.text = LUA(tolstring, 2, &job.text_size);
    double most = LUA(tonumber, 3);
    job.options[VALUES_MAX] = most < INT32_MAX ? (int64_t)most : INT32_MAX;
    job.at = (size_t)LUA(tonumber, 4);
    return unpacking(L, &job);
}
