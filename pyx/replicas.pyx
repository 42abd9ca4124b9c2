"""Replica policies on rings of points and on placers: rules, walks, and tables of successors.

A ring's or placer's table caches these objects. They must not keep it alive, because its buffers
are recycled once nothing holds it. So every call takes the table as an argument.
"""

cimport cython
from cpython.pycapsule cimport PyCapsule_GetPointer
from cpython.ref cimport PyObject
from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free, malloc
from libc.string cimport memcpy, memset

from csrc.chooser cimport (
    RL_NO_GROUP, RL_REPLICAS_MAX, rl_choose_handoffs, rl_choose_replicas, rl_chooser,
    rl_chooser_bytes, rl_chooser_in, rl_order, rl_place, rl_rule, rl_rule_plan,
)
from csrc.hash cimport rl_hash_bytes, rl_hash_spans, rl_hash_words, rl_hasher, rl_span
from csrc.keys cimport RL_BLOCK_KEYS, RL_KEYS_CAPSULE, rl_keys, rl_scratch, rl_scratch_free
from csrc.namecache cimport rl_name_cache, rl_name_cache_free
from csrc.placer cimport RL_PLACER_CAPSULE, rl_placer, rl_placer_word_spans
from csrc.pykey cimport rl_key_release, rl_key_room, rl_key_span, rl_pykey_init
from csrc.replicas cimport (
    rl_rows_by_rank, rl_successors, rl_successors_build, rl_successors_plan, rl_successors_row,
    rl_successors_rows, rl_successors_unpack, rl_successors_word_rows,
)
from csrc.ring cimport RL_RING_CAPSULE, RL_TOKENS_PAD, rl_ring_find, rl_ring_view
from csrc.simd cimport rl_simd, rl_simd_force, rl_simd_supported
from csrc.tablecell cimport rl_table_names

import threading

import numpy as np

from ringleader.errors import KeyEncodingError, KeyRangeError, KeyTypeError

cdef extern from "Python.h":
    # Clips to what fits when the error is NULL, which the declaration in cpython.number forbids.
    Py_ssize_t PyNumber_AsSsize_t(object number, PyObject *overflow_error) except? -1

rl_pykey_init(KeyTypeError, KeyRangeError, KeyEncodingError)
rl_simd()  # decided here, under the import lock, and then only read

NO_GROUP = RL_NO_GROUP
# For each spread, the most replicas of a datacenter and of a zone that count (csrc/chooser.h).
cdef tuple _CAPS = (
    (0, 0), (0, 1), (1, 1), (0, RL_REPLICAS_MAX), (RL_REPLICAS_MAX, RL_REPLICAS_MAX)
)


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


cdef object _unsatisfied():
    return ValueError("the rule does not match this table's nodes")


cdef enum:
    STACK_WORDS = 1024

# The working memory of one call. For most fleets, it fits on the stack.
ctypedef struct Room:
    rl_chooser chooser
    rl_order order
    uint32_t *out
    void *heap
    uint64_t stack[STACK_WORDS]


cdef int _open(
    Room *room, const rl_rule *rule, size_t out_count, const rl_placer *placer=NULL,
    size_t met_max=0,
) except -1:
    """Prepare a chooser, `out_count` positions, and the order of a placer. Free `heap` later."""
    cdef size_t chooser_words = (rl_chooser_bytes(rule) + 7) // 8
    cdef size_t seen_words = 0 if placer == NULL else placer.node_count // 64 + 1
    cdef size_t words = chooser_words + seen_words + (out_count + met_max + 1) // 2
    cdef uint64_t *memory = room.stack
    room.heap = NULL
    if words > STACK_WORDS:
        room.heap = memory = <uint64_t *>malloc(words * sizeof(uint64_t))
        if memory == NULL:
            raise MemoryError()
    room.chooser = rl_chooser_in(memory, rule)
    room.out = <uint32_t *>(memory + chooser_words + seen_words)
    room.order.view, room.order.placer, room.order.met_max = NULL, placer, met_max
    room.order.seen, room.order.room = memory + chooser_words, room.out + out_count
    if seen_words:
        memset(room.order.seen, 0, seen_words * sizeof(uint64_t))
    return 0


