# cython: auto_pickle=False
"""The state of a placer that leaves some nodes of another table out. It does not use NumPy."""

cimport cython
from cpython.pycapsule cimport PyCapsule_GetPointer, PyCapsule_New
from cpython.pythread cimport (
    WAIT_LOCK, PyThread_acquire_lock, PyThread_allocate_lock, PyThread_free_lock,
    PyThread_release_lock, PyThread_type_lock,
)
from libc.stdint cimport uint32_t, uint64_t
from libc.stdlib cimport calloc, free, malloc

from csrc.placer cimport RL_PLACER_CAPSULE, rl_placer
from csrc.ring cimport RL_RING_CAPSULE, rl_ring_view
from csrc.simd cimport rl_simd, rl_simd_force
from csrc.skipping cimport (
    rl_placer_is_live, rl_skipping, rl_skipping_init, rl_skipping_room_bytes, rl_skipping_tabulate,
)

rl_simd()  # decided here, under the import lock, and then only read


def simd():
    """The level in force in this module."""
    return rl_simd()


def simd_force(int level):
    """Make `level` the one in force; the caller has checked that the CPU has it."""
    if rl_simd_force(level) != 0:
        raise ValueError(f"SIMD level {level} is not supported here")


ctypedef struct Spare:
    void *memory
    PyThread_type_lock lock


cdef void *_borrow_spare(const rl_skipping *state) noexcept nogil:
    PyThread_acquire_lock((<Spare *>state.context).lock, WAIT_LOCK)
    return (<Spare *>state.context).memory


cdef void _return_spare(const rl_skipping *state) noexcept nogil:
    PyThread_release_lock((<Spare *>state.context).lock)


@cython.final
@cython.no_gc_clear  # the C state points into the table
cdef class State:
    """`table`, which has a live node, without the nodes at `positions`.

    `rehashes` says that the table is a placer whose replicas are rehashed. A state whose
    `live_count` is 0 has no capsule. If the table has 2**`power` partitions, the first `width`
    replicas of each are computed in advance.
    """

    cdef rl_skipping _skipping
    cdef uint64_t *_bits
    cdef uint32_t *_rows
    cdef size_t _row_bytes
    cdef Spare _spare
    cdef readonly object table
    cdef readonly frozenset positions
    cdef readonly object capsule
    cdef readonly size_t live_count
    cdef readonly size_t met_max

    def __cinit__(
        self, table, frozenset positions not None, bint rehashes, uint32_t power=0, size_t width=0
    ):
        cdef rl_skipping *skipping = &self._skipping
        cdef size_t node_count = <size_t>len(table.nodes)
        cdef uint32_t position
        table.check_wanted(1)
        self.table, self.positions, self.live_count = table, positions, table.live_count
        state = getattr(table, "state", None)
        if state is None:
            skipping.view = (
                <const rl_ring_view *>PyCapsule_GetPointer(table.capsule, RL_RING_CAPSULE)
            )[0]
        else:
            skipping.inner = <rl_placer *>PyCapsule_GetPointer(state.capsule, RL_PLACER_CAPSULE)
            skipping.rehashes = rehashes
            if skipping.inner.span_owners != NULL or type(state) is State:
                raise ValueError("the nodes of this placer cannot be skipped")
        self._bits = <uint64_t *>calloc(node_count // 64 + 1, sizeof(uint64_t))
        if self._bits == NULL:
            raise MemoryError()
        for each in positions:
            if not 0 <= each < node_count:
                raise ValueError(f"there is no position {each}")
            position = each
            self._bits[position // 64] |= <uint64_t>1 << position % 64
            if state is None:
                self.live_count -= <bint>(table.points_at(position) != 0)
            else:
                self.live_count -= rl_placer_is_live(skipping.inner, position)
        skipping.met_max = getattr(state, "met_max", table.live_count)
        # A table of partitions also has drained nodes to offer, and repeats a node if it must.
        self.met_max = self.live_count + (skipping.met_max - <size_t>table.live_count)
        skipping.excluded = self._bits
        skipping.placer.node_count, skipping.placer.live_count = node_count, self.live_count
        rl_skipping_init(skipping)
        if rl_skipping_room_bytes(skipping):
            self._spare = Spare(malloc(rl_skipping_room_bytes(skipping)), PyThread_allocate_lock())
            if self._spare.memory == NULL or self._spare.lock == NULL:
                raise MemoryError()
            skipping.borrow_spare, skipping.return_spare = _borrow_spare, _return_spare
            skipping.context = &self._spare
        if width and self.live_count:
            self._tabulate(power, min(width, self.live_count))
        if self.live_count:
            self.capsule = PyCapsule_New(skipping, RL_PLACER_CAPSULE, NULL)

    cdef int _tabulate(self, uint32_t power, size_t width) except -1:
        if power > 24 or width > 32:
            raise ValueError(f"2**{power} rows of {width} replicas are too many")
        cdef uint64_t *seen = <uint64_t *>calloc(len(self.table.nodes) // 64 + 1, sizeof(uint64_t))
        self._rows = <uint32_t *>calloc(width << power, sizeof(uint32_t))
        if seen == NULL or self._rows == NULL:
            free(seen)
            raise MemoryError()
        self._row_bytes = (width << power) * sizeof(uint32_t)
        with nogil:
            rl_skipping_tabulate(&self._skipping, power, width, self._rows, seen)
        free(seen)
        return 0

    def __dealloc__(self):
        free(self._bits)
        free(self._rows)
        free(self._spare.memory)
        if self._spare.lock != NULL:
            PyThread_free_lock(self._spare.lock)

    @property
    def nbytes(self):
        """Bytes of the bits for the nodes, and of the rows."""
        return (self._skipping.placer.node_count // 64 + 1) * sizeof(uint64_t) + self._row_bytes
