#include "mapped.h"

#include <stdlib.h>

#include "crc.h"
#include "simd.h"

#if RL_X86_64
#include <immintrin.h>
#endif

/* --- the layout ----------------------------------------------------------------------------- */

#define MAGIC "RLMR"
#define SAVED_MAGIC "RLRG" /* of to_bytes() */
enum { VERSION = 1, ORDER_MARK = 0xFEFF, SWAPPED_MARK = 0xFFFE, BITS_MAX = 26 };
#define POINTS_MAX 0x80000000u

typedef struct header {
    char magic[4];
    uint16_t version, order_mark;
    uint32_t checksum; /* of all from node_count up to the starts */
    uint32_t node_count;
    uint64_t size;
    uint32_t point_count, name_bytes;
    uint16_t hash;
    uint8_t int_keys, start_bits, slice_bits, zeros[11];
    uint64_t seed, seed_hi;
} header;
_Static_assert(sizeof(header) == RL_MAPPED_ALIGNMENT, "the header has no gaps");
_Static_assert(RL_TOKENS_PAD == 8 && RL_OWNERS_PAD == 16 && RL_SLICE_WORDS == 8,
               "another layout of a ring needs a new version of the file");

enum { TOKENS, OWNERS, NAME_STARTS, NAMES, STARTS, SLICES, SECTIONS };

typedef struct layout {
    uint64_t at[SECTIONS + 1]; /* the last is the size of the file */
    uint64_t bytes[SECTIONS];
} layout;

/* The header's bits are at most BITS_MAX, so nothing overflows. */
static layout layout_of(const header *head) {
    layout made = {{sizeof *head}, {0}};
    made.bytes[TOKENS] = 8 * ((uint64_t)head->point_count + RL_TOKENS_PAD);
    made.bytes[OWNERS] = 4 * ((uint64_t)head->point_count + RL_OWNERS_PAD);
    made.bytes[NAME_STARTS] = 4 * ((uint64_t)head->node_count + 1);
    made.bytes[NAMES] = head->name_bytes;
    made.bytes[STARTS] = 4 * (((uint64_t)1 << head->start_bits) + 1);
    made.bytes[SLICES] = head->slice_bits ? (uint64_t)sizeof(rl_slice) << head->slice_bits : 0;
    for (int i = 0; i < SECTIONS; i++) {
        uint64_t end = made.at[i] + made.bytes[i] + RL_MAPPED_ALIGNMENT - 1;
        made.at[i + 1] = end - end % RL_MAPPED_ALIGNMENT;
    }
    return made;
}

static rl_ring ring_in(uint8_t *file, const header *head, const layout *where) {
    return (rl_ring){
        .count = head->point_count,
        .start_bits = head->start_bits,
        .slice_bits = head->slice_bits,
        .tokens = (uint64_t *)(void *)(file + where->at[TOKENS]),
        .owners = (uint32_t *)(void *)(file + where->at[OWNERS]),
        .starts = (uint32_t *)(void *)(file + where->at[STARTS]),
        .slices = head->slice_bits ? (rl_slice *)(void *)(file + where->at[SLICES]) : NULL,
    };
}

/* The index needs no checksum, because it is compared with the points. */
static uint32_t checksum_of(const uint8_t *file, const layout *where) {
    const size_t from = offsetof(header, node_count);
    return rl_crc32c(0, file + from, (size_t)where->at[STARTS] - from);
}

/* The words of slices in this version of the file. They are what ring.c reads. */
#define FLIP 0x80000000u
#define LAST_FRACTION 0x7FFF0000u
#define NO_OWNER 0x7FFFFFFFu
#define FOLLOWERS 3u

