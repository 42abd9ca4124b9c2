"""Runs the package's code with some of its source text replaced.

A change is `(target, old, new)`. The old text must occur exactly once in the target, so that an
edit of the source breaks the change loudly. If the target is a function, `patched` replaces its
code in place. If it is a file, named relative to the package, `load` imports a changed copy. That
also works for compiled modules and for the code outside functions.
"""

import __future__

import ast
import importlib
import importlib.util
import inspect
import sys
import textwrap
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from functools import cache, lru_cache
from importlib.machinery import ModuleSpec, SourceFileLoader
from pathlib import Path
from types import CodeType, FunctionType, ModuleType
from typing import Any
from unittest.mock import patch

import ringleader
from ringleader import kernels

PACKAGE = Path(ringleader.__file__).parent
_REFERENCE = "ringleader._reference."
#: The compiled modules that use each other's private members.
_CORES = tuple(
    name
    for name in kernels.COMPILED
    if ".consensus." in name or name.endswith((".memory", ".loop"))
)

Target = str | FunctionType
Change = tuple[Target, str, str]
Changes = tuple[Change, ...]


def file_of(thing: Any) -> str:
    """Return the file that defines a class, function or module, relative to the package."""
    return _path(inspect.getmodule(thing).__name__).relative_to(PACKAGE).as_posix()


def changes_in(target: Target, *replacements: tuple[str, str]) -> Changes:
    """Return one change of `target` for each pair of an old and a new text."""
    return tuple((target, old, new) for old, new in replacements)


def changed_sources(changes: Changes) -> dict[Target, str]:
    """Return the source of each target with the changes made.

    Raises:
        AssertionError: a file is missing, or an old text does not occur exactly once.
    """
    sources: dict[Target, str] = {}
    for target, old, new in changes:
        source = sources[target] if target in sources else _source(target)
        where = target if isinstance(target, str) else f"{target.__qualname__} ({file_of(target)})"
        if source.count(old) != 1:
            raise AssertionError(f"{source.count(old)} times in {where}: {old!r}")
        sources[target] = source.replace(old, new)
    return sources


@cache
def _source(target: Target) -> str:
    if not isinstance(target, str):
        return inspect.getsource(target).removeprefix("    @property\n")
    if not (PACKAGE / target).is_file():
        raise AssertionError(f"The package has no file {target}.")
    return (PACKAGE / target).read_text("utf-8")


@contextmanager
def patched(changes: Changes) -> Iterator[None]:
    """Change functions in place until the block ends."""
    with ExitStack() as undo:
        for function, source in changed_sources(changes).items():
            made: dict[str, Any] = {}
            flags = __future__.annotations.compiler_flag
            code = compile(textwrap.dedent(source), "<mutant>", "exec", flags)
            exec(code, function.__globals__, made)
            undo.callback(setattr, function, "__code__", function.__code__)
            function.__code__ = made[function.__name__].__code__
        yield


@lru_cache(maxsize=4)
def load(entry: ModuleType, changes: Changes, cores: tuple[str, ...] = _CORES) -> Any:
    """Return a copy of the module `entry` that runs with the changed files.

    The changed modules are copied, and so is every module through which `entry` imports them. All
    other modules are shared with the package, which stays as it was. A copy runs from source, and
    cannot use the private members of compiled classes. So if one of the modules `cores` is copied,
    all of them are.

    Raises:
        AssertionError: a change does not apply, or importing `entry` does not run its file.
    """
    if not changes:
        return entry
    sources = {_module_name(file): text for file, text in changed_sources(changes).items()}
    with ExitStack() as undo:
        undo.enter_context(patch.object(kernels, "require_compiled", lambda *_: None))
        changed = set(sources)
        for name in [name for name in sources if name.startswith(_REFERENCE)]:
            # The changed reference implementation takes the place of its kernel.
            kernel = name.removeprefix(_REFERENCE)
            undo.enter_context(patch.object(kernels, kernel, _kernel(name, sources.pop(name))))
            changed.add(f"{kernels.__name__}.{kernel}")
            changed.remove(name)
        copied = _importers(entry.__name__, changed)
        if not copied.isdisjoint(cores):
            copied = _importers(entry.__name__, changed | set(cores))
        undo.enter_context(_importing_copies(set(filter(_is_module, copied)), sources))
        module = importlib.import_module(entry.__name__)
        unused = sorted((changed - copied) | (sources.keys() - sys.modules.keys()))
        if unused:
            raise AssertionError(f"{entry.__name__} does not import {', '.join(unused)}.")
        return module


