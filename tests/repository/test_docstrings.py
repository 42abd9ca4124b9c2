"""The examples in docstrings run, and print what the docstring shows."""

import doctest
import importlib
import re
from pathlib import Path

import pytest

import ringleader
from ringleader.kernels import COMPILED

PACKAGE = Path(ringleader.__file__).parent


def _with_examples() -> dict[str, int]:
    """The modules whose docstrings have examples, and how many."""
    counts = {}
    for path in sorted(PACKAGE.rglob("*.py")):
        name = ".".join(path.relative_to(PACKAGE.parent).with_suffix("").parts)
        count = len(re.findall(r"^ *>>> ", path.read_text(encoding="utf-8"), re.M))
        if count and name not in COMPILED:
            counts[name.removesuffix(".__init__")] = count
    return counts


@pytest.mark.parametrize(("name", "count"), _with_examples().items())
def test_the_examples_of_a_module(name: str, count: int) -> None:
    failed, tried = doctest.testmod(importlib.import_module(name), verbose=False)
    assert failed == 0
    assert tried >= count  # more where a class takes over a method with its docstring
