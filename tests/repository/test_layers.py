"""Imports go one way: csrc <- pyx <- kernels <- hashing, keys <- placement <- cli,
and kernels <- consensus.

Read from the sources, so that a shortcut fails here before it becomes a habit.
"""

import ast
import re
import sys
from collections.abc import Collection, Iterator, Mapping, Set
from functools import cache
from itertools import chain
from pathlib import Path
from typing import Any

import pytest

pytestmark = pytest.mark.ci  # it parses all sources

ROOT = Path(__file__).resolve().parents[2]
PACKAGE = ROOT / "python" / "ringleader"

#: The folders of the runtime. Each may import those before it.
RUNTIME = [
    f"runtime.{name}"
    for name in (
        *("base", "datadir", "config", "net", "host", "monitor", "peers", "groups", "routing"),
        *("membership.map", "membership.planner", "membership.moves", "membership"),
        "backup",
    )
]
UNDER_RUNTIME = {
    "__init__",
    "kernels",
    "keys",
    "hashing",
    "placement",
    "consensus",
    "storage",
}
ALL_RUNTIME = {*UNDER_RUNTIME, *RUNTIME, "runtime"}
STORE_PARTS = {f"services.store.{name}" for name in ("lua", "machine", "transactions")}
STORE = {"services.store", "services.store.redis", *STORE_PARTS}
LOCKS = {"services.locks", "services.locks.hosting"}
DATA_VIEWS = {f"node.console.{name}" for name in ("access", "data", "interfaces", "keys", "locks")}
CONSOLE = {"node.console", *DATA_VIEWS}
SCENARIOS = {
    f"sim.scenarios.{name}"
    for name in ("store", "locks", "objects", "cluster", "queues", "transactions", "members")
} | {"sim.scenarios.backpressure"}

