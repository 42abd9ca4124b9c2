# cython: binding=False, embedsignature=True, embedsignature.format=clinic, auto_pickle=False
# cython: freethreading_compatible=False
"""The keys of a store, with their hashes and expiries.  See csrc/keyspace.h.

They are no Python objects, so the garbage collector never walks them.  The GIL guards their pool.
A *position* counts keys in the order of their hashes.  A *cursor* is the top 48 bits of a hash.
"""

cimport cython
from cpython.buffer cimport PyBUF_SIMPLE, PyBuffer_Release, PyObject_GetBuffer
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport INT64_MAX, int64_t, uint8_t, uint32_t, uint64_t
from libc.string cimport memset

cimport csrc.keyspace as c
from csrc.keyspace cimport rl_entry, rl_key, rl_packed, rl_path

import sys
from collections.abc import ItemsView, KeysView, Mapping, ValuesView

cdef c.rl_table _NO_FIELDS
cdef enum:
    _GROUP = 16
    _GLOB_WORDS_MAX = 128
assert <int>_GROUP <= <int>c.RL_TREE_WARM_MAX


cdef inline bytes _bytes(const uint8_t *data, size_t size):
    return PyBytes_FromStringAndSize(<const char *>data, <Py_ssize_t>size)


cdef inline const uint8_t *_data(text) noexcept:
    return <const uint8_t *>PyBytes_AS_STRING(text)


cdef inline Py_ssize_t _size(text) except -1:
    if type(text) is not bytes:
        raise TypeError(f"{text!r} is not bytes")
    if <uint64_t>PyBytes_GET_SIZE(text) > c.RL_KEYSPACE_BYTES_MAX:
        raise OverflowError(f"{len(text)} bytes are too many for a key or a value")
    return PyBytes_GET_SIZE(text)


cdef inline rl_key _key(text) noexcept:
    """`text` has passed `_size`."""
    return c.rl_key_of(_data(text), <size_t>PyBytes_GET_SIZE(text))


cdef int _check(list texts, Py_ssize_t step) except -1:
    if len(texts) % step:
        raise ValueError("a key has no value")
    for text in texts:
        _size(text)
    return 0


cdef inline int _done(int result) except -1:
    if result < 0:
        raise MemoryError
    return result


cdef object _value(const rl_entry *entry):
    if not c.rl_entry_is_hash(entry):
        return _bytes(c.rl_entry_value(entry), entry.value_bytes)
    cdef Fields fields = Fields.__new__(Fields)
    fields._space.table = c.rl_table_copy(c.rl_entry_fields(entry))
    return fields


cdef inline bint _shows(const rl_entry *entry, int64_t hide_ms) noexcept:
    return entry != NULL and (hide_ms < 0 or entry.number > <uint64_t>hide_ms)


