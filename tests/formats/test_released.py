"""Pickles of the first release open, with the answers that vectors/make_released.py recorded."""

import base64
import json
import pickle
import re
from pathlib import Path
from typing import Any

import pytest

RELEASED: dict[str, Any] = json.loads(
    (Path(__file__).parents[1] / "vectors" / "released.json").read_text("utf-8")
)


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
