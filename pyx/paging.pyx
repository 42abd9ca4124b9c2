# cython: binding=False, embedsignature=True, embedsignature.format=clinic, auto_pickle=False
"""Reads and replaces single items in the rows of a table, without decoding the others.

A page is a MessagePack array of two arrays: numbers and items. A bucket has hashes and numbers.
Nothing is read beyond the end of a row. Unlike the reference, this checks only the part it passes.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from libc.stdint cimport int64_t, uint8_t, uint64_t
from libc.string cimport memcpy


cdef struct Cursor:
    const uint8_t *at
    const uint8_t *end


cdef int _invalid() except -1:
    raise ValueError("the row is neither a page nor a bucket")


cdef inline int _advance(Cursor *cursor, uint64_t size) except -1:
    if size > <uint64_t>(cursor.end - cursor.at):
        _invalid()
    cursor.at += size
    return 0


cdef inline uint64_t _unsigned(Cursor *cursor, int size) except? 0:
    """Read a big-endian number of up to eight bytes."""
    cdef const uint8_t *first = cursor.at
    cdef uint64_t value = 0
    cdef int at
    _advance(cursor, size)
    for at in range(size):
        value = value << 8 | first[at]
    return value


cdef inline int _kind(Cursor *cursor) except -1:
    """Read the first byte of a value."""
    cdef const uint8_t *first = cursor.at
    _advance(cursor, 1)
    return first[0]


cdef int64_t _length(Cursor *cursor) except -1:
    """Read the beginning of an array."""
    cdef int kind = _kind(cursor)
    if 0x90 <= kind <= 0x9F:
        return kind & 15
    if kind != 0xDC and kind != 0xDD:
        _invalid()
    return _unsigned(cursor, 2 if kind == 0xDC else 4)


cdef int64_t _integer(Cursor *cursor) except? -1:
    cdef int kind = _kind(cursor), size = 1 << (kind & 3)
    cdef uint64_t value
    if kind < 0x80 or kind >= 0xE0:
        return <signed char>kind
    if not 0xCC <= kind <= 0xD3:
        _invalid()
    value = _unsigned(cursor, size)
    if kind >= 0xD0 and size < 8 and value >> (8 * size - 1):
        value -= <uint64_t>1 << 8 * size
    return <int64_t>value


cdef int _skip(Cursor *cursor, uint64_t count) except -1:
    """Skip some values. The values within them are added to the count."""
    cdef int kind
    while count:
        kind = _kind(cursor)
        count -= 1
        if kind < 0x80 or kind >= 0xE0 or kind == 0xC0 or kind == 0xC2 or kind == 0xC3:
            pass
        elif kind <= 0x8F:  # a short map
            count += 2 * (kind & 15)
        elif kind <= 0x9F:  # a short array
            count += kind & 15
        elif kind <= 0xBF:  # a short string
            _advance(cursor, kind & 31)
        elif kind == 0xC1:
            _invalid()
        elif kind <= 0xC6:  # bytes
            _advance(cursor, _unsigned(cursor, 1 << (kind - 0xC4)))
        elif kind <= 0xC9:  # an extension, with its code
            _advance(cursor, _unsigned(cursor, 1 << (kind - 0xC7)) + 1)
        elif kind <= 0xD3:  # a float or an integer
            _advance(cursor, 1 << (kind & 3))
        elif kind <= 0xD8:  # an extension of a fixed size
            _advance(cursor, (1 << (kind - 0xD4)) + 1)
        elif kind <= 0xDB:  # a string
            _advance(cursor, _unsigned(cursor, 1 << (kind - 0xD9)))
        else:  # an array or a map
            count += _unsigned(cursor, 2 << (kind & 1)) * (2 if kind >= 0xDE else 1)
            if count > <uint64_t>(cursor.end - cursor.at):
                _invalid()
    return 0


cdef int64_t _open(bytes row, Cursor *first, Cursor *second) except -1:
    """Point to the first element of both arrays, and return their length."""
    first.at = <const uint8_t *>PyBytes_AS_STRING(row)
    first.end = first.at + len(row)
    if _length(first) != 2:
        _invalid()
    cdef int64_t count = _length(first)
    second[0] = first[0]
    _skip(second, count)
    if _length(second) != count:
        _invalid()
    return count


cdef bint _find(bytes page, int64_t number, Cursor *item) except -1:
    """Point to both ends of an item, and return whether the page has it."""
    cdef Cursor numbers, items
    cdef int64_t at
    for at in range(_open(page, &numbers, &items)):
        if _integer(&numbers) == number:
            _skip(&items, at)
            item.at = items.at
            _skip(&items, 1)
            item.end = items.at
            return True
    return False


def item_in(bytes page not None, int64_t number, /):
    """Return the encoding of an item, or None if the page has none with this number."""
    cdef Cursor item
    if not _find(page, number, &item):
        return None
    return PyBytes_FromStringAndSize(<const char *>item.at, item.end - item.at)


def with_item(bytes page not None, int64_t number, bytes data not None, /):
    """Return a page in which an item has this encoding, or None if it has no such item."""
    cdef Cursor item
    if not _find(page, number, &item):
        return None
    cdef const uint8_t *old = <const uint8_t *>PyBytes_AS_STRING(page)
    cdef Py_ssize_t before = item.at - old, after = old + len(page) - item.end
    result = PyBytes_FromStringAndSize(NULL, before + len(data) + after)
    cdef char *new = PyBytes_AS_STRING(result)
    memcpy(new, old, before)
    memcpy(new + before, PyBytes_AS_STRING(data), len(data))
    memcpy(new + before + len(data), item.end, after)
    return result


def numbers_in(bytes bucket not None, int64_t hash, /):
    """Return the numbers of a bucket's items whose keys have this hash."""
    cdef Cursor hashes, numbers
    cdef int64_t number, _at
    cdef list found = []
    for _at in range(_open(bucket, &hashes, &numbers)):
        number = _integer(&numbers)
        if _integer(&hashes) == hash:
            found.append(number)
    return found