#: For each layer, the layers that it may import besides itself, `_internal`, `errors` and `limits`.
#: A module belongs to the layer with the longest name that it begins with.
MAY_IMPORT: dict[str, set[str]] = {
    "errors": set(),
    "limits": set(),
    "_internal": set(),
    "_native": {"keys"},  # the stubs name the key types
    "_pyinstaller": {"kernels"},
    "forks": set(),
    "_reference": {"forks"},
    "kernels": {"_native", "_reference"},
    "containers": {"kernels"},
    "keys": {"kernels", "containers"},
    "hashing": {"kernels", "keys"},
    "placement": {"forks", "kernels", "containers", "keys", "hashing"},
    "reference": {"_reference", "keys", "placement"},
    "consensus": {"kernels"},
    "storage": {"kernels", "hashing", "consensus"},
    "locks": set(),
    "compat": {"forks", "kernels", "keys", "hashing", "placement"},
    "live": {"forks", "kernels", "keys", "hashing", "placement", "locks"},
    **{name: {*UNDER_RUNTIME, *RUNTIME[:at]} for at, name in enumerate(RUNTIME)},
    "runtime": ALL_RUNTIME,
    "services": set(),
    "services.store.machine": {*UNDER_RUNTIME, "runtime.base", "runtime.groups"},
    "services.store.lua": {"_reference", "kernels", "runtime.base"},
    "services.store.transactions": {
        *("runtime.base", "runtime.groups", "runtime.routing"),
        "services.store.machine",
    },
    "services.store.redis": ALL_RUNTIME | STORE_PARTS,
    "services.store": ALL_RUNTIME | STORE,
    "services.objects": {"kernels", "consensus", "runtime.base", "runtime.groups"},
    "services.locks": {"locks", "consensus"},
    "services.locks.hosting": ALL_RUNTIME | LOCKS,
    # Members serve the console too, so only its views of keys and locks may know those services.
    "node.console": ALL_RUNTIME,
    **dict.fromkeys(("node", *DATA_VIEWS), ALL_RUNTIME | STORE | LOCKS | CONSOLE),
    "services.objects.hosting": {*ALL_RUNTIME, "services.objects"},
    "replicated": {
        "services.objects",
        "services.objects.hosting",
        "node.console",
        *ALL_RUNTIME,
    },
    "replicated.testing": {"replicated", "services.objects", "sim.scenarios.objects"},
    "replicated.fixtures": {"replicated", "replicated.testing"},
    "sim": {"kernels", "hashing", "consensus", "storage"},
    "sim.host": {"sim", *ALL_RUNTIME},
    "sim.scenarios.replicas": {"sim", "consensus", "runtime.groups"},
    "sim.scenarios.store": {"sim", "sim.scenarios.replicas", *ALL_RUNTIME, *STORE},
    "sim.scenarios.locks": {"sim", "sim.scenarios.store", "locks", *ALL_RUNTIME, *LOCKS},
    "sim.scenarios.objects": {
        "sim",
        "sim.scenarios.replicas",
        "consensus",
        "runtime.base",
        "runtime.groups",
        "services.objects",
    },
    "sim.scenarios.cluster": {"sim", "sim.host", "locks", "node", *ALL_RUNTIME, *STORE},
    "sim.scenarios.frontend": {"sim", "sim.scenarios.cluster", *ALL_RUNTIME, *STORE},
    **{
        name: {"sim", "sim.scenarios.cluster", "sim.scenarios.frontend", *ALL_RUNTIME, *STORE}
        for name in (
            "sim.scenarios.queues",
            "sim.scenarios.transactions",
            "sim.scenarios.backpressure",
        )
    },
    "sim.scenarios.members": {
        *("sim", "sim.scenarios.cluster", "sim.scenarios.objects", *ALL_RUNTIME),
        *("services.objects", "services.objects.hosting", "replicated"),
    },
    "availability": {"placement"},
    "capi": {"kernels"},
    "numba": {"capi", "kernels", "placement"},
    "_internal.engines": {"containers", "keys", "placement"},
    **{
        name: {"containers", "placement", "_internal.engines"}
        for name in ("polars", "duckdb", "spark", "dask")
    },
    "cli": {
        *("containers", "availability", "live", "locks", "node", "replicated", "sim"),
        *(ALL_RUNTIME - {"consensus"} | STORE | LOCKS | SCENARIOS),
    },
    "__main__": {"cli"},
    "__init__": {"capi", "kernels", "placement"},
}
#: What each folder or module may import from outside the standard library. The default is NumPy.
OUTSIDE: dict[str, set[str]] = {
    "_native": {"numpy", "typing_extensions"},  # stubs: no run-time import
    # typing_extensions for type checkers only, msgspec for what only a node uses.
    "_reference": {"numpy", "pyarrow", "typing_extensions", "msgspec"},
    "_internal.payloads": {"numpy", "typing_extensions"},  # the latter for type checkers only
    "_reference.luabridge": {"lupa"},
    "_pyinstaller": {"PyInstaller"},
    "polars": {"numpy", "polars"},
    "duckdb": {"duckdb", "pyarrow"},
    "spark": {"pyspark", "pyarrow"},
    "dask": {"dask", "pandas"},
    "numba": {"numpy", "numba", "llvmlite"},
    "sim": {"numpy", "cloudpickle"},
    "sim.scenarios": {"numpy", "msgspec"},
    "locks": set(),
    "compat.kafka": {"kafka"},
    "runtime": {"msgspec"},
    "runtime.base.loop": {"uvloop"},
    "runtime.groups": {"msgspec", "structlog"},
    "runtime.monitor": {"msgspec", "prometheus_client", "structlog"},
    "runtime.net": set(),
    "runtime.net.native_tls": {"aiofastnet"},
    "runtime.peers": {"cryptography", "msgspec", "structlog"},
    "services": {"msgspec"},
    "services.store.lua": {"greenlet", "lupa"},
    "services.store.redis": {"hiredis", "msgspec"},
    "node": {"msgspec"},
    "replicated": {"msgspec"},
    "replicated.fixtures": {"pytest"},
    "cli.files": {"numpy", "pyarrow", "openpyxl"},
    "cli.deploy": {"click", "rich", "cryptography"},
    "cli.cluster": {"numpy", "click", "rich", "matplotlib", "msgspec", "hiredis"},
    "cli": {"numpy", "click", "rich", "pyarrow", "matplotlib", "hiredis"},
}
#: Whoever may look into a core or a driver: they are its users, or its tests.
KNOW_CORES = (
    "consensus/",
    "runtime/groups/",
    "runtime/routing/router.py",
    "runtime/routing/serving.py",
    "runtime/membership/",
    "runtime/registry.py",
    "services/store/split_log.py",
    "services/store/service.py",
    "services/store/splitter.py",
    "sim/",
)
#: The modules of the runtime that may name the lock service's group. The first declares it, and
#: each other reads or writes a released format that has a field for it.
KNOW_RESERVED_GROUP = (
    "base/reserved.py",
    "config/",  # the cluster file, and /layout
    "backup/file.py",  # the manifest
    "monitor/health.py",  # /status
)
#: The base classes that may exist for one subclass beside them. `World` is the part of a simulated
#: group that its faults and clients may use: `Cluster` creates those, so they cannot import it.
SINGLE_BASES = {"ringleader.sim.world.World"}
C_MAY_KNOW_PYTHON = re.compile(r"Python\.h|PyObject|numpy/")


