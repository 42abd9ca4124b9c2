"""Imports on first use: the modules and names that a package exports, and slow modules.

The child of a fork inherits the lock of a module that another thread is importing, and would wait
for it forever. So a fork waits for the imports of `import_module`, and holds back new ones.
"""

from __future__ import annotations

import sys
import time
from _thread import RLock, get_ident  # `threading` is slow to import

from ringleader._internal.after_fork import call_around_fork
from ringleader._internal.mutex import interrupt_safe
from ringleader.errors import MissingExtra

TYPE_CHECKING = False  # importing `typing` would take longer than all of `import ringleader`
if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from types import ModuleType
    from typing import Any


#: Held by the thread that forks. An import passes it, but does not hold it: a thread that waits for
#: it may have the lock of a module, which that import could need.
_gate = interrupt_safe(RLock())
_importers: list[int] = []  # a thread for each import that is under way


def import_module(name: str) -> ModuleType:
    """`importlib.import_module`, whose package is slow to import. A fork waits for it."""
    thread = get_ident()
    with _gate:
        _importers.append(thread)
    try:
        __import__(name)
    finally:
        _importers.remove(thread)
    return sys.modules[name]


def _before_fork() -> None:
    began = time.monotonic()
    _gate.acquire()
    while set(_importers) - {get_ident()}:
        _gate.release()
        try:
            from ringleader.limits import FORK_WAIT_S_MAX

            time.sleep(0.001)
        finally:
            _gate.acquire()
        if time.monotonic() - began > FORK_WAIT_S_MAX:  # the importer may be waiting for us
            return


def _in_child() -> None:
    global _gate
    _gate = interrupt_safe(RLock())
    _importers[:] = [thread for thread in _importers if thread == get_ident()]


# This runs after the hook of `forks`, which is registered later. So a change of a locator, for
# which that hook waits, can still import what it needs.
call_around_fork(_before_fork, lambda: _gate.release(), _in_child)


class LazyModule:
    """Stands for a module, and imports it when one of its attributes is first read.

    An annotation such as `typing.Any` that goes through it still works with `get_type_hints`.
    """

    def __init__(self, name: str) -> None:
        self._module_name = name

    def __getattr__(self, name: str) -> Any:
        if name.startswith("__"):  # doctest and inspect look at every global of a module
            raise AttributeError(name)
        value = vars(self)[name] = getattr(import_module(self._module_name), name)
        return value


def lazy_exports(
    namespace: dict[str, Any], modules: Mapping[str, str]
) -> tuple[Callable[[str], Any], Callable[[], list[str]]]:
    """Return the functions `__getattr__` and `__dir__` of a package with lazy exports.

    The package's own modules become its attributes too.

    Args:
        namespace: the package's `globals()`. A name is stored there after its first use.
        modules: the module that defines each name, relative to the package.
    """
    package = namespace["__name__"]

    def get_attribute(name: str) -> Any:
        if name in modules:
            namespace[name] = getattr(import_module(f"{package}.{modules[name]}"), name)
            return namespace[name]
        if name.isidentifier() and not name.startswith("__"):  # `__main__` would run the command
            try:
                return import_module(f"{package}.{name}")
            except MissingExtra as error:  # `hasattr` must answer; `import` still raises this
                raise AttributeError(str(error)) from error
            except ModuleNotFoundError as error:
                if error.name != f"{package}.{name}":
                    raise
        raise AttributeError(f"module {package!r} has no attribute {name!r}")

    def list_attributes() -> list[str]:
        return sorted({*namespace, *namespace["__all__"]})

    return get_attribute, list_attributes
