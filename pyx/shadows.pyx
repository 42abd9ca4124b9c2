# cython: binding=False, embedsignature=True, embedsignature.format=clinic, auto_pickle=False
"""Finds the changes of values by comparing pointers. `_reference/shadows.py` has the rules."""

from collections import deque

cimport cython
from cpython.dict cimport PyDict_Next
from cpython.list cimport PyList_GET_ITEM, PyList_GET_SIZE
from cpython.mem cimport PyMem_Calloc, PyMem_Free, PyMem_Malloc, PyMem_Realloc
from cpython.ref cimport Py_INCREF, Py_XDECREF, PyObject
from libc.stdint cimport uint64_t, uintptr_t
from libc.string cimport memcmp, memcpy

cdef extern from *:
    """
    static inline int rl_has_weak_references(PyObject *value) {
        Py_ssize_t offset = Py_TYPE(value)->tp_weaklistoffset;
        return offset != 0 && *(PyObject **)((char *)value + offset) != NULL;
    }

    static inline int rl_is_scalar(PyObject *value) {
        PyTypeObject *type = Py_TYPE(value);
        return type == &PyUnicode_Type || type == &PyLong_Type || type == &PyBytes_Type;
    }

    static inline PyObject *rl_attribute(PyObject *descriptor, PyObject *value) {
        if (descriptor == Py_None) return PyObject_GenericGetDict(value, NULL);
        if (Py_TYPE(descriptor)->tp_descr_get == NULL)
            return PyErr_Format(PyExc_TypeError, "%R is no descriptor", descriptor);
        return Py_TYPE(descriptor)->tp_descr_get(descriptor, value, (PyObject *)Py_TYPE(value));
    }
    """
    bint PyObject_IS_GC(PyObject *value) noexcept
    bint PyObject_GC_IsTracked(PyObject *value) noexcept
    void PyObject_GC_Track(void *value) noexcept
    void PyObject_GC_UnTrack(void *value) noexcept
    bint rl_has_weak_references(PyObject *value) noexcept
    bint rl_is_scalar(PyObject *value) noexcept
    object rl_attribute(PyObject *descriptor, PyObject *value)
    Py_ssize_t _references "Py_REFCNT"(PyObject *value) noexcept
    void *_type "Py_TYPE"(PyObject *value) noexcept
    PyObject **_items "PySequence_Fast_ITEMS"(PyObject *sequence) noexcept
    Py_ssize_t _size "PySequence_Fast_GET_SIZE"(PyObject *sequence) noexcept
    Py_ssize_t _dict_size "PyDict_GET_SIZE"(PyObject *dict) noexcept

#: Where a value has its parts, after the attributes that its layout names.
cdef enum Kind:
    _ONLY_DICT, _RECORD, _DICT, _LIST, _ITERABLE, _IMMUTABLE, _CALLED

#: A value that has parts. The `count` pointers to those follow it in memory, and own them.
cdef struct Node:
    PyObject *value
    void *type
    PyObject *layout  # owned, because the mapping that gave it may drop it
    Py_ssize_t count
    Kind kind

cdef struct Buffer:
    char *data
    size_t size
    size_t capacity


cdef inline PyObject **_parts(Node *node) noexcept:
    return <PyObject **>(node + 1)


cdef inline Node *_next(Node *node) noexcept:
    return <Node *>(_parts(node) + node.count)


cdef void _release(char *data, size_t size) noexcept:
    cdef Node *node = <Node *>data
    cdef Py_ssize_t at
    while <char *>node < data + size:
        for at in range(node.count):
            Py_XDECREF(_parts(node)[at])
        Py_XDECREF(node.layout)
        node = _next(node)


cdef inline void _set_tracked(PyObject *value, bint is_tracked) noexcept:
    """Track or untrack a value. CPython aborts if one is tracked twice."""
    with cython.critical_section(<object>value):
        if PyObject_IS_GC(value) and PyObject_GC_IsTracked(value) != is_tracked:
            if is_tracked:
                PyObject_GC_Track(value)
            else:
                PyObject_GC_UnTrack(value)


cdef void _set_all_tracked(char *data, size_t size, bint is_tracked) noexcept:
    cdef Node *node = <Node *>data
    while <char *>node < data + size:
        _set_tracked(node.value, is_tracked)
        node = _next(node)


