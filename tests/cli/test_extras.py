"""Each command needs exactly one extra, and a missing package names that one."""

import ast
import json
import os
import re
import subprocess
import sys
import tomllib
from functools import cache
from importlib import metadata
from itertools import pairwise
from pathlib import Path

import pytest
from packaging.requirements import Requirement

import ringleader
from ringleader.cli import extras
from ringleader.cli.app import MODULES, app
from ringleader.cli.completion import tree_of
from ringleader.cli.files import streams

PYPROJECT = Path(__file__).parents[2] / "pyproject.toml"
PROJECT = tomllib.loads(PYPROJECT.read_text(encoding="utf-8"))["project"]
SOURCES = Path(ringleader.__file__).parent.parent
COMMANDS = {path.partition(" ")[2]: each for path, each in tree_of(app).items() if " " in path}

#: The arguments with which a command needs most.  `--plot` is added wherever it exists.
MOST = {"assign": ["keys.xlsx"], "simulate": ["--machine", "cluster"]}
#: Command lines that run with the extra `cli`, on any system.
PLACEMENT = [
    "assign keys.txt --nodes a,b -o owners.csv",
    "ring show old.toml",
    "balance old.toml",
    "plan old.toml new.toml",
    "demo --no-cluster --keys 100 --rounds 1",
]
#: Command lines that need more than `cli`, and the extra that is enough for each.
NEEDS = {
    "up": "node",
    "serve --dir d": "node",
    "join 127.0.0.1:1 --secret s --dir d": "node",
    "status --dir d": "node",
    "cluster status --dir d": "node",
    "backup b --dir d": "node",
    "bench --dir d": "node",
    "cell ls / --dir d": "node",
    "lock /a --dir d -- tool --hosts h": "node",
    "simulate --machine=store": "node",
    "demo": "demo",
    "demo --no-cluster --plot a.png": "plot",
    "plot old.toml -o a.png": "plot",
    "ring plot old.toml -o a.png": "plot",
    "plan old.toml new.toml --plot=a.svg": "plot",
    "assign keys.csv --nodes a": "arrow",
    "assign keys.txt --nodes a -oout.parquet": "arrow",
    "assign tables --nodes a": "arrow",
    "assign keys.csv --nodes a -o out.xlsx": "xlsx",
    "assign books/keys.xlsx --nodes a -o out.parquet": "xlsx",
    "assign keys.csv books --nodes a": "xlsx",
    "assign books/* --nodes a -o out.parquet": "xlsx",
}


# --- what an extra installs ---------------------------------------------------------------------


@cache
def modules_of(distribution: str) -> frozenset[str]:
    record = metadata.distribution(distribution).read_text("RECORD")
    tops = {re.split(r"[/.,]", line)[0] for line in record.splitlines()}
    return frozenset(top for top in tops if top.isidentifier() and top != "__pycache__")


@cache
def installed_by(extra: str, *, indirectly: bool = True) -> frozenset[str]:
    """The top-level modules that `pip install "ringleader[extra]"` provides."""
    found, seen, ahead = set(), set(), [("ringleader", extra)]
    while ahead:
        name, wanted = ahead.pop()
        if name == "ringleader":
            lines = PROJECT["dependencies"] + PROJECT["optional-dependencies"].get(wanted, [])
        else:
            found |= modules_of(name)
            lines = (indirectly and metadata.requires(name)) or []
        for each in map(Requirement, lines):
            if each.marker is None or each.marker.evaluate({"extra": wanted}):
                new = {(each.name, below) for below in ("", *each.extras)} - seen
                seen |= new
                ahead += new
    return frozenset(found)


def installed_or_skip(extra: str, **options: bool) -> frozenset[str]:
    try:
        return installed_by(extra, **options)
    except metadata.PackageNotFoundError as error:
        pytest.skip(f'{error.name} is not installed: pip install ".[{extra}]"')


# --- what a command imports ---------------------------------------------------------------------


def source_of(module: str) -> str | None:
    path = SOURCES.joinpath(*module.split("."))
    files = [each for each in (path / "__init__.py", path.with_suffix(".py")) if each.is_file()]
    return files[0].read_text(encoding="utf-8") if files else None


@cache
def imports_in(source: str) -> frozenset[str]:
    """What a source imports, also in functions, but not for type checkers or as an option."""
    found, ahead = set(), [ast.parse(source)]
    while ahead:
        node = ahead.pop()
        if isinstance(node, ast.Import):
            found |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom):
            found |= {f"{node.module}.{alias.name}" for alias in node.names}
        elif isinstance(node, ast.If) and getattr(node.test, "id", "") == "TYPE_CHECKING":
            ahead += node.orelse
        elif isinstance(node, ast.Try) and any(
            getattr(handler.type, "id", "") == "ImportError" for handler in node.handlers
        ):
            ahead += [*node.handlers, *node.orelse, *node.finalbody]
        elif not isinstance(node, ast.expr):
            ahead += ast.iter_child_nodes(node)
    return frozenset(found)


@cache
def imports_of(module: str) -> frozenset[str]:
    return imports_in(source_of(module) or "") | {module.rpartition(".")[0] or module}


