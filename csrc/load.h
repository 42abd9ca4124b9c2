/* Reads what cut.h writes.  The bytes are not trusted.
 *
 * Each call takes up to `count` items from the front of `packed`, and returns how many, or -1 if it
 * found no memory.  It stops before an item that is invalid or cut off.  `packed` has at most
 * RL_KEYSPACE_BYTES_MAX bytes. */
#ifndef RL_LOAD_H
#define RL_LOAD_H

#include "keyspace.h"
#include "packed.h"

/* Keys with their values, and keys with their expiries. */
int64_t rl_load_keys(rl_keyspace *space, rl_packed *packed, size_t count);
int64_t rl_load_expiries(rl_keyspace *space, rl_packed *packed, size_t count);

/* Items of a collection.  A repeated field or member counts, but is added only once. */
int64_t rl_load_items(rl_change *change, rl_packed *packed, size_t count);

#endif
