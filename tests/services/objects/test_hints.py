"""An attribute that hides a built-in type in an annotation is named, with a spelling that works."""

import re
import sys
from types import ModuleType

import pytest

from ringleader.errors import SchemaError
from ringleader.services.objects.models import Catalog

STRINGS = "from __future__ import annotations"
SOURCE = """
import builtins
from dataclasses import dataclass, field
from typing import Annotated
from ringleader.services.objects.decorators import command, query

@dataclass
class Item:
    tags: {nested} = field(default_factory=frozenset)

    def frozenset(self): ...

@dataclass
class Base:
    seen: {inherited} = field(default_factory=set)

    @command
    def set(self) -> None: ...

@dataclass
class Shop(Base):
    names: {field} = field(default_factory=list)
    item: Item | None = None
    tuple: int = 0

    @command
    def add(self, value: {parameter}) -> None: ...

    @query
    def list(self) -> {result}: ...

    def bytes(self): ...
"""
PLACES = {
    "nested": "builtins.frozenset[str]",
    "inherited": "builtins.set[str]",
    "field": "builtins.list[str]",
    "parameter": "int",
    "result": "int",
}


@pytest.fixture
def define(monkeypatch):
    def define(head, **annotations):
        module = ModuleType("shop")
        monkeypatch.setitem(sys.modules, "shop", module)
        exec(head + SOURCE.format_map(PLACES | annotations), vars(module))
        return Catalog(module.Shop)

    return define


@pytest.mark.parametrize(
    ("head", "place", "annotation", "culprit"),
    [
        pytest.param(head, *case)
        for head in (STRINGS, "")
        for case in [
            ("field", "list[str]", "method Shop.list"),
            ("field", "builtins.list[bytes]", "method Shop.bytes"),
            ("field", "builtins.list[tuple[int, int]]", "attribute Shop.tuple"),
            ("inherited", "set[str]", "method Base.set"),
            ("nested", "frozenset[str]", "method Item.frozenset"),
        ]
    ]
    + [
        pytest.param("", "result", "list[str]", "method Shop.list"),
        pytest.param("", "parameter", "bytes", "method Shop.bytes"),
        pytest.param("", "parameter", "bytes | None", "method Shop.bytes"),
    ],
)
def test_the_error_names_the_culprit_and_a_spelling_that_works(
    define, head, place, annotation, culprit
):
    with pytest.raises(SchemaError, match=f"the {culprit} hides the built-in") as refusal:
        define(head, **{place: annotation})
    assert "TYPE_CHECKING" not in str(refusal.value)
    (spelling,) = re.findall(r"write `(.*)`", str(refusal.value))
    assert not define(head, **{place: spelling}).why_replayed


def test_strings_in_a_signature_do_not_see_the_methods(define):
    catalog = define(STRINGS, parameter="bytes", result="Annotated[list[str], sorted]")
    assert not catalog.why_replayed


@pytest.mark.parametrize("head", [STRINGS, ""])
def test_an_unknown_name_is_not_blamed_on_a_method(define, head):
    with pytest.raises(SchemaError, match=r"'Missing' is not defined.*TYPE_CHECKING"):
        define(head, parameter="Missing", result="builtins.list[str]")
