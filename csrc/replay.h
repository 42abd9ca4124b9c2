/* Recovery's usual case: a run of records that continue one group's log or move its commit index.
 * ringleader.storage.recovery has the rules, and handles every other record. */
#ifndef RL_REPLAY_H
#define RL_REPLAY_H

#include "log.h"

typedef struct rl_replay {
    uint32_t kind_and_group; /* what the record of each block must have */
    uint32_t tag;
    uint64_t sequence_max;   /* of the last record that may be replayed */
    const uint8_t *state;    /* the payload of the group's hard state */
    size_t state_bytes;      /* 0 if it has none */
    /* Each replayed record advances the rest. */
    size_t at;               /* the offset of the next record */
    uint64_t sequence;       /* of the record before it */
    size_t batch_at;         /* the offset of the last record that began a batch */
    uint64_t written_from;   /* the first index of the last block */
    const uint8_t *last_state; /* the payload of the last hard state, within data */
} rl_replay;

/* Append the blocks of the records from data[replay->at] on, and step over the group's hard states
 * that differ from replay->state only in their commit index. data may be anything.
 *
 * Stops before the first record that is cut off, has a wrong checksum, kind, group, tag or
 * sequence, or holds no valid block that follows the log's last entry. It also stops if the log
 * needs a fresh arena or gets no memory. Nothing of that record is used. */
void rl_replay_blocks(rl_log *log, const uint8_t *data, size_t size, rl_replay *replay);

#endif
