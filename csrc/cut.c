#include "cut.h"

#include "packed.h"

void rl_cut_begin(rl_cut *cut, rl_table table) { *cut = (rl_cut){.table = table}; }

static rl_entry *begin(rl_cut *cut, rl_node *root, int is_map, rl_path *path) {
    uint8_t *out = cut->heads[1] + cut->sizes[2];
    uint32_t count = (uint32_t)rl_tree_count(root);
    cut->sizes[2] += is_map ? rl_pack_map_head(out, count) : rl_pack_array_head(out, count);
    return rl_tree_at(root, 0, path);
}

static void begin_collection(rl_cut *cut, const rl_entry *entry) {
    rl_collection collection = rl_entry_collection(entry);
    rl_kind kind = cut->kind = rl_entry_kind(entry);
    uint8_t *out = cut->heads[1];
    cut->meta = kind == RL_STREAM ? collection.table.by_number : NULL;
    if (kind != RL_HASH) {
        out += rl_pack_array_head(out, cut->meta != NULL ? 4 : kind == RL_STREAM ? 3 : 2);
        out += rl_pack_number(out, kind);
    }
    if (kind == RL_STREAM) {
        out += rl_pack_bytes_head(out, RL_ID_BYTES);
        memcpy(out, collection.last_id, RL_ID_BYTES);
        out += RL_ID_BYTES;
    }
    cut->sizes[2] = (size_t)(out - cut->heads[1]);
    rl_table table = collection.table;
    rl_node *root = kind == RL_HASH || kind == RL_SORTED_SET ? table.by_number : table.by_hash;
    cut->item = begin(cut, root, kind != RL_LIST && kind != RL_SET, &cut->items);
}

/* Fills the parts, which are empty.  Returns 0 at the end. */
static int advance(rl_cut *cut) {
    const rl_entry *entry = cut->item != NULL ? cut->item : cut->key;
    rl_kind within = cut->item != NULL ? cut->kind : RL_STRING;
    cut->parts[0] = cut->heads[0];
    cut->parts[2] = cut->heads[1];
    if (cut->item == NULL && cut->meta != NULL) {
        cut->kind = RL_HASH;
        cut->item = begin(cut, cut->meta, 1, &cut->items);
        cut->meta = NULL;
        return 1;
    }
    if (entry == NULL) {
        if (cut->maps == 2) return 0;
        rl_node *root = cut->maps++ == 0 ? cut->table.by_hash : cut->table.by_number;
        cut->key = begin(cut, root, 1, &cut->keys);
        return 1;
    }
    if (cut->item != NULL) {
        cut->item = rl_tree_next(&cut->items);
    } else {
        cut->key = rl_tree_next(&cut->keys);
    }
    if (within != RL_LIST) {
        cut->sizes[0] = rl_pack_bytes_head(cut->heads[0], entry->key_bytes);
        cut->parts[1] = entry->bytes;
        cut->sizes[1] = entry->key_bytes;
    }
    if (cut->maps == 2) {
        cut->sizes[2] = rl_pack_number(cut->heads[1], entry->number);
    } else if (within == RL_SORTED_SET) {
        cut->sizes[2] = rl_pack_float(cut->heads[1], rl_score_of_number(entry->number));
    } else if (rl_entry_kind(entry) != RL_STRING) {
        begin_collection(cut, entry);
    } else if (within != RL_SET) {
        entry = rl_entry_string(entry);
        /* The fields of a stream's entry are packed already. */
        if (within != RL_STREAM) cut->sizes[2] = rl_pack_bytes_head(cut->heads[1], entry->value_bytes);
        cut->parts[3] = rl_entry_value(entry);
        cut->sizes[3] = entry->value_bytes;
    }
    return 1;
}

size_t rl_cut_read(rl_cut *cut, uint8_t *out, size_t room) {
    size_t used = 0;
    do {
        for (int i = 0; i < 4; i++) {
            size_t size = cut->sizes[i] < room - used ? cut->sizes[i] : room - used;
            if (size == 0) continue;
            memcpy(out + used, cut->parts[i], size);
            cut->parts[i] += size;
            cut->sizes[i] -= size;
            used += size;
        }
    } while (used < room && advance(cut));
    return used;
}
