/* Recovery's usual case: a run of records whose blocks continue one group's log.
 * ringleader.storage.recovery has the rules, and handles every other record. */
#ifndef RL_REPLAY_H
#define RL_REPLAY_H

#include "log.h"

typedef struct rl_replay {
    uint32_t kind_and_group; /* what each record must have */
    uint32_t tag;
    uint64_t sequence_max;   /* of the last record that may be replayed */
    /* Each replayed record advances the rest. */
    size_t at;               /* the offset of the next record */
    uint64_t sequence;       /* of the record before it */
    size_t batch_at;         /* the offset of the last record that began a batch */
    uint64_t written_from;   /* the first index of the last block */
} rl_replay;

/* Append the blocks of the records from data[replay->at] on. data may be anything.
 *
 * Stops before the first record that is cut off, has a wrong checksum, kind, group, tag or
 * sequence, or holds no valid block that follows the log's last entry. It also stops if the log
 * needs a fresh arena or gets no memory. Nothing of that record is used. */
void rl_replay_blocks(rl_log *log, const uint8_t *data, size_t size, rl_replay *replay);

#endif
