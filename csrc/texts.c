/* The entry points of texts.h, and its loop for plain C and for NEON. */
#include "texts.h"

#include "simd.h"

#define RL_TEXTS_LOOP rl_texts_plain
#include "texts_plain.h"
/* The loop comes after its steps. */
#include "texts_loop.h"

/* Fewer keys are hashed sooner one by one than the loop begins. */
enum { KEYS_MIN = 32 };

size_t rl_hash_texts(const rl_hasher *hasher, const rl_texts *texts, uint64_t *out,
                     rl_byte_table table) {
    if (hasher->kind != RL_HASH_XXH3 || texts->count < KEYS_MIN) return 0;
#if RL_X86_64
    if (rl_simd() >= RL_SIMD_AVX512) return rl_texts_avx512(hasher, texts, out, table);
    if (rl_simd() >= RL_SIMD_AVX2) return rl_texts_avx2(hasher, texts, out, table);
#endif
    return rl_texts_plain(hasher, texts, out, table);
}

void rl_hash_spans(const rl_hasher *hasher, const rl_span *spans, size_t count, uint64_t *out,
                   rl_byte_table table) {
    size_t done = 0;
    if (count >= KEYS_MIN) {
        const rl_texts texts = {.layout = RL_TEXTS_SPANS, .count = count,
                                .items = (const uint8_t *)spans, .width = sizeof *spans};
        done = rl_hash_texts(hasher, &texts, out, table);
    }
    rl_hash_in_order(hasher, spans + done, count - done, out + done);
    for (size_t i = done; table.bytes != NULL && i < count; i++)
        table.out[i] = table.bytes[out[i] >> table.shift];
}
