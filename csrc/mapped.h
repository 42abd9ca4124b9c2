/* The mapped ring file (docs/formats/mapped.md): a ring's arrays and its nodes' names, laid out so
 * that lookups read them where the file is mapped.
 *
 * The bytes are not trusted. If rl_mapped_parse accepts them, then the points are in order, every
 * owner has a name, and the index is exactly the one that the points give. So every function of
 * ring.h stays inside the bytes, and answers as a binary search over the points would. */
#ifndef RL_MAPPED_H
#define RL_MAPPED_H

#include "ring.h"

/* The bytes, and each section in them, begin at a multiple of this. */
#define RL_MAPPED_ALIGNMENT 64

enum { RL_INT_KEYS_UNSET = 0, RL_INT_KEYS_BYTES = 1, RL_INT_KEYS_TEXT = 2 };

/* A parsed file. It points into the bytes and into itself, so it must not be moved. */
typedef struct rl_mapped {
    rl_ring_view view;           /* ids are positions */
    rl_ring ring;                /* its arrays may be read-only */
    rl_hasher hasher;
    uint32_t node_count;
    uint32_t live_count;         /* nodes that have a point */
    uint32_t int_keys;
    const uint32_t *name_starts; /* [node_count + 1] offsets into names */
    const char *names;           /* UTF-8; a zero byte follows each name */
} rl_mapped;

/* Check all of data[0..size), which is aligned, and fill `mapped`. Returns NULL, or a static
 * sentence that says why the file is refused. Callers can tell these two by their addresses. */
const char *rl_mapped_parse(rl_mapped *mapped, const void *data, size_t size);
extern const char rl_mapped_newer[], rl_mapped_no_memory[];

/* The size of the file for a ring whose names take `name_bytes`, zero bytes included. */
uint64_t rl_mapped_size(const rl_ring_view *view, uint32_t node_count, uint32_t name_bytes);

/* Write that file to out[], which is zeroed and aligned to 8 bytes. The CPU is little-endian. */
void rl_mapped_write(void *out, const rl_ring_view *view, uint32_t int_keys, uint32_t node_count,
                     const uint32_t *name_starts, const char *names);

#endif