static rl_slice slice_of(const rl_ring *ring, size_t number) {
    const uint32_t wider = ring->start_bits - ring->slice_bits;
    const uint32_t first = ring->starts[number << wider];
    const uint32_t count = ring->starts[(number + 1) << wider] - first;
    rl_slice slice;
    for (uint32_t i = 0; i < RL_SLICE_WORDS; i++) {
        uint32_t own = (uint32_t)(ring->tokens[first + i] >> (48 - ring->slice_bits)) << 16 ^ FLIP;
        uint32_t after = i < count + FOLLOWERS ? LAST_FRACTION : NO_OWNER;
        slice.words[i] = (i < count ? own : after) | ring->owners[first + i];
    }
    if (count >= RL_SLICE_WORDS) slice.words[RL_SLICE_WORDS - 1] = NO_OWNER;
    return slice;
}

/* --- writing -------------------------------------------------------------------------------- */

/* The bits are chosen anew, so that the file does not depend on earlier changes of the ring. */
static header header_of(const rl_ring_view *view, uint32_t node_count, uint32_t name_bytes) {
    header head = {
        .version = VERSION,
        .order_mark = ORDER_MARK,
        .node_count = node_count,
        .point_count = (uint32_t)view->ring->count,
        .name_bytes = name_bytes,
        .hash = (uint16_t)view->hasher->kind,
        .start_bits = (uint8_t)rl_ring_start_bits(view->ring->count),
        .slice_bits = (uint8_t)rl_ring_slice_bits(view->ring->count, node_count),
        .seed = view->hasher->seed,
        .seed_hi = view->hasher->seed_hi,
    };
    memcpy(head.magic, MAGIC, sizeof head.magic);
    head.size = layout_of(&head).at[SECTIONS];
    return head;
}

uint64_t rl_mapped_size(const rl_ring_view *view, uint32_t node_count, uint32_t name_bytes) {
    return header_of(view, node_count, name_bytes).size;
}

void rl_mapped_write(void *out, const rl_ring_view *view, uint32_t int_keys, uint32_t node_count,
                     const uint32_t *name_starts, const char *names) {
    uint8_t *file = out;
    header *head = out;
    *head = header_of(view, node_count, name_starts[node_count]);
    head->int_keys = (uint8_t)int_keys;
    const layout where = layout_of(head);
    const rl_ring ring = ring_in(file, head, &where);

    memcpy(ring.tokens, view->ring->tokens, (size_t)where.bytes[TOKENS]);
    memcpy(ring.owners, view->ring->owners, (size_t)where.bytes[OWNERS]);
    if (!view->ids_are_positions) rl_map_u32(ring.owners, ring.count + RL_OWNERS_PAD, view->ranks);
    memcpy(file + where.at[NAME_STARTS], name_starts, (size_t)where.bytes[NAME_STARTS]);
    memcpy(file + where.at[NAMES], names, (size_t)where.bytes[NAMES]);
    head->checksum = checksum_of(file, &where);

    for (size_t i = 0; i < ring.count; i++)
        ring.starts[(ring.tokens[i] >> (64 - ring.start_bits)) + 1]++;
    for (size_t i = 0; i < (size_t)1 << ring.start_bits; i++) ring.starts[i + 1] += ring.starts[i];
    for (size_t i = 0; i < where.bytes[SLICES] / sizeof(rl_slice); i++)
        ring.slices[i] = slice_of(&ring, i);
}

/* --- checking ------------------------------------------------------------------------------- */

#define DAMAGED "the mapped ring file is damaged: "
#define TRUNCATED "the mapped ring file is truncated"
#define BAD_HEADER DAMAGED "a field of its header is invalid"
#define BAD_PADDING DAMAGED "its padding is wrong"
#define BAD_INDEX DAMAGED "its index does not match its points"

const char rl_mapped_newer[] =
    "the mapped ring file has a newer version or an unknown hash; upgrade ringleader, or save the "
    "file again with this release";
const char rl_mapped_no_memory[] = "there is not enough memory to open the mapped ring file";

static int is_zero(const uint8_t *bytes, size_t size) {
    while (size > 0 && bytes[size - 1] == 0) size--;
    return size == 0;
}

