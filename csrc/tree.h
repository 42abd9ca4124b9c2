/* A B+ tree of entries, ordered by a 64-bit rank and then by key.  NULL is the empty tree.
 *
 * Trees share nodes by counting references, and copy a shared node before they change it (Rodeh,
 * "B-trees, Shadowing, and Clones", 2008).  So a copy costs O(1), and another thread may read it.
 * Every other operation is O(log n) at worst, even if all ranks are equal.
 *
 * Call rl_pool_reserve before a change. */
#ifndef RL_TREE_H
#define RL_TREE_H

#include "base.h"

#define RL_NO_NUMBER UINT64_MAX

enum { RL_TREE_FAN = 63, RL_TREE_DEPTH_MAX = 16, RL_TREE_WARM_MAX = 16 };

typedef struct rl_entry {
    uint64_t number; /* see keyspace.h */
    uint32_t refs;   /* leaves that own it */
    uint32_t key_bytes;
    uint32_t value_bytes;
    uint8_t bytes[]; /* the key, then the value */
} rl_entry;

typedef struct rl_item {
    uint64_t rank; /* of the entry, or of the first entry below the child */
    void *to;      /* an entry in a leaf, else a child */
} rl_item;

typedef struct rl_node {
    union {
        struct {
            uint32_t total; /* entries below it */
            uint32_t plain; /* those of them without a number */
        };
        struct rl_node *next; /* once refs is 0: among the dropped */
    };
    uint32_t refs;
    uint8_t count;    /* Invariant: > 0 */
    uint8_t capacity; /* Invariant: RL_TREE_FAN, except in a tree of one leaf */
    uint8_t height;   /* 0: a leaf */
    uint8_t owns;     /* whether this tree counts in the refs of its entries */
    rl_item items[];
} rl_node;

/* A place in a tree, by height.  An insertion or removal ends its validity. */
typedef struct rl_path {
    rl_node *nodes[RL_TREE_DEPTH_MAX];
    int at[RL_TREE_DEPTH_MAX];
    int depth;
} rl_path;

RL_INLINE size_t rl_tree_count(const rl_node *root) { return root == NULL ? 0 : root->total; }
RL_INLINE rl_item *rl_path_item(const rl_path *path) { return &path->nodes[0]->items[path->at[0]]; }

/* The entry, or NULL.  The path leads to where it is, or would be. */
rl_entry *rl_tree_seek(rl_node *root, uint64_t rank, const uint8_t *key, size_t size, rl_path *path);

/* Fetches what seeking these ranks will read, so that the cache misses overlap. */
void rl_tree_warm(const rl_node *root, const uint64_t *ranks, size_t count);

/* Begins to fetch the leaf in which this rank belongs, and does not wait for it. */
void rl_tree_fetch_leaf(const rl_node *root, uint64_t rank);

/* The number of entries with a lower rank. */
size_t rl_tree_below(rl_node *root, uint64_t rank);

/* The number of entries before the place that a path leads to. */
size_t rl_tree_position(const rl_path *path);

/* The entry at a position, and the one after or before an entry; NULL at the end. */
rl_entry *rl_tree_at(rl_node *root, size_t position, rl_path *path);
rl_entry *rl_tree_next(rl_path *path);
rl_entry *rl_tree_previous(rl_path *path);

/* How many entries in a row, from that of a path on, another tree has too: the same, not equal ones.
 * It may count fewer, but 0 only if the first is missing.  Shared nodes are not visited. */
size_t rl_tree_shared(const rl_path *path, rl_node *other);

/* The entry at a position among those without a number, or NULL. */
rl_entry *rl_tree_plain_at(const rl_node *root, size_t position);

/* Copies the shared nodes of a path.  Its item may then be changed. */
void rl_tree_unshare(rl_node **root, rl_path *path);

/* Sets the number of a path's entry.  Neither is shared. */
void rl_tree_renumber(rl_path *path, uint64_t number);

/* The entry's reference passes from the caller to the tree, and back. */
void rl_tree_insert(rl_node **root, rl_path *path, uint64_t rank, rl_entry *entry, int owns);
void rl_tree_remove(rl_node **root, rl_path *path);

/* Removes several entries of a path's leaf: the item at i, if bit i of `marks` is set. */
void rl_tree_remove_marked(rl_node **root, rl_path *path, uint64_t marks);

/* Gives up a reference in O(1).  Memory is freed by rl_tree_sweep. */
void rl_tree_drop(rl_node *root);

/* Frees about `work` items of dropped trees.  `release` gives up a reference to an entry, and
 * returns the work that this took.  Returns whether more is left. */
int rl_tree_sweep(size_t work, size_t (*release)(rl_entry *));

#endif