def longest_prefix(module: str, names: Collection[str]) -> str | None:
    """Return the longest of `names` that is `module` or one of its packages."""
    name = module.removeprefix("ringleader").removeprefix(".") or "__init__"
    while name and name not in names:
        name = name.rpartition(".")[0]
    return name or None


def module_of(path: Path) -> str:
    parts = path.relative_to(PACKAGE.parent).with_suffix("").parts
    return ".".join(parts).removesuffix(".__init__")


SOURCES = sorted([*PACKAGE.rglob("*.py"), *PACKAGE.rglob("*.pyi")])
MODULES = {module_of(path) for path in SOURCES}


@cache
def parsed(path: Path) -> ast.Module:
    return ast.parse(path.read_text("utf-8"))


@cache
def imports(path: Path) -> frozenset[str]:
    """Every module named by an import statement anywhere in the file."""
    found: set[str] = set()
    for node in ast.walk(parsed(path)):
        if isinstance(node, ast.Import):
            found |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom):
            assert node.level == 0, f"{path} uses a relative import"
            assert node.module is not None
            for alias in node.names:
                name = f"{node.module}.{alias.name}"
                found.add(name if name in MODULES else node.module)
    return frozenset(found)


@pytest.mark.parametrize("path", SOURCES, ids=lambda path: str(path.relative_to(PACKAGE)))
def test_python_imports_go_one_way(path: Path) -> None:
    own = module_of(path)
    layer = longest_prefix(own, MAY_IMPORT)
    assert layer, f"{own} is in no layer: name it in MAY_IMPORT"
    allowed = MAY_IMPORT[layer] | {layer, "_internal", "errors", "limits"}
    if own == "ringleader._internal.process":  # only in uWSGI's master, whoever starts a thread
        allowed |= {"kernels"}
    outside = OUTSIDE.get(longest_prefix(own, OUTSIDE), {"numpy"})
    for module in sorted(imports(path)):
        top = module.partition(".")[0]
        if top == "ringleader":
            assert longest_prefix(module, MAY_IMPORT) in allowed, f"{own} imports {module}"
        elif top not in sys.stdlib_module_names:
            assert top in outside, f"{own} imports {module}"


def cycles(graph: Mapping[str, Set[str]]) -> list[set[str]]:
    """The largest sets of modules in which each leads to all others."""

    def reached(start: str) -> set[str]:
        seen: set[str] = set()
        ahead = [start]
        while ahead:
            new = graph[ahead.pop()] - seen
            seen |= new
            ahead += new
        return seen

    reach = {module: reached(module) for module in graph}
    found: list[set[str]] = []
    for module in sorted(graph):
        if module in reach[module] and not any(module in cycle for cycle in found):
            found.append({other for other in reach[module] if module in reach[other]})
    return found


def test_cycles_are_found() -> None:
    graph = {"a": {"b"}, "b": {"c"}, "c": {"b", "d"}, "d": set(), "e": {"a", "f"}, "f": {"e"}}
    assert cycles(graph) == [{"b", "c"}, {"e", "f"}]


