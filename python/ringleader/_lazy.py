"""Lets a package import the module of an exported name on first use (PEP 562)."""

from collections.abc import Callable, Mapping
from importlib import import_module
from typing import Any


def lazy_exports(
    namespace: dict[str, Any], modules: Mapping[str, str]
) -> tuple[Callable[[str], Any], Callable[[], list[str]]]:
    """Return the functions `__getattr__` and `__dir__` of a package with lazy exports.

    Args:
        namespace: the package's `globals()`. A name is stored there after its first use.
        modules: the module that defines each name, relative to the package.
    """
    package = namespace["__name__"]

    def get_attribute(name: str) -> Any:
        if name not in modules:
            raise AttributeError(f"module {package!r} has no attribute {name!r}")
        namespace[name] = getattr(import_module(f"{package}.{modules[name]}"), name)
        return namespace[name]

    def list_attributes() -> list[str]:
        return sorted({*namespace, *namespace["__all__"]})

    return get_attribute, list_attributes