@cython.final
cdef class Rule:
    """A policy over positions: how many replicas each group of nodes takes, and how they spread.

    `groups`, `dcs`, `zones`: for each position a number; NO_GROUP for a node that takes none.
    `wanted`: how many replicas each group takes, if it has so many nodes.  `spread`: 0 over nodes,
    1 over zones, 2 over datacenters and then zones; 3 and 4 as 1 and 2, but evenly.
    """

    cdef rl_rule _rule
    cdef tuple _layout  # the arrays that the rules of `without` share
    cdef uint32_t *_sizes
    cdef size_t _wanted_total  # 0 until the rule is initialised

    def __dealloc__(self):
        free(self._sizes)

    def __init__(self, groups, dcs, zones, wanted, int spread):
        if self._wanted_total != 0:
            raise TypeError("the rule is already initialised and may be in use")
        if not (len(dcs) == len(zones) == len(groups)) or not 0 <= spread <= 4:
            raise ValueError("groups, dcs and zones must have one number for each node")
        cdef uint32_t[::1] each = np.array(wanted, dtype=np.uint32)
        cdef size_t position, total = 0
        for position in range(<size_t>each.shape[0]):
            if not 1 <= each[position] <= RL_REPLICAS_MAX:
                raise ValueError(f"{each[position]} replicas in group {position}")
            total += each[position]
        if not 1 <= total <= RL_REPLICAS_MAX:
            raise ValueError(f"{total} replicas")
        self._rule.dc_cap, self._rule.zone_cap = _CAPS[spread]
        self._lay_out(np.array([groups, dcs, zones], dtype=np.uint32).T.copy(), each)
        self._wanted_total = total
        self._make_sizes()
        for position in range(self._rule.node_count):
            if self._rule.places[position].group != RL_NO_GROUP:
                self._sizes[self._rule.places[position].zone] += 1
        self._plan()

    cdef int _lay_out(self, uint32_t[:, ::1] given, uint32_t[::1] wanted) except -1:
        """Number the places as chooser.h says. What the spread ignores becomes one place."""
        cdef size_t count = <size_t>given.shape[0], group_count = <size_t>wanted.shape[0], position
        cdef rl_place *places = <rl_place *>&given[0, 0] if count else NULL
        cdef rl_place *place
        cdef dict numbers = {}
        for position in range(count):
            place = places + position
            if place.group != RL_NO_GROUP and place.group >= group_count:
                raise ValueError(f"group {place.group} of {group_count}")
            if place.dc >= count or place.zone >= count:
                raise ValueError("datacenters and zones must be numbered from 0")
            if place.group != RL_NO_GROUP:
                dc = place.dc if self._rule.dc_cap else 0
                zone = (place.group, dc, place.zone if self._rule.zone_cap else 0)
                place.zone = numbers.setdefault(zone, len(numbers))
        cdef uint32_t[:, ::1] renumbered = np.empty((len(numbers), 2), np.uint32)
        cdef uint32_t[::1] dc_starts = np.zeros(group_count + 1, np.uint32)
        cdef uint32_t[::1] zone_starts = np.empty(len(numbers) + 1, np.uint32)
        cdef uint32_t dc_count = 0, zone_count = 0
        cdef size_t group, number
        previous = None
        for zone in sorted(numbers):
            if zone[:2] != previous:
                previous, zone_starts[dc_count] = zone[:2], zone_count
                dc_count += 1
            group, number = zone[0], numbers[zone]
            dc_starts[group + 1] = dc_count
            renumbered[number, 0], renumbered[number, 1] = dc_count - 1, zone_count
            zone_count += 1
        zone_starts[dc_count] = zone_count
        for group in range(group_count):  # a group without nodes ends where it begins
            dc_starts[group + 1] = max(dc_starts[group + 1], dc_starts[group])
        for position in range(count):
            place = places + position
            if place.group == RL_NO_GROUP:
                place.dc = place.zone = 0
            else:
                place.dc, place.zone = renumbered[place.zone, 0], renumbered[place.zone, 1]
        self._layout = (given, wanted, dc_starts, zone_starts)
        self._rule.node_count, self._rule.group_count = count, group_count
        self._rule.dc_count, self._rule.zone_count = dc_count, zone_count
        self._rule.places, self._rule.wanted = places, &wanted[0]
        self._rule.dc_starts, self._rule.zone_starts = &dc_starts[0], &zone_starts[0]
        return 0

    cdef int _make_sizes(self) except -1:
        self._sizes = <uint32_t *>calloc(self._rule.zone_count + 1, sizeof(uint32_t))
        if self._sizes == NULL:
            raise MemoryError()
        self._rule.sizes = self._sizes
        return 0

    cdef int _plan(self) except -1:
        cdef Room room
        _open(&room, &self._rule, 0)
        rl_rule_plan(&self._rule, &room.chooser)
        free(room.heap)
        return 0

    @property
    def total(self):
        """Replicas of a key. It is 0 if no group has a node."""
        return self._rule.total

    @property
    def is_short(self):
        """Whether a group has fewer nodes than it wants."""
        return self._rule.total < self._wanted_total

    def without(self, frozenset positions not None):
        """The rule for a table that skips these nodes. It does not visit the other nodes."""
        cdef Rule rule = Rule.__new__(Rule)
        cdef size_t position
        if self._sizes == NULL:
            raise _unsatisfied()
        rule._rule, rule._layout, rule._wanted_total = self._rule, self._layout, self._wanted_total
        rule._make_sizes()
        memcpy(rule._sizes, self._sizes, self._rule.zone_count * sizeof(uint32_t))
        for each in positions:
            if not 0 <= each < self._rule.node_count:
                raise ValueError(f"there is no position {each}")
            position = each
            if self._rule.places[position].group != RL_NO_GROUP:
                rule._sizes[self._rule.places[position].zone] -= 1
        rule._plan()
        return rule


