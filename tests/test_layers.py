"""Imports go one way: csrc <- pyx <- kernels <- hashing, keys <- placement <- cli,
and kernels <- consensus.

Read from the sources, so that a shortcut fails here before it becomes a habit.
"""

from __future__ import annotations

import ast
import re
import sys
from collections.abc import Iterator, Mapping, Set
from functools import cache
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parent.parent
PACKAGE = ROOT / "python" / "ringleader"

#: Layer -> the layers it may import besides itself.
MAY_IMPORT: dict[str, set[str]] = {
    "errors": set(),
    "limits": set(),
    "_text": set(),
    "_native": {"errors", "keys"},  # the stubs name the key types
    "forks": {"limits"},
    "_reference": {"errors", "limits", "forks"},
    "kernels": {"errors", "limits", "_native", "_reference"},
    "containers": {"errors"},
    "keys": {"errors", "limits", "kernels", "containers"},
    "hashing": {"errors", "limits", "kernels", "keys"},
    "placement": {"_text", "errors", "limits", "forks", "kernels", "containers", "keys", "hashing"},
    "consensus": {"errors", "limits", "kernels"},
    "storage": {"errors", "limits", "kernels", "hashing", "consensus"},
    "sim": {"errors", "limits", "kernels", "hashing", "consensus", "storage"},
    "locks": {"errors", "limits"},
    "live": {"errors", "limits", "forks", "placement", "locks"},
    "cell": {"errors", "limits", "locks", "consensus"},
    "node": {
        "_text",
        "cell",
        "errors",
        "limits",
        "kernels",
        "keys",
        "hashing",
        "placement",
        "consensus",
        "storage",
        "__init__",  # the version, which a node tells
    },
    "shardsim": {"limits", "consensus", "sim", "node"},
    "cellsim": {"errors", "limits", "consensus", "sim", "shardsim", "node", "cell", "locks"},
    "elasticsim": {"errors", "limits", "consensus", "storage", "sim", "shardsim", "node"},
    "availability": {"errors", "limits", "placement"},
    "_engines": {"errors", "limits", "containers", "placement"},
    "spark": {"errors", "placement", "_engines"},
    "dask": {"errors", "placement", "_engines"},
    "cli": {
        "_text",
        "containers",
        "errors",
        "limits",
        "kernels",
        "keys",
        "hashing",
        "placement",
        "availability",
        "sim",
        "storage",
        "node",
        "shardsim",
        "cellsim",
        "elasticsim",
        "locks",
        "__init__",
    },
    "__main__": {"cli"},
    "__init__": {"placement"},
}
#: The same within `node`: its folders, and the leaves that several of them share.  Its assembly may
#: import all of them.
NODE_MAY_IMPORT: dict[str, set[str]] = {
    "clock": set(),
    "handshake": set(),
    "work": set(),
    "replies": {"work"},
    "streams": {"replies", "work"},
    "accept": {"handshake"},
    "cluster": set(),
    "tls": {"cluster", "handshake"},
    "monitor": {"cluster"},
    "peers": {"clock", "cluster", "accept", "handshake", "replies", "tls", "work"},
    "shards": {"cluster", "peers", "replies", "streams", "work"},
    "start": {"cluster", "monitor"},
    "store": {"replies", "streams"},
    "elastic": {"cluster", "monitor", "peers", "store", "tls"},
    "locks": {"cluster", "shards", "peers", "monitor", "accept"},
    "backup": {"cluster", "shards", "store", "locks", "replies"},
    "redis": {"cluster", "shards", "store", "accept", "replies", "streams", "work"},
    "console": {
        *("cluster", "monitor", "peers", "shards", "store", "elastic", "locks", "redis"),
        *("accept", "replies", "work"),
    },
}
NODE_ASSEMBLY = {
    "__init__",
    "certificates",
    "groups",
    "moved",
    "node",
    "observer",
    "part",
    "reload",
    "serve",
    "standby",
    "steward",
    "views",
}
#: What each layer may import from outside the standard library.
OUTSIDE: dict[str, set[str]] = {
    "_native": {"numpy", "typing_extensions"},  # stubs: no run-time import
    # typing_extensions for type checkers only, msgspec for what only a node uses.
    "_reference": {"numpy", "pyarrow", "typing_extensions", "msgspec"},
    "spark": {"pyspark", "pyarrow"},
    "dask": {"dask", "pandas"},
    "sim": {"numpy", "cloudpickle"},
    "locks": set(),
    "cell": {"msgspec"},
    "elasticsim": {"msgspec"},
    "node.backup": {"msgspec"},
    "node.cluster": {"msgspec"},
    "node.console": {"msgspec"},
    "node.elastic": {"msgspec"},
    "node.monitor": {"msgspec", "prometheus_client", "structlog"},
    "node.peers": {"cryptography", "msgspec", "structlog"},
    "node.shards": {"msgspec", "structlog"},
    "node.store": {"msgspec"},
    "node.redis": {"hiredis"},
    "node.replies": {"msgspec"},
    "node.node": {"msgspec"},
    "node.standby": {"msgspec"},
    "node.serve": {"uvloop"},
    "node": set(),
    "cli.files": {"numpy", "pyarrow", "openpyxl"},
    "cli.cluster": {
        "numpy",
        "click",
        "rich",
        "matplotlib",
        "msgspec",
        "hiredis",
        "uvloop",
    },
    "cli": {"numpy", "click", "rich", "pyarrow", "matplotlib", "hiredis", "uvloop"},
}
#: Modules that import each other, if only in functions or for type checkers.  None may be added.
CYCLES: list[tuple[str, str]] = [
    (
        "node.redis",
        "cluster_commands connection_commands dispatch keyspace_commands scripts server_commands "
        "service session transactions",
    ),
    ("placement", "bounded located movement plan points"),
    ("shardsim", "clients watched"),
    ("sim", "cluster groups nemesis workload"),
]
#: Whoever may look into a core or a driver: they are its users, or its tests.
KNOW_CORES = (
    "consensus/",
    "node/shards/",
    "node/elastic/",
    "node/groups.py",
    "sim/",
    "shardsim/",
    "cellsim/",
    "elasticsim/",
)
LINES_MAX = 800
#: Files that were longer before there was a limit, and their length: they may only shrink.
LONG: dict[str, int] = {
    "csrc/balance.c": 866,
    "python/ringleader/consensus/core.py": 1336,
    "python/ringleader/consensus/paxos/core.py": 1577,
    "python/ringleader/consensus/quorum.py": 812,
    "python/ringleader/consensus/raft/core.py": 1301,
    "python/ringleader/consensus/raft/groups.py": 1093,
    "python/ringleader/node/redis/server.py": 817,
    "python/ringleader/placement/partitions.py": 902,
    "python/ringleader/sim/cluster.py": 991,
    "python/ringleader/sim/invariants.py": 852,
    "python/ringleader/sim/paxos_invariants.py": 975,
    "pyx/log.pyx": 1337,
}
C_MAY_KNOW_PYTHON = re.compile(r"Python\.h|PyObject|numpy/")