def not_installed(command: str, imports_of=imports_of) -> set[str]:
    """The packages that a command can reach by imports, and that its extra does not install."""
    words = command.split()
    modules = {f"ringleader.cli.{MODULES[words[0]]}", COMMANDS[command].callback.__module__}
    # Commands that share a module share its imports, so the hungriest of them counts.
    needs = []
    for other, each in COMMANDS.items():
        if each.callback.__module__ in modules:
            plots = ["--plot"] * any("--plot" in option.opts for option in each.params)
            needs.append(extras.extra_for([*other.split(), *MOST.get(other, ()), *plots]))
    extra = max(needs, key=extras.EXTRAS.index)
    ahead = list(modules)
    while ahead:
        new = imports_of(ahead.pop()) - modules
        modules |= new
        ahead += [name for name in new if name.partition(".")[0] == "ringleader"]
    packages = {name.partition(".")[0] for name in modules}
    return packages - sys.stdlib_module_names - {"ringleader"} - installed_or_skip(extra)


@pytest.mark.ci("assign", "backup", "simulate")
@pytest.mark.parametrize("command", COMMANDS)
def test_a_command_imports_only_what_its_extra_installs(command: str) -> None:
    assert not_installed(command) == set()


def test_an_import_inside_a_function_is_found() -> None:
    """The demo was once released with this import, although no extra installs redis."""
    released = imports_in(
        'def run():\n    with needed("node", "the demo\'s cluster"):\n        import redis\n'
    )

    def with_redis(module: str) -> frozenset[str]:
        return imports_of(module) | (released if module.endswith(".demo_cluster") else set())

    assert not_installed("demo", with_redis) == {"redis"}


def test_the_extras_include_each_other_as_the_advice_assumes() -> None:
    for chain in ("cli arrow xlsx all", "cli plot demo all", "cli node demo"):
        installed = [installed_or_skip(extra) for extra in chain.split()]
        assert all(small < large for small, large in pairwise(installed))
    added = installed_by("node", indirectly=False) - installed_by("cli")
    # `replicated.testing.check` needs cloudpickle, but a node starts without it.
    assert added == {*extras.NODE_PACKAGES, "cloudpickle"}


def test_every_kind_of_table_has_its_extra() -> None:
    for suffix, format in streams._SUFFIXES.items():
        extra = "xlsx" if format == "xlsx" else "arrow"
        assert extras.extra_for(["assign", f"keys{suffix}"]) == extra
        assert extras.extra_for(["assign", f"KEYS{suffix.upper()}.gz"]) == extra
        assert extras.extra_for(["assign", "-", "--format", format]) == extra


# --- with packages or modules missing -----------------------------------------------------------


@pytest.fixture
def restricted(tmp_path: Path):
    """Run command lines with one extra alone.  Gives the exit code and the output of each."""
    for name in ("keys.txt", "keys.csv", "tables/keys.csv", "books/keys.xlsx"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text("key\n", encoding="utf-8")
    for name, nodes in (("old", "ab"), ("new", "abc")):
        tables = "".join(f'[[node]]\nname = "{node}"\n' for node in nodes)
        (tmp_path / f"{name}.toml").write_text(tables, encoding="utf-8")

    def run(extra: str, lines: list[str], *, hidden=(), windows: bool = False) -> dict[str, list]:
        others = (installed_or_skip("all") | {"redis", "kazoo"}) - installed_by(extra)
        done = subprocess.run(
            [sys.executable, Path(__file__).with_name("restricted.py")],
            input=json.dumps({"hidden": [*others, *hidden], "lines": lines, "windows": windows}),
            cwd=tmp_path,
            env={**os.environ, "PYTHONPATH": str(SOURCES)},
            capture_output=True,
            encoding="utf-8",
        )
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)

    return run


def advice(results: dict[str, list]) -> dict[str, tuple[int, list[str]]]:
    return {
        line: (code, re.findall(r'pip install "ringleader\[(\w+)\]"', text))
        for line, (code, text) in results.items()
    }


def test_numpy_alone_names_the_extra_that_is_enough(restricted) -> None:
    needs = NEEDS | dict.fromkeys([*PLACEMENT, "--help", "cell ls / --hosts h", "simulate"], "cli")
    assert advice(restricted("", list(needs))) == {line: (2, [needs[line]]) for line in needs}


@pytest.mark.ci
def test_cli_alone_helps_and_places_and_names_the_other_extras(restricted) -> None:
    working = ["--help", "completion bash", *(f"{each} --help" for each in COMMANDS), *PLACEMENT]
    working.append("simulate --seed 1 --duration 100ms")
    results = restricted("cli", [*working, *NEEDS, "serv", "holders"])
    assert "'serve'" in results.pop("serv")[1]
    assert "'cell holders'" in results.pop("holders")[1]
    expected = {line: (2, [extra]) for line, extra in NEEDS.items()}
    assert advice(results) == expected | {line: (0, []) for line in working}


@pytest.mark.parametrize("package", ["structlog", "matplotlib"])
def test_the_demo_says_at_its_start_what_is_missing(refused, without, package: str) -> None:
    without(package)
    told = refused("demo")
    assert f'needs {package}, which is not installed: pip install "ringleader[demo]"' in told


@pytest.mark.ci
@pytest.mark.skipif(sys.platform != "linux", reason="it takes modules away from Linux")
def test_without_posix_the_node_needs_linux_and_placement_works(restricted) -> None:
    working = ["--help", "up --help", "serve -h", "completion bash", *PLACEMENT]
    of_nodes = [line for line, extra in NEEDS.items() if extra in ("node", "demo")]
    of_nodes.remove("simulate --machine=store")
    of_nodes.append("init x eu=10.0.1.1")
    hidden = ["fcntl", "resource", "termios", "pwd", "grp", "uvloop"]
    results = restricted("node", [*working, *of_nodes], hidden=hidden, windows=True)
    assert {line: results[line][0] for line in working} == dict.fromkeys(working, 0)
    for line in of_nodes:
        code, text = results[line]
        assert (code, "the node needs Linux" in text, "pip" in text) == (2, True, False), line