cdef inline rl_order *_from_hash(
    Room *room, const rl_ring_view *view, uint64_t value
) noexcept nogil:
    room.order.view, room.order.start = view, rl_ring_find(view.ring, value)
    return &room.order


cdef inline size_t _at_most(object limit, size_t most) except? 0:
    cdef Py_ssize_t count = PyNumber_AsSsize_t(limit, NULL)
    if count < 0:
        raise ValueError(f"limit={limit} is negative")
    return min(<size_t>count, most)


cdef inline size_t _rows_bytes(const rl_successors *planned) noexcept:
    return (planned.count + 1) * planned.stride * (4 if planned.is_wide else 2)


@cython.final
cdef class _Successors:
    """The rows of all points. Immutable once a reader can see them."""

    cdef rl_successors _successors
    cdef object _buffers

    @staticmethod
    cdef _Successors build(const rl_successors *planned, Rule rule, const rl_ring_view *view):
        cdef _Successors self = _Successors.__new__(_Successors)
        cdef uint8_t[::1] rows = np.empty(_rows_bytes(planned), np.uint8)
        cdef uint16_t[::1] splits = np.empty(planned.count + RL_TOKENS_PAD, np.uint16)
        self._successors = planned[0]
        self._successors.rows = &rows[0]
        self._successors.splits = &splits[0]
        self._buffers = (rows, splits)
        cdef int failed
        cdef Room room
        _open(&room, &rule._rule, 0)
        with nogil:
            failed = rl_successors_build(&self._successors, &room.chooser, view)
        free(room.heap)
        if failed:
            raise _unsatisfied()
        return self


cdef const rl_ring_view *_ring_view(object table, Rule rule) except NULL:
    cdef const rl_ring_view *view = <const rl_ring_view *>PyCapsule_GetPointer(
        table.capsule, RL_RING_CAPSULE
    )
    if rule._rule.node_count != <size_t>len(table.nodes) or rule._rule.total == 0:
        raise _unsatisfied()
    return view