def _kernel(name: str, source: str) -> ModuleType:
    """Run a reference implementation, with the compiled checksum because it is much faster."""
    module = ModuleType(name)
    exec(compile(source, _path(name), "exec"), vars(module))
    if hasattr(module, "crc32c"):
        module.crc32c = kernels.hashing.crc32c
    return module


# --- which modules are copied -----------------------------------------------------------------


def _module_name(file: str) -> str:
    parts = Path(file).with_suffix("").parts
    return ".".join((PACKAGE.name, *parts)).removesuffix(".__init__")


def _path(name: str) -> Path:
    path = PACKAGE.joinpath(*name.split(".")[1:])
    return path / "__init__.py" if path.is_dir() else path.parent / f"{path.name}.py"


@cache
def _is_module(name: str) -> bool:
    # Listing the folder tells `raft.Config` from `raft.config` where file names ignore case.
    path = _path(name)
    is_ours = name.partition(".")[0] == PACKAGE.name
    return is_ours and path.is_file() and path.name in {it.name for it in path.parent.iterdir()}


@cache
def _imports(name: str) -> frozenset[str]:
    """Return the modules that a module imports, and the full names of what it takes from them."""
    if not _is_module(name):
        return frozenset()
    is_package = _path(name).name == "__init__.py"
    package = name if is_package else name.rpartition(".")[0]
    found: set[str] = set()
    pending: list[ast.AST] = [ast.parse(_path(name).read_text("utf-8"))]
    while pending:
        node = pending.pop()
        if isinstance(node, ast.Import):
            found.update(alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            origin = importlib.util.resolve_name("." * node.level + (node.module or ""), package)
            members = {f"{origin}.{alias.name}" for alias in node.names}
            found |= members if all(map(_is_module, members)) else members | {origin}
        elif isinstance(node, ast.If) and getattr(node.test, "id", "") == "TYPE_CHECKING":
            # A package lists here what its `__getattr__` imports on demand.
            pending += node.body + node.orelse if is_package else node.orelse
        elif not isinstance(node, ast.expr):
            pending += ast.iter_child_nodes(node)
    return frozenset(each for each in found if each.startswith(PACKAGE.name))


def _importers(entry: str, changed: Iterable[str]) -> set[str]:
    """Return the changed modules that `entry` imports, and all modules on the way to them."""
    reached, pending = {entry}, [entry]
    while pending:
        new = _imports(pending.pop()) - reached
        reached |= new
        pending += new
    found = reached.intersection(changed)
    while more := {name for name in reached - found if not found.isdisjoint(_imports(name))}:
        found |= more
    return found


# --- importing the copies ---------------------------------------------------------------------


class _Loader(SourceFileLoader):
    """Runs a changed source. Only the bytecode of unchanged files is cached."""

    def __init__(self, name: str, source: str | None) -> None:
        super().__init__(name, str(_path(name)))
        self.source = source

    def get_code(self, fullname: str) -> CodeType | None:
        if self.source is None:
            return super().get_code(fullname)
        return compile(self.source, self.path, "exec", dont_inherit=True)


class _Finder:
    def __init__(self, names: set[str], sources: dict[str, str]) -> None:
        self.names, self.sources = names, sources

    def find_spec(self, name: str, path: Any = None, target: Any = None) -> ModuleSpec | None:
        if name not in self.names:
            return None
        return importlib.util.spec_from_loader(name, _Loader(name, self.sources.get(name)))


@contextmanager
def _importing_copies(names: set[str], sources: dict[str, str]) -> Iterator[None]:
    """Make imports of `names` create copies until the block ends."""
    originals = {name: sys.modules.pop(name) for name in names if name in sys.modules}
    # A package also holds its modules as attributes, where `from package import module` looks.
    attributes = []
    for name in names:
        parent, _, child = name.rpartition(".")
        if parent in sys.modules:
            members = vars(sys.modules[parent])
            attributes.append((members, child, members.pop(child, None)))
    finder = _Finder(names, sources)
    sys.meta_path.insert(0, finder)
    try:
        yield
    finally:
        sys.meta_path.remove(finder)
        for name in names:
            sys.modules.pop(name, None)
        sys.modules.update(originals)
        for members, child, original in attributes:
            members.pop(child, None)
            if original is not None:
                members[child] = original
