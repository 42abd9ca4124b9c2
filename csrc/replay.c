#include "replay.h"

#include <string.h>

#include "records.h"

/* A process may have many logs, and huge pages can add 6 MiB to each. From this size on, that is
 * little beside the time that they save. */
enum { LARGE_LOG_BYTES = 16 << 20 };
/* The kind of a hard state's record, and where its payload has the commit index and the vote. */
enum { KIND_MASK = 0xFF, HARD_STATE = 2, COMMIT_AT = 8, VOTE_AT = 16 };

static int is_next_record(const uint8_t *data, size_t size, uint32_t kind_and_group,
                          const rl_replay *replay, rl_record *record) {
    /* The kind comes first, so that another record's checksum is not computed twice. */
    return rl_record_is(data, size, kind_and_group) &&
           rl_record_parse(data, size, (uint32_t)RL_BLOCK_BYTES_MAX, record) &&
           record->tag == replay->tag && record->sequence == replay->sequence + 1 &&
           record->durable < record->sequence;
}

static int follows(const rl_log *log, const rl_block *block) {
    return block->first == log->base + log->count + 1 &&
           (rl_block_word(block, 0) & ~RL_LOG_CONTROL_BIT) >= log->last_term;
}

static int make_room(rl_log *log, const rl_block *block) {
    const int huge_pages = log->huge_pages;
    if (RL_BLOCK_ENTRY_BYTES * (uint64_t)log->count + (log->end - log->start) >= LARGE_LOG_BYTES)
        log->huge_pages = 1;
    const int code = rl_log_reserve(log, (size_t)block->count, (size_t)block->payload_bytes);
    log->huge_pages = huge_pages;
    return code == RL_RESERVE_OK;
}

static int replay_block(rl_log *log, const uint8_t *payload, size_t size, rl_replay *replay) {
    rl_block block;
    if (rl_block_read(payload, size, &block) != RL_BLOCK_OK) return 0;
    if (!follows(log, &block) || !make_room(log, &block)) return 0;
    rl_log_append_block(log, &block, 0);
    replay->written_from = block.first;
    return 1;
}

static int replay_commit(const uint8_t *payload, size_t size, rl_replay *replay) {
    if (size != replay->state_bytes || size < VOTE_AT) return 0;
    if (memcmp(payload, replay->state, COMMIT_AT)) return 0;
    if (memcmp(payload + VOTE_AT, replay->state + VOTE_AT, size - VOTE_AT)) return 0;
    replay->last_state = payload;
    return 1;
}

void rl_replay_blocks(rl_log *log, const uint8_t *data, size_t size, rl_replay *replay) {
    const uint32_t of_state = (replay->kind_and_group & ~(uint32_t)KIND_MASK) | HARD_STATE;
    rl_record record;
    while (replay->sequence < replay->sequence_max && replay->at < size) {
        const uint8_t *start = data + replay->at;
        const size_t left = size - replay->at;
        if (is_next_record(start, left, replay->kind_and_group, replay, &record)) {
            if (!replay_block(log, start + RL_RECORD_HEADER_BYTES, record.payload_bytes, replay))
                return;
        } else if (is_next_record(start, left, of_state, replay, &record)) {
            if (!replay_commit(start + RL_RECORD_HEADER_BYTES, record.payload_bytes, replay))
                return;
        } else {
            return;
        }
        if (record.durable == replay->sequence) replay->batch_at = replay->at;
        replay->sequence = record.sequence;
        replay->at += rl_record_size(record.payload_bytes);
    }
}