@cython.final
cdef class RingReplicas:
    """A rule on the ring of one table.

    Keys are walked one by one until the walks have cost as much as building the rows of all points.
    Then the rows are built, if they fit in `bytes_max`.
    """

    cdef readonly Rule rule
    cdef readonly Py_ssize_t bytes_max
    cdef object _building
    cdef list _cell
    cdef size_t _walked
    # These belong to the table. The view is valid only while the table lives.
    cdef object _capsule
    cdef const rl_ring_view *_table_view
    cdef tuple _names
    cdef rl_name_cache _name_cache

    def __dealloc__(self):
        rl_name_cache_free(&self._name_cache)

    def __init__(self, table, Rule rule not None, Py_ssize_t bytes_max):
        if self.rule is not None:
            raise TypeError("the replicas are already initialised and may be in use")
        self._table_view = _ring_view(table, rule)
        self._capsule = table.capsule
        self._names = table.names
        self._name_cache.names = <PyObject *>self._names
        self._name_cache.count = <uint32_t>len(self._names)
        self.rule = rule
        self.bytes_max = bytes_max
        self._building = threading.Lock()
        self._cell = [None]

    cdef const rl_ring_view *_view(self, object table) except NULL:
        if table.capsule is not self._capsule:
            _ring_view(table, self.rule)  # raises if not even the nodes fit
            raise ValueError("these replicas belong to another table")
        return self._table_view

    @property
    def nbytes(self):
        """Bytes of the rows and their index; 0 until they are made."""
        cdef _Successors successors = self._cell[0]
        if successors is None:
            return 0
        return sum([buffer.nbytes for buffer in successors._buffers])

    cdef _Successors _successors(self, const rl_ring_view *view, size_t more):
        """The rows, if `more` further keys make them worth building."""
        cdef _Successors successors = self._cell[0]
        cdef rl_successors plan
        if successors is not None:
            return successors
        self._walked += more
        if self._walked < view.ring.count:
            return None
        rl_successors_plan(&plan, &self.rule._rule, view.ring.count)
        if _rows_bytes(&plan) + 2 * plan.count > <size_t>self.bytes_max:
            return None
        # Walk instead of waiting: after a fork, the thread that builds is gone.
        if not self._building.acquire(False):
            return None
        try:
            successors = self._cell[0]
            if successors is None:
                successors = _Successors.build(&plan, self.rule, view)
                self._cell[0] = successors
        finally:
            self._building.release()
        return successors

    def walk(self, table, key):
        """The positions of the replicas of one key, as a list."""
        cdef uint32_t row[RL_REPLICAS_MAX]
        cdef size_t i
        self._row(table, key, row)
        return [row[i] for i in range(self.rule._rule.total)]

    def names(self, table, key):
        """The names of the replicas of one key, as a list."""
        cdef uint32_t row[RL_REPLICAS_MAX]
        self._row(table, key, row)
        return rl_table_names(&self._name_cache, row, <Py_ssize_t>self.rule._rule.total)

    cdef int _row(self, table, key, uint32_t *row) except -1:
        cdef const rl_ring_view *view = self._view(table)
        return self._row_of(view, _hash(view.hasher, key), row)

    cdef int _row_of(self, const rl_ring_view *view, uint64_t value, uint32_t *row) except -1:
        cdef _Successors successors = self._successors(view, 1)
        if successors is None:
            return self._walked_row(view, value, row)
        rl_successors_row(&successors._successors, view.ring, value, row)
        return 0

    cdef int _walked_row(self, const rl_ring_view *view, uint64_t value, uint32_t *row) except -1:
        cdef Room room
        _open(&room, &self.rule._rule, 0)
        cdef int failed = rl_choose_replicas(&room.chooser, _from_hash(&room, view, value), row)
        free(room.heap)
        if failed:
            raise _unsatisfied()
        return 0

    def handoffs(self, table, key, limit):
        """The names of the first `limit` handoffs of one key, as a list."""
        cdef const rl_ring_view *view = self._view(table)
        cdef uint64_t value = _hash(view.hasher, key)
        cdef size_t most = _at_most(limit, self.rule._rule.node_count), count
        cdef uint32_t row[RL_REPLICAS_MAX]
        cdef Room room
        self._row_of(view, value, row)
        _open(&room, &self.rule._rule, most)
        try:
            _from_hash(&room, view, value)
            if rl_choose_handoffs(&room.chooser, &room.order, row, most, room.out, &count) != 0:
                raise _unsatisfied()
            return rl_table_names(&self._name_cache, room.out, <Py_ssize_t>count)
        finally:
            free(room.heap)

    def recent(self, policy):
        """The tuple for a table's cell `recent_policies` (excluding.h)."""
        return policy, self.rule.is_short, self.names, self.handoffs

    def rows(self, table):
        """The replicas of every point of the ring, uint32, shape (points, total)."""
        cdef const rl_ring_view *view = self._view(table)
        cdef rl_successors plan
        cdef _Successors successors = self._cell[0]
        cdef size_t count = view.ring.count
        cdef uint32_t[:, ::1] out = np.empty((count, self.rule._rule.total), np.uint32)
        if successors is None:
            rl_successors_plan(&plan, &self.rule._rule, count)
            successors = _Successors.build(&plan, self.rule, view)
        with nogil:
            rl_successors_unpack(&successors._successors, 0, count, &out[0, 0])
        return np.asarray(out)

    def lookup(
        self, table, column not None, uint32_t[:, ::1] out not None, Py_ssize_t lo, Py_ssize_t hi
    ):
        """out[lo:hi] = the positions of the replicas of keys [lo, hi) of the column."""
        cdef const rl_ring_view *view = self._view(table)
        if not 0 <= lo <= hi <= len(column) or hi > out.shape[0]:
            raise ValueError("the range lies outside the column or out")
        if <size_t>out.shape[1] != self.rule._rule.total:
            raise ValueError(f"out has {out.shape[1]} columns, not {self.rule._rule.total}")
        if lo == hi:
            return
        cdef const rl_keys *keys = <const rl_keys *>PyCapsule_GetPointer(
            column.capsule, RL_KEYS_CAPSULE
        )
        cdef _Successors successors = self._successors(view, <size_t>(hi - lo))
        cdef const rl_successors *rows = NULL
        if successors is not None:
            rows = &successors._successors
        cdef rl_scratch scratch
        cdef int done
        scratch.bytes = NULL
        scratch.capacity = 0
        scratch.error = 0
        scratch.error_index = 0
        cdef Room room
        _open(&room, &self.rule._rule, 0)
        if keys.needs_gil:
            done = _ring_blocks(keys, view, &room, rows, &out[0, 0], lo, hi, &scratch)
        else:
            with nogil:
                done = _ring_blocks(keys, view, &room, rows, &out[0, 0], lo, hi, &scratch)
        free(room.heap)
        rl_scratch_free(&scratch)
        if done < 0:
            raise _unsatisfied()
        if done == 0:
            column.raise_error(scratch.error, scratch.error_index)


