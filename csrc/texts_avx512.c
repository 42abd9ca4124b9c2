/* The loop of texts.h for AVX-512. */
#include "texts.h"

#if RL_X86_64
#define RL_LANES 8
#define RL_TEXTS_LOOP rl_texts_avx512
#include "texts_vectors.h"
/* The loop comes after its steps. */
#include "texts_loop.h"
#endif