static int seed_fits(const header *head) {
    if (head->hash == RL_HASH_SIPHASH13) return 1;
    if (head->hash > RL_HASH_TWEMPROXY) return 1; /* rl_hasher_init() checks those of a digest */
    const uint64_t most = head->hash <= RL_HASH_XXH64       ? UINT64_MAX
                          : head->hash == RL_HASH_MURMUR3   ? UINT32_MAX
                          : head->hash == RL_HASH_TWEMPROXY ? UINT16_MAX
                                                            : 0;
    return head->seed <= most && head->seed_hi == 0;
}

static const char *check_header(const header *head, size_t size) {
    if (size >= 4 && memcmp(head, SAVED_MAGIC, 4) == 0)
        return "this file has the bytes of to_bytes(), which cannot be mapped; read it with "
               "load_locator(), or convert it with `ringleader ring save-mapped`";
    if (size < 4 || memcmp(head, MAGIC, 4) != 0)
        return "this is not a mapped ring file; save_mapped() and `ringleader ring save-mapped` "
               "write one";
    if (size < sizeof *head) return TRUNCATED;
    if (RL_BIG_ENDIAN || head->order_mark == SWAPPED_MARK)
        return "the mapped ring file has another byte order; file and CPU must be little-endian";
    if (head->order_mark != ORDER_MARK || head->version == 0) return BAD_HEADER;
    if (head->version > VERSION) return rl_mapped_newer;
    if (head->node_count == 0 || head->point_count == 0 || head->point_count > POINTS_MAX ||
        head->int_keys > RL_INT_KEYS_TEXT || !is_zero(head->zeros, sizeof head->zeros) ||
        head->start_bits == 0 || head->start_bits > BITS_MAX ||
        head->slice_bits > (head->node_count > RL_SLICE_IDS_MAX ? 0 : head->start_bits) ||
        head->size != layout_of(head).at[SECTIONS])
        return BAD_HEADER;
    if (size < head->size) return TRUNCATED;
    return size > head->size ? DAMAGED "bytes follow its end" : NULL;
}

static int is_padded(const uint8_t *file, const layout *where, const rl_ring *ring) {
    for (int i = 0; i < SECTIONS; i++) {
        uint64_t end = where->at[i] + where->bytes[i];
        if (!is_zero(file + end, (size_t)(where->at[i + 1] - end))) return 0;
    }
    for (size_t i = 0; i < RL_TOKENS_PAD; i++)
        if (ring->tokens[ring->count + i] != UINT64_MAX) return 0;
    for (size_t i = 0; i < RL_OWNERS_PAD; i++)
        if (ring->owners[ring->count + i] != ring->owners[i]) return 0;
    return 1;
}

/* RFC 3629: no overlong form, no surrogate, and nothing above U+10FFFF. */
static int is_utf8(const uint8_t *text, size_t size) {
    static const uint32_t least[] = {0, 0x80, 0x800, 0x10000};
    for (size_t at = 0; at < size;) {
        uint32_t code = text[at++];
        if (code < 0x80) continue;
        const size_t more = code >= 0xF0 ? 3 : code >= 0xE0 ? 2 : 1;
        if (code < 0xC0 || code > 0xF4 || more > size - at) return 0;
        code &= 0x3Fu >> more;
        for (size_t i = 0; i < more; i++, at++) {
            if ((text[at] & 0xC0) != 0x80) return 0;
            code = code << 6 | (text[at] & 0x3Fu);
        }
        if (code < least[more] || code > 0x10FFFF || (code & 0xFFFFF800u) == 0xD800) return 0;
    }
    return 1;
}

static int names_are_valid(const rl_mapped *mapped, uint32_t name_bytes) {
    const uint32_t *starts = mapped->name_starts;
    if (starts[0] != 0 || starts[mapped->node_count] != name_bytes) return 0;
    rl_span last = {(const uint8_t *)"", 0};
    for (size_t i = 0; i < mapped->node_count; i++) {
        if (starts[i + 1] <= starts[i] || starts[i + 1] > name_bytes) return 0;
        rl_span name = {(const uint8_t *)mapped->names + starts[i], starts[i + 1] - starts[i] - 1};
        if (name.data[name.size] != 0 || !is_utf8(name.data, name.size)) return 0;
        int order = memcmp(last.data, name.data, last.size < name.size ? last.size : name.size);
        if (order > 0 || (order == 0 && last.size >= name.size)) return 0;
        last = name;
    }
    return 1;
}