@cython.final
@cython.no_gc
cdef class Shadow:
    """The pointers that were within one value when `take` saw it."""

    cdef char *data
    cdef size_t size
    cdef object root
    cdef object layouts  # keeps the types of the nodes alive
    cdef bint hides  # whether its values are hidden from the garbage collector

    def __sizeof__(self):
        return sizeof(Shadow) + self.size

    def __dealloc__(self):
        if self.hides:
            _set_all_tracked(self.data, self.size, True)
        _release(self.data, self.size)
        PyMem_Free(self.data)


cdef inline _layout_of(value, layouts):
    if value is None or rl_is_scalar(<PyObject *>value) or type(value) is float:
        return None
    return layouts[type(value)]


cdef list _add_node(Buffer *buffer, value, layout):
    """Append the node of one value, and return its parts."""
    cdef Kind kind = _CALLED
    cdef list parts
    cdef PyObject *key
    cdef PyObject *item
    cdef Py_ssize_t at = 0
    if type(layout) is not tuple:
        parts = [*layout(value)]
    else:
        kind = _RECORD
        parts = [rl_attribute(<PyObject *>each, <PyObject *>value) for each in <tuple>layout]
        if isinstance(value, dict):
            kind = _DICT
            while PyDict_Next(value, &at, &key, &item):
                parts.append(<object>key)
                parts.append(<object>item)
        elif isinstance(value, (list, tuple, frozenset, set, deque)):
            kind = _IMMUTABLE if isinstance(value, (tuple, frozenset)) else _ITERABLE
            kind = _LIST if type(value) is list else kind
            parts.extend(value)
        elif layout == (None,):
            kind = _ONLY_DICT
    cdef size_t start = buffer.size
    cdef size_t end = start + sizeof(Node) + len(parts) * sizeof(PyObject *)
    cdef char *data
    if end > buffer.capacity:
        data = <char *>PyMem_Realloc(buffer.data, 2 * end)
        if data == NULL:
            raise MemoryError
        buffer.data, buffer.capacity = data, 2 * end
    cdef Node *node = <Node *>(buffer.data + start)
    node.value, node.layout = <PyObject *>value, <PyObject *>layout
    Py_INCREF(layout)
    node.type = _type(node.value)
    node.count, node.kind = len(parts), kind
    for at in range(len(parts)):
        _parts(node)[at] = PyList_GET_ITEM(parts, at)
        Py_INCREF(<object>_parts(node)[at])
    buffer.size = end
    return parts


cdef int _add(Buffer *buffer, value, layouts, dict borders) except -1:
    """Append the nodes of a value, each before those of its parts."""
    layout = _layout_of(value, layouts)
    if layout is None:
        return 0
    if layout is False:
        _set_tracked(<PyObject *>value, False)
        return 0
    cdef size_t start = buffer.size
    cdef list parts = _add_node(buffer, value, layout)
    cdef size_t end = buffer.size
    if borders and id(value) in borders:
        del parts[borders.pop(id(value)):]
    for part in parts:
        _add(buffer, part, layouts, borders)
    if (<Node *>(buffer.data + start)).kind == _IMMUTABLE and buffer.size == end and not layout:
        _release(buffer.data + start, end - start)
        buffer.size = start
        _set_tracked(<PyObject *>value, False)
    return 0


def set_tracked(container, bint is_tracked, /):
    """Say whether the garbage collector visits a list, set or dict, and return that."""
    if type(container) not in (list, set, dict):
        raise TypeError(f"expected a list, set or dict, not {type(container).__name__}")
    _set_tracked(<PyObject *>container, is_tracked)
    return container


cdef Shadow _shadow_of(Buffer *buffer, value, layouts):
    """Move the nodes of a buffer into a new shadow."""
    cdef Shadow shadow = Shadow.__new__(Shadow)
    shadow.data = <char *>PyMem_Malloc(buffer.size)
    if shadow.data == NULL:
        raise MemoryError
    memcpy(shadow.data, buffer.data, buffer.size)
    shadow.size, buffer.size = buffer.size, 0
    shadow.root, shadow.layouts = value, layouts
    return shadow


def take_flat(value, layouts, /):
    """Return a shadow of a value without the values within it, and those that have parts."""
    layout = _layout_of(value, layouts)
    if layout is None or layout is False:
        return None, []
    cdef Buffer buffer = Buffer(NULL, 0, 0)
    cdef list inner = []
    try:
        for part in _add_node(&buffer, value, layout):
            layout = _layout_of(part, layouts)
            if layout is not None and layout is not False:
                inner.append(part)
        return _shadow_of(&buffer, value, layouts), inner
    except AttributeError:
        return False, []
    finally:
        _release(buffer.data, buffer.size)
        PyMem_Free(buffer.data)


