/* XXH3-64 of many text keys: the body of rl_hash_texts().  A C file includes it once for each level
 * of instructions, after the steps of that level, and names the function in RL_TEXTS_LOOP.
 *
 * XXH3 has a straight line for each class of sizes.  On mixed sizes, the choice between the lines
 * mispredicts, and costs more than the lines do.  So the loop takes a part of up to 256 keys, and:
 *
 * 1. finds the addresses at which each key starts and ends.  Only this depends on the container.
 * 2. hashes all keys in order, if they are of one class, as ids mostly are.
 * 3. otherwise deals the keys into a list for each class, without a branch, and hashes each list.
 *
 * Keys of up to 16 bytes need no sorting where 16 bytes may be loaded for each: see short_keys().
 *
 * The steps of a level (texts_plain.h, texts_vectors.h) define these:
 *
 * STEP, RL_TARGET
 *     The number of keys that are hashed together, and the mark of functions with the instructions.
 * find_bounds(texts, at, part)
 *     Fill the starts and ends of the keys from `at` on.  Returns 0 if the caller must read them.
 * measure(part), store_sizes(part)
 *     Set the least and the most size, and fill the sizes.
 * members(sizes, least, most)
 *     A bit for each of MEMBERS_STEP sizes that is from `least` to `most`, counted modulo 256.
 * begin_step(most, hasher, part, places, step), end_step(most, begun_step, places, step, out)
 *     Hash STEP keys as members of the class `most`.  For places, see place_of().
 * hash_short(texts, at, progress), hash_short_part(texts, part, progress)
 *     Hash the short cells or views from `at` on, or the first short keys of a part that is not
 *     checked yet.  Both return the number of keys that they have hashed, which may be 0. */

/* PLACES[m] has the places of the bits that are set in m, one in each byte.  They ascend from the
 * lowest byte on, because the hardware fetches long keys ahead only if they are read in order. */
#define PLACES_0(higher) (higher), (higher) << 8
#define PLACES_1(higher) PLACES_0(higher), PLACES_0((higher) << 8 | 1)
#define PLACES_2(higher) PLACES_1(higher), PLACES_1((higher) << 8 | 2)
#define PLACES_3(higher) PLACES_2(higher), PLACES_2((higher) << 8 | 3)
#define PLACES_4(higher) PLACES_3(higher), PLACES_3((higher) << 8 | 4)
#define PLACES_5(higher) PLACES_4(higher), PLACES_4((higher) << 8 | 5)
#define PLACES_6(higher) PLACES_5(higher), PLACES_5((higher) << 8 | 6)
#define PLACES_7(higher) PLACES_6(higher), PLACES_6((higher) << 8 | 7)
static const uint64_t PLACES[256] = {PLACES_7(0ull)};

/* COUNTS[m] is the number of those bits. */
#define COUNTS_2(n) n, n + 1, n + 1, n + 2
#define COUNTS_4(n) COUNTS_2(n), COUNTS_2(n + 1), COUNTS_2(n + 1), COUNTS_2(n + 2)
#define COUNTS_6(n) COUNTS_4(n), COUNTS_4(n + 1), COUNTS_4(n + 1), COUNTS_4(n + 2)
static const uint8_t COUNTS[256] = {COUNTS_6(0), COUNTS_6(1), COUNTS_6(1), COUNTS_6(2)};

/* List the places of the keys that have `least` to `most` bytes, and return their number.  The last
 * place is repeated behind them, so that the last step is full. */
RL_TARGET static size_t deal(const part *keys, int least, int most, uint8_t places[PART + 8]) {
    uint8_t *end = places;
    for (size_t i = 0, count = keys->count; i < count; i += MEMBERS_STEP) {
        uint32_t bits = members(keys->sizes + i, least, most);
        if (count - i < MEMBERS_STEP) bits &= (1u << (count - i)) - 1;
        uint64_t firsts = i * 0x0101010101010101u;
        RL_UNROLL(4)
        for (int k = 0; k < MEMBERS_STEP; k += 8, bits >>= 8, firsts += 0x0808080808080808u) {
            rl_store64(end, firsts + PLACES[bits & 0xFF]);
            end += COUNTS[bits & 0xFF];
        }
    }
    if (end > places) memset(end, end[-1], 8);
    return (size_t)(end - places);
}