cdef int _ring_blocks(
    const rl_keys *keys, const rl_ring_view *view, Room *room, const rl_successors *rows,
    uint32_t *out, size_t lo, size_t hi, rl_scratch *scratch,
) noexcept nogil:
    """Look up replicas by block. 0 if a key cannot be decoded, -1 if the rule fails."""
    cdef uint64_t buffer[RL_BLOCK_KEYS]
    cdef rl_span spans[RL_BLOCK_KEYS]
    cdef const uint64_t *words
    cdef uint32_t *to
    cdef size_t at = lo, size, i, total = room.chooser.rule.total
    while at < hi:
        size = min(hi - at, <size_t>RL_BLOCK_KEYS)
        to = out + at * total
        if keys.is_words:
            words = keys.words(keys, at, size, buffer, scratch)
            if words == NULL:
                return 0
            if rows != NULL:
                rl_successors_word_rows(rows, view.ring, view.hasher, words, size, to)
                at += size
                continue
            rl_hash_words(view.hasher, words, size, buffer)
        else:
            size = keys.spans(keys, at, size, spans, scratch)
            if size == 0:
                return 0
            rl_hash_spans(view.hasher, spans, size, buffer)
        if rows != NULL:
            rl_successors_rows(rows, view.ring, buffer, size, to)
        else:
            for i in range(size):
                _from_hash(room, view, buffer[i])
                if rl_choose_replicas(&room.chooser, &room.order, to + i * total) != 0:
                    return -1
        at += size
    return 1


