"""Replicated classes may use Python 3.15's `frozendict` and `lazy from`."""

import builtins
import importlib
import sys
from collections.abc import Mapping
from dataclasses import dataclass, field

import pytest
from services.objects.test_live_copies import STEPS, Stored

from ringleader.errors import RemoteError, StateError
from ringleader.services.objects.containers import Table
from ringleader.services.objects.decorators import command, query
from ringleader.services.objects.models import Model

if sys.version_info < (3, 15):
    pytest.skip("It needs Python 3.15.", allow_module_level=True)

frozen = builtins.frozendict


@dataclass
class Shop:
    prices: frozen[str, int] = frozen(tea=2)  # noqa: RUF009
    shelves: frozen[str, list[int]] = field(default_factory=frozen)
    stock: Mapping[str, int] = frozen()
    by_filter: Table[frozen[str, int], frozen[str, list[int]] | None] = field(default_factory=Table)

    @command
    def run(self) -> None:
        STEPS[-1](self)

    @command(atomic=True)
    def spoil(self) -> None:
        self.shelves["a"].append(-1)
        raise KeyError

    @command
    def reprice(self, prices: frozen[str, int]) -> frozen[str, int]:
        old, self.prices = self.prices, prices
        return old

    @query
    def look(self) -> str:
        return str(STEPS[-1](self))


@pytest.fixture
def shop():
    (stored := Stored(Model(Shop, ""))).do(lambda it: setattr(it, "shelves", frozen(a=[1])))
    return stored


def test_a_frozendict_is_a_field_an_argument_and_a_result(shop):
    old = shop.call("reprice", frozen(milk=3, jam=1))
    assert repr((old, shop.loaded().prices)) == repr((frozen(tea=2), frozen(milk=3, jam=1)))
    with pytest.raises(StateError, match=r"Shop.prices\['tea'\] is of the type str"):
        shop.do(lambda it: setattr(it, "prices", frozen(tea="2")))


def test_a_dict_and_a_frozendict_are_converted_into_each_other(shop):
    shop.do(lambda it: vars(it).update(prices={"a": 1}, stock=frozen(b=2)))
    seen = shop.do(lambda it: (it.prices, it.stock), "look")
    assert seen == str((frozen(a=1), {"b": 2}))


def test_a_change_within_a_frozendict_is_saved_refused_or_undone(shop):
    def catch(it):
        it.shelves["a"].append(3)
        with pytest.raises(KeyError):
            it.spoil()

    shop.do(lambda it: it.shelves["a"].append(2))
    assert shop.is_refused(lambda it: it.shelves["a"].append(-1))
    assert not shop.is_refused(lambda it: it.shelves["a"])
    shop.do(catch)
    assert shop.loaded().shelves == {"a": [1, 2, 3]}


@pytest.mark.parametrize("count", [1, 300])
def test_a_frozendict_is_a_key_and_a_value_of_a_table(shop, count):
    items = {frozen(a=number, b=0): frozen(c=[number]) for number in range(count)}
    shop.do(lambda it: it.by_filter.update(items))
    shop.do(lambda it: it.by_filter[frozen(b=0, a=0)]["c"].append(9))
    assert dict(shop.loaded().by_filter) == items | {frozen(a=0, b=0): frozen(c=[0, 9])}


def test_a_list_in_a_frozendict_of_the_class_cannot_change():
    @dataclass
    class Rules(Shop):
        limits = frozen(day=[1])

    stored = Stored(Model(Rules, ""))
    with pytest.raises(StateError, match=r"Rules.limits has no annotation"):
        stored.do(lambda it: it.limits["day"].append(2))
    assert Rules.limits == {"day": [1]}


BANK = """
lazy from bank_errors import NotCovered as Refused, Frozen, helper
lazy from bank_heavy import Report
lazy from bank_missing import Gone
from dataclasses import dataclass
from ringleader.replicated import command

@dataclass
class Account:
    balance: int = 0

    @command
    def pay(self, kind: int) -> None:
        if kind == 0:
            raise Refused(5)
        helper(kind)
"""
ERRORS = """
class NotCovered(Exception): ...
class Frozen(Exception): ...
class Gone(Exception): ...

def helper(kind):
    raise (Frozen if kind == 1 else Gone)()
"""


def test_an_exception_from_a_lazy_import_keeps_its_type(tmp_path, monkeypatch):
    for name, source in ("bank", BANK), ("bank_errors", ERRORS), ("bank_heavy", "Report = 1"):
        (tmp_path / f"{name}.py").write_text(source, "utf-8")
    monkeypatch.syspath_prepend(tmp_path)
    stored = Stored(Model(importlib.import_module("bank").Account, ""))
    assert "bank_errors" not in sys.modules
    errors = importlib.import_module("bank_errors")
    for kind, expected in enumerate((errors.NotCovered, errors.Frozen, RemoteError)):
        with pytest.raises(expected):
            stored.call("pay", kind)
    assert "bank_heavy" not in sys.modules
