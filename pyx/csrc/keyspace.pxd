from libc.stdint cimport int64_t, uint32_t, uint64_t, uint8_t

cdef extern from "pool.h":
    bint rl_pool_trim(size_t count) noexcept
    size_t rl_pool_bytes() noexcept

cdef extern from "crc.h":
    enum:
        RL_REDIS_SLOTS
    uint32_t rl_redis_slot(const void *data, size_t size) noexcept

cdef extern from "tree.h":
    enum:
        RL_TREE_WARM_MAX
    ctypedef struct rl_entry:
        uint64_t number
        uint32_t key_bytes
        uint32_t value_bytes
        const uint8_t *bytes
    ctypedef struct rl_item:
        uint64_t rank
    ctypedef struct rl_node:
        rl_item *items
    ctypedef struct rl_path:
        pass
    rl_item *rl_path_item(const rl_path *path) noexcept
    size_t rl_tree_count(const rl_node *root) noexcept
    void rl_tree_warm(const rl_node *root, const uint64_t *ranks, size_t count) noexcept
    size_t rl_tree_below(rl_node *root, uint64_t rank) noexcept
    rl_entry *rl_tree_at(rl_node *root, size_t position, rl_path *path) noexcept
    rl_entry *rl_tree_plain_at(const rl_node *root, size_t position) noexcept
    rl_entry *rl_tree_next(rl_path *path) noexcept
    rl_entry *rl_tree_previous(rl_path *path) noexcept
    rl_entry *rl_tree_seek(
        rl_node *root, uint64_t rank, const uint8_t *key, size_t size, rl_path *path
    ) noexcept
    size_t rl_tree_position(const rl_path *path) noexcept
    size_t rl_tree_shared(const rl_path *path, rl_node *other) noexcept

cdef extern from "keyspace.h":
    ctypedef enum rl_kind:
        RL_STRING, RL_HASH, RL_LIST, RL_SET, RL_SORTED_SET, RL_STREAM
    enum:
        RL_ID_BYTES
    uint32_t RL_TAG(rl_kind kind) noexcept
    const uint32_t RL_KEYSPACE_BYTES_MAX
    const uint64_t RL_NO_NUMBER, RL_SAME_NUMBER
    ctypedef struct rl_table:
        rl_node *by_hash
        rl_node *by_number
        uint64_t key_bytes
        uint64_t value_bytes
    ctypedef struct rl_keyspace:
        rl_table table
        uint64_t *collections
        uint64_t *items
        uint32_t *slots
    ctypedef struct rl_collection:
        rl_table table
        uint8_t *last_id
    ctypedef struct rl_change:
        rl_keyspace items
        uint8_t *last_id
    ctypedef struct rl_key:
        uint64_t hash
    rl_key rl_key_of(const uint8_t *data, size_t size) noexcept
    const uint8_t *rl_entry_value(const rl_entry *entry) noexcept
    rl_kind rl_entry_kind(const rl_entry *entry) noexcept
    const rl_entry *rl_entry_string(const rl_entry *entry) noexcept
    rl_collection rl_entry_collection(const rl_entry *entry) noexcept
    uint64_t rl_number_of_score(double score) noexcept
    double rl_score_of_number(uint64_t number) noexcept
    uint64_t rl_rank_of_id(const uint8_t *id) noexcept
    rl_entry *rl_table_find(const rl_table *table, rl_key key) noexcept
    rl_table rl_table_copy(rl_table table) noexcept
    void rl_keyspace_clear(rl_keyspace *space) noexcept
    bint rl_keyspace_sweep(size_t work) noexcept
    int rl_keyspace_put(
        rl_keyspace *space, rl_key key, const void *value, uint32_t size, uint64_t expiry
    ) noexcept
    int rl_keyspace_share(rl_keyspace *space, uint64_t hash, rl_entry *entry) noexcept
    int rl_keyspace_remove(rl_keyspace *space, rl_key key) noexcept
    int rl_keyspace_expire(rl_keyspace *space, rl_key key, uint64_t expiry) noexcept
    int rl_keyspace_rename(rl_keyspace *space, rl_key key, rl_key new_key) noexcept
    int rl_change_open(rl_change *change, rl_keyspace *space, rl_key key, rl_kind kind) noexcept
    void rl_change_close(rl_change *change) noexcept
    int rl_change_score(rl_change *change, rl_key name, double score, uint64_t *old) noexcept
    int rl_change_put(
        rl_change *change, rl_key name, const void *value, uint32_t size, double score
    ) noexcept
    int rl_change_insert(rl_change *change, size_t at, const void *value, uint32_t size) noexcept
    int rl_change_append(
        rl_change *change, const uint8_t *id, const void *value, uint32_t size
    ) noexcept
    int rl_change_meta(rl_change *change, rl_key name, const void *value, uint32_t size) noexcept
    int rl_change_remove_at(rl_change *change, size_t position, size_t count) noexcept
    int rl_change_remove_equal(
        rl_change *change, size_t position, size_t count, bint reverse, const void *value,
        uint32_t size, size_t *left
    ) noexcept
    ctypedef struct rl_filter:
        rl_keyspace *items
        const rl_entry *first
        const rl_entry *last
        size_t start
        size_t count
        size_t position
    int rl_filter_step(rl_filter *filter) noexcept
    size_t rl_count_in_slot(rl_node *root, size_t count, uint32_t slot) noexcept

cdef extern from "cut.h" nogil:
    ctypedef struct rl_cut:
        pass
    void rl_cut_begin(rl_cut *cut, rl_table table) noexcept
    size_t rl_cut_read(rl_cut *cut, uint8_t *out, size_t room) noexcept

cdef extern from "packed.h":
    ctypedef struct rl_packed:
        const uint8_t *at
        const uint8_t *end
    int rl_packed_array(rl_packed *packed, uint32_t *count) noexcept
    int rl_packed_fields(rl_packed *packed) noexcept
    int rl_packed_bytes(rl_packed *packed, const uint8_t **data, uint32_t *size) noexcept
    int rl_packed_sets(
        rl_packed packed, uint64_t *number, uint32_t *count, const uint8_t **commands
    ) noexcept

cdef extern from "load.h":
    int64_t rl_load_keys(rl_keyspace *space, rl_packed *packed, size_t count) noexcept
    int64_t rl_load_expiries(rl_keyspace *space, rl_packed *packed, size_t count) noexcept
    int64_t rl_load_items(rl_change *change, rl_packed *packed, size_t count) noexcept
