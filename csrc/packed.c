#include "packed.h"

static int take_length(rl_packed *packed, size_t width, uint64_t *length) {
    if ((size_t)(packed->end - packed->at) < 1 + width) return 0;
    *length = 0;
    for (size_t i = 1; i <= width; i++) *length = *length << 8 | packed->at[i];
    packed->at += 1 + width;
    return 1;
}

/* The head of an array or a map: `few` is its mark up to 15 items, `many` that of a 16-bit count. */
static int take_head(rl_packed *packed, uint8_t few, uint8_t many, uint32_t *count) {
    if (packed->at == packed->end) return 0;
    uint8_t mark = *packed->at;
    uint64_t length;
    if ((mark & 0xF0) == few) {
        *count = mark & 0x0F;
        packed->at++;
        return 1;
    }
    if (mark != many && mark != many + 1) return 0;
    if (!take_length(packed, mark == many ? 2 : 4, &length)) return 0;
    *count = (uint32_t)length;
    return 1;
}

int rl_packed_array(rl_packed *packed, uint32_t *count) {
    return take_head(packed, 0x90, 0xDC, count);
}

int rl_packed_map(rl_packed *packed, uint32_t *count) {
    return take_head(packed, 0x80, 0xDE, count);
}

int rl_packed_bytes(rl_packed *packed, const uint8_t **data, uint32_t *size) {
    uint64_t length;
    if (packed->at == packed->end || *packed->at < 0xC4 || *packed->at > 0xC6) return 0;
    rl_packed after = *packed;
    if (!take_length(&after, (size_t)1 << (*packed->at - 0xC4), &length)) return 0;
    if ((uint64_t)(after.end - after.at) < length) return 0;
    *data = after.at;
    *size = (uint32_t)length;
    packed->at = after.at + length;
    return 1;
}

int rl_packed_number(rl_packed *packed, uint64_t *number) {
    if (packed->at == packed->end) return 0;
    uint8_t mark = *packed->at;
    if (mark < 0x80) {
        *number = mark;
        packed->at++;
        return 1;
    }
    if (mark < 0xCC || mark > 0xCF) return 0;
    return take_length(packed, (size_t)1 << (mark - 0xCC), number);
}

int rl_packed_float(rl_packed *packed, double *number) {
    uint64_t bits;
    if (packed->at == packed->end || *packed->at != 0xCB || !take_length(packed, 8, &bits)) return 0;
    memcpy(number, &bits, sizeof bits);
    return bits << 1 <= 0xFFEull << 52;
}

int rl_packed_fields(rl_packed *packed) {
    const uint8_t *data;
    uint32_t count, size;
    if (!rl_packed_array(packed, &count) || count == 0 || count % 2 != 0) return 0;
    while (count > 0 && rl_packed_bytes(packed, &data, &size)) count--;
    return count == 0;
}

static size_t put_length(uint8_t *out, uint8_t mark, size_t width, uint64_t length) {
    out[0] = mark;
    for (size_t i = 0; i < width; i++) out[1 + i] = (uint8_t)(length >> 8 * (width - 1 - i));
    return 1 + width;
}

size_t rl_pack_bytes_head(uint8_t *out, uint32_t size) {
    if (size <= UINT8_MAX) return put_length(out, 0xC4, 1, size);
    if (size <= UINT16_MAX) return put_length(out, 0xC5, 2, size);
    return put_length(out, 0xC6, 4, size);
}

size_t rl_pack_map_head(uint8_t *out, uint32_t count) {
    if (count <= 15) return put_length(out, (uint8_t)(0x80 | count), 0, 0);
    if (count <= UINT16_MAX) return put_length(out, 0xDE, 2, count);
    return put_length(out, 0xDF, 4, count);
}

size_t rl_pack_array_head(uint8_t *out, uint32_t count) {
    if (count <= 15) return put_length(out, (uint8_t)(0x90 | count), 0, 0);
    if (count <= UINT16_MAX) return put_length(out, 0xDC, 2, count);
    return put_length(out, 0xDD, 4, count);
}

size_t rl_pack_float(uint8_t *out, double number) {
    uint64_t bits;
    memcpy(&bits, &number, sizeof bits);
    return put_length(out, 0xCB, 8, bits);
}

size_t rl_pack_number(uint8_t *out, uint64_t number) {
    if (number < 0x80) return put_length(out, (uint8_t)number, 0, 0);
    if (number <= UINT8_MAX) return put_length(out, 0xCC, 1, number);
    if (number <= UINT16_MAX) return put_length(out, 0xCD, 2, number);
    if (number <= UINT32_MAX) return put_length(out, 0xCE, 4, number);
    return put_length(out, 0xCF, 8, number);
}

int rl_packed_sets(rl_packed packed, uint64_t *number, uint32_t *count, const uint8_t **commands) {
    uint32_t parts;
    const uint8_t *data;
    uint32_t size;
    if (!rl_packed_array(&packed, &parts) || parts != 2) return 0;
    if (!rl_packed_number(&packed, number) || !rl_packed_array(&packed, count)) return 0;
    *commands = packed.at;
    for (uint32_t i = 0; i < *count; i++) {
        if (!rl_packed_array(&packed, &parts) || parts != 3) return 0;
        if (!rl_packed_bytes(&packed, &data, &size) || size != 3) return 0;
        if (memcmp(data, "SET", 3) != 0 && memcmp(data, "set", 3) != 0) return 0;
        for (int argument = 0; argument < 2; argument++) {
            if (!rl_packed_bytes(&packed, &data, &size) || size > INT32_MAX) return 0;
        }
    }
    return packed.at == packed.end;
}
