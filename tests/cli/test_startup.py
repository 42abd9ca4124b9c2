"""A start stays short as long as it imports little.  `python -m bench.startup` measures it."""

import subprocess
import sys
from pathlib import Path

import click
import pytest

from ringleader.cli.app import MODULES, app
from ringleader.cli.overview import GROUPS

#: Of our own, what placing keys on a ring has no use for.
OURS = {f"ringleader.{name}" for name in ("consensus", "storage", "sim", "node", "availability")}
OURS |= {f"ringleader.placement.{name}" for name in ("partitions", "plan", "rendezvous", "maglev")}
#: Of the standard library, what takes longest.
SLOW = {"asyncio", "ssl", "multiprocessing", "http", "email", "unittest", "importlib.metadata"}


def imported_by(code: str, folder: Path) -> set[str]:
    """The modules that `code` loads from files, beyond NumPy's."""
    program = (
        f"import sys, numpy; before = set(sys.modules); {code}; "
        "print(*(name for name, module in list(sys.modules.items()) "
        "if name not in before and getattr(module, '__file__', None)))"
    )
    said = subprocess.check_output([sys.executable, "-c", program], cwd=folder, encoding="utf-8")
    return set(said.splitlines()[-1].split())


def packages(modules: set[str]) -> set[str]:
    tops = {name.partition(".")[0] for name in modules if not name.startswith("_")}
    return tops - sys.stdlib_module_names - {"numpy"}


def test_the_import_loads_only_what_a_ring_needs(tmp_path: Path) -> None:
    modules = imported_by("from ringleader import HashRing", tmp_path)
    assert packages(modules) == {"ringleader"}
    assert not modules & (OURS | SLOW | {"ringleader.cli", "logging", "tomllib", "numpy.random"})


def test_help_lists_every_command_with_its_own_summary() -> None:
    listed = sorted(pair for summaries in GROUPS.values() for pair in summaries.items())
    context = click.Context(app)
    assert listed == [(name, app.get_command(context, name).short_help) for name in sorted(MODULES)]


@pytest.mark.ci
@pytest.mark.parametrize(
    "keys", [["keys.txt"], ["keys.csv", "--column", "key"]], ids=["txt", "csv"]
)
def test_assign_loads_only_what_a_small_file_needs(tmp_path: Path, keys: list[str]) -> None:
    (tmp_path / keys[0]).write_text("key\na\nb\n", encoding="utf-8")
    arguments = ["assign", *keys, "--nodes", "a,b,c", "-o", "owners.csv"]
    code = f"from ringleader.cli.app import app; app({arguments}, standalone_mode=False)"
    modules = imported_by(code, tmp_path)
    assert (tmp_path / "owners.csv").exists()
    # pyarrow imports cloudpickle if it is installed.
    assert packages(modules) <= {"ringleader", "click", "rich", "pyarrow", "cloudpickle"}
    assert not modules & (OURS | SLOW)
