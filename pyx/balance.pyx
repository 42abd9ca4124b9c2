"""Points that divide a circle evenly: change one node, or build a new ring."""

cimport cython
from libc.stdint cimport uint32_t, uint64_t

from csrc.balance cimport (
    RL_BALANCE_BITS, rl_balance, rl_balance_ask, rl_balance_change, rl_balance_delete,
    rl_balance_edit, rl_balance_free, rl_balance_id, rl_balance_init, rl_balance_insert,
    rl_balance_load, rl_balance_net_edits, rl_balance_node, rl_balance_point, rl_balance_store,
)

import numpy as np

cdef int _SHIFT = 64 - RL_BALANCE_BITS


cdef int _check_asked(uint64_t weight, uint32_t count) except -1:
    if (weight != 0) != (count != 0):
        raise ValueError("a node must have points if it has weight, and only then")
    return 0


@cython.final
cdef class Balancer:
    """A circle of points that can be changed again and again. One thread uses it at a time.

    After a `MemoryError` it is of no more use.

    Args:
        tokens, owners: the points, ascending; owners are positions in `weights`.
        weights, counts: each node's weight, and the number of points for that weight.
    """

    cdef rl_balance _balance
    cdef Py_ssize_t _node_count

    def __cinit__(self, tokens, owners, weights, counts):
        cdef const uint64_t[::1] token_cells = np.ascontiguousarray(tokens, dtype=np.uint64)
        cdef const uint32_t[::1] owner_cells = np.ascontiguousarray(owners, dtype=np.uint32)
        cdef const uint64_t[::1] weight_cells = np.ascontiguousarray(weights, dtype=np.uint64)
        cdef const uint32_t[::1] count_cells = np.ascontiguousarray(counts, dtype=np.uint32)
        cdef Py_ssize_t i, node_count = weight_cells.shape[0], count = token_cells.shape[0]
        cdef bint descends = False, unowned = False
        cdef int failed = 0
        if count != owner_cells.shape[0] or node_count != count_cells.shape[0]:
            raise ValueError(
                "tokens and owners must have the same lengths, as must weights and counts"
            )
        if rl_balance_init(&self._balance, <size_t>node_count, 0) != 0:
            raise MemoryError()
        self._node_count = node_count
        for i in range(node_count):
            # Nodes without weight or points need not be asked, which spares `build` their turns.
            if weight_cells[i] or count_cells[i]:
                self._ask(<uint32_t>i, weight_cells[i], count_cells[i])
        with nogil:
            for i in range(count):
                unowned |= owner_cells[i] >= node_count or weight_cells[owner_cells[i]] == 0
                descends |= i > 0 and token_cells[i - 1] >> _SHIFT >= token_cells[i] >> _SHIFT
            if count and not (unowned or descends):
                failed = rl_balance_load(
                    &self._balance, &token_cells[0], &owner_cells[0], <size_t>count
                )
        if unowned:
            raise ValueError("a point belongs to a node without weight")
        if descends:
            raise ValueError("tokens must ascend, and differ in their upper 62 bits")
        if failed:
            raise MemoryError()

    def __dealloc__(self):
        rl_balance_free(&self._balance)

    @property
    def nbytes(self):
        """Bytes of its points, nodes and working memory. Any thread may ask.

        The lists of the nodes' points count with what they hold, and not with their spare room.
        """
        cdef const rl_balance *balance = &self._balance
        return (
            balance.point_room * sizeof(rl_balance_point)
            + balance.point_count * (sizeof(uint32_t) + sizeof(uint64_t))
            + balance.node_count * sizeof(rl_balance_node)
            + balance.range_room * 3 * sizeof(uint64_t)  # a size, a token and a point
            + balance.edit_room * sizeof(rl_balance_edit)
        )

    cdef int _ask(self, uint32_t node, uint64_t weight, uint32_t count) except -1:
        _check_asked(weight, count)
        rl_balance_ask(&self._balance, node, weight, count)
        return 0

    cdef uint32_t _id(self, Py_ssize_t position) except? 0:
        if not 0 <= position < self._node_count:
            raise ValueError(f"there is no node {position}")
        return rl_balance_id(&self._balance, <uint32_t>position)

    cdef int _change(
        self, uint32_t node, uint64_t weight, uint32_t count, uint64_t offset, uint64_t points_max
    ) except -1:
        cdef int failed
        self._ask(node, weight, count)
        self._balance.points_max = points_max
        with nogil:
            failed = rl_balance_change(&self._balance, node, offset >> _SHIFT)
        if failed:
            raise MemoryError()
        return 0

    def insert(self, Py_ssize_t position):
        """Add a node without weight at `position`. Later nodes move up."""
        if not 0 <= position <= self._node_count:
            raise ValueError(f"there is no node {position}")
        if rl_balance_insert(&self._balance, <uint32_t>position) != 0:
            raise MemoryError()
        self._node_count += 1

    def delete(self, Py_ssize_t position):
        """Remove the node at `position`, which has no weight. Later nodes move down."""
        cdef uint32_t node = self._id(position)
        if self._balance.nodes[node].weight or self._balance.nodes[node].have:
            raise ValueError(f"node {position} still has weight")
        rl_balance_delete(&self._balance, node)
        self._node_count -= 1

    def change(
        self, Py_ssize_t position, uint64_t weight, uint32_t count, uint64_t offset,
        uint64_t points_max,
    ):
        """Give a node this weight, and grow or shrink it until its share matches.

        Args:
            count: the number of points for that weight. Both are 0 to drain the node.
            offset: the first token of the first node.
            points_max: the limit on points. Beyond it, the ring gets only those that nodes ask for.
        """
        self._change(self._id(position), weight, count, offset, points_max)

    def edits(self):
        """What the last change did: the removed tokens, the added tokens, and the latter's owners.

        Tokens ascend, and owners are the nodes' present positions.
        """
        cdef size_t i, gone_count = 0, added_count = 0
        cdef rl_balance_edit edit
        rl_balance_net_edits(&self._balance)
        gone = np.empty(self._balance.edit_count, dtype=np.uint64)
        tokens = np.empty(self._balance.edit_count, dtype=np.uint64)
        owners = np.empty(self._balance.edit_count, dtype=np.uint32)
        cdef uint64_t[::1] gone_cells = gone, token_cells = tokens
        cdef uint32_t[::1] owner_cells = owners
        for i in range(self._balance.edit_count):
            edit = self._balance.edits[i]
            if edit.sign < 0:
                gone_cells[gone_count] = edit.token
                gone_count += 1
            else:
                token_cells[added_count] = edit.token
                owner_cells[added_count] = self._balance.nodes[edit.owner].position
                added_count += 1
        return gone[:gone_count], tokens[:added_count], owners[:added_count]

    def points(self):
        """The tokens grouped by node, ascending within a node, and the count of each node."""
        tokens = np.empty(self._balance.point_count, dtype=np.uint64)
        haves = np.empty(self._node_count, dtype=np.uint32)
        cdef uint64_t[::1] token_cells = tokens
        cdef uint32_t[::1] have_cells = haves
        if self._node_count:
            with nogil:
                rl_balance_store(
                    &self._balance, &token_cells[0] if token_cells.shape[0] else NULL,
                    &have_cells[0], <size_t>self._node_count,
                )
        return tokens, haves