@cython.final
cdef class PlacerReplicas:
    """A rule on one placer, applied in the placer's order of distinct nodes."""

    cdef readonly Rule rule

    def __init__(self, placer, Rule rule not None):
        if self.rule is not None:
            raise TypeError("the replicas are already initialised and may be in use")
        _placer(placer, rule)
        self.rule = rule

    @property
    def nbytes(self):
        """Nothing is precomputed."""
        return 0

    def walk(self, table, key):
        """The positions of the replicas of one key, as a list."""
        return self._choose(table, key, None)

    def names(self, table, key):
        """The names of the replicas of one key, as a list."""
        names = table.names
        return [names[position] for position in self._choose(table, key, None)]

    def handoffs(self, table, key, limit not None):
        """The names of the first `limit` handoffs of one key, as a list."""
        names = table.names
        return [names[position] for position in self._choose(table, key, limit)]

    def recent(self, policy):
        """The tuple for a table's cell `recent_policies` (excluding.h)."""
        return policy, self.rule.is_short, self.names, self.handoffs

    cdef list _choose(self, table, key, limit):
        """The positions of the replicas, or with a `limit` those of the handoffs."""
        cdef const rl_placer *placer = _placer(table, self.rule)
        cdef size_t count = self.rule._rule.total, met_max = _met_max(table, placer), i
        cdef size_t most = 0 if limit is None else _at_most(limit, met_max)
        cdef rl_span span
        cdef rl_key_room text
        cdef Room room
        cdef rl_order *order = &room.order
        cdef uint32_t row[RL_REPLICAS_MAX]
        rl_key_span(key, -1, &span, &text)
        room.heap = NULL
        try:
            _open(&room, &self.rule._rule, most, placer, met_max)
            order.span, order.known = &span, order.room
            order.known_count = min(most + count, met_max)
            if placer.span_replicas == NULL:
                order.hash = rl_hash_bytes(&placer.hasher, span.data, span.size)
            _first_nodes(order, &order.hash, &span, 1, order.known_count, order.room)
            if rl_choose_replicas(&room.chooser, order, row) != 0:
                raise _unsatisfied()
            if limit is None:
                return [row[i] for i in range(count)]
            if rl_choose_handoffs(&room.chooser, order, row, most, room.out, &count) != 0:
                raise _unsatisfied()
            return [room.out[i] for i in range(count)]
        finally:
            rl_key_release(&text)
            free(room.heap)

    def lookup(
        self, table, column not None, uint32_t[:, ::1] out not None, Py_ssize_t lo, Py_ssize_t hi
    ):
        """out[lo:hi] = the positions of the replicas of keys [lo, hi) of the column."""
        cdef const rl_placer *placer = _placer(table, self.rule)
        if not 0 <= lo <= hi <= len(column) or hi > out.shape[0]:
            raise ValueError("the range lies outside the column or out")
        if <size_t>out.shape[1] != self.rule._rule.total:
            raise ValueError(f"out has {out.shape[1]} columns, not {self.rule._rule.total}")
        if lo == hi:
            return
        cdef const rl_keys *keys = <const rl_keys *>PyCapsule_GetPointer(
            column.capsule, RL_KEYS_CAPSULE
        )
        cdef size_t met_max = _met_max(table, placer)
        cdef size_t width_max = min(met_max, 4 * self.rule._rule.total)
        cdef rl_scratch scratch = rl_scratch(NULL, 0, 0, 0)
        cdef int done
        cdef Room room
        _open(&room, &self.rule._rule, min(hi - lo, RL_BLOCK_KEYS) * width_max, placer, met_max)
        if keys.needs_gil:
            done = _placer_blocks(keys, &room, width_max, &out[0, 0], lo, hi, &scratch)
        else:
            with nogil:
                done = _placer_blocks(keys, &room, width_max, &out[0, 0], lo, hi, &scratch)
        free(room.heap)
        rl_scratch_free(&scratch)
        if done < 0:
            raise _unsatisfied()
        if done == 0:
            column.raise_error(scratch.error, scratch.error_index)


cdef const rl_placer *_placer(object table, Rule rule) except NULL:
    if table.state is None or rule._rule.node_count != <size_t>len(table.nodes):
        raise _unsatisfied()
    cdef const rl_placer *placer = <const rl_placer *>PyCapsule_GetPointer(
        table.state.capsule, RL_PLACER_CAPSULE
    )
    if placer.node_count > rule._rule.node_count or not 0 < rule._rule.total <= placer.live_count:
        raise _unsatisfied()
    return placer


