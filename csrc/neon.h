/* NEON, the vectors of 64-bit ARM, and four 64-bit numbers in it as their low and high halves.
 *
 * NEON has no product of 64 bits.  Products of halves give four of them in six instructions.
 * Microsoft's compiler has not been tried, so it gets the scalar code. */
#ifndef RL_NEON_H
#define RL_NEON_H

#include "base.h"

#if defined(__aarch64__) && defined(__ARM_NEON) && !RL_BIG_ENDIAN
#define RL_NEON 1
#include <arm_neon.h>

/* The only level of simd.h above RL_SIMD_SCALAR here.  Every such processor has it. */
enum { RL_SIMD_NEON = 1 };

typedef struct rl_neon_halves {
    uint32x4_t low, high;
} rl_neon_halves;

/* The halves of two numbers in `first`, and of two more in `last`. */
RL_INLINE rl_neon_halves rl_neon_halves_of(uint64x2_t first, uint64x2_t last) {
    const uint32x4_t a = vreinterpretq_u32_u64(first), b = vreinterpretq_u32_u64(last);
    const rl_neon_halves halves = {vuzp1q_u32(a, b), vuzp2q_u32(a, b)};
    return halves;
}

RL_INLINE rl_neon_halves rl_neon_load(const uint64_t *four) {
    return rl_neon_halves_of(vld1q_u64(four), vld1q_u64(four + 2));
}

/* x * factor + addend, modulo 2**64.  Both are constants wherever it is used. */
RL_INLINE rl_neon_halves rl_neon_product(rl_neon_halves x, uint64_t factor, uint64_t addend) {
    const uint32x4_t low = vdupq_n_u32((uint32_t)factor);
    const uint32x4_t high = vdupq_n_u32((uint32_t)(factor >> 32));
    uint64x2_t first = vmull_u32(vget_low_u32(x.low), vget_low_u32(low));
    uint64x2_t last = vmull_high_u32(x.low, low);
    if (addend != 0) {
        first = vaddq_u64(first, vdupq_n_u64(addend));
        last = vaddq_u64(last, vdupq_n_u64(addend));
    }
    rl_neon_halves product = rl_neon_halves_of(first, last);
    product.high = vmlaq_u32(vmlaq_u32(product.high, x.low, high), x.high, low);
    return product;
}

#else
#define RL_NEON 0
#endif

#endif
