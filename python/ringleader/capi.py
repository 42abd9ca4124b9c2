"""The Python side of the C API. capi.pxd declares it for Cython, and include/ringleader.h for C."""

import os

from ringleader import kernels
from ringleader.errors import BuildError


def get_include() -> str:
    """The folder that holds `ringleader.h`, for the `include_dirs` of a C or Cython extension."""
    return os.path.join(os.path.dirname(os.path.abspath(__file__)), "include")


def require_kernels(user: str) -> None:
    """Raise BuildError if the process runs on the reference implementations."""
    if kernels.PURE:
        raise BuildError(
            f"{user} calls ringleader's compiled kernels, which RINGLEADER_PURE=1 turns off; "
            "run without that variable"
        )


def _capsule() -> object:
    """The table of functions. Users' compiled modules call this by its name, so it must stay."""
    require_kernels("the C API")
    return kernels.snapshot.C_API
