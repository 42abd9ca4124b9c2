#include "replay.h"

#include "records.h"

/* A process may have many logs, and huge pages can add 6 MiB to each. From this size on, that is
 * little beside the time that they save. */
enum { LARGE_LOG_BYTES = 16 << 20 };

static int is_next_record(const uint8_t *data, size_t size, const rl_replay *replay,
                          rl_record *record) {
    /* The kind comes first, so that another record's checksum is not computed twice. */
    return rl_record_is(data, size, replay->kind_and_group) &&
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

void rl_replay_blocks(rl_log *log, const uint8_t *data, size_t size, rl_replay *replay) {
    rl_record record;
    rl_block block;
    while (replay->sequence < replay->sequence_max && replay->at < size) {
        const uint8_t *start = data + replay->at;
        if (!is_next_record(start, size - replay->at, replay, &record)) return;
        const uint8_t *payload = start + RL_RECORD_HEADER_BYTES;
        if (rl_block_read(payload, record.payload_bytes, &block) != RL_BLOCK_OK) return;
        if (!follows(log, &block) || !make_room(log, &block)) return;
        rl_log_append_block(log, &block, 0);
        if (record.durable == replay->sequence) replay->batch_at = replay->at;
        replay->written_from = block.first;
        replay->sequence = record.sequence;
        replay->at += rl_record_size(record.payload_bytes);
    }
}
