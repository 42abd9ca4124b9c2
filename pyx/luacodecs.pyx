# cython: binding=False, embedsignature=True, embedsignature.format=clinic, auto_pickle=False
"""The encoders and decoders of cjson and cmsgpack. Lua loads this file as a module of its own."""

cdef extern from "luacodecs.h":
    int rl_luacodecs_bind(const char *path) noexcept


def bind(bytes path not None, /):
    """Use the Lua 5.1 in the shared library at `path`. Return False if that exports no C API."""
    return rl_luacodecs_bind(path) != 0
