"""Finds the definitions and docstrings of the package by reading its source files.

Nothing is imported, so the result does not depend on the version of Python, on the build, or on
optional packages. A kernel's signatures come from its stub, and its docstrings from its `.pyx`.

griffe does not suit this job: it parses the whole package, which takes ten times as long, and it
finds neither the docstrings of kernels nor the classes that `kernels.py` chooses at run time.
"""

import ast
import inspect
import re
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from functools import cache, cached_property
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
Function = ast.FunctionDef | ast.AsyncFunctionDef

#: The head of a class or function in Cython, with its docstring if it has one.
CYTHON_HEAD = re.compile(
    r'^( *)(?:cdef class|class|def|cpdef(?: [\w.]+)*) (\w+)(?:\([^"]*?|[^"]*?):\n'
    r'(?: +"""(.*?)""")?',
    re.M | re.S,
)


@dataclass(frozen=True, eq=False)
class Definition:
    """A class, function or variable. `name` is dotted if it is a member of a class."""

    module: Module
    name: str
    node: ast.stmt
    doc: str

    @cached_property
    def members(self) -> dict[str, Definition]:
        """What the body of a class defines, and the attributes that `__init__` describes."""
        assert isinstance(self.node, ast.ClassDef)
        found = self.module.define(self.node.body, f"{self.name}.")
        if "__init__" in found:
            for node in ast.walk(found["__init__"].node):
                match assigned(node):
                    case ast.Attribute(ast.Name("self"), name) if doc := self.module.comment(node):
                        found[name] = Definition(self.module, f"{self.name}.{name}", node, doc)
        for name, member in found.items():
            match member.node:
                case ast.Assign(value=ast.Name(other)) if other in found and not member.doc:
                    doc = f"Another name for `{other}`."
                    found[name] = replace(member, node=found[other].node, doc=doc)
        return found

    @cached_property
    def lineage(self) -> list[Definition]:
        """A class and its bases in this package, in the order in which Python searches them."""
        assert isinstance(self.node, ast.ClassDef)
        chain = [self]
        for node in self.node.bases:
            base = self.module.evaluate(node.value if isinstance(node, ast.Subscript) else node)
            if isinstance(base, Definition) and isinstance(base.node, ast.ClassDef):
                chain = [each for each in chain if each not in base.lineage] + base.lineage
        return chain

    def inherited(self, name: str) -> list[Definition]:
        """All definitions of a member of a class, beginning with the one that takes effect."""
        return [each.members[name] for each in self.lineage if name in each.members]

    def as_checked(self, member: Definition) -> Definition:
        """A kernel's method, with the signature that a subclass gives it for type checkers.

        A stub cannot name the classes of the layers above it, such as `Node`.
        """
        if member.module.path.suffix == ".pyi":
            for node in (node for each in self.lineage for node in statements(each.node.body)):
                if isinstance(node, Function) and node.name == member.name.rpartition(".")[2]:
                    return member if decorators(node) else replace(member, node=node)
        return member