def change(
    tokens, owners, weights, counts, Py_ssize_t node, uint64_t offset, uint64_t points_max
):
    """`Balancer.points` after one `Balancer.change` of `node`.

    `weights` and `counts` are those after the change. Both are 0 for a removed node.
    """
    weights, counts = np.array(weights, dtype=np.uint64), np.array(counts, dtype=np.uint32)
    if not 0 <= node < min(len(weights), len(counts)):
        raise ValueError(f"there is no node {node}")
    weight, count = weights[node], counts[node]
    weights[node] = counts[node] = 1  # it may have points; its former weight does not matter
    cdef Balancer balancer = Balancer(tokens, owners, weights, counts)
    balancer._change(<uint32_t>node, weight, count, offset, points_max)
    return balancer.points()


def build(weights, counts, uint64_t offset, uint64_t points_max):
    """Add the nodes one by one, in order of position.

    Arguments and result as in `change`.
    """
    cdef Balancer balancer = Balancer((), (), np.zeros(len(weights)), np.zeros(len(counts)))
    cdef const uint64_t[::1] weight_cells = np.ascontiguousarray(weights, dtype=np.uint64)
    cdef const uint32_t[::1] count_cells = np.ascontiguousarray(counts, dtype=np.uint32)
    cdef Py_ssize_t i
    cdef int failed = 0
    for i in range(weight_cells.shape[0]):
        _check_asked(weight_cells[i], count_cells[i])
    balancer._balance.points_max = points_max
    with nogil:  # once for all nodes: taking the GIL back may mean a wait
        for i in range(weight_cells.shape[0]):
            rl_balance_ask(&balancer._balance, <uint32_t>i, weight_cells[i], count_cells[i])
            failed = rl_balance_change(&balancer._balance, <uint32_t>i, offset >> _SHIFT)
            if failed:
                break
    if failed:
        raise MemoryError()
    return balancer.points()
