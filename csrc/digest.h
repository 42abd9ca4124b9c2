/* The hashes of custom rings: a digest that is read as a number, and that number's place on the
 * circle of 2**64 (docs/formats/placement.md).  Only hash.c and pyx/digests.pyx include this. */
#ifndef RL_DIGEST_H
#define RL_DIGEST_H

#include "crc.h"
#include "md5.h"
#include "murmur3.h"
#include "xxh3.h"
#include "xxh32.h"
#include "xxh64.h"

/* The kind of such a hasher is RL_DIGEST, some of these flags, 16 times the number of bytes that
 * are read, and an algorithm.  Mapped ring files contain it: never reuse or renumber. */
enum {
    RL_DIGEST = 0x8000,
    RL_DIGEST_LITTLE = 0x200,
    RL_DIGEST_SIGNED = 0x400,
    RL_DIGEST_INVERTED = 0x800,
    RL_DIGEST_MODULUS = 0x1000 /* seed_hi is a modulus, and not the number of low bits that count */
};
enum {
    RL_DIGEST_GIVEN = 0, /* the key's first 8 bytes: the caller has hashed it */
    RL_DIGEST_MD5 = 1,
    RL_DIGEST_CRC32 = 2,
    RL_DIGEST_MURMUR3_32 = 3,
    RL_DIGEST_MURMUR3_128 = 4,
    RL_DIGEST_XXH32 = 5,
    RL_DIGEST_XXH64 = 6,
    RL_DIGEST_XXH3 = 7
};
#define RL_DIGEST_BYTES 16

/* How the first `size` bytes of a digest become a place.  `flags` and `limit` are as a hasher's
 * kind and seed_hi. */
typedef struct rl_digest_form {
    uint32_t flags;
    size_t size;
    uint64_t limit;
} rl_digest_form;

RL_INLINE int rl_digest_form_fits(rl_digest_form form, size_t digest_size) {
    if (form.size == 0 || form.size > digest_size || form.limit == 0) return 0;
    return (form.flags & RL_DIGEST_MODULUS) || form.limit <= 8 * form.size;
}

/* (high * 2**64 + low) / divisor, for high < divisor. */
RL_INLINE uint64_t rl_digest_divide(uint64_t high, uint64_t low, uint64_t divisor, uint64_t *rest) {
#ifdef __SIZEOF_INT128__
    const uint64_t quotient = (uint64_t)(((__uint128_t)high << 64 | low) / divisor);
    *rest = low - quotient * divisor;
    return quotient;
#else
    for (int step = 0; step < 64; step++) {
        const uint64_t carry = high >> 63;
        high = high << 1 | low >> 63;
        low <<= 1;
        if (carry || high >= divisor) high -= divisor, low |= 1;
    }
    *rest = high;
    return low;
#endif
}

/* `count` <= 8 bytes of the number, from its byte `at` on.  Byte 0 is the least significant. */
RL_INLINE uint64_t rl_digest_word(rl_digest_form form, const uint8_t *digest, size_t at,
                                  size_t count) {
    const int is_little = form.flags & RL_DIGEST_LITTLE;
    const uint8_t *first = digest + (is_little ? at : form.size - at - count);
    if (count == 8) return is_little ? rl_load64(first) : rl_swap64(rl_load64(first));
    if (count == 4) return is_little ? rl_load32(first) : rl_swap32(rl_load32(first));
    uint64_t word = 0;
    for (size_t i = 0; i < count; i++) word = word << 8 | first[is_little ? count - 1 - i : i];
    return word;
}

/* floor((number mod modulus) * 2**64 / modulus).  The remainder of a negative number is Python's. */
RL_INLINE uint64_t rl_digest_remainder(rl_digest_form form, const uint8_t *digest) {
    const size_t top_count = (form.size - 1) % 8 + 1;
    size_t at = form.size - top_count;
    uint64_t top = rl_digest_word(form, digest, at, top_count), rest = 0;
    if ((form.flags & RL_DIGEST_SIGNED) && top >> (8 * top_count - 1)) {
        top |= UINT64_MAX << (8 * top_count - 1);
        rest = form.limit - 1; /* the ones above the top word are worth -1 */
    }
    rl_digest_divide(rest, top, form.limit, &rest);
    for (; at > 0; at -= 8)
        rl_digest_divide(rest, rl_digest_word(form, digest, at - 8, 8), form.limit, &rest);
    return rl_digest_divide(rest, 0, form.limit, &rest);
}

/* The low `limit` bits of the number at the top of 64 bits, or as many of them as fit. */
RL_INLINE uint64_t rl_digest_top(rl_digest_form form, const uint8_t *digest) {
    const size_t bits = (size_t)form.limit, bytes = (bits + 7) / 8, spare = 8 * bytes - bits;
    uint64_t top;
    if (bytes <= 8) {
        top = rl_digest_word(form, digest, 0, bytes) << (64 - bits);
    } else {
        top = rl_digest_word(form, digest, bytes - 8, 8) << spare |
              rl_digest_word(form, digest, bytes - 9, 1) >> (8 - spare);
    }
    return form.flags & RL_DIGEST_SIGNED ? top ^ (uint64_t)1 << 63 : top;
}

RL_INLINE uint64_t rl_digest_place(rl_digest_form form, const uint8_t *digest) {
    const uint64_t place = form.flags & RL_DIGEST_MODULUS ? rl_digest_remainder(form, digest)
                                                          : rl_digest_top(form, digest);
    return form.flags & RL_DIGEST_INVERTED ? ~place : place;
}

