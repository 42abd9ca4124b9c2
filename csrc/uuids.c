#include "uuids.h"

/* Where the two digits of each byte stand in the text with hyphens. */
static const uint8_t PLACES[RL_UUID_BYTES] = {0,  2,  4,  6,  9,  11, 14, 16,
                                              19, 21, 24, 26, 28, 30, 32, 34};

/* The value of a hexadecimal digit, or at least 256. */
RL_INLINE uint32_t digit_value(uint8_t character) {
    const uint32_t digit = (uint32_t)character - '0', letter = ((uint32_t)character | 32) - 'a';
    const uint32_t is_digit = digit < 10, is_letter = letter < 6;
    return is_digit * digit + is_letter * (letter + 10) + 256 * (1 - is_digit - is_letter);
}

static int parse(rl_span span, int is_text, uint8_t *bytes) {
    const uint8_t *text = span.data;
    const int has_hyphens = span.size == RL_UUID_CHARACTERS;
    uint32_t all = 0;
    if (span.size == RL_UUID_BYTES && !is_text) {
        memcpy(bytes, text, RL_UUID_BYTES);
        return 1;
    }
    if (has_hyphens ? text[8] != '-' || text[13] != '-' || text[18] != '-' || text[23] != '-'
                    : span.size != 2 * RL_UUID_BYTES)
        return 0;
    for (size_t i = 0; i < RL_UUID_BYTES; i++) {
        const uint8_t *pair = text + (has_hyphens ? PLACES[i] : 2 * i);
        const uint32_t value = digit_value(pair[0]) << 4 | digit_value(pair[1]);
        bytes[i] = (uint8_t)value;
        all |= value;
    }
    return all < 256;
}

size_t rl_uuids_convert(const rl_span *spans, const uint8_t *skipped, size_t count, int from_text,
                        int as_text, uint8_t *out) {
    static const char DIGITS[] = "0123456789abcdef";
    for (size_t i = 0; i < count; i++) {
        uint8_t bytes[RL_UUID_BYTES] = {0};
        if ((skipped == NULL || !skipped[i]) && !parse(spans[i], from_text, bytes)) return i;
        if (!as_text) {
            memcpy(out + i * RL_UUID_BYTES, bytes, RL_UUID_BYTES);
            continue;
        }
        uint8_t *text = out + i * RL_UUID_CHARACTERS;
        text[8] = text[13] = text[18] = text[23] = '-';
        for (size_t at = 0; at < RL_UUID_BYTES; at++) {
            text[PLACES[at]] = (uint8_t)DIGITS[bytes[at] >> 4];
            text[PLACES[at] + 1] = (uint8_t)DIGITS[bytes[at] & 15];
        }
    }
    return count;
}
