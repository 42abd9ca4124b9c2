"""Lookups for every algorithm that is not a ring of points.

An algorithm's module builds a state with a `capsule` (csrc/placer.h). A `Placer` combines nodes
and state, and looks up keys. `PlacerBase` holds the cell that readers take a placer from.
"""

cimport cython
from cpython.long cimport PyLong_AsUnsignedLongLongMask
from cpython.object cimport PyTypeObject
from cpython.pycapsule cimport PyCapsule_GetPointer, PyCapsule_New
from cpython.ref cimport PyObject
from libc.stdint cimport uint32_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memset

from csrc.direct cimport RL_TABLE_CALLS_CAPSULE, rl_decimal, rl_table_calls
from csrc.excluding cimport RL_NAMES, rl_policy_method, rl_prepared_table, rl_surely_lacks
from csrc.hash cimport rl_hash_bytes, rl_hash_spans, rl_hash_words, rl_span
from csrc.keys cimport RL_BLOCK_KEYS, RL_KEYS_CAPSULE, rl_keys, rl_scratch, rl_scratch_free
from csrc.namecache cimport rl_name_at, rl_name_cache, rl_name_cache_free
from csrc.placer cimport RL_PLACER_CAPSULE, rl_placer, rl_placer_word_spans
from csrc.pykey cimport rl_key_release, rl_key_room, rl_key_span, rl_pykey_init
from csrc.simd cimport rl_simd, rl_simd_force, rl_simd_supported
from csrc.tablecell cimport (
    RL_FREE_THREADED, rl_cell_new, rl_cell_pin, rl_cell_put, rl_cell_take, rl_pinned,
)

from functools import update_wrapper

from ringleader.errors import (
    EmptyRingError,
    KeyEncodingError,
    KeyRangeError,
    KeyTypeError,
    SettingTypeError,
    TooFewNodes,
    _only_these,
)
from ringleader.limits import KEY_INT_MAX, KEY_INT_MIN

cdef extern from "Python.h":
    # Clips to what fits when the error is NULL, which the declaration in cpython.number forbids.
    Py_ssize_t PyNumber_AsSsize_t(object number, PyObject *overflow_error) except? -1
    bint PyIndex_Check(object number) noexcept

cdef enum:
    FEW_KEYS = 64
    # The room on the stack for one key's replicas: their positions, and a bit for every node.
    FEW_REPLICAS = 64
    FEW_SEEN_WORDS = 512

rl_pykey_init(KeyTypeError, KeyRangeError, KeyEncodingError)
rl_simd()  # decided here, under the import lock, and then only read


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