/* Hash `count` keys as members of the class `most`: those at `places`, or the first ones if that is
 * NULL.  Meanwhile, read the table for earlier parts, and fetch the next part. */
RL_TARGET RL_INLINE void hash_steps(const int most, const part *keys, const uint8_t *places,
                                    size_t count, progress *shared) {
    if (count == 0) return;
    progress to = *shared; /* no store can change a local */
    /* Each step ends the one before it.  The first ends a dummy, which the second overwrites. */
    begun_step begun = {0};
    size_t before = 0;
    for (size_t i = 0; i < count; before = i, i += STEP) {
        for (size_t at = 0; at < to.fetch_bytes; at += 64)
            rl_prefetch(bytes_at(to.unfetched + at, 0));
        to.unfetched += to.fetch_bytes;
        end_step(most, begun, places, before, to.hashes);
        begun = begin_step(most, to.hasher, keys, places, i);
        read_table_behind(&to, to.hashes, STEP, 1);
    }
    end_step(most, begun, places, before, to.hashes);
    *shared = to;
}

/* Each class has functions of its own, so that their loops keep their values in registers. */
#define DEFINE_CLASS(least, most)                                                          \
    RL_TARGET static RL_NOINLINE void all_to_##most(const part *keys, progress *to) {      \
        hash_steps(most, keys, NULL, keys->count, to);                                     \
    }                                                                                      \
    RL_TARGET static RL_NOINLINE void members_to_##most(const part *keys, progress *to) {  \
        uint8_t places[PART + 8];                                                          \
        hash_steps(most, keys, places, deal(keys, least, most, places), to);               \
    }
EACH_CLASS(DEFINE_CLASS)

typedef struct size_class {
    size_t least, most;
    void (*hash_all)(const part *keys, progress *to);
    void (*hash_members)(const part *keys, progress *to);
} size_class;

#define LIST_CLASS(least, most) {least, most, all_to_##most, members_to_##most},
static const size_class CLASSES[] = {EACH_CLASS(LIST_CLASS)};
enum { CLASS_COUNT = sizeof CLASSES / sizeof *CLASSES, CLASSED_BYTES_MIN = 4 };

/* Hash the keys that are too short or too long for a class. */
RL_TARGET static RL_NOINLINE void hash_singly(const part *keys, const progress *to) {
    uint8_t places[PART + 8];
    rl_span spans[PART];
    uint64_t hashes[PART];
    const size_t count = deal(keys, RL_XXH3_SHORT_BYTES_MAX + 1, CLASSED_BYTES_MIN - 1, places);
    if (count == 0) return;
    for (size_t i = 0; i < count; i++) {
        const uintptr_t start = keys->starts[places[i]];
        spans[i] = (rl_span){bytes_at(start, 0), keys->ends[places[i]] - start};
    }
    rl_hash_in_order(to->hasher, spans, count, hashes);
    for (size_t i = 0; i < count; i++) to->hashes[places[i]] = hashes[i];
}

/* Whether to hash all keys in order as members of a class, and then the few others again.  A class
 * up to 128 bytes reads half its greatest size from each end of a key, whatever that key's size. */
RL_TARGET static int prevails(const part *keys, const size_class *class_) {
    const size_t reach = class_->most / 2;
    if (class_->most > 128 || reach > keys->after_starts || reach > keys->before_ends) return 0;
    size_t count = 0;
    for (size_t i = 0; i < keys->count; i += MEMBERS_STEP) {
        const uint32_t bits = members(keys->sizes + i, (int)class_->least, (int)class_->most);
        RL_UNROLL(4)
        for (int k = 0; k < MEMBERS_STEP; k += 8) count += COUNTS[bits >> k & 0xFF];
    }
    return count >= keys->count - keys->count / 6;
}