/* --- the digests that need no interpreter ------------------------------------------------- */

RL_INLINE rl_digest_form rl_digest_form_of(uint32_t kind, uint64_t seed_hi) {
    return (rl_digest_form){kind, kind >> 4 & 31, seed_hi};
}

RL_INLINE int rl_digest_is_valid(uint32_t kind, uint64_t seed, uint64_t seed_hi) {
    static const uint8_t sizes[16] = {8, 16, 4, 4, 16, 4, 8, 8};
    const uint32_t algorithm = kind & 15;
    const uint64_t seed_max = algorithm <= RL_DIGEST_MD5    ? 0
                              : algorithm < RL_DIGEST_XXH64 ? UINT32_MAX
                                                            : UINT64_MAX;
    return kind >> 13 == RL_DIGEST >> 13 && seed <= seed_max &&
           rl_digest_form_fits(rl_digest_form_of(kind, seed_hi), sizes[algorithm]);
}

/* A hash that is one number is written with its most significant byte first.  Zeros fill a digest
 * up to 8 bytes. */
RL_INLINE void rl_digest_of(uint32_t algorithm, const rl_hasher *hasher, const uint8_t *key,
                            size_t size, uint8_t digest[RL_DIGEST_BYTES]) {
    const uint32_t seed = (uint32_t)hasher->seed;
    switch (algorithm) {
    case RL_DIGEST_MD5:
        rl_md5(key, size, digest);
        return;
    case RL_DIGEST_CRC32:
        rl_store64(digest, rl_swap32(rl_crc32(seed, key, size)));
        return;
    case RL_DIGEST_MURMUR3_32:
        rl_store64(digest, rl_swap32(rl_murmur3_x86_32(key, size, seed)));
        return;
    case RL_DIGEST_MURMUR3_128: {
        const rl_murmur3_128 halves = rl_murmur3_x64_128(key, size, seed);
        rl_store64(digest, halves.h1);
        rl_store64(digest + 8, halves.h2);
        return;
    }
    case RL_DIGEST_XXH32:
        rl_store64(digest, rl_swap32(rl_xxh32(key, size, seed)));
        return;
    case RL_DIGEST_XXH64:
        rl_store64(digest, rl_swap64(rl_xxh64(key, size, hasher->seed)));
        return;
    case RL_DIGEST_XXH3:
        rl_store64(digest, rl_swap64(rl_xxh3_once(key, size, hasher->seed)));
        return;
    default:
        rl_store64(digest, size < 8 ? 0 : rl_load64(key));
    }
}

/* The usual form, whose place is the first bytes of the digest as they stand. */
RL_INLINE int rl_digest_is_prefix(rl_digest_form form) {
    return !(form.flags & (RL_DIGEST_LITTLE | RL_DIGEST_MODULUS)) && form.limit == 8 * form.size;
}

/* rl_digest_place() for that form, from a digest that has 8 bytes or more. */
RL_INLINE uint64_t rl_digest_prefix(rl_digest_form form, const uint8_t *digest) {
    const uint64_t read = form.size < 8 ? UINT64_MAX << (64 - 8 * form.size) : UINT64_MAX;
    const uint64_t sign = form.flags & RL_DIGEST_SIGNED ? (uint64_t)1 << 63 : 0;
    const uint64_t flip = form.flags & RL_DIGEST_INVERTED ? ~sign : sign;
    return (rl_swap64(rl_load64(digest)) & read) ^ flip;
}

RL_INLINE void rl_digests_of(uint32_t algorithm, const rl_hasher *hasher, const rl_span *spans,
                             size_t count, uint8_t *digests) {
    for (size_t i = 0; i < count; i++)
        rl_digest_of(algorithm, hasher, spans[i].data, spans[i].size, digests + RL_DIGEST_BYTES * i);
}

static RL_NOINLINE uint64_t rl_digest_bytes(const rl_hasher *hasher, const uint8_t *key,
                                            size_t size) {
    uint8_t digest[RL_DIGEST_BYTES];
    const rl_digest_form form = rl_digest_form_of(hasher->kind, hasher->seed_hi);
    rl_digest_of(hasher->kind & 15, hasher, key, size, digest);
    return rl_digest_is_prefix(form) ? rl_digest_prefix(form, digest) : rl_digest_place(form, digest);
}

static RL_NOINLINE void rl_digest_spans(const rl_hasher *hasher, const rl_span *spans, size_t count,
                                        uint64_t *out) {
    enum { STEP = 256 };
    const rl_digest_form form = rl_digest_form_of(hasher->kind, hasher->seed_hi);
    uint8_t digests[STEP * RL_DIGEST_BYTES];
    for (size_t at = 0; at < count; at += STEP) {
        const size_t size = count - at < STEP ? count - at : STEP;
        if ((hasher->kind & 15) == RL_DIGEST_MD5) {
            rl_md5_spans(spans + at, size, digests);
        } else if ((hasher->kind & 15) == RL_DIGEST_CRC32) {
            rl_digests_of(RL_DIGEST_CRC32, hasher, spans + at, size, digests);
        } else {
            rl_digests_of(hasher->kind & 15, hasher, spans + at, size, digests);
        }
        if (rl_digest_is_prefix(form)) {
            for (size_t i = 0; i < size; i++)
                out[at + i] = rl_digest_prefix(form, digests + RL_DIGEST_BYTES * i);
        } else {
            for (size_t i = 0; i < size; i++)
                out[at + i] = rl_digest_place(form, digests + RL_DIGEST_BYTES * i);
        }
    }
}

#endif
