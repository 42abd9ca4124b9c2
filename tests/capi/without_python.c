/* A user's program without Python. It uses each function that ringleader.h offers to it.
 *
 *     without_python FILE NEXT KEY...
 *
 * It prints the nodes of each key, and of the integer -7. Then it renames NEXT to FILE, and prints
 * the owner of the first key in the old snapshot and in a new one. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <ringleader.h>

#define CHECK(condition) \
    if (!(condition)) fprintf(stderr, "line %d fails\n", __LINE__), exit(3)

static rl_snapshot *open_or_exit(const char *path) {
    char error[512];
    rl_snapshot *ring = rl_open_mapped(path, error, sizeof error);
    if (ring != NULL) return ring;
    printf("%d %s\n", errno, error);
    CHECK(rl_open_mapped(path, NULL, 0) == NULL);
    exit(1);
}

static void print_nodes(const rl_snapshot *ring, const uint32_t *positions, size_t count) {
    for (size_t i = 0; i < count; i++) {
        size_t size;
        const char *name = rl_node_name(ring, positions[i], &size);
        CHECK(size == strlen(name));
        printf("%s%c", name, i + 1 < count ? ' ' : '\n');
    }
}

int main(int argc, char **argv) {
    CHECK(argc > 3);
    rl_snapshot *ring = open_or_exit(argv[1]);
    CHECK(rl_node_name(ring, rl_node_count(ring), NULL) == NULL);
    uint32_t nodes[3], owner;
    for (int i = 3; i < argc; i++) {
        const char *key = argv[i];
        const size_t size = strlen(key);
        print_nodes(ring, nodes, rl_replicas_bytes(ring, key, size, 3, nodes));
        rl_owners_bytes(ring, &key, &size, 1, &owner);
        CHECK(owner == nodes[0] && owner == rl_owner_bytes(ring, key, size));
    }
    const int64_t negative = -7;
    const uint64_t positive = 7;
    print_nodes(ring, nodes, rl_replicas_i64(ring, negative, 3, nodes));
    rl_owners_i64(ring, &negative, 1, &owner);
    CHECK(owner == nodes[0] && owner == rl_owner_i64(ring, negative));
    CHECK(rl_replicas_u64(ring, positive, 1, nodes) == 1);
    rl_owners_u64(ring, &positive, 1, &owner);
    CHECK(owner == nodes[0] && owner == rl_owner_u64(ring, positive));

    CHECK(!rl_is_replaced(ring, argv[1]));
    CHECK(rename(argv[2], argv[1]) == 0);
    CHECK(rl_is_replaced(ring, argv[1]));
    rl_retain(ring);
    rl_release(ring);
    rl_snapshot *both[] = {ring, open_or_exit(argv[1])};
    for (int i = 0; i < 2; i++) {
        owner = rl_owner_bytes(both[i], argv[3], strlen(argv[3]));
        print_nodes(both[i], &owner, 1);
        rl_release(both[i]);
    }
    return 0;
}
