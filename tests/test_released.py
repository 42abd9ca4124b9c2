"""Programs of the releases in cluster/releases.py keep working, and pickles open.

vectors/make_released.py wrote down the first one's public names, and what its locators answered.
"""

from __future__ import annotations

import base64
import importlib
import json
import os
import pickle
import re
import subprocess
import sys
from functools import cache
from pathlib import Path
from typing import Any

import pytest
from cluster.releases import (
    EIGHTH,
    ELEVENTH,
    FIFTH,
    FIRST,
    FOURTH,
    NINTH,
    SEVENTH,
    SIXTH,
    TENTH,
    THIRTEENTH,
    TWELFTH,
    release,
)

RELEASED: dict[str, Any] = json.loads(
    (Path(__file__).parent / "vectors" / "released.json").read_text("utf-8")
)


@pytest.mark.parametrize("module", RELEASED["names"])
def test_every_public_name_can_be_imported(module: str) -> None:
    found = importlib.import_module(module)
    missing = [name for name in RELEASED["names"][module] if not hasattr(found, name)]
    assert not missing, f"{module} had these names when it was released: {missing}"


@pytest.mark.parametrize("name", RELEASED["pickles"])
def test_pickles_open(name: str) -> None:
    then = RELEASED["pickles"][name]
    thing = pickle.loads(base64.b64decode(then["pickle"]))
    assert type(thing).__name__ == name
    if then["owners"] is None:
        assert repr(thing) == re.sub(r"mappingproxy\((.*?)\)", r"\1", then["text"])
    else:
        owners = [thing.get_node(f"key-{number}") for number in range(len(then["owners"]))]
        assert owners == then["owners"]


@cache
def surface(source: Path) -> set[str]:
    environment = os.environ | {"PYTHONPATH": str(source), "RINGLEADER_PURE": "1"}
    command = [sys.executable, "-P", str(Path(__file__).parent / "support" / "surface.py")]
    return set(subprocess.check_output(command, env=environment, encoding="utf-8").splitlines())


@pytest.mark.soak
@pytest.mark.ci(f"{THIRTEENTH}-ringleader.live.own(on_loss=)")
@pytest.mark.parametrize(
    ("commit", "sample"),
    [
        (FIRST, "ringleader serve --refetch"),
        (FOURTH, "ringleader.locks.Cell.lock(timeout=)"),
        (FIFTH, "ringleader.open_mapped"),
        (SIXTH, "ringleader cluster recover --accept-loss"),
        (SEVENTH, "ringleader install --no-start"),
        (EIGHTH, "ringleader import --journal"),
        (NINTH, "ringleader cluster split --force"),
        (TENTH, "ringleader.HashRing.set_nodes"),
        (ELEVENTH, "ringleader.HashRing.handoffs(limit=)"),
        (TWELFTH, "ringleader.HashRing.handoffs(limit=)"),
        (THIRTEENTH, "ringleader.live.own(on_loss=)"),
    ],
)
def test_methods_arguments_and_flags_stay(tmp_path: Path, commit: str, sample: str) -> None:
    released = surface(release(commit, tmp_path))
    assert {"ringleader.HashRing.lookup(threads=)", sample} <= released
    assert not released - surface(Path(__file__).parents[1] / "python")