@dataclass(eq=False)
class Module:
    """A source file or a stub."""

    name: str
    path: Path
    lines: list[str] = field(init=False, repr=False)
    tree: ast.Module = field(init=False, repr=False)

    def __post_init__(self) -> None:
        text = self.path.read_text(encoding="utf-8")
        self.lines, self.tree = text.split("\n"), ast.parse(text)

    @property
    def doc(self) -> str:
        return ast.get_docstring(self.tree) or ""

    @cached_property
    def members(self) -> dict[str, Definition]:
        return self.define(self.tree.body, "")

    @cached_property
    def imports(self) -> dict[str, str]:
        return {
            alias.asname or alias.name: f"{node.module}.{alias.name}"
            for node in statements(self.tree.body)
            if isinstance(node, ast.ImportFrom) and (node.module or "").startswith("ringleader")
            for alias in node.names
        }

    @cached_property
    def cython_docs(self) -> dict[str, str]:
        """The docstrings of the `.pyx` file that this stub describes."""
        if self.path.suffix != ".pyi":
            return {}
        text = (ROOT / "pyx" / f"{self.path.stem}.pyx").read_text(encoding="utf-8")
        docs, owner = {}, ""
        for indent, name, doc in CYTHON_HEAD.findall(text):
            owner = owner if indent else name
            if doc:
                docs[f"{owner}.{name}" if indent else name] = inspect.cleandoc(doc)
        return docs

    def exported(self) -> list[str]:
        """The names in `__all__`, or else the classes, functions and described variables."""
        if "__all__" in self.members:
            names = ast.literal_eval(self.members["__all__"].node.value)
            order = [*self.members, *self.imports]
            return sorted(names, key=order.index)
        return [name for name, member in self.members.items() if is_public(member)]

    def comment(self, node: ast.stmt) -> str:
        """The text of the `#:` comment after a statement, or of those above it."""
        if after := self.lines[node.end_lineno - 1].partition("  #: ")[2]:
            return after
        first = last = node.lineno - 1
        while self.lines[first - 1].lstrip().startswith("#:"):
            first -= 1
        return "\n".join(line.lstrip()[3:] for line in self.lines[first:last])

    def define(self, body: list[ast.stmt], prefix: str) -> dict[str, Definition]:
        found: dict[str, Definition] = {}
        for node in body:
            if isinstance(node, Function | ast.ClassDef):
                if any(each.endswith((".setter", ".deleter")) for each in decorators(node)):
                    continue
                name, doc = node.name, ast.get_docstring(node)
            elif isinstance(target := assigned(node), ast.Name):
                name, doc = target.id, self.comment(node)
            else:
                continue
            earlier = found[name].doc if name in found else ""  # of an overload
            doc = self.cython_docs.get(prefix + name) or doc or earlier
            found[name] = Definition(self, prefix + name, node, doc)
        return found

    def get(self, name: str) -> Module | Definition | None:
        """What a name means in this module. Imports and aliases are followed."""
        if member := self.members.get(name):
            meant = self.evaluate(member.node.value) if assigned(member.node) else None
            return meant or member
        if "*" in self.imports and (meant := module(self.imports["*"].replace("*", name))):
            return meant  # that is how `kernels` has the stubs of `_native`
        path = f"{self.name}.{name}"
        return find(self.imports[name]) if self.imports.get(name, path) != path else module(path)

    def evaluate(self, node: ast.expr | None) -> Module | Definition | None:
        """What a dotted name in this module refers to, if that is a part of the package."""
        if isinstance(node, ast.Name):
            return self.get(node.id)
        if isinstance(node, ast.Attribute) and isinstance(it := self.evaluate(node.value), Module):
            return it.get(node.attr)
        return None


@cache
def module(name: str) -> Module | None:
    stem = ROOT.joinpath("python", *name.split("."))
    for path in (stem / "__init__.py", stem.with_suffix(".py"), stem.with_suffix(".pyi")):
        if path.is_file() and path.name in {each.name for each in path.parent.iterdir()}:
            return Module(name, path)  # the second test is for file systems that ignore case
    return None


def find(path: str) -> Module | Definition | None:
    """The module or the definition with this import path."""
    parent, _, name = path.rpartition(".")
    if not parent:
        return module(name)
    owner = module(parent) or find(parent)
    if isinstance(owner, Definition):
        return next(iter(owner.inherited(name)), None)
    return owner and owner.get(name)


def statements(body: list[ast.stmt]) -> Iterator[ast.stmt]:
    """The statements of a body, including those that only a type checker reads."""
    for node in body:
        if isinstance(node, ast.If):
            yield from statements(node.body)
        else:
            yield node


def assigned(node: ast.AST) -> ast.expr | None:
    """The target of an assignment, or None for any other node."""
    if isinstance(node, ast.Assign):
        return node.targets[0]
    if isinstance(node, ast.TypeAlias):
        return node.name
    return node.target if isinstance(node, ast.AnnAssign) else None


def decorators(node: ast.stmt) -> list[str]:
    return [ast.unparse(each) for each in getattr(node, "decorator_list", ())]


def is_public(member: Definition) -> bool:
    """Whether the reference lists this member when it lists all of a module or a class."""
    if member.name.rpartition(".")[2].startswith("_") or ":meta private:" in member.doc:
        return False
    return bool(member.doc) or isinstance(member.node, Function | ast.ClassDef)