/* Returns 0 for a few keys of several classes, which are hashed sooner one by one than dealt. */
RL_TARGET static int hash_part(part *keys, progress *to) {
    enum { DEALT_KEYS_MIN = 64 };
    const size_t first_size = keys->ends[0] - keys->starts[0];
    const size_class *const end = CLASSES + CLASS_COUNT, *first = CLASSES;
    while (first < end - 1 && first->most < first_size) first++;
    if (first->least <= keys->least_size && keys->most_size <= first->most) {
        first->hash_all(keys, to);
        return 1;
    }
    if (keys->count < DEALT_KEYS_MIN) return 0;
    store_sizes(keys);
    memset(keys->sizes + keys->count, 0, MEMBERS_STEP);
    const size_class *done = prevails(keys, first) ? first : NULL;
    if (done != NULL) done->hash_all(keys, to);
    for (const size_class *each = CLASSES; each < end && each->least <= keys->most_size; each++)
        if (each != done && keys->least_size <= each->most) each->hash_members(keys, to);
    if (keys->least_size < CLASSED_BYTES_MIN || keys->most_size > RL_XXH3_SHORT_BYTES_MAX)
        hash_singly(keys, to);
    return 1;
}

/* Check the keys of offsets or cells against the memory that may be read.  Their sizes have 32
 * bits, so their addresses ascend.  Returns 0 if a key lies outside. */
RL_INLINE int lie_within(const rl_texts *texts, part *keys) {
    const uintptr_t data = (uintptr_t)texts->data;
    const uint64_t start = keys->starts[0] - data,
                   extent = keys->ends[keys->count - 1] - keys->starts[0];
    if (keys->most_size > UINT32_MAX) return 0;
    if (start < texts->first || start > texts->last || extent > texts->last - start) return 0;
    keys->after_starts = (size_t)(data + texts->last - keys->starts[keys->count - 1]);
    keys->before_ends = (size_t)(keys->ends[0] - data - texts->first);
    return 1;
}

/* Plan to fetch the next part, if this one lies in order.  Whoever makes spans has fetched them. */
RL_INLINE void plan_fetches(const rl_texts *texts, const part *keys, progress *to) {
    enum { DISTANCE_MIN = 2048 };
    to->fetch_bytes = 0;
    if (texts->layout == RL_TEXTS_SPANS) return;
    /* A short view has its key in itself, and so lies elsewhere than the long ones. */
    size_t first = 0, last = keys->count - 1;
    if (texts->layout == RL_TEXTS_VIEWS) {
        while (first < last && keys->ends[first] - keys->starts[first] <= RL_VIEW_INLINE_BYTES)
            first++;
        while (first < last && keys->ends[last] - keys->starts[last] <= RL_VIEW_INLINE_BYTES)
            last--;
    }
    const size_t extent = keys->ends[last] - keys->starts[first];
    if (extent <= keys->count * RL_XXH3_SHORT_BYTES_MAX) {
        to->unfetched = keys->starts[first] + (extent < DISTANCE_MIN ? DISTANCE_MIN : extent);
        to->fetch_bytes = extent * STEP / keys->count;
    } else if (texts->layout == RL_TEXTS_VIEWS) { /* they may lie about in memory */
        for (size_t i = first; i <= last; i++) rl_prefetch(bytes_at(keys->starts[i], 0));
    }
}

RL_TARGET size_t RL_TEXTS_LOOP(const rl_hasher *hasher, const rl_texts *texts, uint64_t *out,
                               rl_byte_table table) {
    const size_t count = texts->count - texts->count % PART_STEP;
    const int is_in_order = texts->layout != RL_TEXTS_SPANS && texts->layout != RL_TEXTS_VIEWS;
    progress to = {hasher, out, table.bytes == NULL ? out + count : out, table, 0, 0};
    part keys;
    for (;; to.hashes += keys.count) {
        to.hashes += hash_short(texts, (size_t)(to.hashes - out), &to);
        const size_t at = (size_t)(to.hashes - out);
        keys.count = count - at < PART ? count - at : PART;
        if (keys.count == 0 || !find_bounds(texts, at, &keys)) break;
        const size_t short_count = hash_short_part(texts, &keys, &to);
        if (short_count > 0) {
            keys.count = short_count;
            continue;
        }
        measure(&keys);
        keys.after_starts = keys.before_ends = 0;
        if (is_in_order && !lie_within(texts, &keys)) break;
        plan_fetches(texts, &keys, &to);
        if (!hash_part(&keys, &to)) break;
    }
    while (to.unread < to.hashes) read_table(&to, STEP);
    return (size_t)(to.hashes - out);
}