@cython.final
cdef class Placer:
    """Nodes and an algorithm's state for them. Immutable once a reader can see it.

    `state` is None when no node has a positive weight.  `nodes` is a tuple, or another sequence
    that creates its items on demand and has `names`. If its `is_numbered` is true, each name is the
    decimal text of its position. `names` saves listing the names of a tuple again.
    """

    cdef const rl_placer *_placer
    cdef readonly object state
    cdef readonly object nodes
    cdef readonly object names
    cdef rl_name_cache _name_cache  # used only without a GIL
    cdef bint _is_numbered
    cdef readonly Py_ssize_t live_count
    # Policy -> its replica kernel on this placer (placement/policies.py).
    cdef readonly dict policies
    # The cells of excluding.h.
    cdef readonly list recent_policies
    cdef readonly list prepared
    # Empty until names have been asked for often, and then whole (placement/located.py).
    cdef readonly dict nodes_by_name
    cdef public size_t names_asked

    def __cinit__(self, *args, **kwargs):
        self.policies = {}
        self.recent_policies = [()]
        self.prepared = [()]
        self.nodes_by_name = {}

    def __dealloc__(self):
        rl_name_cache_free(&self._name_cache)

    def __init__(self, object state, object nodes not None, tuple names=None):
        if self.nodes is not None:
            raise TypeError("the placer is already initialised and may be in use")
        self.nodes = nodes
        if names is not None:
            if len(names) != len(nodes):
                raise ValueError(f"{len(names)} names for {len(nodes)} nodes")
            self.names = names
        elif isinstance(nodes, tuple):
            self.names = tuple([node.name for node in <tuple>nodes])
        else:
            self.names = nodes.names
            self._is_numbered = getattr(nodes, "is_numbered", False)
        self.state = state
        self.live_count = 0
        if state is not None:
            self._placer = <const rl_placer *>PyCapsule_GetPointer(
                state.capsule, RL_PLACER_CAPSULE
            )
            if self._placer.node_count > <size_t>len(nodes):
                self._placer = NULL
                raise ValueError(f"the state has more than {len(nodes)} nodes")
            self.live_count = <Py_ssize_t>self._placer.live_count
            self._name_cache.names = <PyObject *>self.names
            self._name_cache.count = <uint32_t>self._placer.node_count

    @property
    def nbytes(self):
        """Bytes of the state's tables."""
        return 0 if self.state is None else self.state.nbytes

    def lookup(self, column not None, uint32_t[::1] out not None, Py_ssize_t lo, Py_ssize_t hi):
        """out[lo:hi] = the positions of the owners of keys [lo, hi) of the column."""
        self._check(column, out.shape[0], lo, hi)
        if lo < hi:
            self._run(column, 1, &out[0], <size_t>lo, <size_t>hi, False)

    def lookup_replicas(
        self, column not None, uint32_t[:, ::1] out not None, Py_ssize_t lo, Py_ssize_t hi
    ):
        """out[lo:hi] = the positions of the first out.shape[1] distinct nodes of each key."""
        self._check(column, out.shape[0], lo, hi)
        _check_count(out.shape[1], self)
        if lo < hi:
            self._run(column, <size_t>out.shape[1], &out[0, 0], <size_t>lo, <size_t>hi, True)

    def check_wanted(self, wanted):
        """Return a number of distinct nodes as an int. Raises if it cannot be met."""
        return self._check_wanted(wanted)

    cdef int _check(self, column, Py_ssize_t size, Py_ssize_t lo, Py_ssize_t hi) except -1:
        self._check_live()
        if not 0 <= lo <= hi <= len(column) or hi > size:
            raise ValueError("the range lies outside the column or out")
        return 0

    cdef int _check_live(self) except -1:
        if self.live_count == 0:
            _raise_empty(self.nodes)
        return 0

    cdef Py_ssize_t _check_wanted(self, object wanted) except -1:
        self._check_live()
        if isinstance(wanted, bool) or not PyIndex_Check(wanted):
            raise SettingTypeError(f"n must be an int or Replicas, not {type(wanted).__name__}")
        return _check_count(PyNumber_AsSsize_t(wanted, NULL), self)

    cdef uint64_t _hash(self, object key) except? 0:
        cdef rl_span span
        cdef rl_key_room room
        rl_key_span(key, -1, &span, &room)
        cdef uint64_t value = rl_hash_bytes(&self._placer.hasher, span.data, span.size)
        rl_key_release(&room)
        return value

    def owner(self, key):
        """The position of the owner of one key."""
        return self._owner(key)

    cdef Py_ssize_t _owner(self, object key) except -1:
        cdef uint32_t position
        cdef uint64_t value
        cdef rl_span span
        cdef rl_key_room room
        self._check_live()
        if self._placer.span_owners != NULL:
            rl_key_span(key, -1, &span, &room)
            self._placer.span_owners(self._placer, &span, 1, &position)
            rl_key_release(&room)
            return position
        value = self._hash(key)
        self._placer.owners(self._placer, &value, 1, &position)
        return position

    cdef inline object _name(self, Py_ssize_t position):
        if self._is_numbered:
            return rl_decimal(<uint32_t>position)
        if RL_FREE_THREADED:
            return rl_name_at(&self._name_cache, <uint32_t>position)
        return self.names[position]

    def walk(self, key, n):
        """The positions of the first `n` distinct nodes of one key, as a list."""
        return self._walk(key, n, False)

    def walk_names(self, key, n):
        """The names of the first `n` distinct nodes of one key, as a list."""
        return self._walk(key, n, True)

    cdef list _walk(self, key, n, bint as_names):
        cdef size_t wanted = <size_t>self._check_wanted(n), at
        cdef size_t seen_words = self._placer.node_count // 64 + 1
        cdef uint32_t few[FEW_REPLICAS]
        cdef uint64_t few_seen[FEW_SEEN_WORDS]
        cdef uint32_t *found = few
        cdef uint64_t *seen = few_seen
        cdef uint64_t *heap = NULL
        cdef uint64_t value
        cdef rl_span span
        cdef rl_key_room room
        if wanted <= FEW_REPLICAS and seen_words <= FEW_SEEN_WORDS:
            memset(seen, 0, seen_words * sizeof(uint64_t))
        else:
            seen = heap = <uint64_t *>calloc(seen_words + wanted // 2 + 1, sizeof(uint64_t))
            if heap == NULL:
                raise MemoryError()
            found = <uint32_t *>(heap + seen_words)
        try:
            if self._placer.span_replicas != NULL:
                rl_key_span(key, -1, &span, &room)
                self._placer.span_replicas(self._placer, &span, 1, wanted, found, seen)
                rl_key_release(&room)
            else:
                value = self._hash(key)
                self._placer.replicas(self._placer, &value, 1, wanted, found, seen)
            if as_names:
                return [self._name(found[at]) for at in range(wanted)]
            return [found[at] for at in range(wanted)]
        finally:
            free(heap)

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
        if replicas:
            seen = <uint64_t *>calloc(self._placer.node_count // 64 + 1, sizeof(uint64_t))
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
        # For a few keys, releasing the GIL would cost more than the lookups.
        if keys.needs_gil or (keys.is_words and hi - lo <= FEW_KEYS):
            return self._blocks(keys, width, out, lo, hi, replicas, scratch, seen)
        with nogil:
            return self._blocks(keys, width, out, lo, hi, replicas, scratch, seen)

    cdef bint _blocks(
        self, const rl_keys *keys, size_t width, uint32_t *out, size_t lo, size_t hi,
        bint replicas, rl_scratch *scratch, uint64_t *seen,
    ) noexcept nogil:
        """Look up owners, a block at a time. False if a key cannot be decoded."""
        cdef const rl_placer *placer = self._placer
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
                if not replicas and placer.word_owners != NULL:
                    placer.word_owners(placer, words, size, to)
                    at += size
                    continue
                if placer.span_owners != NULL:
                    rl_placer_word_spans(words, size, buffer, spans)
                else:
                    rl_hash_words(&placer.hasher, words, size, buffer)
            else:
                size = keys.spans(keys, at, size, spans, scratch)
                if size == 0:
                    return False
                if placer.span_owners == NULL:
                    rl_hash_spans(&placer.hasher, spans, size, buffer)
            if placer.span_owners != NULL:
                if replicas:
                    placer.span_replicas(placer, spans, size, width, to, seen)
                else:
                    placer.span_owners(placer, spans, size, to)
            elif replicas:
                placer.replicas(placer, buffer, size, width, to, seen)
            else:
                placer.owners(placer, buffer, size, to)
            at += size
        return True


cdef bint _owners_in(
    object table, const rl_keys *keys, uint32_t *out, size_t lo, size_t hi, rl_scratch *scratch
) noexcept:
    return (<Placer>table).live_count != 0 and (<Placer>table)._find(
        keys, 1, out, lo, hi, False, scratch, NULL
    )


cdef object _name_in(object table, uint32_t position):
    return (<Placer>table)._name(position)


cdef rl_table_calls _table_calls = rl_table_calls(<PyTypeObject *>Placer, _owners_in, _name_in)
_calls = PyCapsule_New(&_table_calls, RL_TABLE_CALLS_CAPSULE, NULL)


cdef object _raise_empty(object nodes):
    if nodes:
        raise EmptyRingError(
            f"none of the {len(nodes)} nodes has a positive weight; "
            "give one a weight, or add another"
        )
    raise EmptyRingError("there are no nodes to place keys on; add one")


cdef Py_ssize_t _check_count(Py_ssize_t wanted, Placer table) except -1:
    # Only the error touches `nodes`: without a GIL, threads would contend for its reference count.
    cdef Py_ssize_t live = table.live_count
    if 1 <= wanted <= live:
        return wanted
    if wanted < 1:
        raise TooFewNodes(f"n={wanted} nodes were asked for; ask for at least 1")
    raise TooFewNodes(
        f"n={wanted} distinct nodes were asked for, but only {live} nodes "
        f"{_only_these(live, table.nodes)}; ask for fewer, or add nodes"
    )


# The placer of a locator that is not built yet.
cdef Placer _NO_NODES = Placer(None, ())


cdef class PlacerBase:
    """The base class of locators: the cell, and the scalar lookups.

    Readers take the placer once and use nothing else.  Writers are serialised by the caller; each
    makes a new placer and publishes it.
    """

    cdef list _cell
    cdef public object _int_key  # None, or a function that replaces an int key

    def __cinit__(self, *args, **kwargs):
        self._cell = rl_cell_new(_NO_NODES)

    def _publish(self, Placer placer not None):
        rl_cell_put(self._cell, placer)

    @property
    def table(self):
        """The current placer: a snapshot that later changes do not affect."""
        return <Placer>rl_cell_take(self._cell)

    cdef inline object _owner_name(self, key):
        pin = rl_cell_pin(<PyObject *>self._cell)
        cdef PyObject *placer = rl_pinned(pin)
        if self._int_key is not None and PyIndex_Check(key):
            key = self._int_key(key)
        return (<Placer>placer)._name((<Placer>placer)._owner(key))

    def __getitem__(self, key):
        """The name of the node that owns `key`."""
        return self._owner_name(key)

    def get_node(self, key, *, exclude=None):
        """The name of the node that owns `key`; the same as `locator[key]`.

        Args:
            exclude: names of nodes to leave out. Unknown names are ignored. `Exclusion` says what
                that costs.

        Raises:
            KeyTypeError, KeyRangeError, KeyEncodingError: `key` is not a key.
            EmptyRingError: no node has a positive weight, or all that have one are excluded.
            NodeTypeError: `exclude` is not a collection of names.
        """
        if exclude is None:
            return self._owner_name(key)
        cdef Placer placer = <Placer>rl_cell_take(self._cell)
        if self._int_key is not None and PyIndex_Check(key):
            key = self._int_key(key)
        prepared = rl_prepared_table(placer.prepared, exclude, placer)
        if type(prepared) is Placer:
            return (<Placer>prepared)._name((<Placer>prepared)._owner(key))
        if self._skips_excluded:
            name = placer._name(placer._owner(key))
            if rl_surely_lacks(exclude, name):
                return name
        return self._nodes_among(placer, key, 1, exclude, False)[0]

    def get_nodes(self, key, n, *, exclude=None, allow_fewer=False):
        """The names of the key's replicas, owner first: `n` distinct nodes, or those of a policy.

        Args:
            exclude: names of nodes to leave out. Unknown names are ignored. `Exclusion` says what
                that costs.
            allow_fewer: if there are too few nodes, return those that there are, and raise no
                `TooFewNodes`. A policy takes what each datacenter has. One node is still needed.

        Raises:
            TooFewNodes: fewer than `n` nodes have a positive weight, or n < 1.
            PolicyError: the nodes cannot satisfy the policy.
            SettingTypeError: `n` is neither an int nor a policy.
            KeyTypeError, KeyRangeError, KeyEncodingError: `key` is not a key.
            EmptyRingError: no node has a positive weight.
        """
        cdef Placer placer = <Placer?>self.table  # a subclass may override the property
        other = placer if exclude is None else rl_prepared_table(placer.prepared, exclude, placer)
        if type(other) is not Placer or type(allow_fewer) is not bool:
            return self._nodes_among(placer, key, n, exclude, allow_fewer)
        cdef Placer table = <Placer>other
        if self._int_key is not None and PyIndex_Check(key):
            key = self._int_key(key)
        if PyIndex_Check(n):
            if exclude is None and allow_fewer is False:
                return table._walk(key, n, True)
            if type(n) is int and PyNumber_AsSsize_t(n, NULL) <= table.live_count:
                return table._walk(key, n, True)
        else:
            names = rl_policy_method(
                table.recent_policies, table.policies, n, allow_fewer is True, RL_NAMES
            )
            if names is not None:
                return names(table, key)
        return self._nodes_among(placer, key, n, exclude, allow_fewer)


cdef object _lowest = KEY_INT_MIN, _highest = KEY_INT_MAX


def direct_bucket(general):
    """Give `JumpHash.bucket` a direct path for an int in range. `general` takes all other calls."""

    def bucket(PlacerBase self not None, value):
        cdef Placer placer = <Placer>rl_cell_take(self._cell)
        cdef const rl_placer *state = placer._placer
        cdef uint64_t word
        cdef uint32_t position
        if state == NULL or state.owners == NULL:
            return general(self, value)
        if type(value) is not int or not _lowest <= value <= _highest:
            return general(self, value)
        word = PyLong_AsUnsignedLongLongMask(value)
        state.owners(state, &word, 1, &position)
        return position

    return update_wrapper(bucket, general)