cdef size_t _met_max(table, const rl_placer *placer) except 0:
    """The most distinct positions a key can meet. Partition tables include non-live ones."""
    most = getattr(table.state, "met_max", None)
    return placer.live_count if most is None else <size_t>most


def live(placer):
    """The positions that keys can be placed on, ascending, as a list."""
    cdef const rl_placer *state
    cdef size_t i
    if placer.state is None:
        return []
    state = <const rl_placer *>PyCapsule_GetPointer(placer.state.capsule, RL_PLACER_CAPSULE)
    if state.live == NULL:
        return list(range(state.live_count))
    return [state.live[i] for i in range(state.live_count)]


cdef inline void _first_nodes(
    const rl_order *order, const uint64_t *hashes, const rl_span *spans, size_t count, size_t width,
    uint32_t *out,
) noexcept nogil:
    """The first `width` nodes that each key meets on the placer of `order`."""
    if order.placer.span_replicas != NULL:
        order.placer.span_replicas(order.placer, spans, count, width, out, order.seen)
    else:
        order.placer.replicas(order.placer, hashes, count, width, out, order.seen)


cdef int _placer_blocks(
    const rl_keys *keys, Room *room, size_t width_max, uint32_t *out, size_t lo, size_t hi,
    rl_scratch *scratch,
) noexcept nogil:
    """Look up replicas by block. 0 if a key cannot be decoded, -1 if the rule fails."""
    cdef rl_order *order = &room.order
    cdef const rl_placer *placer = order.placer
    cdef uint64_t buffer[RL_BLOCK_KEYS]
    cdef rl_span spans[RL_BLOCK_KEYS]
    cdef const uint64_t *words
    cdef size_t at = lo, size, i, short, total = room.chooser.rule.total, width = total
    while at < hi:
        size = min(hi - at, <size_t>RL_BLOCK_KEYS)
        if keys.is_words:
            words = keys.words(keys, at, size, buffer, scratch)
            if words == NULL:
                return 0
            if placer.span_replicas != NULL:
                rl_placer_word_spans(words, size, buffer, spans)
            else:
                rl_hash_words(&placer.hasher, words, size, buffer)
        else:
            size = keys.spans(keys, at, size, spans, scratch)
            if size == 0:
                return 0
            if placer.span_replicas == NULL:
                rl_hash_spans(&placer.hasher, spans, size, buffer)
        _first_nodes(order, buffer, spans, size, width, room.out)
        short = 0
        for i in range(size):
            order.hash, order.span = buffer[i], &spans[i]
            order.known, order.known_count = room.out + i * width, width
            if rl_choose_replicas(&room.chooser, order, out + (at + i) * total) != 0:
                return -1
            short += order.known_count > width
        if short > size // 8:  # starting wider is cheaper than retrying
            width = min(2 * width, width_max)
        at += size
    return 1


def by_rank(uint32_t[:, ::1] rows not None, const uint8_t[::1] ranks not None):
    """Sort each row of positions by rank (0, 1, 2). The sort is stable."""
    cdef size_t count = <size_t>rows.shape[0], width = <size_t>rows.shape[1], i
    cdef uint32_t[:, ::1] out = np.empty((count, width), np.uint32)
    cdef const uint32_t *cells
    cdef const uint8_t *rank
    cdef size_t node_count = <size_t>ranks.shape[0]
    cdef bint wrong = False
    if count == 0 or width == 0:
        return np.asarray(out)
    for i in range(node_count):
        if ranks[i] > 2:
            raise ValueError(f"rank {ranks[i]} is not 0, 1 or 2")
    cells = &rows[0, 0]
    with nogil:
        for i in range(count * width):
            wrong |= cells[i] >= node_count
        if not wrong:
            rank = &ranks[0]
            rl_rows_by_rank(cells, count, width, rank, &out[0, 0])
    if wrong:
        raise ValueError(f"a position is not below {node_count}")
    return np.asarray(out)
