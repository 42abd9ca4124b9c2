/* JSON for Lua values, with the results and the errors that Lua CJSON 2.1 has in Redis. */
#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#include "lua_job.h"

/* The letter that follows a backslash for each byte that has one, and the byte for each letter.
 * A job cannot pause within a string, so even megabytes of escapes must be quick. */
static const char LETTERS[256] = {['"'] = '"',  ['\\'] = '\\', ['/'] = '/',  ['\b'] = 'b',
                                  ['\f'] = 'f', ['\n'] = 'n',  ['\r'] = 'r', ['\t'] = 't'};
static const char MEANINGS[256] = {['"'] = '"',  ['\\'] = '\\', ['/'] = '/',  ['b'] = '\b',
                                   ['f'] = '\f', ['n'] = '\n',  ['r'] = '\r', ['t'] = '\t'};

/* --- encoding -------------------------------------------------------------------------------- */

enum { PRECISION, ENCODE_DEPTH, SPARSE_RATIO, SPARSE_SAFE, CONVERTS_SPARSE, ENCODES_INVALID };
enum { REFUSES_INVALID, WRITES_INVALID, WRITES_NULL };
enum { PUT_VALUE, COUNT_KEYS, PUT_NEXT };

static int is_control(uint8_t byte) { return byte < ' ' || byte == 127; }

static void put_string(lua_State *L, rl_lua_job *job, int index) {
    size_t size, at = 0;
    const uint8_t *text = (const uint8_t *)LUA(tolstring, index, &size);
    if (size > job->bytes_max) rl_lua_grow(L, job, size); /* it fails */
    rl_lua_charge(job, size);
    while (!is_control(text[at]) && !LETTERS[text[at]]) at++; /* a zero byte follows the text */
    rl_lua_put_byte(L, job, '"');
    rl_lua_put(L, job, text, at);
    while (at < size) {
        char piece[512], *end = piece;
        for (; at < size && end <= piece + sizeof piece - 6; at++) {
            uint8_t byte = text[at];
            if (LETTERS[byte]) {
                *end++ = '\\';
                *end++ = LETTERS[byte];
            } else if (is_control(byte)) {
                const char *digits = "0123456789abcdef";
                const char code[] = {'\\', 'u', '0', '0', digits[byte >> 4], digits[byte & 15]};
                memcpy(end, code, sizeof code);
                end += sizeof code;
            } else *end++ = (char)byte;
        }
        rl_lua_put(L, job, piece, (size_t)(end - piece));
    }
    rl_lua_put_byte(L, job, '"');
}

static void put_number(lua_State *L, rl_lua_job *job, double number) {
    char text[32], *const end = text + sizeof text, *first = end;
    int precision = (int)job->options[PRECISION];
    if (precision == 14 && fabs(number) < 1e14 && number == (double)(int64_t)number) {
        uint64_t rest = (uint64_t)fabs(number);
        do *--first = (char)('0' + rest % 10);
        while (rest /= 10);
        if (signbit(number)) *--first = '-';
        rl_lua_put(L, job, first, (size_t)(end - first));
    } else if (isfinite(number) || (job->options[ENCODES_INVALID] == WRITES_INVALID && !isnan(number))) {
        rl_lua_put(L, job, text, (size_t)snprintf(text, sizeof text, "%.*g", precision, number));
    } else if (job->options[ENCODES_INVALID] == REFUSES_INVALID) {
        LUA_FAIL("Cannot serialise number: must not be NaN or Inf");
    } else if (job->options[ENCODES_INVALID] == WRITES_NULL) rl_lua_put(L, job, "null", 4);
    else rl_lua_put(L, job, "nan", 3);
}

/* Write and pop the value on top, or enter it if it is a table. Return the next phase. */
static int put_value(lua_State *L, rl_lua_job *job) {
    int type = LUA(type, -1);
    if (type == LUA_TSTRING) put_string(L, job, -1);
    else if (type == LUA_TNUMBER) put_number(L, job, LUA(tonumber, -1));
    else if (type == LUA_TTABLE) {
        if (job->depth >= job->options[ENCODE_DEPTH])
            LUA_FAIL("Cannot serialise, excessive nesting (%d)", job->depth + 1);
        rl_lua_nest(L, job);
        rl_lua_enter(L, job);
        return COUNT_KEYS;
    } else if (type == LUA_TBOOLEAN) {
        if (LUA(toboolean, -1)) rl_lua_put(L, job, "true", 4);
        else rl_lua_put(L, job, "false", 5);
    } else if (type == LUA_TNIL || LUA(rawequal, -1, RL_LUA_NULL)) rl_lua_put(L, job, "null", 4);
    else LUA_FAIL("Cannot serialise %s: type not supported", LUA(typename, type));
    LUA_POP(1);
    return PUT_NEXT;
}

