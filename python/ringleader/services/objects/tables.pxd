# C types for tables.py, which documents the fields. Savepoints restore the public ones by name.
cimport cython

from ringleader.services.objects.buffers cimport ItemWrites, TableBuffer
from ringleader.services.objects.keys cimport KeyIndex, hash_of, hashes_of
from ringleader.services.objects.pages cimport Pages

@cython.locals(found=dict)
cpdef dict dumped_items(owner, codec, dict items, keys)


cdef class StoredTable:
    cdef readonly object name
    cdef readonly object codec
    cdef object _rewrite
    cdef object _key
    cdef object _item
    cdef object _owner
    cdef readonly object field
    cdef Py_ssize_t _version
    cdef public list _erased
    cdef public Pages _pages
    cdef public object _head
    cdef public tuple _last
    cdef public dict _run
    cdef public dict values
    cdef public dict _parked
    cdef public dict _shadows

    cdef _setup(self, owner, name, codec, rewrite)
    cdef _begin(self, Pages pages, head)
    cpdef close(self)
    cdef _stored_item(self, number)
    cdef _plain(self, number)
    @cython.locals(plains=dict, numbers=list, values=list, taken=list, at=Py_ssize_t)
    cdef _value(self, number)
    cdef _set(self, number, value)
    cdef _resized(self)
    @cython.locals(numbers=list, values=dict, changed=list)
    cdef dict _unsaved(self)


cdef class KeyedTable(StoredTable):
    cdef public bint is_scanned
    cdef bint _may_buffer
    cdef public object next_number
    cdef public TableBuffer _buffer
    cdef public KeyIndex _index
    cdef public dict _numbers
    cdef public dict _keys
    cdef public dict _gone
    cdef public object _front
    cdef public object _back
    cdef public list _ends
    cdef public bint _is_disordered
    cdef public object _kept_keys

    cdef _open(self, TableBuffer buffer)
    cdef _flush(self)
    cdef _stored_item(self, number)
    cdef _key_of(self, plain)
    cdef _number_of(self, key)
    cdef _find(self, key)
    cdef list _candidates(self, key)
    cdef _append(self, key, value)
    cdef _add(self, number, key, value)
    cdef tuple _new_item(self, key, value)
    @cython.locals(edits=dict, keys=dict)
    cdef _write_keyed(self, dict changed, dict gone, dict added, head)
    @cython.locals(buffer=TableBuffer, writes=ItemWrites)
    cdef bint _buffer_writes(self, dict edits, dict gone, dict keys, head) except -1


@cython.final
cdef class SequenceTable(StoredTable):
    cdef readonly object maxlen
    cdef public object _first
    cdef public object _size


cpdef StoredTable table_of(owner, name, codec, dict buffers=*)