def test_no_module_leads_back_to_itself() -> None:
    """So that whoever reads a module can read first what it needs."""
    modules = {module_of(path): path for path in SOURCES if path.suffix == ".py"}
    graph = {name: (imports(path) & modules.keys()) - {name} for name, path in modules.items()}
    found = [sorted(cycle) for cycle in cycles(graph)]
    assert not found, f"these modules import each other: {found}"


def single_bases(trees: Mapping[str, ast.Module]) -> set[str]:
    """The classes that have a constructor, but are only a half of one subclass in their folder.

    A class that is called, passed on or returned is also used by itself. One that another folder
    extends is an interface.
    """
    with_state: set[str] = set()
    used: set[str] = set()
    subclasses: dict[str, list[str]] = {}
    for module, tree in trees.items():
        nodes = list(ast.walk(tree))
        names = {
            alias.asname or alias.name: f"{node.module}.{alias.name}"
            for node in nodes
            if isinstance(node, ast.ImportFrom)
            for alias in node.names
        }

        def named(node: ast.AST | None, module: str = module, names: Any = names) -> list[str]:
            match node:
                case ast.Name(name):
                    return [names.get(name, f"{module}.{name}")]
                case ast.Attribute(value, name):
                    return [f"{each}.{name}" for each in named(value)]
                case ast.Subscript(value):
                    return named(value)
                case ast.IfExp(_, one, other):
                    return named(one) + named(other)
            return []

        for node in nodes:
            if isinstance(node, ast.ClassDef):
                if any(getattr(each, "name", "") == "__init__" for each in node.body):
                    with_state.add(f"{module}.{node.name}")
                for base in chain.from_iterable(map(named, node.bases)):
                    subclasses.setdefault(base, []).append(module)
            elif isinstance(node, ast.Call) and getattr(node.func, "id", "") != "isinstance":
                used.update(*map(named, [node.func, *node.args]))
            elif isinstance(node, ast.Assign | ast.AnnAssign | ast.keyword | ast.Return):
                used.update(named(node.value))
            elif isinstance(node, ast.arguments):
                used.update(*map(named, [*node.defaults, *node.kw_defaults]))
    return {
        base
        for base, (first, *others) in subclasses.items()
        if base in with_state - used
        and not others
        and first.rpartition(".")[0] == base.rsplit(".", 2)[0]
    }


@pytest.mark.parametrize(
    ("more", "found"),
    [
        ({}, {"p.a.A"}),
        ({"p.c": "from p.a import A\ndef f(x: A): return isinstance(x, A)"}, {"p.a.A"}),
        ({"p.c": "from p import a\nclass C(a.A): ..."}, set()),
        ({"p.c": "from p.a import A\nmade = A()"}, set()),
        ({"p.c": "from p.a import A\nmake = partial(A, 1)"}, set()),
        ({"p.c": "from p.a import A\ndef f(make=A): ..."}, set()),
        ({"p.b": "", "q.b": "from p.a import A\nclass B(A): ..."}, set()),
    ],
)
def test_single_bases_are_found(more: dict[str, str], found: set[str]) -> None:
    base, subclass = "class A:\n def __init__(self): ...", "from p.a import A\nclass B(A): ..."
    sources = {"p.a": base, "p.b": subclass} | more
    assert single_bases({name: ast.parse(text) for name, text in sources.items()}) == found


def test_no_class_is_cut_into_a_chain_of_base_classes() -> None:
    trees = {module_of(path): parsed(path) for path in SOURCES if path.suffix == ".py"}
    found = single_bases(trees)
    assert found == SINGLE_BASES, "merge each with its subclass, or let the subclass own it"


def looks_into_cores(tree: ast.AST) -> Iterator[int]:
    """The lines that read `core` or `driver` of another object."""
    for node in ast.walk(tree):
        if isinstance(node, ast.Attribute) and node.attr in {"core", "driver"}:
            owner = node.value.id if isinstance(node.value, ast.Name) else ""
            if owner not in {"self", "codec"}:  # a codec's core is a name
                yield node.lineno