/* Look at one key. `length` becomes that of an array, or 0 for an object. */
static int count_key(lua_State *L, rl_lua_job *job) {
    if (LUA(next, -4)) {
        LUA_POP(1);
        int64_t key = rl_lua_index(L);
        job->index++;
        if (key > job->length) job->length = key;
        if (key) return COUNT_KEYS;
        LUA_POP(1);
        job->length = 0;
    }
    int64_t ratio = job->options[SPARSE_RATIO];
    if (ratio && job->length > job->index * ratio && job->length > job->options[SPARSE_SAFE]) {
        if (!job->options[CONVERTS_SPARSE]) LUA_FAIL("Cannot serialise table: excessively sparse array");
        job->length = 0;
    }
    rl_lua.lua_pushnil(L);
    rl_lua_put_byte(L, job, job->length ? '[' : '{');
    job->index = 0;
    return PUT_NEXT;
}

/* Push the next value of the innermost table after writing its key, or else leave that table. */
static int put_next(lua_State *L, rl_lua_job *job) {
    if (job->length ? job->index == job->length : !LUA(next, -4)) {
        if (job->length) LUA_POP(1);
        rl_lua_put_byte(L, job, job->length ? ']' : '}');
        rl_lua_leave(L, job);
        return PUT_NEXT;
    }
    if (job->index++) rl_lua_put_byte(L, job, ',');
    if (job->length) {
        LUA(rawgeti, -4, (int)job->index);
        return PUT_VALUE;
    }
    int type = LUA(type, -2);
    if (type == LUA_TSTRING) put_string(L, job, -2);
    else if (type == LUA_TNUMBER) {
        rl_lua_put_byte(L, job, '"');
        put_number(L, job, LUA(tonumber, -2));
        rl_lua_put_byte(L, job, '"');
    } else LUA_FAIL("Cannot serialise %s: table key must be a number or string", LUA(typename, type));
    rl_lua_put_byte(L, job, ':');
    return PUT_VALUE;
}

static int encoding(lua_State *L, rl_lua_job *job) {
    while (job->depth || job->phase == PUT_VALUE) {
        rl_lua_step(L, job);
        job->phase = job->phase == PUT_VALUE  ? put_value(L, job)
                     : job->phase == PUT_NEXT ? put_next(L, job)
                                              : count_key(L, job);
    }
    LUA(pushlstring, job->out, job->size);
    return 1;
}

int rl_lua_json_encode(lua_State *L) {
    rl_lua_job job;
    rl_lua_begin(L, &job, "cjson.encode");
    for (int at = PRECISION; at <= SPARSE_SAFE; at++) job.options[at] = (int64_t)LUA(tonumber, 3 + at);
    job.options[CONVERTS_SPARSE] = LUA(toboolean, 7);
    job.options[ENCODES_INVALID] = LUA(type, 8) == LUA_TSTRING ? WRITES_NULL : LUA(toboolean, 8);
    LUA(settop, 2);
    return encoding(L, &job);
}

/* --- decoding -------------------------------------------------------------------------------- */

enum { DECODE_DEPTH, DECODES_INVALID };
enum { GET_VALUE, GET_FIRST, GET_KEY, STORE };
typedef enum {
    T_OBJ_BEGIN, T_OBJ_END, T_ARR_BEGIN, T_ARR_END, T_COLON, T_COMMA, T_END,
    T_STRING, T_NUMBER, T_BOOLEAN, T_NULL, /* these push their value */
    BAD_TOKEN, BAD_NUMBER, BAD_END, BAD_ESCAPE, BAD_UNICODE
} token_kind;
static const char *const NAMES[] = {
    "T_OBJ_BEGIN", "T_OBJ_END", "T_ARR_BEGIN", "T_ARR_END", "T_COLON", "T_COMMA", "T_END",
    "T_STRING", "T_NUMBER", "T_BOOLEAN", "T_NULL",
    "invalid token", "invalid number", "unexpected end of string", "invalid escape code",
    "invalid unicode escape code"};