def take(list values not None, layouts, dict borders=None, /):
    """Return the shadow of each value, None if it cannot change, or False if it cannot be seen."""
    cdef Buffer buffer = Buffer(NULL, 0, 0)
    cdef Shadow shadow
    cdef list found = []
    try:
        for value in values:
            try:
                _add(&buffer, value, layouts, borders)
            except AttributeError:
                _release(buffer.data, buffer.size)
                buffer.size = 0
                found.append(False)
                continue
            if buffer.size == 0:
                found.append(None)
                continue
            shadow = _shadow_of(&buffer, value, layouts)
            shadow.hides = True
            _set_all_tracked(shadow.data, shadow.size, False)
            found.append(shadow)
    finally:
        _release(buffer.data, buffer.size)
        PyMem_Free(buffer.data)
    return found


cdef inline int _is_part(PyObject *now, PyObject *held) except -1:
    if now == held:
        return True
    return _type(now) == _type(held) and rl_is_scalar(now) and <object>now == <object>held


cdef int _has_parts(iterable, PyObject **held, Py_ssize_t count) except -1:
    cdef Py_ssize_t at = 0
    for part in iterable:
        if at == count or not _is_part(<PyObject *>part, held[at]):
            return False
        at += 1
    return at == count


cdef int _is_unchanged(Node *node) except -1:
    cdef PyObject **held = _parts(node)
    cdef PyObject *value = node.value
    cdef PyObject *key
    cdef PyObject *item
    cdef Py_ssize_t at, position = 0, count = node.count
    if node.kind == _CALLED:
        return _has_parts((<object>node.layout)(<object>value), held, count)
    for at in range(_size(node.layout)):
        part = rl_attribute(_items(node.layout)[at], value)
        if not _is_part(<PyObject *>part, held[0]):
            return False
        held += 1
        count -= 1
    if node.kind == _DICT:
        with cython.critical_section(<object>value):  # a thread of a method may outlive its call
            if 2 * _dict_size(value) != count:
                return False
            while count and PyDict_Next(<object>value, &position, &key, &item):
                if not (_is_part(key, held[0]) and _is_part(item, held[1])):
                    return False
                held += 2
                count -= 2
    elif node.kind == _LIST:
        with cython.critical_section(<object>value):
            if _size(value) != count:
                return False
            if not count or memcmp(_items(value), held, count * sizeof(PyObject *)) == 0:
                return True
        return _has_parts(<object>value, held, count)
    elif node.kind == _ITERABLE:
        return _has_parts(<object>value, held, count)
    return True


cdef int _is_readable_and_unchanged(Node *node) except -1:
    try:
        return _is_unchanged(node)
    except (AttributeError, RuntimeError):
        return False


cdef inline int _is_intact(char *data, size_t size, Py_ssize_t owners, bint hides) except -1:
    cdef Node *node = <Node *>data
    cdef Py_ssize_t expected = owners + 1
    while <char *>node < data + size:
        if owners and (_references(node.value) != expected or rl_has_weak_references(node.value)):
            return False
        if _type(node.value) != node.type:
            return False
        if not _is_readable_and_unchanged(node):
            return False
        if hides and node.kind != _ONLY_DICT and PyObject_GC_IsTracked(node.value):
            _set_tracked(node.value, False)  # the assignment of the same part has tracked it
        node, expected = _next(node), 2
    return True


def changed(list shadows not None, Py_ssize_t owners, /):
    """Return the positions of the shadows whose values have changed, or are shared."""
    cdef list found = []
    cdef Py_ssize_t at = 0
    while at < PyList_GET_SIZE(shadows):
        if PyList_GET_ITEM(shadows, at) != <PyObject *>None:
            shadow = <object>PyList_GET_ITEM(shadows, at)
            if type(shadow) is not Shadow or not _is_intact(
                (<Shadow>shadow).data, (<Shadow>shadow).size, owners, (<Shadow>shadow).hides
            ):
                found.append(at)
        at += 1
    return found


def nodes(Shadow shadow not None, /):
    """Return each value of a shadow with its former class, and its former parts if they differ."""
    cdef list found = []
    cdef Node *node = <Node *>shadow.data
    cdef Py_ssize_t at
    while <char *>node < shadow.data + shadow.size:
        parts = None
        if _type(node.value) != node.type or not _is_readable_and_unchanged(node):
            parts = [<object>_parts(node)[at] for at in range(node.count)]
        found.append((<object>node.value, <object>node.type, parts))
        node = _next(node)
    return found