def layer_of(path: Path) -> str:
    return path.relative_to(PACKAGE).parts[0].removesuffix(".py").removesuffix(".pyi")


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
    layer = layer_of(path)
    assert layer in MAY_IMPORT, f"{layer} is in no layer: name it in MAY_IMPORT"
    part = ".".join(module_of(path).split(".")[1:3])
    for module in imports(path):
        top, _, rest = module.partition(".")
        if top == "ringleader":
            target = rest.partition(".")[0] or "__init__"
            allowed = MAY_IMPORT[layer] | {layer}
            assert target in allowed, f"{path.name} ({layer}) imports {module}"
        elif top not in sys.stdlib_module_names:
            allowed = OUTSIDE.get(part, OUTSIDE.get(layer, {"numpy"}))
            assert top in allowed, f"{path.name} ({part or layer}) imports {module}"


@pytest.mark.parametrize(
    "path", sorted((PACKAGE / "node").rglob("*.py")), ids=lambda path: module_of(path)[16:]
)
def test_folders_of_the_node_import_one_way(path: Path) -> None:
    own = path.relative_to(PACKAGE / "node").parts[0].removesuffix(".py")
    if own in NODE_ASSEMBLY:
        return
    assert own in NODE_MAY_IMPORT, f"node/{own} is in no layer: name it in NODE_MAY_IMPORT"
    for module in imports(path):
        if module.startswith("ringleader.node."):
            target = module.split(".")[2]
            allowed = NODE_MAY_IMPORT[own] | {own}
            assert target in allowed, f"{path.name} (node/{own}) imports {module}"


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
    known = [
        {f"ringleader.{package}.{name}" for name in names.split()} for package, names in CYCLES
    ]
    found = cycles(graph)
    new = [sorted(cycle) for cycle in found if not any(cycle <= old for old in known)]
    assert not new, f"these modules import each other: {new}"
    gone = [sorted(old) for old in known if old not in found]
    assert not gone, f"these cycles are smaller now, or gone: say so in CYCLES: {gone}"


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


def test_no_file_grows_too_long() -> None:
    files = [*SOURCES, *(ROOT / "csrc").glob("*.[ch]"), *(ROOT / "pyx").glob("*.pyx")]
    lines = {path.relative_to(ROOT).as_posix(): path.read_bytes().count(b"\n") for path in files}
    for name, count in lines.items():
        most = LONG.get(name, LINES_MAX)
        assert count <= most, f"{name} has {count} lines, {most} are allowed: split it"
    short = [name for name in LONG if lines.get(name, 0) <= LINES_MAX]
    assert not short, f"these are short enough, or gone: take them out of LONG: {short}"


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
            assert match[1] in {"errors", "limits"}, line