typedef struct {
    token_kind kind;
    size_t at;
} token;

static int is_digit(char byte) { return byte >= '0' && byte <= '9'; }

/* Return the number in an escape \uXXXX, or -1. */
static int32_t code_at(const char *text) {
    if (text[0] != '\\' || text[1] != 'u') return -1;
    int32_t code = 0;
    for (int at = 2; at < 6; at++) {
        int letter = text[at] | 32;
        if (!is_digit(text[at]) && (letter < 'a' || letter > 'f')) return -1;
        code = 16 * code + (is_digit(text[at]) ? text[at] - '0' : letter - 'a' + 10);
    }
    return code;
}

/* Write the UTF-8 of an escape or a surrogate pair. Return its length, or 0 if it is invalid. */
static size_t put_unicode(lua_State *L, rl_lua_job *job, const char *text) {
    int32_t code = code_at(text);
    if (code < 0) return 0;
    if (code >= 0xD800 && code <= 0xDFFF) {
        int32_t low = code < 0xDC00 ? code_at(text + 6) : -1;
        if (low < 0xDC00 || low > 0xDFFF) return 0;
        code = 0x10000 + (code - 0xD800) * 0x400 + low - 0xDC00;
    }
    int tail = (code >= 0x80) + (code >= 0x800) + (code >= 0x10000);
    rl_lua_put_byte(L, job, tail ? (0xFF80 >> tail) | code >> 6 * tail : code);
    while (tail--) rl_lua_put_byte(L, job, 0x80 | (code >> 6 * tail & 0x3F));
    return code >= 0x10000 ? 12 : 6;
}

static token get_string(lua_State *L, rl_lua_job *job, size_t first) {
    const char *text = job->text;
    job->size = 0;
    for (size_t at = first + 1;;) {
        size_t begin = at;
        while (text[at] != '"' && text[at] != '\\' && text[at]) at++;
        if (!text[at]) return (token){BAD_END, at};
        if (at > begin && (job->size || text[at] != '"')) rl_lua_put(L, job, text + begin, at - begin);
        if (text[at] == '"') {
            if (job->size) LUA(pushlstring, job->out, job->size);
            else LUA(pushlstring, text + begin, at - begin);
            job->at = at + 1;
            return (token){T_STRING, first};
        }
        if (text[at + 1] == 'u') {
            size_t length = put_unicode(L, job, text + at);
            if (!length) return (token){BAD_UNICODE, at};
            at += length;
            continue;
        }
        char meaning = MEANINGS[(uint8_t)text[at + 1]];
        if (!meaning) return (token){BAD_ESCAPE, at};
        rl_lua_put_byte(L, job, meaning);
        at += 2;
    }
}

/* Return whether a number is one that strtod reads, but that JSON does not allow. */
static int is_invalid_number(const char *text) {
    if (*text == '+') return 1;
    text += *text == '-';
    if (*text == '0') return (text[1] | 32) == 'x' || is_digit(text[1]);
    const char *word = (*text | 32) == 'i' ? "inf" : "nan";
    return (text[0] | 32) == word[0] && (text[1] | 32) == word[1] && (text[2] | 32) == word[2];
}

static token get_number(lua_State *L, rl_lua_job *job, size_t first) {
    const char *text = job->text + first, *digits = text + (*text == '-'), *end = digits;
    double number = 0;
    for (; is_digit(*end) && end - digits < 15; end++) number = 10 * number + (*end - '0');
    if (end == digits || is_digit(*end) || *end == '.' || (*end | 32) == 'e' || (*end | 32) == 'x') {
        char *after;
        number = strtod(text, &after);
        if ((end = after) == text) return (token){BAD_NUMBER, first};
    } else if (*text == '-') number = -number;
    LUA(pushnumber, number);
    job->at = (size_t)(end - job->text);
    return (token){T_NUMBER, first};
}