cdef rl_key _key_in(c.rl_node *root, list texts, Py_ssize_t at, Py_ssize_t step) noexcept:
    """One of many keys.  The first of each group fetches the memory for all of it."""
    cdef uint64_t ranks[_GROUP]
    cdef Py_ssize_t i, count
    if (at // step) % _GROUP == 0 and len(texts) > 4:
        count = min(<Py_ssize_t>_GROUP, (len(texts) - at) // step)
        for i in range(count):
            ranks[i] = _key(texts[at + i * step]).hash
        c.rl_tree_warm(root, ranks, count)
    return _key(texts[at])


def sweep(size_t work):
    """Free about `work` small entries that no keyspace holds.  Returns whether more are left."""
    return c.rl_keyspace_sweep(work)


def trim(size_t count):
    """Give up to `count` empty pages of 64 KiB to the system.  Returns whether more are left."""
    return c.rl_pool_trim(count)


def held_bytes():
    """The memory of all keyspaces, including what is not swept yet."""
    return c.rl_pool_bytes()


cdef class Table:
    """What keys and fields have in common: a mapping that can be read in parts."""

    cdef c.rl_keyspace _space

    def __dealloc__(self):
        c.rl_keyspace_clear(&self._space)

    @property
    def key_bytes(self):
        return self._space.table.key_bytes

    @property
    def value_bytes(self):
        return self._space.table.value_bytes

    @cython.final
    cdef rl_entry *_find(self, key) except? NULL:
        _size(key)
        return c.rl_table_find(&self._space.table, _key(key))

    def __len__(self):
        return c.rl_tree_count(self._space.table.by_hash)

    def __contains__(self, key):
        return self._find(key) != NULL

    def __getitem__(self, key):
        cdef rl_entry *entry = self._find(key)
        if entry == NULL:
            raise KeyError(key)
        return _value(entry)

    def get(self, key, default=None, /):
        cdef rl_entry *entry = self._find(key)
        return default if entry == NULL else _value(entry)

    def __iter__(self):
        return iter(self.walk(0, len(self), sys.maxsize)[1])

    def keys(self):
        return KeysView(self)

    def values(self):
        return ValuesView(self)

    def items(self):
        return ItemsView(self)

    def __eq__(self, other):
        if not isinstance(other, Mapping):
            return NotImplemented
        return {key: self[key] for key in self} == dict(other)

    def __repr__(self):
        return f"{type(self).__name__}({dict(self)!r})"

    def strings(self, list keys not None, int64_t hide_ms=-1):
        """The value of each key; None if it is missing, a hash, or expires by `hide_ms`."""
        cdef c.rl_table *table = &self._space.table
        cdef rl_entry *entry
        cdef list found = [None] * len(keys)
        _check(keys, 1)
        for at in range(len(keys)):
            entry = c.rl_table_find(table, _key_in(table.by_hash, keys, at, 1))
            if _shows(entry, hide_ms) and not c.rl_entry_is_hash(entry):
                found[at] = _value(entry)
        return found

    def position_of(self, uint64_t cursor):
        """The number of keys before a cursor."""
        if cursor >> 48:
            return len(self)
        return c.rl_tree_below(self._space.table.by_hash, cursor << 16)

    def cursor_at(self, size_t position):
        """The cursor of the key at a position."""
        cdef rl_path path
        if c.rl_tree_at(self._space.table.by_hash, position, &path) == NULL:
            raise IndexError(position)
        return c.rl_path_item(&path).rank >> 16

    def walk(self, size_t position, size_t count, int64_t size, int64_t hide_ms=-1, int slot=-1):
        """Visit keys until `count` of them, or `size` bytes, are reached.

        Returns:
            The next position, and the keys that do not expire by `hide_ms` and are in `slot`.
        """
        cdef rl_path path
        cdef list found = []
        cdef rl_entry *entry = c.rl_tree_at(self._space.table.by_hash, position, &path)
        while entry != NULL and count > 0 and size > 0:
            if _shows(entry, hide_ms) and (
                slot < 0 or c.rl_redis_slot(entry.bytes, entry.key_bytes) == <uint32_t>slot
            ):
                found.append(_bytes(entry.bytes, entry.key_bytes))
            position += 1
            count -= 1
            size -= entry.key_bytes
            entry = c.rl_tree_next(&path)
        return position, found

    def listed(self, size_t start, size_t count, int64_t size, bint keys=True, bint values=False):
        """Like `walk` in the second order: fields as first set, or expiring keys by their time."""
        cdef rl_path path
        cdef list found = []
        cdef rl_entry *entry = c.rl_tree_at(self._space.table.by_number, start, &path)
        while entry != NULL and count > 0 and size > 0:
            if keys:
                found.append(_bytes(entry.bytes, entry.key_bytes))
                size -= entry.key_bytes
            if values:
                value = _value(entry)
                found.append(value)
                size -= len(value)
            start += 1
            count -= 1
            entry = c.rl_tree_next(&path)
        return start, found


@cython.final
cdef class Fields(Table):
    """A hash as it was when it was looked up, in the order in which its fields were first set."""

    def __iter__(self):
        return iter(self.listed(0, len(self), sys.maxsize)[1])


@cython.final
cdef class Keyspace(Table):
    """Keys with their values, bytes or `Fields`, and their expiries in ms."""

    @property
    def hash_count(self):
        return self._space.hash_count

    @property
    def field_count(self):
        return self._space.field_count

    @property
    def expiry_count(self):
        return c.rl_tree_count(self._space.table.by_number)

    @property
    def next_due(self):
        """The earliest expiry, or None."""
        if self._space.table.by_number == NULL:
            return None
        return self._space.table.by_number.items[0].rank

    def copy(self):
        """An independent copy.  O(1)."""
        cdef Keyspace made = Keyspace.__new__(Keyspace)
        made._space = self._space
        made._space.slots = NULL
        c.rl_table_copy(self._space.table)
        return made

    def clear(self):
        """Remove all keys.  O(1): see `sweep`."""
        c.rl_keyspace_clear(&self._space)

    def divide(
        self, size_t position, size_t count, int64_t size, uint32_t slot,
        Keyspace lower not None, Keyspace upper not None, Keyspace without=None
    ):
        """Visit keys like `walk`.  Add those below `slot` to `lower`, and the others to `upper`,
        unless they are there.  Nothing is copied.  Returns the next position.

        `without` is an earlier or later copy.  Keys that neither has touched since are left out,
        and a run of them counts as one.
        """
        cdef rl_path path
        cdef c.rl_keyspace *half
        cdef size_t run = 0
        cdef rl_entry *entry = c.rl_tree_at(self._space.table.by_hash, position, &path)
        while entry != NULL and count > 0 and size > 0:
            if without is not None:
                run = c.rl_tree_shared(&path, without._space.table.by_hash)
            if run:
                position += run
                count -= 1
                size -= entry.key_bytes
                entry = c.rl_tree_at(self._space.table.by_hash, position, &path)
                continue
            half = &upper._space
            if c.rl_redis_slot(entry.bytes, entry.key_bytes) < slot:
                half = &lower._space
            _done(c.rl_keyspace_share(half, c.rl_path_item(&path).rank, entry))
            position += 1
            count -= 1
            size -= entry.key_bytes
            entry = c.rl_tree_next(&path)
        return position

    def is_hash(self, key):
        cdef rl_entry *entry = self._find(key)
        return entry != NULL and c.rl_entry_is_hash(entry)

    def count_of(self, list keys not None, int64_t hide_ms=-1):
        """How many of these keys exist, and do not expire by `hide_ms`."""
        cdef c.rl_table *table = &self._space.table
        cdef size_t count = 0
        _check(keys, 1)
        for at in range(len(keys)):
            count += _shows(c.rl_table_find(table, _key_in(table.by_hash, keys, at, 1)), hide_ms)
        return count

    def count_in_slot(self, uint32_t slot, size_t skipped):
        """The number of keys in a slot, without the `skipped` of all keys that expire first."""
        cdef size_t count
        if self._space.slots != NULL and slot < c.RL_REDIS_SLOTS:
            count = self._space.slots[slot]
        else:
            count = c.rl_count_in_slot(self._space.table.by_hash, len(self), slot)
        return count - c.rl_count_in_slot(self._space.table.by_number, skipped, slot)

    def lasting_key(self, size_t number):
        """The key at this position among those without an expiry."""
        cdef rl_entry *entry = c.rl_tree_plain_at(self._space.table.by_hash, number)
        if entry == NULL:
            raise IndexError(number)
        return _bytes(entry.bytes, entry.key_bytes)

    def put(self, key, value, bint keeps_expiry, /):
        """Set a key to a string."""
        cdef uint32_t size = _size(value)
        cdef uint64_t expiry = c.RL_SAME_NUMBER if keeps_expiry else c.RL_NO_NUMBER
        _size(key)
        _done(c.rl_keyspace_put(&self._space, _key(key), _data(value), size, expiry))

    def set_all(self, list pairs not None):
        """Set [key, string, ...], without expiries."""
        cdef Py_ssize_t at
        cdef rl_key key
        _check(pairs, 2)
        for at in range(0, len(pairs), 2):
            key = _key_in(self._space.table.by_hash, pairs, at, 2)
            value = pairs[at + 1]
            _done(c.rl_keyspace_put(&self._space, key, _data(value), _size(value), c.RL_NO_NUMBER))

    def remove_all(self, list keys not None, due_ms=None):
        """Remove these keys, or those of them that expire by `due_ms`.  Returns the removed."""
        cdef list removed = []
        cdef rl_key key
        _check(keys, 1)
        for at in range(len(keys)):
            key = _key_in(self._space.table.by_hash, keys, at, 1)
            if due_ms is None or not _shows(c.rl_table_find(&self._space.table, key), due_ms):
                if _done(c.rl_keyspace_remove(&self._space, key)):
                    removed.append(keys[at])
        return removed

    cdef int _new_hash(self, rl_key key) except -1:
        return _done(
            c.rl_keyspace_put(&self._space, key, &_NO_FIELDS, c.RL_KEYSPACE_HASH, c.RL_NO_NUMBER)
        )

    cdef Py_ssize_t _change_fields(self, key, list texts, Py_ssize_t step) except -1:
        cdef rl_entry *entry = self._find(key)
        cdef rl_key name = _key(key), field
        cdef const uint8_t *value = NULL
        cdef Py_ssize_t i, size = 0, count = 0
        _check(texts, step)
        if entry == NULL:
            self._new_hash(name)
        elif not c.rl_entry_is_hash(entry):
            raise TypeError(f"{key!r} holds a string")
        try:
            for i in range(len(texts) // step):
                entry = c.rl_table_find(&self._space.table, name)
                field = _key_in(c.rl_entry_fields(entry).by_hash, texts, i * step, step)
                if step == 2:
                    value, size = _data(texts[2 * i + 1]), _size(texts[2 * i + 1])
                count += _done(c.rl_keyspace_field(&self._space, name, field, value, size))
        finally:
            if c.rl_entry_fields(c.rl_table_find(&self._space.table, name)).by_hash == NULL:
                _done(c.rl_keyspace_remove(&self._space, name))
        return count

    def set_fields(self, key, list pairs not None):
        """Set [field, value, ...] in a hash, which may be new.  Returns how many are new."""
        return self._change_fields(key, pairs, 2)

    def remove_fields(self, key, list fields not None):
        """Remove fields, and the key with the last one.  Returns how many existed."""
        return self._change_fields(key, fields, 1)

    def expiry(self, key):
        """When a key expires, or None."""
        cdef rl_entry *entry = self._find(key)
        if entry == NULL or entry.number == c.RL_NO_NUMBER:
            return None
        return entry.number

    def expire(self, key, moment):
        """Set a key's expiry, or remove it (None).  Returns whether the key exists."""
        cdef uint64_t number = c.RL_NO_NUMBER
        _size(key)
        if moment is not None:
            number = moment
            if number > <uint64_t>INT64_MAX:
                raise OverflowError(f"{moment} is no expiry")
        return _done(c.rl_keyspace_expire(&self._space, _key(key), number)) == 1

    def due_count(self, int64_t moment):
        """The number of keys that expire by then."""
        if moment < 0:
            return 0
        return c.rl_tree_below(self._space.table.by_number, <uint64_t>moment + 1)

    def set_batch(self, payload, uint32_t count_max, uint64_t number_max):
        """Apply a batch at once, if all its commands are `SET key value`.

        Args:
            payload: MessagePack, [number, [[b"SET" or b"set", key, value], ...]].
            count_max: the largest allowed count of commands.
            number_max: the largest allowed `number`.

        Returns:
            `number` and the count of commands. Any other payload changes nothing and returns None.
        """
        cdef Py_buffer buffer
        cdef rl_packed packed
        cdef uint64_t number = 0
        cdef uint32_t count = 0, left
        PyObject_GetBuffer(payload, &buffer, PyBUF_SIMPLE)
        try:
            packed.at = <const uint8_t *>buffer.buf
            packed.end = packed.at + buffer.len
            if not c.rl_packed_sets(packed, &number, &count, &packed.at):
                return None
            if count > count_max or number > number_max:
                return None
            left = count
            while left:
                left -= self._set_group(&packed, min(left, <uint32_t>_GROUP))
        finally:
            PyBuffer_Release(&buffer)
        return number, count

    cdef int _set_group(self, rl_packed *packed, int count) except -1:
        cdef rl_key keys[_GROUP]
        cdef uint64_t ranks[_GROUP]
        cdef const uint8_t *values[_GROUP]
        cdef uint32_t sizes[_GROUP]
        cdef int i
        for i in range(count):
            c.rl_packed_array(packed, &sizes[i])
            c.rl_packed_bytes(packed, &values[i], &sizes[i])
            _take_key(packed, &keys[i])
            c.rl_packed_bytes(packed, &values[i], &sizes[i])
            ranks[i] = keys[i].hash
        c.rl_tree_warm(self._space.table.by_hash, ranks, count)
        for i in range(count):
            _done(c.rl_keyspace_put(&self._space, keys[i], values[i], sizes[i], c.RL_NO_NUMBER))
        return count

    def pieces(self, Py_ssize_t size):
        """Two MessagePack maps, of values and of expiries, in pieces of `size` bytes.

        They show the state at the first `next`.  Packing releases the GIL.
        """
        cdef Keyspace frozen = self.copy()
        cdef c.rl_cut cut
        cdef uint8_t *out
        cdef Py_ssize_t used = size
        if size < 1:
            raise ValueError("a piece has at least one byte")
        c.rl_cut_begin(&cut, frozen._space.table)
        while used == size:
            piece = PyBytes_FromStringAndSize(NULL, size)
            out = <uint8_t *>_data(piece)
            with nogil:
                used = c.rl_cut_read(&cut, out, size)
            if used:
                yield piece[:used]

    def load(self, data, size_t count):
        """Set up to `count` pairs of the map of values.  Returns the bytes and pairs taken.

        It may stop before any pair, and does so before one that is invalid or cut off.
        """
        cdef rl_packed packed = _packed(data), ahead
        cdef rl_key key, field
        cdef const uint8_t *value = NULL
        cdef uint32_t size = 0, fields = 0, _
        cdef size_t used = 0, done = 0
        while done < count and _take_key(&packed, &key):
            if c.rl_packed_bytes(&packed, &value, &size):
                _done(c.rl_keyspace_put(&self._space, key, value, size, c.RL_NO_NUMBER))
            elif c.rl_packed_map(&packed, &fields) and fields:
                ahead = packed
                for _ in range(fields):
                    if not (_take_key(&ahead, &field) and c.rl_packed_bytes(&ahead, &value, &size)):
                        return used, done
                self._new_hash(key)
                self._load_fields(key, &packed, fields)
            else:
                break
            used, done = packed.at - _data(data), done + 1
        return used, done

    cdef Py_ssize_t _load_fields(self, rl_key key, rl_packed *packed, size_t count) except -1:
        cdef rl_packed ahead = packed[0]
        cdef rl_key field
        cdef const uint8_t *value = NULL
        cdef uint32_t size = 0
        cdef size_t done = 0
        while done < count and _take_key(&ahead, &field):
            if not c.rl_packed_bytes(&ahead, &value, &size):
                break
            _done(c.rl_keyspace_field(&self._space, key, field, value, size))
            packed[0] = ahead
            done += 1
        return done

    def load_fields(self, key, data, size_t count):
        """Like `load`, for more fields of a hash that exists."""
        cdef rl_packed packed = _packed(data)
        done = self._load_fields(_key(key), &packed, count) if self.is_hash(key) else 0
        return packed.at - _data(data), done

    def load_expiries(self, data, size_t count):
        """Like `load`, for the map of expiries."""
        cdef rl_packed packed = _packed(data)
        cdef rl_key key
        cdef uint64_t moment = 0
        cdef size_t used = 0, done = 0
        while done < count and _take_key(&packed, &key) and c.rl_packed_number(&packed, &moment):
            if moment >> 63 or not _done(c.rl_keyspace_expire(&self._space, key, moment)):
                break
            used, done = packed.at - _data(data), done + 1
        return used, done


cdef rl_packed _packed(data) except *:
    cdef Py_ssize_t size = _size(data)
    return rl_packed(_data(data), _data(data) + size)


cdef bint _take_key(rl_packed *packed, rl_key *key) noexcept:
    cdef const uint8_t *data = NULL
    cdef uint32_t size = 0
    if not c.rl_packed_bytes(packed, &data, &size):
        return False
    key[0] = c.rl_key_of(data, size)
    return True


@cython.final
cdef class Glob:
    """Matches keys by Shift-And (Baeza-Yates and Gonnet, 1992), in O(key * length / 64).

    Bit i of the state says that the first i characters of the pattern can have matched.

    Args:
        masks: for each byte, the states that it can lead to from the one before.
        stars: the states that any byte keeps.
        length: the final state.
    """

    cdef bytes _rows
    cdef size_t _length

    def __cinit__(self, list masks not None, stars, size_t length):
        if len(masks) != 256 or length >= 64 * _GLOB_WORDS_MAX:
            raise ValueError("not the masks of a pattern")
        self._length = length
        size = 8 * (length // 64 + 1)
        self._rows = b"".join([row.to_bytes(size, "little") for row in [*masks, stars]])
        if <size_t>len(self._rows) != 257 * size:
            raise ValueError("not the masks of a pattern")

    def matches(self, key, /):
        cdef uint64_t state[_GLOB_WORDS_MAX]
        cdef uint64_t carry, old, alive = 1
        cdef size_t at, i, size = _size(key), words = self._length // 64 + 1
        cdef const uint8_t *stars = _data(self._rows) + 256 * 8 * words
        cdef const uint8_t *mask
        if size == 0:  # as in Redis, stars do not match the empty key
            return self._length == 0 and stars[0] == 0
        memset(state, 0, 8 * words)
        state[0] = 1
        for at in range(size):
            mask = _data(self._rows) + _data(key)[at] * 8 * words
            carry = alive = 0
            for i in range(words):
                old = state[i]
                state[i] = (old << 1 | carry) & c.rl_load64(mask + 8 * i)
                state[i] |= old & c.rl_load64(stars + 8 * i)
                carry = old >> 63
                alive |= state[i]
            if not alive:
                return False
        return state[words - 1] >> self._length % 64 & 1 == 1


Mapping.register(Table)