/* Whether points [lo, hi) are in order, have known owners, and lie where the starts say. */
static int points_match(const rl_ring *ring, size_t lo, size_t hi, uint32_t node_count,
                        uint8_t *RL_RESTRICT has_point) {
    const uint64_t *tokens = ring->tokens;
    const uint32_t *owners = ring->owners, *starts = ring->starts;
    const uint32_t shift = 64 - ring->start_bits;
    uint64_t last = lo ? tokens[lo - 1] : 0;
    for (size_t i = lo; i < hi; i++) {
        const uint64_t token = tokens[i];
        const uint32_t owner = owners[i], *bucket = starts + (token >> shift);
        if (RL_UNLIKELY(token <= last) && (token < last || (i > 0 && owner < owners[i - 1])))
            return 0;
        if (RL_UNLIKELY(owner >= node_count || i < bucket[0] || i >= bucket[1])) return 0;
        has_point[owner] = 1;
        last = token;
    }
    return 1;
}

#if RL_X86_64
/* slice_of() with all eight words at once. */
RL_TARGET_AVX2 static int slices_match_avx2(const rl_ring *ring, size_t lo, size_t hi) {
    const uint32_t wider = ring->start_bits - ring->slice_bits;
    const __m128i to_fraction = _mm_cvtsi32_si128((int)(48 - ring->slice_bits));
    const __m256i places = _mm256_setr_epi32(0, 1, 2, 3, 4, 5, 6, 7);
    const __m256i behind = _mm256_sub_epi32(places, _mm256_set1_epi32(FOLLOWERS));
    const __m256i last_word = _mm256_setr_epi32(0, 0, 0, 0, 0, 0, 0, -1);
    const __m256i flip = _mm256_set1_epi32(INT32_MIN), no_owner = _mm256_set1_epi32(NO_OWNER);
    const __m256i last_fraction = _mm256_set1_epi32(LAST_FRACTION);
    __m256i differ = _mm256_setzero_si256();
    for (size_t number = lo; number < hi; number++) {
        const uint32_t first = ring->starts[number << wider];
        const uint32_t points = ring->starts[(number + 1) << wider] - first;
        const __m256i count = _mm256_set1_epi32(points < RL_SLICE_WORDS ? (int)points : 8);
        const __m256i *tokens = (const __m256i *)(ring->tokens + first);
        __m256 low = _mm256_castsi256_ps(_mm256_srl_epi64(_mm256_loadu_si256(tokens), to_fraction));
        __m256 high =
            _mm256_castsi256_ps(_mm256_srl_epi64(_mm256_loadu_si256(tokens + 1), to_fraction));
        __m256i own = _mm256_castps_si256(_mm256_shuffle_ps(low, high, 0x88));
        own = _mm256_xor_si256(_mm256_slli_epi32(_mm256_permute4x64_epi64(own, 0xD8), 16), flip);
        own = _mm256_blendv_epi8(own, no_owner, last_word);
        const __m256i is_named = _mm256_cmpgt_epi32(count, behind);
        __m256i word = _mm256_blendv_epi8(no_owner, last_fraction, is_named);
        word = _mm256_blendv_epi8(word, own, _mm256_cmpgt_epi32(count, places));
        word = _mm256_or_si256(word, _mm256_loadu_si256((const __m256i *)(ring->owners + first)));
        word = _mm256_xor_si256(word, _mm256_load_si256((const __m256i *)(ring->slices + number)));
        differ = _mm256_or_si256(differ, word);
    }
    return _mm256_testz_si256(differ, differ);
}
#endif