def test_looks_into_cores_are_found() -> None:
    tree = ast.parse("self.core.term\nshard.core.term\ncore = node.shards[0].core\nx.driver.read()")
    assert sorted(looks_into_cores(tree)) == [2, 3, 4]


def test_only_shards_look_into_cores() -> None:
    for path in SOURCES:
        name = path.relative_to(PACKAGE).as_posix()
        if not name.startswith(KNOW_CORES):
            lines = [*looks_into_cores(parsed(path))]
            assert not lines, f"{name}, lines {lines}: let the shard say it"


def test_the_runtime_deals_in_reserved_groups_in_general() -> None:
    runtime = PACKAGE / "runtime"
    for path in runtime.rglob("*.py"):
        name = path.relative_to(runtime).as_posix()
        if not name.startswith(KNOW_RESERVED_GROUP):
            found = re.findall(r"\bCELL_GROUP\b|ringleader\.services\b", path.read_text("utf-8"))
            assert not found, f"runtime/{name} names {found[0]}: add a rule to `Reservation`"


def test_the_runtime_leaves_messages_and_metrics_about_protocols_to_the_services() -> None:
    """The exceptions describe settings of the cluster file, or say what to do about them."""
    runtime, exceptions = PACKAGE / "runtime", ("base/reserved.py", "config/", "planner/decide.py")
    for path in runtime.rglob("*.py"):
        nodes = list(ast.walk(parsed(path)))
        docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
        texts = [it.value for it in nodes if isinstance(it, ast.Constant) and it not in docstrings]
        found = [text for text in texts if re.search("Redis|ZooKeeper", str(text))]
        assert not found or any(it in path.as_posix() for it in exceptions), (path, found)


def test_only_the_timers_and_the_cores_setters_assign_deadlines_and_slack() -> None:
    field = r"\b(?:core|raft|timers)\.(?:deadline|heard|quorum_due|\w*slack_ticks) [-+]?= "
    for path in PACKAGE.rglob("*.py"):
        found = re.findall(field, path.read_text("utf-8"))
        is_core = path == PACKAGE / "consensus" / "core.py"
        assert found == ["timers.deadline = ", "timers.heard = "] * is_core, path


@pytest.mark.parametrize(
    ("pattern", "expected"),
    [
        (r"register_at_fork|register_after_fork|post_fork_hook", "after_fork.py"),
        (r"pthread_atfork", "sigterm.pyx"),  # which only runs Python's hooks
        (r"(?<!socket)\.create_server\(|start_server\(|\bListener\(", "host.py"),
    ],
)
def test_fork_hooks_and_listeners_have_one_mechanism(pattern: str, expected: str) -> None:
    """uWSGI skips other hooks, and asyncio's server leaks a connection that arrives as it ends."""
    sources = [*PACKAGE.rglob("*.py"), *(ROOT / "pyx").glob("*.pyx"), *(ROOT / "csrc").iterdir()]
    assert [it.name for it in sources if re.search(pattern, it.read_text("utf-8"))] == [expected]


@pytest.mark.parametrize("path", sorted((ROOT / "csrc").iterdir()), ids=lambda path: path.name)
def test_c_knows_nothing_of_python(path: Path) -> None:
    assert not C_MAY_KNOW_PYTHON.search(path.read_text("utf-8"))


@pytest.mark.parametrize("path", sorted((ROOT / "pyx").glob("*.pyx")), ids=lambda path: path.name)
def test_the_border_names_no_sibling(path: Path) -> None:
    """Kernels share through C: none cimports or includes another's .pyx."""
    siblings = {other.stem for other in (ROOT / "pyx").glob("*.pyx")} - {path.stem}
    for line in path.read_text("utf-8").splitlines():
        if line.startswith("from csrc."):
            continue
        if re.match(r"\s*(cimport|include)\b|\s*from\s+\S+\s+cimport\b", line):
            named = set(re.findall(r"[A-Za-z_]+", line))
            assert not named & siblings, line
        elif match := re.match(r"\s*(?:from|import)\s+ringleader\.(\w+)", line):
            is_shared = re.search(r"\._internal\.(lazy|payloads) ", line)
            assert match[1] in {"errors", "limits"} or is_shared, line