def list_changes(list now not None, list old not None, Py_ssize_t shift, /):
    """Return each position in `now` whose item is not the one at `position + shift` in `old`."""
    cdef list found = []
    cdef Py_ssize_t at = 0
    with cython.critical_section(now):
        while at < PyList_GET_SIZE(now):
            if (
                not -at <= shift < PyList_GET_SIZE(old) - at
                or PyList_GET_ITEM(now, at) != PyList_GET_ITEM(old, at + shift)
            ):
                found.append(at)
            at += 1
    return found


@cython.final
@cython.internal
cdef class _Matcher:
    """Finds the items of a mapping among the former ones, in their order."""

    cdef list keys, values, gone, replaced, added
    cdef Py_ssize_t next, skip
    cdef bint is_past_end

    cdef inline int see(self, PyObject *key, PyObject *value) except -1:
        cdef Py_ssize_t at = self.next
        cdef Py_ssize_t count = min(PyList_GET_SIZE(self.keys), PyList_GET_SIZE(self.values))
        if self.skip > 0 or self.is_past_end:
            self.skip -= 1
            return self.added.append((<object>key, <object>value))
        while at < count and PyList_GET_ITEM(self.keys, at) != key:
            at += 1
        if at >= count:
            self.is_past_end = True
            return self.added.append((<object>key, <object>value))
        if PyList_GET_ITEM(self.values, at) != value:
            self.replaced.append((at, <object>value))
        if at > self.next:
            self.gone.extend(range(self.next, at))
        self.next = at + 1
        return 0


def dict_changes(mapping, list keys not None, list values not None, Py_ssize_t skip, /):
    """Return the positions that are gone, the new values by position, and the new items."""
    cdef _Matcher matcher = _Matcher.__new__(_Matcher)
    cdef Py_ssize_t position = 0
    cdef PyObject *key
    cdef PyObject *item
    matcher.keys, matcher.values, matcher.skip = keys, values, skip
    matcher.gone, matcher.replaced, matcher.added = [], [], []
    if type(mapping) is dict:
        with cython.critical_section(mapping):
            while PyDict_Next(mapping, &position, &key, &item):
                matcher.see(key, item)
    else:
        for own_key, value in mapping.items():
            matcher.see(<PyObject *>own_key, <PyObject *>value)
    matcher.gone.extend(range(matcher.next, len(keys)))
    return matcher.gone, matcher.replaced, matcher.added


cdef inline size_t _slot(PyObject **table, int bits, PyObject *item) noexcept:
    """Return the place of a pointer in a hash table, or else the free place for it."""
    cdef size_t at = <size_t>(<uint64_t><uintptr_t>item * 0x9E3779B97F4A7C15ULL >> (64 - bits))
    while table[at] != NULL and <uintptr_t>table[at] & ~<uintptr_t>1 != <uintptr_t>item:
        at = (at + 1) & ((<size_t>1 << bits) - 1)
    return at


def set_changes(items, list keys not None, /):
    """Return the positions of the keys that are not among the items, and the other items."""
    cdef list added = [], gone = []
    cdef Py_ssize_t at, found = 0
    cdef size_t slot
    cdef int bits = 2
    while (<Py_ssize_t>1 << bits) < 2 * len(keys):
        bits += 1
    cdef PyObject **table = <PyObject **>PyMem_Calloc(<size_t>1 << bits, sizeof(PyObject *))
    if table == NULL:
        raise MemoryError
    try:
        for at in range(len(keys)):
            table[_slot(table, bits, PyList_GET_ITEM(keys, at))] = PyList_GET_ITEM(keys, at)
        for item in items:
            slot = _slot(table, bits, <PyObject *>item)
            if table[slot] == NULL:
                added.append(item)
            elif not <uintptr_t>table[slot] & 1:  # the lowest bit marks a key that was found
                table[slot] = <PyObject *>(<uintptr_t>table[slot] | 1)
                found += 1
        at = 0
        while at < len(keys) and found < len(keys):
            if not <uintptr_t>table[_slot(table, bits, PyList_GET_ITEM(keys, at))] & 1:
                gone.append(at)
            at += 1
    finally:
        PyMem_Free(table)
    return gone, added
