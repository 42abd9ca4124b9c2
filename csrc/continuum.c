#include "continuum.h"

RL_INLINE uint64_t big_endian(const uint8_t *b) {
    return (uint64_t)b[0] << 56 | (uint64_t)b[1] << 48 | (uint64_t)b[2] << 40 |
           (uint64_t)b[3] << 32 | (uint64_t)b[4] << 24 | (uint64_t)b[5] << 16 |
           (uint64_t)b[6] << 8 | (uint64_t)b[7];
}

RL_INLINE int is_below(const rl_point *a, const rl_point *b) {
    return a->high != b->high ? a->high < b->high : a->low < b->low;
}

RL_INLINE size_t bucket_of(const rl_point *point, unsigned bits) {
    return (size_t)(point->high >> (64 - bits));
}

rl_point rl_point_read(const uint8_t *bytes, size_t size, uint32_t owner) {
    if (size == RL_MD5_BYTES) return (rl_point){big_endian(bytes), big_endian(bytes + 8), owner};
    const uint8_t padded[8] = {bytes[0], bytes[1], bytes[2], bytes[3]};
    return (rl_point){big_endian(padded), 0, owner};
}

/* Writes "-<number>", and returns its size. */
static size_t write_suffix(uint8_t *out, uint32_t number) {
    size_t digits = 1;
    for (uint32_t rest = number; rest >= 10; rest /= 10) digits++;
    out[0] = '-';
    for (size_t at = digits; at > 0; at--, number /= 10) out[at] = (uint8_t)('0' + number % 10);
    return digits + 1;
}

void rl_numbered_points(rl_span label, uint32_t digests, unsigned words, uint8_t *scratch,
                        uint8_t *out) {
    const size_t stride = label.size + RL_LABEL_SUFFIX_BYTES;
    for (size_t i = 0; i < RL_LABEL_BATCH; i++) memcpy(scratch + i * stride, label.data, label.size);
    for (uint32_t done = 0, batch; done < digests; done += batch) {
        rl_span texts[RL_LABEL_BATCH];
        uint8_t hashed[RL_LABEL_BATCH * RL_MD5_BYTES];
        batch = digests - done < RL_LABEL_BATCH ? digests - done : RL_LABEL_BATCH;
        for (uint32_t i = 0; i < batch; i++) {
            uint8_t *text = scratch + i * stride;
            texts[i] = (rl_span){text, label.size + write_suffix(text + label.size, done + i)};
        }
        rl_md5_spans(texts, batch, hashed);
        if (words == 0) {
            memcpy(out, hashed, batch * RL_MD5_BYTES);
            out += batch * RL_MD5_BYTES;
            continue;
        }
        /* `at ^ 3` reverses the bytes of each word. */
        for (size_t i = 0; i < batch; i++) {
            for (size_t at = 0; at < 4 * words; at++) *out++ = hashed[i * RL_MD5_BYTES + (at ^ 3)];
        }
    }
}

/* Sets `starts` for the points that are not dropped, and returns their number. */
static size_t count_starts(rl_continuum *ring, const rl_point *points, size_t count) {
    const unsigned bits = ring->bits;
    const size_t buckets = (size_t)1 << bits;
    uint32_t *starts = ring->starts, total = 0;
    memset(starts, 0, (buckets + 1) * sizeof *starts);
    for (size_t i = 0; i < count; i++) {
        starts[bucket_of(points + i, bits) + 1] += points[i].owner != RL_POINT_DROPPED;
    }
    for (size_t i = 1; i <= buckets; i++) starts[i] = total += starts[i];
    return total;
}

void rl_continuum_build(rl_continuum *ring, const rl_point *points, size_t count) {
    rl_point *sorted = ring->points;
    const unsigned bits = ring->bits;
    const size_t total = count_starts(ring, points, count);
    /* A counting sort by bucket, then an insertion sort.  Both keep the order of equal points. */
    for (size_t i = 0; i < count; i++) {
        if (points[i].owner == RL_POINT_DROPPED) continue;
        sorted[ring->starts[bucket_of(points + i, bits)]++] = points[i];
    }
    for (size_t i = 1; i < total; i++) {
        if (!is_below(sorted + i, sorted + i - 1)) continue;
        const rl_point point = sorted[i];
        size_t at = i;
        for (; at > 0 && is_below(&point, sorted + at - 1); at--) sorted[at] = sorted[at - 1];
        sorted[at] = point;
    }
    size_t kept = 0;
    for (size_t i = 0, last = 0; i < total; i++) {
        if (last < i) last = i;
        while (last + 1 < total && !is_below(sorted + i, sorted + last + 1)) last++;
        if (ring->is_ketama || i == last) sorted[kept++] = sorted[last];
    }
    ring->count = count_starts(ring, sorted, kept);
}

void rl_continuum_renumber(rl_continuum *ring, uint32_t *numbers, size_t owners) {
    rl_point *points = ring->points;
    uint32_t next = 0;
    for (size_t i = 0; i < owners; i++) numbers[i] = RL_POINT_DROPPED;
    for (size_t i = 0; i < ring->count; i++) numbers[points[i].owner] = 0;
    for (size_t i = 0; i < owners; i++) {
        if (numbers[i] != RL_POINT_DROPPED) numbers[i] = next++;
    }
    if (next == owners) return;
    for (size_t i = 0; i < ring->count; i++) points[i].owner = numbers[points[i].owner];
}

RL_INLINE size_t rank(const rl_continuum *ring, const rl_point *point) {
    size_t at = ring->starts[bucket_of(point, ring->bits)];
    while (at < ring->count && !is_below(point, ring->points + at)) at++;
    return at;
}

size_t rl_continuum_rank(const rl_continuum *ring, rl_point point) { return rank(ring, &point); }

size_t rl_continuum_find(const rl_continuum *ring, const uint8_t *key, size_t size) {
    uint8_t digest[RL_MD5_BYTES];
    rl_md5(key, size, digest);
    const rl_point hash = ring->is_ketama
                              ? (rl_point){(uint64_t)rl_load32(digest) << 32, 0, 0}
                              : (rl_point){big_endian(digest), big_endian(digest + 8), 0};
    const size_t at = rank(ring, &hash);
    return at < ring->count ? at : 0;
}