static token get_token(lua_State *L, rl_lua_job *job) {
    const char *text = job->text + job->at;
    while (*text == ' ' || *text == '\n' || *text == '\t' || *text == '\r') text++;
    size_t at = (size_t)(text - job->text);
    job->at = at + 1;
    switch (*text) {
    case '"': return get_string(L, job, at);
    case '{': return (token){T_OBJ_BEGIN, at};
    case '}': return (token){T_OBJ_END, at};
    case '[': return (token){T_ARR_BEGIN, at};
    case ']': return (token){T_ARR_END, at};
    case ':': return (token){T_COLON, at};
    case ',': return (token){T_COMMA, at};
    case 0: return (token){T_END, at}; /* every caller stops here */
    }
    if (*text == '-' || is_digit(*text)) {
        if (!job->options[DECODES_INVALID] && is_invalid_number(text)) return (token){BAD_NUMBER, at};
        return get_number(L, job, at);
    }
    if (!strncmp(text, "true", 4) || !strncmp(text, "false", 5)) {
        LUA(pushboolean, *text == 't');
        job->at = at + 4 + (*text == 'f');
        return (token){T_BOOLEAN, at};
    }
    if (!strncmp(text, "null", 4)) {
        LUA(pushvalue, RL_LUA_NULL);
        job->at = at + 4;
        return (token){T_NULL, at};
    }
    if (job->options[DECODES_INVALID] && is_invalid_number(text)) return get_number(L, job, at);
    return (token){BAD_TOKEN, at};
}

static void expected(lua_State *L, const char *what, token found) {
    LUA_FAIL("Expected %s but found %s at character %d", what, NAMES[found.kind], (int)found.at + 1);
}

/* An open table lies above the `index` of the enclosing one. That of an object is -1. */
static int close_table(lua_State *L, rl_lua_job *job) {
    job->index = (int64_t)LUA(tonumber, -2);
    LUA(remove, -2);
    job->depth--;
    return STORE;
}

/* Read a value, a key, or what follows a value. Return the next phase. */
static int get_next(lua_State *L, rl_lua_job *job) {
    int is_object = job->index < 0, phase = job->phase;
    if (phase == STORE) {
        if (is_object) LUA(rawset, -3);
        else LUA(rawseti, -2, (int)++job->index);
    }
    token found = get_token(L, job);
    if ((phase == STORE || phase == GET_FIRST) && found.kind == (is_object ? T_OBJ_END : T_ARR_END))
        return close_table(L, job);
    if (phase == STORE) {
        if (found.kind != T_COMMA) expected(L, is_object ? "comma or object end" : "comma or array end", found);
        return is_object ? GET_KEY : GET_VALUE;
    }
    if (is_object && phase != GET_VALUE) {
        if (found.kind != T_STRING) expected(L, "object key string", found);
        if ((found = get_token(L, job)).kind != T_COLON) expected(L, "colon", found);
        return GET_VALUE;
    }
    if (found.kind >= T_STRING && found.kind <= T_NULL) return STORE;
    if (found.kind != T_OBJ_BEGIN && found.kind != T_ARR_BEGIN) expected(L, "value", found);
    if (++job->depth > job->options[DECODE_DEPTH])
        LUA_FAIL("Found too many nested data structures (%d) at character %d", job->depth, (int)job->at);
    rl_lua_nest(L, job);
    LUA(pushnumber, (double)job->index);
    LUA(createtable, 0, 0);
    job->index = found.kind == T_OBJ_BEGIN ? -1 : 0;
    return GET_FIRST;
}

static int decoding(lua_State *L, rl_lua_job *job) {
    while (job->depth || job->phase != STORE) {
        rl_lua_step(L, job);
        size_t before = job->at;
        job->phase = get_next(L, job);
        rl_lua_charge(job, job->at - before);
    }
    token found = get_token(L, job);
    if (found.kind != T_END) expected(L, "the end", found);
    return 1;
}

int rl_lua_json_decode(lua_State *L) {
    rl_lua_job job;
    rl_lua_begin(L, &job, "cjson.decode");
    job.text = LUA(tolstring, 2, &job.text_size);
    job.options[DECODE_DEPTH] = (int64_t)LUA(tonumber, 3);
    job.options[DECODES_INVALID] = LUA(toboolean, 4);
    return decoding(L, &job);
}
