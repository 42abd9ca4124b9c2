"""The warning that an edit in a clone is not compiled yet. Only a clone imports this module."""

import os
import warnings
from collections.abc import Iterable
from importlib.machinery import EXTENSION_SUFFIXES


def warn_if_outdated(clone: str, compiled: list[str]) -> None:
    """Warn if a source was edited after it was compiled, because the edit has no effect yet.

    `compiled` has the paths, without a suffix, of the Python modules that run compiled.
    """
    folders = {os.path.join(clone, "python/ringleader/_native"), *map(os.path.dirname, compiled)}
    sources = [os.path.join(clone, name) for name in ("csrc", "pyx", "pyx/csrc")]
    built_at, _ = _newest(_files(folders, EXTENSION_SUFFIXES[0]))
    changed_at, name = _newest(
        [
            *_files(sources, (".c", ".h", ".pyx", ".pxd")),
            *_files(folders, ".pxd"),
            *(stem + ".py" for stem in compiled),
        ]
    )
    if changed_at > built_at:
        warnings.warn(
            f"{name} was edited after ringleader was compiled; run `make build` to apply the edit",
            RuntimeWarning,
            stacklevel=2,
        )


def _files(folders: Iterable[str], suffixes: str | tuple[str, ...]) -> list[str]:
    """The paths of the files in `folders` whose names end with one of `suffixes`."""
    return [
        os.path.join(folder, name)
        for folder in folders
        if os.path.isdir(folder)
        for name in os.listdir(folder)
        if name.endswith(suffixes)
    ]


def _newest(paths: Iterable[str]) -> tuple[float, str]:
    """Time of the last change in `paths`, and the name of the changed file."""
    newest = (0.0, "")
    for path in paths:
        try:
            newest = max(newest, (os.stat(path).st_mtime, path))
        except FileNotFoundError:
            continue
    return newest[0], os.path.basename(newest[1])
