"""A ring's table of points, and the lock-free cell that readers take it from.

Only the methods that take or return arrays import NumPy.
"""

cimport cython
from cpython.mem cimport PyMem_RawFree, PyMem_RawMalloc
from cpython.object cimport PyTypeObject
from cpython.pycapsule cimport PyCapsule_GetPointer, PyCapsule_New
from cpython.ref cimport PyObject
from libc.stdint cimport UINT32_MAX, uint8_t, uint32_t, uint64_t, uintptr_t
from libc.stdlib cimport calloc, free, qsort
from libc.string cimport memcpy, memset

from csrc.direct cimport RL_TABLE_CALLS_CAPSULE, rl_table_calls
from csrc.excluding cimport (
    RL_HANDOFFS, RL_NAMES, rl_policy_method, rl_prepared_table, rl_surely_lacks,
)
from csrc.hash cimport (
    rl_hash_bytes, rl_hash_spans, rl_hash_words, rl_hasher, rl_hasher_init, rl_span,
)
from csrc.keys cimport RL_BLOCK_KEYS, RL_KEYS_CAPSULE, rl_keys, rl_scratch, rl_scratch_free
from csrc.namecache cimport rl_name_cache, rl_name_cache_free
from csrc.pykey cimport rl_key_release, rl_key_room, rl_key_span, rl_pykey_init
from csrc.ring cimport (
    RL_OWNERS_PAD, RL_RING_CAPSULE, RL_WALK_LINEAR, rl_map_u32, rl_ring, rl_ring_arcs,
    rl_ring_insert, rl_ring_owner, rl_ring_owners, rl_ring_patch_slices, rl_ring_remove,
    rl_ring_slice_bits, rl_ring_start_bits, rl_ring_view, rl_ring_find, rl_ring_replace,
    rl_ring_walk, rl_ring_walks, rl_ring_word_owners, rl_slice,
)
from csrc.ring_build cimport (
    rl_ring_build, rl_ring_node_tokens, rl_ring_nodes, rl_ring_scratch_bytes,
)
from csrc.ring_cells cimport (
    rl_cell_cache, rl_cell_cache_free, rl_cells_bytes, rl_cells_for, rl_cells_owners,
    rl_cells_word_owners, rl_has_cells,
)
from csrc.simd cimport rl_simd, rl_simd_force, rl_simd_supported
from csrc.tablecell cimport (
    RL_FREE_THREADED, rl_cell_new, rl_cell_pin, rl_cell_put, rl_cell_take, rl_pinned, rl_sole_owner,
    rl_table_name, rl_table_names,
)

from itertools import count as _counter

from ringleader._internal.lazy import LazyModule
from ringleader.errors import (
    EmptyRingError,
    KeyEncodingError,
    KeyRangeError,
    KeyTypeError,
    SettingTypeError,
    TooFewNodes,
    _only_these,
)

cdef extern from "Python.h":
    # Clips to what fits when the error is NULL, which the declaration in cpython.number forbids.
    Py_ssize_t PyNumber_AsSsize_t(object number, PyObject *overflow_error) except? -1
    bint PyIndex_Check(object number) noexcept

cdef extern from *:
    """
    #if defined(__linux__)
    #include <sys/mman.h>
    #endif
    /* Lookups in a large table miss the TLB, unless it lies in huge pages. */
    static void rl_advise_huge_pages(void *memory, size_t size) {
    #if defined(MADV_HUGEPAGE)
        const size_t skipped = 4096 - (uintptr_t)memory % 4096;
        if (size >= (size_t)1 << 22)
            (void)madvise((char *)memory + skipped, size - skipped, MADV_HUGEPAGE);
    #endif
    }
    """
    void rl_advise_huge_pages(void *memory, size_t size) noexcept

rl_pykey_init(KeyTypeError, KeyRangeError, KeyEncodingError)
rl_simd()  # decided here, under the import lock, and then only read

cdef object np = LazyModule("numpy")
cdef object _serials = _counter(1)
# glibc gives each larger block back to the system when it is freed.
cdef size_t _RECYCLED_BYTES_MAX = 32 << 20


def simd_supported():
    """The widest instructions that CPU and system support, as an index of kernels.SIMD_LEVELS."""
    return rl_simd_supported()


def simd():
    """The level in force in this module."""
    return rl_simd()


def simd_force(int level):
    """Make `level` the one in force; the caller has checked that the CPU has it."""
    if rl_simd_force(level) != 0:
        raise ValueError(f"SIMD level {level} is not supported here")


cdef inline uint64_t _hash(const rl_hasher *hasher, object key) except? 0:
    cdef rl_span span
    cdef rl_key_room room
    rl_key_span(key, -1, &span, &room)
    cdef uint64_t value = rl_hash_bytes(hasher, span.data, span.size)
    rl_key_release(&room)
    return value


@cython.final
@cython.no_gc
@cython.auto_pickle(False)
cdef class _Buffer:
    """Memory for a typed view of unsigned integers of 4 or 8 bytes. It is not initialised."""

    cdef void *_memory
    cdef Py_ssize_t _count, _width
    cdef _Buffer _whole  # of which this is a part, or None

    def __dealloc__(self):
        if self._whole is None:
            PyMem_RawFree(self._memory)

    cdef _Buffer part(self, size_t offset, size_t count, size_t width):
        """`count` integers of `width` bytes, from the byte `offset` on."""
        cdef _Buffer part = _Buffer.__new__(_Buffer)
        part._whole, part._memory = self, <char *>self._memory + offset
        part._count, part._width = <Py_ssize_t>count, <Py_ssize_t>width
        return part

    def __getbuffer__(self, Py_buffer *view, int flags):
        view.obj, view.buf, view.len = self, self._memory, self._count * self._width
        view.readonly, view.ndim, view.itemsize = False, 1, self._width
        view.shape, view.strides, view.suboffsets = &self._count, &self._width, NULL
        view.internal = NULL
        if self._width == 4:
            view.format = b"I"
        elif sizeof(long) == 8:
            view.format = b"L"
        else:
            view.format = b"Q"


