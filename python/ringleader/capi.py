"""The Python side of the C API. capi.pxd declares it for Cython, and include/ringleader.h for C."""

import os

from ringleader import kernels
from ringleader.errors import BuildError

#: The files of csrc/ that a program without Python compiles. setup.py installs them.
C_SOURCES = (
    "crc.c",
    "hash.c",
    "mapped.c",
    "mapped_open.c",
    "md5.c",
    "ring.c",
    "simd.c",
    "snapshot.c",
    "texts.c",
    "texts_avx2.c",
    "texts_avx512.c",
    "utf8.c",
    "xxh3.c",
)


def get_include() -> str:
    """The folder that holds `ringleader.h`, for the `include_dirs` of a C or Cython extension."""
    return os.path.join(os.path.dirname(os.path.abspath(__file__)), "include")


def get_c_sources() -> list[str]:
    """The paths of the C11 files that a program without Python compiles to open mapped ring files.

    They need only libc, and no flags. The program includes `ringleader.h` from `get_include()`. A
    Python extension does not need these files.
    """
    package = os.path.dirname(os.path.abspath(__file__))
    folder = os.path.join(package, "csrc")
    if not os.path.isdir(folder):  # an editable install
        folder = os.path.normpath(os.path.join(package, os.pardir, os.pardir, "csrc"))
    return [os.path.join(folder, name) for name in C_SOURCES]


def require_kernels(user: str) -> None:
    """Raise BuildError if the process runs on the reference implementations."""
    if kernels.PURE:
        raise BuildError(
            f"{user} calls ringleader's compiled kernels, which RINGLEADER_PURE=1 turns off; "
            "install and run ringleader without that variable"
        )


def _capsule() -> object:
    """The table of functions. Users' compiled modules call this by its name, so it must stay."""
    require_kernels("the C API")
    return kernels.snapshot.C_API
