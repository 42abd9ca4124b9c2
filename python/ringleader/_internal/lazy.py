"""Imports on first use: the modules and names that a package exports, and slow modules."""

from __future__ import annotations

import sys

from ringleader.errors import MissingExtra

TYPE_CHECKING = False  # importing `typing` would take longer than all of `import ringleader`
if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from types import ModuleType
    from typing import Any


def import_module(name: str) -> ModuleType:
    """`importlib.import_module`, whose package is slow to import."""
    __import__(name)
    return sys.modules[name]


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
