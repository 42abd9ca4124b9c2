#include "cut.h"

#include "packed.h"

void rl_cut_begin(rl_cut *cut, rl_table table) { *cut = (rl_cut){.table = table}; }

static rl_entry *begin_map(rl_cut *cut, rl_node *root, rl_path *path) {
    cut->sizes[2] = rl_pack_map_head(cut->heads[1], (uint32_t)rl_tree_count(root));
    return rl_tree_at(root, 0, path);
}

/* Fills the parts, which are empty.  Returns 0 at the end. */
static int advance(rl_cut *cut) {
    const rl_entry *entry = cut->field != NULL ? cut->field : cut->key;
    cut->parts[0] = cut->heads[0];
    cut->parts[2] = cut->heads[1];
    if (entry == NULL) {
        if (cut->maps == 2) return 0;
        rl_node *root = cut->maps++ == 0 ? cut->table.by_hash : cut->table.by_number;
        cut->key = begin_map(cut, root, &cut->keys);
        return 1;
    }
    if (cut->field != NULL) {
        cut->field = rl_tree_next(&cut->fields);
    } else {
        cut->key = rl_tree_next(&cut->keys);
    }
    cut->sizes[0] = rl_pack_bytes_head(cut->heads[0], entry->key_bytes);
    cut->parts[1] = entry->bytes;
    cut->sizes[1] = entry->key_bytes;
    if (cut->maps == 2) {
        cut->sizes[2] = rl_pack_number(cut->heads[1], entry->number);
    } else if (rl_entry_is_hash(entry)) {
        cut->field = begin_map(cut, rl_entry_fields(entry).by_number, &cut->fields);
    } else {
        cut->sizes[2] = rl_pack_bytes_head(cut->heads[1], entry->value_bytes);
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
