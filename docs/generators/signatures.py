"""Writes the signature of a definition as Python."""

import ast
import re

from generators.source import Definition, Function, decorators

WIDTH = 88
SHOWN_DECORATORS = ("classmethod", "staticmethod", "contextmanager", "contextlib.contextmanager")
#: Modules that are imported on first use, so that annotations name their types through them.
LAZY = re.compile(
    r"\b(columns|locator|movement|npt|owners|ranges|snapshots|spaces|statistics|topology|typing)\."
)


def signature(
    name: str, definition: Definition, *, constructor: bool = True, hidden: str = ""
) -> str:
    node = definition.node
    if isinstance(node, ast.ClassDef):
        return _class(name, definition, constructor, hidden.split())
    if not isinstance(node, Function):
        value = ast.unparse(node.value) if _is_literal(node.value) else ""
        is_constant = name.isupper() and 0 < len(value) < WIDTH
        annotation = getattr(node, "annotation", None)
        return _typed(name, annotation) + (f" = {value}" if is_constant else "")
    marks = decorators(node)
    if any(mark.endswith("property") for mark in marks):
        return _typed(name, node.returns)
    is_bound = "." in definition.name and "staticmethod" not in marks
    head = "".join(f"@{mark}\n" for mark in marks if mark in SHOWN_DECORATORS)
    keyword = "async def" if isinstance(node, ast.AsyncFunctionDef) else "def"
    returns = f" -> {_type(node.returns)}" if node.returns else ""
    return head + _call(f"{keyword} {name}", _parameters(node.args, is_bound), returns)


def _is_literal(node: ast.expr | None) -> bool:
    """f-strings are not among these, because each version of Python prints them differently."""
    others = ast.Name | ast.Call | ast.JoinedStr
    return node is not None and not any(isinstance(each, others) for each in ast.walk(node))


def _class(name: str, definition: Definition, constructor: bool, hidden: list[str]) -> str:
    bases = [ast.unparse(base) for base in definition.node.bases]
    ancestors = [ast.unparse(base) for each in definition.lineage for base in each.node.bases]
    if "Protocol" in bases or any(
        it.endswith(("Error", "Exception", "Warning")) for it in ancestors
    ):
        return _call(f"class {name}", bases, "")
    if not constructor:
        return f"class {name}"
    for each in definition.lineage:
        for method in ("__init__", "__new__"):
            if method in each.members:
                parameters = _parameters(each.members[method].node.args, True)
                return _call(name, [it for it in parameters if it.split(":")[0] not in hidden], "")
        if "NamedTuple" in bases or _dataclass(each):
            return _call(name, _fields(each), "")
    return f"{name}()"


def _dataclass(definition: Definition) -> str:
    return next((mark for mark in decorators(definition.node) if "dataclass" in mark), "")


def _fields(definition: Definition) -> list[str]:
    """The parameters that Python derives from the fields of a dataclass or a named tuple."""
    fields: dict[str, tuple[bool, str]] = {}
    for each in reversed(definition.lineage):
        if each is not definition and not _dataclass(each):
            continue
        for name, member in each.members.items():
            node = member.node
            if not isinstance(node, ast.AnnAssign) or "ClassVar" in ast.unparse(node.annotation):
                continue
            default, by_keyword = node.value, "kw_only=True" in _dataclass(each)
            if isinstance(default, ast.Call) and ast.unparse(default.func).endswith("field"):
                if "init=False" in ast.unparse(default):
                    continue
                by_keyword |= "kw_only=True" in ast.unparse(default)
                given = {keyword.arg: keyword.value for keyword in default.keywords}
                default = ast.Constant(...) if "default_factory" in given else given.get("default")
            fields[name] = by_keyword, _typed(name, node.annotation, default)
    named = [text for by_keyword, text in fields.values() if by_keyword]
    positional = [text for by_keyword, text in fields.values() if not by_keyword]
    return positional + (["*", *named] if named else [])


def _parameters(args: ast.arguments, is_bound: bool) -> list[str]:
    positional = [*args.posonlyargs, *args.args]
    defaults = [None] * (len(positional) - len(args.defaults)) + args.defaults
    pairs = zip(positional, defaults, strict=True)
    written = [_typed(arg.arg, arg.annotation, default) for arg, default in pairs]
    if len(args.posonlyargs) > is_bound:
        written.insert(len(args.posonlyargs), "/")
    if args.vararg:
        written.append(_typed(f"*{args.vararg.arg}", args.vararg.annotation))
    elif args.kwonlyargs:
        written.append("*")
    pairs = zip(args.kwonlyargs, args.kw_defaults, strict=True)
    written += [_typed(arg.arg, arg.annotation, default) for arg, default in pairs]
    if args.kwarg:
        written.append(_typed(f"**{args.kwarg.arg}", args.kwarg.annotation))
    return written[1:] if is_bound and positional else written


def _type(annotation: ast.expr) -> str:
    return LAZY.sub("", ast.unparse(annotation))


def _typed(name: str, annotation: ast.expr | None, default: ast.expr | None = None) -> str:
    text = f"{name}: {_type(annotation)}" if annotation else name
    if default is None:
        return text
    return text + (" = " if annotation else "=") + ast.unparse(default).replace(" ** ", "**")


def _call(head: str, parameters: list[str], tail: str) -> str:
    line = f"{head}({', '.join(parameters)}){tail}"
    if len(line) <= WIDTH:
        return line
    return "\n".join([f"{head}(", *(f"    {each}," for each in parameters), f"){tail}"])
