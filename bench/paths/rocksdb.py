"""RocksDB through its C API.

ctypes releases the GIL during a write, so threads share their syncs. With the binding rocksdict,
more threads gave no higher rate.
"""

import ctypes
import ctypes.util
from ctypes import POINTER, byref, c_char_p, c_size_t, c_ubyte, c_uint64, c_void_p
from pathlib import Path

#: The library's file name, or None if it is not installed.
LIBRARY = ctypes.util.find_library("rocksdb")
_ERROR = POINTER(c_char_p)
#: The result and the arguments of each function that is used.
_FUNCTIONS = {
    "options_create": (c_void_p,),
    "options_set_create_if_missing": (None, c_void_p, c_ubyte),
    "options_destroy": (None, c_void_p),
    "writeoptions_create": (c_void_p,),
    "writeoptions_set_sync": (None, c_void_p, c_ubyte),
    "writeoptions_destroy": (None, c_void_p),
    "open": (c_void_p, c_void_p, c_char_p, _ERROR),
    "put": (None, c_void_p, c_void_p, c_char_p, c_size_t, c_char_p, c_size_t, _ERROR),
    "get_latest_sequence_number": (c_uint64, c_void_p),
    "close": (None, c_void_p),
}


class RocksDB:
    """A new database whose writes return once they are synced. Threads may share it."""

    def __init__(self, path: Path) -> None:
        self._library = library = ctypes.CDLL(LIBRARY)
        for name, (result, *arguments) in _FUNCTIONS.items():
            function = getattr(library, f"rocksdb_{name}")
            function.restype, function.argtypes = result, arguments
        options, error = library.rocksdb_options_create(), c_char_p()
        library.rocksdb_options_set_create_if_missing(options, True)
        self._base = library.rocksdb_open(options, bytes(path), byref(error))
        library.rocksdb_options_destroy(options)
        if error.value:
            raise OSError(error.value.decode())
        self._synced = library.rocksdb_writeoptions_create()
        library.rocksdb_writeoptions_set_sync(self._synced, True)

    def put(self, key: bytes, value: bytes) -> None:
        error = c_char_p()
        self._library.rocksdb_put(
            self._base, self._synced, key, len(key), value, len(value), byref(error)
        )
        if error.value:
            raise OSError(error.value.decode())

    @property
    def write_count(self) -> int:
        return int(self._library.rocksdb_get_latest_sequence_number(self._base))

    def close(self) -> None:
        self._library.rocksdb_close(self._base)
        self._library.rocksdb_writeoptions_destroy(self._synced)
