"""Tells PyInstaller what ringleader imports by computed names, or from compiled code.

The other parts of the package are frozen only if the application imports them, so that one which
places keys does not grow by the server and its dependencies.
"""

from PyInstaller.utils.hooks import collect_data_files, collect_submodules

from ringleader import kernels

#: What the kernels in pyx/ import from outside the package.
IMPORTED_BY_KERNELS = [
    *("_collections", "collections", "collections.abc", "errno", "functools", "itertools"),
    *("numbers", "numpy", "numpy.ma", "operator", "os", "random", "sys", "threading", "types"),
]

hiddenimports = [
    *IMPORTED_BY_KERNELS,
    *("ringleader._internal.cgroup", "ringleader.hashing", "ringleader.keys"),
    *(f"ringleader._reference.{name}" for name in kernels._REFERENCE_ONLY),
    *collect_submodules("ringleader._reference" if kernels.PURE else "ringleader._native"),
    *collect_submodules("ringleader.limits"),
    *collect_submodules("ringleader.placement"),
]
datas = collect_data_files("ringleader", includes=["pure.txt", "**/*.lua", "node/console/static/*"])