static int slices_match(const rl_ring *ring, size_t lo, size_t hi) {
#if RL_X86_64
    if (rl_simd() >= RL_SIMD_AVX2) return slices_match_avx2(ring, lo, hi);
#endif
    for (size_t number = lo; number < hi; number++) {
        rl_slice slice = slice_of(ring, number);
        if (memcmp(&slice, ring->slices + number, sizeof slice) != 0) return 0;
    }
    return 1;
}

/* The circle is checked in parts, so that the points of a part come from memory only once. If the
 * starts ascend from 0 to the number of points, and each point lies between the starts of its own
 * bucket and of the next, then all starts are right. */
static int ring_matches(const rl_ring *ring, uint32_t node_count, uint8_t *has_point) {
    enum { PART_BITS = 8 };
    const uint32_t *starts = ring->starts;
    const uint32_t bits = ring->slice_bits ? ring->slice_bits : ring->start_bits;
    const uint32_t wider = ring->start_bits - bits;
    const size_t step = (size_t)1 << (bits < PART_BITS ? bits : PART_BITS);
    if (starts[0] != 0 || starts[(size_t)1 << ring->start_bits] != ring->count) return 0;
    for (size_t at = 0; at < (size_t)1 << bits; at += step) {
        const size_t lo = at << wider, hi = (at + step) << wider;
        uint32_t is_wrong = starts[hi] > ring->count;
        for (size_t i = lo; i < hi; i++) is_wrong |= starts[i] > starts[i + 1];
        if (is_wrong || !points_match(ring, starts[lo], starts[hi], node_count, has_point))
            return 0;
        if (ring->slice_bits && !slices_match(ring, at, at + step)) return 0;
    }
    return 1;
}

/* Why ring_matches() failed. */
static const char *fault_of(const rl_ring *ring, uint32_t node_count) {
    const uint64_t *tokens = ring->tokens;
    const uint32_t *owners = ring->owners;
    for (size_t i = 0; i < ring->count; i++)
        if (owners[i] >= node_count) return DAMAGED "a point belongs to no node";
    for (size_t i = 1; i < ring->count; i++)
        if (tokens[i] < tokens[i - 1] || (tokens[i] == tokens[i - 1] && owners[i] < owners[i - 1]))
            return DAMAGED "its points are not in order";
    return BAD_INDEX;
}

const char *rl_mapped_parse(rl_mapped *mapped, const void *data, size_t size) {
    const header *head = data;
    const char *problem = check_header(head, size);
    if (problem != NULL) return problem;
    uint8_t *file = (uint8_t *)(uintptr_t)data; /* rl_ring has no const, but nothing writes */
    const layout where = layout_of(head);
    if (checksum_of(file, &where) != head->checksum) return DAMAGED "its checksum is wrong";
    if (rl_hasher_init(&mapped->hasher, head->hash, head->seed, head->seed_hi) != 0)
        return rl_mapped_newer;
    if (!seed_fits(head)) return BAD_HEADER;

    mapped->ring = ring_in(file, head, &where);
    mapped->view = (rl_ring_view){&mapped->ring, &mapped->hasher, head->node_count, NULL, 1};
    mapped->node_count = head->node_count;
    mapped->int_keys = head->int_keys;
    mapped->name_starts = (const uint32_t *)(void *)(file + where.at[NAME_STARTS]);
    mapped->names = (const char *)file + where.at[NAMES];
    if (!is_padded(file, &where, &mapped->ring)) return BAD_PADDING;
    if (!names_are_valid(mapped, head->name_bytes))
        return DAMAGED "its names are not UTF-8 texts in ascending order";

    uint8_t *has_point = calloc(mapped->node_count, 1); /* less than the file's name_starts */
    if (has_point == NULL) return rl_mapped_no_memory;
    const int matches = ring_matches(&mapped->ring, mapped->node_count, has_point);
    mapped->live_count = 0;
    for (size_t i = 0; i < mapped->node_count; i++) mapped->live_count += has_point[i];
    free(has_point);
    return matches ? NULL : fault_of(&mapped->ring, mapped->node_count);
}