cdef _Buffer _empty(size_t count, size_t width):
    cdef _Buffer buffer = _Buffer.__new__(_Buffer)
    buffer._memory = PyMem_RawMalloc(count * width)
    if buffer._memory == NULL:
        raise MemoryError()
    rl_advise_huge_pages(buffer._memory, count * width)
    buffer._count, buffer._width = <Py_ssize_t>count, <Py_ssize_t>width
    return buffer


cdef _Buffer _zeros(size_t count, size_t width):
    cdef _Buffer buffer = _empty(count, width)
    memset(buffer._memory, 0, count * width)
    return buffer


cdef _Buffer _copied(const uint32_t[::1] old):
    cdef _Buffer buffer = _empty(<size_t>old.shape[0], 4)
    if old.shape[0]:
        memcpy(buffer._memory, &old[0], <size_t>old.shape[0] * 4)
    return buffer


cdef int _ascending(const void *a, const void *b) noexcept nogil:
    cdef uint64_t first = (<const uint64_t *>a)[0], second = (<const uint64_t *>b)[0]
    return (first > second) - (first < second)


cdef inline bint _bits_suit(uint32_t bits, uint32_t if_fewer, uint32_t if_more) noexcept:
    return if_fewer <= bits <= if_more


@cython.final
cdef class Table:
    """The points of one state of a ring. Immutable once a reader can see it.

    A node has a *position* (its index in name order, which callers see) and an *id* (which points
    store). In a fresh table they are equal. A table derived by adding or removing a node keeps the
    old ids, so only that node's points change. `_ranks` maps ids to positions.
    """

    cdef rl_ring _ring
    cdef rl_hasher _hasher
    # Buffers behind _ring, perhaps longer than it: a later table may take them over.
    cdef uint64_t[::1] _tokens
    cdef uint32_t[::1] _owners
    cdef uint32_t[::1] _starts
    cdef uint64_t[::1] _slices
    # Id -> position, UINT32_MAX for an id that is free; position -> id; position -> points.
    cdef uint32_t[::1] _ranks
    cdef uint32_t[::1] _ids
    cdef uint32_t[::1] _counts
    cdef tuple _names_by_id
    cdef rl_name_cache _name_cache  # of _names_by_id
    cdef tuple _names  # by position; None until somebody asks
    cdef bint _ids_are_positions
    # The difference from the previous table. With it, a retired table's buffers are updated by
    # patching instead of copying.
    cdef uint64_t _serial
    cdef uint64_t _parent_serial
    cdef uint64_t[::1] _changes
    cdef readonly tuple nodes
    cdef readonly Py_ssize_t live_count
    # Whether the tokens were given, and so cannot be derived from the names.
    cdef readonly bint has_given_tokens
    # Policy -> its replica kernel on this table (placement/policies.py). The kernels do not refer
    # to the table, so they do not keep it alive.
    cdef readonly dict policies
    # The cells of excluding.h.
    cdef readonly list recent_policies
    cdef readonly list prepared
    # Empty until names have been asked for often, and then whole (placement/located.py).
    cdef readonly dict nodes_by_name
    cdef public size_t names_asked
    cdef rl_ring_view _view  # set with the ring's buffers
    cdef rl_cell_cache _cells
    cdef object _capsule

    def __cinit__(self, *args, **kwargs):
        self.policies = {}
        self.recent_policies = [()]
        self.prepared = [()]
        self.nodes_by_name = {}
        self._capsule = PyCapsule_New(&self._view, RL_RING_CAPSULE, NULL)

    def __dealloc__(self):
        rl_name_cache_free(&self._name_cache)
        rl_cell_cache_free(&self._cells)

    def __init__(
        self, uint32_t kind, uint64_t seed, uint64_t seed_hi, tuple nodes, counts, tokens=None
    ):
        cdef Py_ssize_t position
        if rl_hasher_init(&self._hasher, kind, seed, seed_hi) != 0:
            raise ValueError(f"unknown hash kind {kind}")
        if self.nodes is not None:
            raise TypeError("the table is already initialised and may be in use")
        if len(counts) != len(nodes):
            raise ValueError(f"{len(counts)} counts for {len(nodes)} nodes")
        self.nodes = nodes
        self._counts = _empty(<size_t>len(nodes), 4)
        for position in range(len(nodes)):
            self._counts[position] = counts[position]
        if tokens is None:
            self._build()
        else:
            self.has_given_tokens = True
            given = np.array(tokens, dtype=np.uint64)
            if given.ndim != 1 or len(given) != int(np.sum(self._counts, dtype=np.uint64)):
                raise ValueError(f"{len(given)} tokens do not match the counts")
            self._build(given)

    cdef int _build(self, const uint64_t[::1] given=None) except -1:
        """Build from nodes and counts, and from tokens if they are given."""
        cdef Py_ssize_t node_count = len(self.nodes), position
        cdef size_t total = 0
        self._serial = next(_serials)
        self._ids = _empty(<size_t>node_count, 4)
        self._ranks = self._ids
        self._ids_are_positions = True
        self._names = tuple([node.name for node in self.nodes])
        self._set_names_by_id(self._names)
        self.live_count = 0
        for position in range(node_count):
            self._ids[position] = <uint32_t>position
            total += self._counts[position]
            self.live_count += self._counts[position] != 0
        self._ring.count = total
        if total == 0:
            return 0
        self._take_room(
            total, rl_ring_start_bits(total), rl_ring_slice_bits(total, <size_t>node_count)
        )
        cdef rl_ring_nodes placed = rl_ring_nodes(
            <size_t>node_count, &self._counts[0], NULL, &self._hasher, NULL
        )
        cdef _Buffer name_hashes
        if given is None:
            name_hashes = self._name_hashes()
            placed.name_hashes = <uint64_t *>name_hashes._memory
        else:
            placed.tokens = &given[0]
        cdef _Buffer scratch = _empty(rl_ring_scratch_bytes(&self._ring, placed.count) // 8 + 1, 8)
        with nogil:
            rl_ring_build(&self._ring, <size_t>self._tokens.shape[0], &placed, scratch._memory)
        return 0

    cdef _Buffer _name_hashes(self):
        """The hash of each name by id, and 0 for a node without points."""
        cdef _Buffer buffer = _zeros(<size_t>len(self._names_by_id), 8)
        cdef uint64_t *hashes = <uint64_t *>buffer._memory
        cdef Py_ssize_t at
        for at in range(len(self._names_by_id)):
            if self._counts[at]:
                hashes[at] = _hash(&self._hasher, self._names_by_id[at])
        return buffer

    cdef void _set_names_by_id(self, tuple names) noexcept:
        self._names_by_id = names
        self._name_cache.names = <PyObject *>names
        self._name_cache.count = <uint32_t>len(names)

    cdef int _take_room(self, size_t count, uint32_t start_bits, uint32_t slice_bits) except -1:
        # An eighth more than needed, for the build, and so that the next tables can reuse them.
        cdef size_t room = count + count // 8 + RL_OWNERS_PAD
        cdef size_t starts = (<size_t>1 << start_bits) + 1, words = 0
        if slice_bits:
            # One extra, to align them to their size.
            words = ((<size_t>1 << slice_bits) + 1) * (sizeof(rl_slice) // sizeof(uint64_t))
        # New pages cost as much as the sort. One block is large enough for huge pages sooner than
        # several, but the allocator keeps only blocks of a limited size for the next table.
        cdef size_t index_bytes = 8 * words + 4 * (starts + 1), point_bytes = 12 * room
        cdef _Buffer index, points
        if index_bytes + point_bytes < _RECYCLED_BYTES_MAX:
            index = _empty((index_bytes + point_bytes) // 4, 4)
            points = index.part(index_bytes, point_bytes // 4, 4)
        else:
            index, points = _empty(index_bytes // 4, 4), _empty(point_bytes // 4, 4)
        self._tokens = points.part(0, room, 8)
        self._owners = points.part(8 * room, room, 4)
        self._starts = index.part(8 * words, starts, 4)
        if slice_bits:
            self._slices = index.part(0, words, 8)
        self._point_ring(start_bits, slice_bits)
        return 0

    cdef void _point_ring(self, uint32_t start_bits, uint32_t slice_bits) noexcept:
        self._ring.start_bits = start_bits
        self._ring.slice_bits = slice_bits
        self._ring.tokens = &self._tokens[0]
        self._ring.owners = &self._owners[0]
        self._ring.starts = &self._starts[0]
        self._ring.slices = NULL
        cdef uintptr_t at
        if slice_bits:
            at = <uintptr_t>&self._slices[0] + sizeof(rl_slice) - 1
            self._ring.slices = <rl_slice *>(at - at % sizeof(rl_slice))
        self._view = rl_ring_view(
            &self._ring, &self._hasher, <size_t>self._ranks.shape[0], &self._ranks[0],
            self._ids_are_positions,
        )

    cdef Table _successor(self, tuple nodes, Py_ssize_t position, uint32_t[::1] counts):
        """A table without points yet, in which the node at `position` is added, removed or new.

        `counts` are by the positions of this table. An added node gets the count 0.
        """
        cdef Table table = Table.__new__(Table)
        cdef Py_ssize_t id_bound = self._ranks.shape[0], new_id = 0
        cdef list names = list(self._names_by_id)
        table._serial = next(_serials)
        table._hasher = self._hasher
        table.nodes = nodes
        table.has_given_tokens = self.has_given_tokens
        if len(nodes) > len(self.nodes):
            while new_id < id_bound and self._ranks[new_id] != UINT32_MAX:
                new_id += 1
            names[new_id : new_id + 1] = [nodes[position].name]
            table._ids = _inserted(self._ids, position, <uint32_t>new_id)
            table._counts = _inserted(counts, position, 0)
        elif len(nodes) < len(self.nodes):
            names[self._ids[position]] = None
            table._ids = _deleted(self._ids, position)
            table._counts = _deleted(counts, position)
        else:
            table._ids = self._ids
            table._counts = _copied(counts)
        table._set_names_by_id(tuple(names))
        table._ranks = _ranks_of(table._ids, len(names))
        return table

    cdef bint _can_patch(self, Table table, size_t count, size_t change_count) noexcept:
        """Whether the index tables suit the successor `table`, which has `count` points."""
        cdef size_t fewer = count - count // 8, more = count + count // 8
        cdef size_t id_bound = <size_t>table._ranks.shape[0]
        return not (
            self._ring.count == 0
            or count == 0
            or not _bits_suit(
                self._ring.start_bits, rl_ring_start_bits(fewer), rl_ring_start_bits(more)
            )
            or not _bits_suit(
                self._ring.slice_bits,
                rl_ring_slice_bits(fewer, id_bound),
                rl_ring_slice_bits(more, id_bound),
            )
            or change_count > count // 4
            # Old ids stay large. With fewer nodes, new ids fit into slices again.
            or (
                self._ring.slice_bits == 0
                and rl_ring_slice_bits(count, <size_t>table._ids.shape[0]) != 0
            )
        )

    cdef bint _follow(self, Table old, Table spare, size_t count, uint64_t[::1] changes) except -1:
        """Prepare this successor of `old` for `count` points, which differ at the tokens `changes`.

        Returns whether it has taken over the buffers of `spare`.
        """
        cdef Py_ssize_t position
        self._ids_are_positions = self._ids.shape[0] == self._ranks.shape[0]
        for position in range(self._ids.shape[0]):
            self._ids_are_positions &= self._ids[position] == <uint32_t>position
            self.live_count += self._counts[position] != 0
        self._parent_serial = old._serial
        self._changes = changes
        if not (
            spare is not None
            and spare._ring.count != 0
            and spare._serial == old._parent_serial
            and spare._ring.start_bits == old._ring.start_bits
            and spare._ring.slice_bits == old._ring.slice_bits
            and <size_t>spare._tokens.shape[0] >= count + RL_OWNERS_PAD
        ):
            self._take_room(count, old._ring.start_bits, old._ring.slice_bits)
            return False
        self._tokens = spare._tokens
        self._owners = spare._owners
        self._starts = spare._starts
        if old._ring.slice_bits:
            self._slices = spare._slices
        self._point_ring(old._ring.start_bits, old._ring.slice_bits)
        return True

    cdef int _patch_slices(self, Table old, bint reuses) except -1:
        """Make the slices right, once the points are. `reuses` is the result of `_follow`."""
        if self._ring.slice_bits == 0:
            return 0
        with nogil:
            if not reuses:
                memcpy(
                    self._ring.slices, old._ring.slices, sizeof(rl_slice) << old._ring.slice_bits
                )
            elif old._changes.shape[0]:
                rl_ring_patch_slices(&self._ring, &old._changes[0], <size_t>old._changes.shape[0])
            if self._changes.shape[0]:
                rl_ring_patch_slices(&self._ring, &self._changes[0], <size_t>self._changes.shape[0])
        return 0

    cdef Table with_count(self, Table spare, tuple nodes, Py_ssize_t position, uint32_t count):
        """The successor in which the node at `position` has `count` hashed points.

        Cost: O(points) of plain copying and O(changed points) of work; a rebuild when the number
        of points has outgrown the index tables.
        """
        cdef Table table = self._successor(nodes, position, self._counts)
        cdef Table holder = self if len(nodes) < len(self.nodes) else table
        cdef uint32_t changed_id = holder._ids[position], old = holder._counts[position]
        cdef uint32_t first = min(old, count), change_count = max(old, count) - first
        cdef size_t total = self._ring.count + count - old
        cdef uint64_t name_hash
        cdef bint found = True
        if holder is table:
            table._counts[position] = count
        if not self._can_patch(table, total, change_count):
            table._build()
            return table
        name = holder.nodes[position].name
        cdef uint64_t[::1] changes = _empty(change_count, 8)
        cdef uint64_t *points = &changes[0] if change_count else NULL
        if change_count:
            name_hash = _hash(&self._hasher, name)
            with nogil:
                rl_ring_node_tokens(&self._hasher, name_hash, first, change_count, points)
                qsort(points, change_count, sizeof(uint64_t), _ascending)
        cdef bint reuses = table._follow(self, spare, total, changes)
        with nogil:  # nobody else sees the new table yet, and the spare has no reader
            if count > old:
                rl_ring_insert(
                    &table._ring, &self._ring, points, change_count, changed_id, &table._ranks[0]
                )
            else:
                found = rl_ring_remove(
                    &table._ring, &self._ring, points, change_count, changed_id
                ) == 0
        if not found:
            raise AssertionError(f"the points of node {name!r} do not match its name")
        table._patch_slices(self, reuses)
        return table

    cdef Table with_edits(
        self, Table spare, tuple nodes, Py_ssize_t position, const uint64_t[::1] gone,
        const uint64_t[::1] tokens, const uint32_t[::1] owners,
    ):
        """The successor that `RingBase._patch` describes, or None if it has to be built."""
        cdef size_t gone_count = <size_t>gone.shape[0], added_count = <size_t>tokens.shape[0], i, at
        cdef uint32_t[::1] counts = _copied(self._counts), ids = _copied(owners)
        cdef Py_ssize_t most = max(len(nodes), len(self.nodes))
        cdef bint fits = (
            owners.shape[0] == tokens.shape[0]
            and gone_count <= self._ring.count
            and most - min(len(nodes), len(self.nodes)) <= 1
            and 0 <= position < most
        )
        for i in range(gone_count if fits else 0):
            at = rl_ring_find(&self._ring, gone[i])
            fits &= at < self._ring.count and self._tokens[at] == gone[i]
            fits &= i == 0 or gone[i - 1] < gone[i]
            counts[self._ranks[self._owners[at]]] -= 1
        for i in range(added_count if fits else 0):
            fits &= owners[i] < <size_t>len(nodes) and (i == 0 or tokens[i - 1] < tokens[i])
        if not fits or (len(nodes) < len(self.nodes) and counts[position] != 0):
            raise ValueError("the edits do not fit the table")
        cdef Table table = self._successor(nodes, position, counts)
        cdef size_t total = self._ring.count + added_count - gone_count
        if not self._can_patch(table, total, gone_count + added_count):
            return None
        for i in range(added_count):
            table._counts[owners[i]] += 1
            ids[i] = table._ids[owners[i]]
        cdef bint reuses = table._follow(self, spare, total, np.concatenate([gone, tokens]))
        with nogil:
            fits = rl_ring_replace(
                &table._ring, &self._ring, &gone[0] if gone_count else NULL, gone_count,
                &tokens[0] if added_count else NULL, &ids[0] if added_count else NULL, added_count,
            ) == 0
        if not fits:
            raise ValueError("the edits do not fit the table")
        table._patch_slices(self, reuses)
        return table

    def without(self, positions):
        """A table with the same nodes, in which those at `positions` have no points."""
        cdef Table table = Table.__new__(Table)
        cdef Py_ssize_t position
        cdef size_t point, total = 0
        cdef uint32_t[::1] ends = _empty(<size_t>len(self.nodes), 4)
        table._hasher, table.nodes, table.has_given_tokens = self._hasher, self.nodes, True
        table._counts = _copied(self._counts)
        for position in positions:
            self.points_at(position)  # checks it
            table._counts[position] = 0
        for position in range(len(self.nodes)):
            ends[position] = <uint32_t>total
            total += table._counts[position]
        cdef uint64_t[::1] tokens = _empty(total, 8)
        for point in range(self._ring.count):
            position = self._ranks[self._owners[point]]
            if table._counts[position]:
                tokens[ends[position]] = self._tokens[point]
                ends[position] += 1
        table._build(tokens)
        return table

    @property
    def names(self):
        """The nodes' names, by position."""
        if self._names is None:
            self._names = tuple([node.name for node in self.nodes])
        return self._names

    @property
    def point_count(self):
        """Points on the circle."""
        return self._ring.count

    @property
    def capsule(self):
        """The `const rl_ring_view *` of this table, for other kernels; keep the table alive."""
        self._check_points()
        return self._capsule

    @property
    def nbytes(self):
        """Bytes of all buffers."""
        cdef Py_ssize_t total = 0
        if self._ring.count:
            total = self._tokens.nbytes + self._owners.nbytes + self._starts.nbytes
            if self._ring.slice_bits:
                total += self._slices.nbytes
            if rl_has_cells(&self._cells):
                total += <Py_ssize_t>rl_cells_bytes(&self._view)
        return total

    def points_at(self, Py_ssize_t position):
        """The number of points of the node at `position`."""
        if not 0 <= position < len(self.nodes):
            raise IndexError(f"there is no position {position}")
        return self._counts[position]

    def counts(self):
        """A copy of the points of each node, uint32, by position."""
        return np.array(self._counts) if self.nodes else np.empty(0, dtype=np.uint32)

    def tokens(self):
        """A copy of the tokens, ascending, uint64."""
        if self._ring.count == 0:
            return np.empty(0, dtype=np.uint64)
        return np.array(self._tokens[: <Py_ssize_t>self._ring.count])

    def owners(self):
        """The position of each token's node, uint32."""
        if self._ring.count == 0:
            return np.empty(0, dtype=np.uint32)
        cdef uint32_t[::1] owners = np.array(self._owners[: <Py_ssize_t>self._ring.count])
        rl_map_u32(&owners[0], self._ring.count, &self._ranks[0])
        return np.asarray(owners)

    def arcs(self):
        """The exact length of the circle that each node owns; they sum to 2**64."""
        cdef Py_ssize_t id_bound = self._ranks.shape[0], i
        cdef uint64_t[::1] low = _zeros(<size_t>id_bound + 1, 8)
        cdef uint64_t[::1] high = _zeros(<size_t>id_bound + 1, 8)
        if self._ring.count:
            with nogil:
                rl_ring_arcs(&self._ring, &low[0], &high[0])
        return [
            low[self._ids[i]] + (<object>high[self._ids[i]] << 64)
            for i in range(self._ids.shape[0])
        ]

    def lookup(self, column not None, uint32_t[::1] out not None, Py_ssize_t lo, Py_ssize_t hi):
        """out[lo:hi] = the positions of the owners of keys [lo, hi) of the column."""
        self._check(column, out.shape[0], lo, hi)
        if lo < hi:
            self._run(column, 1, &out[0], <size_t>lo, <size_t>hi, False)

    def lookup_replicas(
        self, column not None, uint32_t[:, ::1] out not None, Py_ssize_t lo, Py_ssize_t hi
    ):
        """out[lo:hi] = the positions of the first out.shape[1] distinct owners of each key."""
        self._check(column, out.shape[0], lo, hi)
        _check_count(out.shape[1], self)
        if lo < hi:
            self._run(column, <size_t>out.shape[1], &out[0, 0], <size_t>lo, <size_t>hi, True)

    cdef int _check(self, column, Py_ssize_t size, Py_ssize_t lo, Py_ssize_t hi) except -1:
        self._check_points()
        if not 0 <= lo <= hi <= len(column) or hi > size:
            raise ValueError("the range lies outside the column or out")
        return 0

    cdef int _check_points(self) except -1:
        if self._ring.count == 0:
            _raise_empty(self.nodes)
        return 0

    def check_wanted(self, wanted):
        """Return a number of distinct nodes as an int. Raises if it cannot be met."""
        return self._check_wanted(wanted)

    cdef Py_ssize_t _check_wanted(self, object wanted) except -1:
        self._check_points()
        if isinstance(wanted, bool) or not PyIndex_Check(wanted):
            raise SettingTypeError(f"n must be an int or Replicas, not {type(wanted).__name__}")
        return _check_count(PyNumber_AsSsize_t(wanted, NULL), self)

    cdef int _run(
        self, column, size_t width, uint32_t *out, size_t lo, size_t hi, bint replicas
    ) except -1:
        cdef const rl_keys *keys = <const rl_keys *>PyCapsule_GetPointer(
            column.capsule, RL_KEYS_CAPSULE
        )
        cdef rl_scratch scratch
        cdef uint64_t *seen = NULL
        cdef bint done
        scratch.bytes = NULL
        scratch.capacity = 0
        scratch.error = 0
        scratch.error_index = 0
        if replicas and width > RL_WALK_LINEAR:
            seen = <uint64_t *>calloc(<size_t>self._ranks.shape[0] // 64 + 1, sizeof(uint64_t))
            if seen == NULL:
                raise MemoryError()
        done = self._find(keys, width, out, lo, hi, replicas, &scratch, seen)
        free(seen)
        rl_scratch_free(&scratch)
        if not done:
            column.raise_error(scratch.error, scratch.error_index)
        return 0

    cdef inline bint _find(
        self, const rl_keys *keys, size_t width, uint32_t *out, size_t lo, size_t hi,
        bint replicas, rl_scratch *scratch, uint64_t *seen,
    ) noexcept:
        cdef const uint8_t *cells = NULL
        if not replicas:
            cells = rl_cells_for(&self._cells, &self._view, hi - lo)
        # For a few keys, releasing the GIL would cost more than the lookups.
        if keys.needs_gil or (keys.is_words and hi - lo <= RL_BLOCK_KEYS):
            return self._blocks(keys, width, out, lo, hi, replicas, cells, scratch, seen)
        with nogil:
            return self._blocks(keys, width, out, lo, hi, replicas, cells, scratch, seen)

    cdef bint _blocks(
        self, const rl_keys *keys, size_t width, uint32_t *out, size_t lo, size_t hi,
        bint replicas, const uint8_t *cells, rl_scratch *scratch, uint64_t *seen,
    ) noexcept nogil:
        """Look up owners, a block at a time. False if a key cannot be decoded."""
        cdef uint64_t buffer[RL_BLOCK_KEYS]
        cdef rl_span spans[RL_BLOCK_KEYS]
        cdef const uint64_t *words
        cdef uint32_t *to
        cdef size_t at = lo, size
        while at < hi:
            size = min(hi - at, <size_t>RL_BLOCK_KEYS)
            to = out + at * width
            if keys.is_words:
                words = keys.words(keys, at, size, buffer, scratch)
                if words == NULL:
                    return False
                if replicas:
                    rl_hash_words(&self._hasher, words, size, buffer)
                elif cells:
                    rl_cells_word_owners(&self._view, cells, words, size, to)
                else:
                    rl_ring_word_owners(&self._ring, &self._hasher, words, size, to)
            else:
                size = keys.spans(keys, at, size, spans, scratch)
                if size == 0:
                    return False
                rl_hash_spans(&self._hasher, spans, size, buffer)
                if cells:
                    rl_cells_owners(&self._view, cells, buffer, size, to)
                elif not replicas:
                    rl_ring_owners(&self._ring, buffer, size, to)
            if replicas:
                rl_ring_walks(&self._ring, buffer, size, width, to, seen)
            if not (cells or self._ids_are_positions):  # the cells hold positions
                rl_map_u32(to, size * width, &self._ranks[0])
            at += size
        return True

    def walk_names(self, key, n):
        """The names of the first `n` distinct nodes of one key, as a list."""
        return self._walk(key, n)

    cdef list _walk(self, key, n):
        cdef uint32_t few[RL_WALK_LINEAR]
        cdef uint32_t[::1] many
        cdef uint64_t[::1] seen
        cdef uint64_t value = _hash(&self._hasher, key)
        cdef Py_ssize_t wanted = self._check_wanted(n)
        if wanted <= RL_WALK_LINEAR:
            rl_ring_walk(&self._ring, value, <size_t>wanted, few, NULL)
            return rl_table_names(&self._name_cache, few, wanted)
        many = _empty(<size_t>wanted, 4)
        seen = _zeros(<size_t>self._ranks.shape[0] // 64 + 1, 8)
        rl_ring_walk(&self._ring, value, <size_t>wanted, &many[0], &seen[0])
        return rl_table_names(&self._name_cache, &many[0], wanted)


cdef uint32_t[::1] _inserted(uint32_t[::1] old, Py_ssize_t position, uint32_t value):
    cdef uint32_t[::1] new = _empty(<size_t>old.shape[0] + 1, 4)
    cdef Py_ssize_t i
    for i in range(position):
        new[i] = old[i]
    new[position] = value
    for i in range(position, old.shape[0]):
        new[i + 1] = old[i]
    return new


cdef uint32_t[::1] _deleted(uint32_t[::1] old, Py_ssize_t position):
    cdef uint32_t[::1] new = _empty(<size_t>old.shape[0] - 1, 4)
    cdef Py_ssize_t i
    for i in range(position):
        new[i] = old[i]
    for i in range(position, new.shape[0]):
        new[i] = old[i + 1]
    return new


cdef uint32_t[::1] _ranks_of(uint32_t[::1] ids, Py_ssize_t id_bound):
    cdef uint32_t[::1] ranks = _empty(<size_t>id_bound, 4)
    cdef Py_ssize_t i
    for i in range(id_bound):
        ranks[i] = UINT32_MAX
    for i in range(ids.shape[0]):
        ranks[ids[i]] = <uint32_t>i
    return ranks


cdef bint _owners_in(
    object table, const rl_keys *keys, uint32_t *out, size_t lo, size_t hi, rl_scratch *scratch
) noexcept:
    return (<Table>table).live_count != 0 and (<Table>table)._find(
        keys, 1, out, lo, hi, False, scratch, NULL
    )


cdef object _name_in(object table, uint32_t position):
    return rl_table_name(&(<Table>table)._name_cache, (<Table>table)._ids[position])


cdef rl_table_calls _table_calls = rl_table_calls(<PyTypeObject *>Table, _owners_in, _name_in)
_calls = PyCapsule_New(&_table_calls, RL_TABLE_CALLS_CAPSULE, NULL)


cdef object _raise_empty(tuple nodes):
    if nodes:
        raise EmptyRingError(
            f"none of the ring's {len(nodes)} nodes has a positive weight; "
            "give one a weight with set_weight()"
        )
    raise EmptyRingError("the ring has no nodes; add one with add_node()")


cdef Py_ssize_t _check_count(Py_ssize_t wanted, Table table) except -1:
    # Only the error touches `nodes`: without a GIL, threads would contend for its reference count.
    cdef Py_ssize_t live = table.live_count
    if 1 <= wanted <= live:
        return wanted
    if wanted < 1:
        raise TooFewNodes(f"n={wanted} nodes were asked for; ask for at least 1")
    raise TooFewNodes(
        f"n={wanted} distinct nodes were asked for, but only {live} of the ring's nodes "
        f"{_only_these(live, table.nodes)}; ask for fewer, or add nodes"
    )


# The table of a ring that is not built yet.
cdef Table _NO_NODES = Table(0, 0, 0, (), [])


cdef class RingBase:
    """The base class of `HashRing`: the table's cell, scalar lookups, and the changes.

    Readers take the table once and use nothing else. The caller serialises writers. A writer puts
    a new table into the cell and keeps the old one as a spare, if it has slices. The next table
    reuses the spare's buffers if no reader holds it. `HashRing` checks the arguments of the
    underscored methods.
    """

    cdef list _cell
    cdef public object _int_key  # None, or a function that replaces an int key
    cdef Table _spare

    def __cinit__(self, *args, **kwargs):
        self._cell = rl_cell_new(_NO_NODES)

    def _build(
        self, uint32_t kind, uint64_t seed, uint64_t seed_hi, tuple nodes, counts, tokens=None
    ):
        """Build from these nodes, sorted by name, and their point counts.

        `tokens`, if given, replace the tokens derived from the names. They are grouped by node.
        """
        self._publish(None, Table(kind, seed, seed_hi, nodes, counts, tokens))

    def _share(self, RingBase other not None):
        """Share another ring's table. Neither ring modifies it afterwards."""
        self._publish(None, other._table())

    def _add(self, Py_ssize_t position, node, uint32_t count):
        self._replace(position, position, (node,), count)

    def _drop(self, Py_ssize_t position):
        self._replace(position, position + 1, (), 0)

    def _set(self, Py_ssize_t position, node, uint32_t count):
        self._replace(position, position + 1, (node,), count)

    cdef int _replace(self, Py_ssize_t lo, Py_ssize_t hi, tuple new, uint32_t count) except -1:
        cdef Table table = self._table()
        nodes = table.nodes[:lo] + new + table.nodes[hi:]
        return self._publish(table, table.with_count(self._take_spare(), nodes, lo, count))

    def _patch(
        self, tuple nodes not None, Py_ssize_t position, const uint64_t[::1] gone not None,
        const uint64_t[::1] tokens not None, const uint32_t[::1] owners not None,
    ):
        """Change a table of given tokens. Returns False if the caller has to build it instead.

        Args:
            nodes: the nodes after the change. The one at `position` is added, removed or replaced.
            gone: the tokens of the points to remove, ascending.
            tokens, owners: the points to add, ascending. Owners are positions in `nodes`.
        """
        cdef Table old = self._table()
        cdef Table new = old.with_edits(self._take_spare(), nodes, position, gone, tokens, owners)
        if new is not None:
            self._publish(old, new)
        return new is not None

    cdef Table _take_spare(self):
        cdef Table spare = self._spare
        self._spare = None
        if spare is not None and not rl_sole_owner(spare):
            return None
        return spare

    cdef int _publish(self, Table old, Table new) except -1:
        rl_cell_put(self._cell, new)
        # A spare saves most where slices are patched instead of copied. Without slices, it is not
        # worth twice the memory, and without a GIL, it could never be reused.
        if RL_FREE_THREADED or old is None or old._ring.slice_bits == 0:
            old = None
        self._spare = old
        self._table_replaced()
        return 0

    def _table_replaced(self):
        """A subclass drops here what it has derived from the old table."""

    cdef inline Table _table(self):
        cdef PyObject *cell = <PyObject *>self._cell  # so that Cython counts no reference to it
        return <Table>rl_cell_take(<list>cell)

    @property
    def table(self):
        """The current table: a snapshot that later changes do not affect."""
        return self._table()

    cdef inline object _owner_name(self, Table table, key):
        if self._int_key is not None and PyIndex_Check(key):
            key = self._int_key(key)
        cdef uint64_t value = _hash(&table._hasher, key)
        if table._ring.count == 0:
            _raise_empty(table.nodes)
        return rl_table_name(&table._name_cache, rl_ring_owner(&table._ring, value))

    cdef inline object _current_owner_name(self, key):
        pin = rl_cell_pin(<PyObject *>self._cell)
        cdef PyObject *table = rl_pinned(pin)
        return self._owner_name(<Table>table, key)

    def __getitem__(self, key):
        """The name of the node that owns `key`."""
        return self._current_owner_name(key)

    def get_node(self, key, *, exclude=None):
        """The name of the node that owns `key`; the same as `ring[key]`.

        Args:
            exclude: names of nodes to leave out. Unknown names are ignored. `Exclusion` says what
                that costs.

        Raises:
            KeyTypeError, KeyRangeError, KeyEncodingError: `key` is not a key.
            EmptyRingError: no node has a positive weight, or all that have one are excluded.
            NodeTypeError: `exclude` is not a collection of names.
        """
        if exclude is None:
            return self._current_owner_name(key)
        cdef Table table = self._table()
        prepared = rl_prepared_table(table.prepared, exclude, table)
        if type(prepared) is Table:
            return self._owner_name(<Table>prepared, key)
        name = self._owner_name(table, key)
        if self._skips_excluded and rl_surely_lacks(exclude, name):
            return name
        return self._nodes_among(table, key, 1, exclude, False)[0]

    def node(self, name):
        """Return the `Node` that has this name.

        Raises:
            NodeNotFound: no node has this name.
        """
        found = self._table().nodes_by_name.get(name) if type(name) is str else None
        return self._node_named(name) if found is None else found

    def __contains__(self, name):
        cdef Table table = self._table()
        if type(name) is str and len(table.nodes_by_name) == len(table.nodes):
            return name in table.nodes_by_name
        return self._has_node(name)

    def get_nodes(self, key, n, *, exclude=None, allow_fewer=False):
        """The names of the first `n` distinct nodes clockwise from `key`, owner first.

        If `n` is a policy (`Replicas`), returns the first nodes that satisfy it.

        Args:
            exclude: names of nodes to leave out. Unknown names are ignored. `Exclusion` says what
                that costs.
            allow_fewer: if there are too few nodes, return those that there are, and raise no
                `TooFewNodes`. A policy takes what each datacenter has. One node is still needed.

        Raises:
            TooFewNodes: fewer than `n` nodes have a positive weight, or n < 1.
            PolicyError: the nodes cannot satisfy the policy.
            SettingTypeError: `n` is neither int nor policy.
            KeyTypeError, KeyRangeError, KeyEncodingError: `key` is not a key.
            EmptyRingError: no node has a positive weight.

        Cost: O(n) with similar weights. The walk skips points of nodes that it has already met,
        so it may visit all points if a few nodes have nearly all the weight.
        """
        pin = rl_cell_pin(<PyObject *>self._cell)
        cdef PyObject *pinned = rl_pinned(pin)
        if type(n) is int and exclude is None and allow_fewer is False and self._int_key is None:
            return (<Table>pinned)._walk(key, n)
        other = <Table>pinned
        if exclude is not None:
            other = rl_prepared_table((<Table>pinned).prepared, exclude, <Table>pinned)
        if type(other) is not Table or type(allow_fewer) is not bool:
            return self._nodes_among(<Table>pinned, key, n, exclude, allow_fewer)
        cdef Table table = <Table>other
        if self._int_key is not None and PyIndex_Check(key):
            key = self._int_key(key)
        if PyIndex_Check(n):
            if exclude is None and allow_fewer is False:
                return table._walk(key, n)
            if type(n) is int and PyNumber_AsSsize_t(n, NULL) <= table.live_count:
                return table._walk(key, n)
        else:
            names = rl_policy_method(
                table.recent_policies, table.policies, n, allow_fewer is True, RL_NAMES
            )
            if names is not None:
                return names(table, key)
        return self._nodes_among(<Table>pinned, key, n, exclude, allow_fewer)


def direct_handoffs(general, module, qualified_name):
    """Give `handoffs` a direct path for a policy and a limit. `general` takes all other calls.

    The other two arguments say where pickle finds the result.
    """

    def handoffs(RingBase self not None, key, n, limit=None):
        cdef Table table = self._table()
        if type(limit) is int and PyNumber_AsSsize_t(limit, NULL) >= 0 and self._int_key is None:
            method = rl_policy_method(table.recent_policies, table.policies, n, False, RL_HANDOFFS)
            if method is not None:
                return method(table, key, limit)
        return general(self, key, n, limit)

    handoffs.__module__, handoffs.__qualname__ = module, qualified_name
    handoffs.__doc__, handoffs.__annotations__ = general.__doc__, general.__annotations__
    handoffs.__wrapped__ = general
    return handoffs
