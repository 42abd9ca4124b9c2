"""Classes that cannot be replicated safely are refused, and arguments are checked early."""

import asyncio
import time
from collections import defaultdict, deque
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum
from typing import Any, ClassVar, Literal, NamedTuple, Self
from uuid import UUID, uuid4

import pytest
from support.object_shard import Item, Shop, Shop2

from ringleader.errors import ArgumentError, LimitError, MisuseError, SchemaError
from ringleader.limits import OBJECT_ARGUMENTS_BYTES_MAX
from ringleader.services.objects.context import Random, now, random
from ringleader.services.objects.declarations import check_name
from ringleader.services.objects.decorators import command, query
from ringleader.services.objects.schema import Schema, Version


class Base:
    @command
    def touch(self) -> None:
        pass


@dataclass
class Tree:
    children: list[Tree]


@dataclass
class Checked:
    size: int

    def __post_init__(self) -> None:
        self.size += 1


@dataclass
class Priced:
    price: float = 0


class Color(Enum):
    RED = "red"


class Point(NamedTuple):
    x: int
    y: int


SHARED: list[int] = []


def with_field(kind: Any, make: Any) -> type:
    return make_dataclass("Thing", [("part", kind, field(default_factory=make))], bases=(Base,))


@pytest.mark.parametrize(
    ("kind", "make", "message"),
    [
        (set[str], set, "contains a set.*use a list"),
        (dict[str, frozenset[int]], dict, "contains a set"),
        (list, list, "name them"),
        (dict[str, Any], dict, "name them"),
        (deque[int], deque, "deque.*use a list"),
        (complex, complex, "complex.*`snapshot` and `restore`"),
        (str | bytes, str, "cannot be encoded"),
        (list[Tree], list, "contain itself"),
        (list[Checked], list, "__post_init__"),
        (list[Priced], list, "price has the default 0"),
        (float, int, "type int, but is restored as float"),
        (int, float, "Expected `int`"),
        (dict[str, int], lambda: defaultdict(int), "defaultdict"),
        (UUID, uuid4, "differs between two instances"),
        (list[int], lambda: SHARED, "are one list"),
    ],
)
def test_an_unsafe_field_is_refused_by_name(kind: Any, make: Any, message: str) -> None:
    with pytest.raises(SchemaError, match=rf"Thing\.part.*{message}"):
        Schema(with_field(kind, make))


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (dict[tuple[int, str], list[Item]], {(1, "a"): [Item("tea")]}),
        (tuple[Color, Point, Literal["a", "b"]], (Color.RED, Point(1, 2), "b")),
        (tuple[Decimal, UUID, bytes, bool], (Decimal("1.50"), UUID(int=1), b"\xdd", True)),
        (list[int | float | str | None], [1, 1.0, "1", None]),
        (tuple[datetime, timedelta], (datetime(2020, 1, 1, tzinfo=UTC), timedelta(1))),
    ],
)
def test_supported_values_are_restored_exactly(kind: Any, value: Any) -> None:
    version = Version(with_field(kind | None, lambda: None))
    thing = version.cls(value)
    assert repr(version.copy(thing)) == repr(thing)
    assert version.flaw(thing) is None


def unannotated(self, number) -> None: ...  # type: ignore[no-untyped-def]
def no_result(self: Any): ...  # type: ignore[no-untyped-def]
def variadic(self: Any, *numbers: int) -> None: ...
def takes_set(self: Any, names: set[str]) -> None: ...
def gives_set(self: Any) -> set[str]: ...
def bad_default(self: Any, name: str = None) -> None: ...  # type: ignore[assignment]  # noqa: RUF013
def unknown(self: Any, name: Missing) -> None: ...  # type: ignore[name-defined]  # noqa: F821
async def waits(self: Any) -> None: ...


@pytest.mark.parametrize(
    ("namespace", "message"),
    [
        ({"run": command(unannotated)}, r"Thing\.run has no annotation for the parameter `number`"),
        ({"run": command(no_result)}, "-> None"),
        ({"run": command(variadic)}, "take a list"),
        ({"run": command(takes_set)}, r"`names` of Thing\.run contains a set"),
        ({"run": command(gives_set)}, r"result of Thing\.run contains a set"),
        ({"run": command(bad_default)}, "`name`.*default"),
        ({"run": command(unknown)}, "Missing.*top of a module"),
        ({"run": command(waits)}, "plain `def`"),
        ({"touch": lambda self: None}, "without its decorator"),
        ({"touch": None}, "has no command"),
        ({"__post_init__": lambda self: None}, "__post_init__"),
        ({"cache": {}}, r"Thing\.cache has no annotation"),
        ({"upgrade": lambda self: None}, "@classmethod"),
    ],
)
def test_an_unsafe_method_is_refused(namespace: dict[str, Any], message: str) -> None:
    with pytest.raises(SchemaError, match=message):
        Schema(make_dataclass("Thing", [], bases=(Base,), namespace=namespace))


def test_a_class_must_declare_all_of_its_state() -> None:
    class Forgot(Shop):
        more: int = 0

    for cls, message in [
        (Base, "add `@dataclass`"),
        (Forgot, r"Forgot\.more is not a field"),
        (make_dataclass("Thing", [("part", int)], bases=(Base,)), "'part'.*a default"),
        (Shop(), "pass the class"),
    ]:
        with pytest.raises(SchemaError, match=message):
            Schema(cls)  # type: ignore[arg-type]


def test_flaws_name_the_value_that_a_restore_would_change() -> None:
    version, item = Version(Shop), Item("tea")
    assert "Shop.items[1] and Shop.items[0] are one" in f"{version.flaw(Shop(items=[item, item]))}"
    assert "Shop.items[0].price has the type int" in f"{version.flaw(Shop(items=[Item('a', 1)]))}"
    shop = Shop()
    vars(shop)["extra"] = 1
    assert "Shop.extra is not a field" in f"{version.flaw(shop)}"
    timed = Version(with_field(datetime | None, lambda: None))
    local = datetime(2020, 1, 1, tzinfo=timezone(timedelta(hours=1)))
    assert "time zone" in f"{timed.flaw(timed.cls(local))}"


def test_a_fingerprint_covers_fields_defaults_and_commands_but_no_names_or_queries() -> None:
    def of(*fields: Any, name: str = "Thing", **namespace: Any) -> int:
        return Version(make_dataclass(name, fields, bases=(Base,), namespace=namespace)).fingerprint

    part = "part", int, 0
    assert of(part) == of(part, name="Other") == of(part, look=query(gives_set))
    others = [of(part), of(("part", int, 1)), of(("other", int, 0)), of(("part", int | None, 0))]
    others += of(part, version=2), of(part, more=Base.touch)
    assert len({*others}) == len(others)


def test_versions_are_found_through_annotations_and_must_differ() -> None:
    @dataclass
    class Same(Shop):
        @classmethod
        def upgrade(cls, old: Shop) -> Self:
            return cls()

    class Numbered(Same):
        version: ClassVar[int] = 2

    assert [version.cls for version in Schema(Shop2).versions] == [Shop, Shop2]
    assert [version.cls for version in Schema(Numbered).versions] == [Shop, Numbered]
    with pytest.raises(SchemaError, match=r"version: ClassVar\[int\] = 2"):
        Schema(Same)


def test_keywords_and_defaults_give_the_same_arguments() -> None:
    add = Version(Shop).methods["add"]
    assert add.pack((), {}) == add.pack((1,), {"times": 1}) == add.pack((), {"number": 1})


@pytest.mark.parametrize(
    ("args", "kwargs", "message"),
    [
        (("5",), {}, "`number` of Shop.add.*Expected `int`, got `str`"),
        ((), {"times": 2**64}, "`times`"),
        ((object(),), {}, "`number`"),
        ((1, 2), {}, "too many positional"),
        ((), {"numbr": 1}, "numbr"),
    ],
)
def test_wrong_arguments_are_refused(args: Any, kwargs: Any, message: str) -> None:
    with pytest.raises(ArgumentError, match=message):
        Version(Shop).methods["add"].pack(args, kwargs)


def test_long_arguments_and_bad_names_are_refused() -> None:
    with pytest.raises(LimitError, match="several calls"):
        Version(Shop).methods["sell"].pack(("x" * OBJECT_ARGUMENTS_BYTES_MAX,), {})
    check_name("é" * 512)
    for name, error in [("é" * 513, LimitError), ("\ud800", ArgumentError), (5, ArgumentError)]:
        with pytest.raises(error):
            check_name(name)  # type: ignore[arg-type]


def test_an_instance_is_an_ordinary_object() -> None:
    shop = Shop()
    assert (shop.add(2, times=3), Shop.add(shop), asyncio.run(shop.add.aio())) == (6, 7, 8)
    assert shop.value() == shop.value.local() == 8
    assert time.time() <= now() <= time.time()
    assert random().getrandbits(64) != random().getrandbits(64)
    with pytest.raises(MisuseError, match=r"member\.get"):
        shop.value.watch()


def test_the_generator_is_splitmix64_and_covers_its_ranges() -> None:
    generator = Random(0)
    assert [generator.getrandbits(64) for _ in "ab"] == [0xE220A8397B1DCDAF, 0x6E789E6AA1B965F4]
    assert {generator.randrange(10, 0, -3) for _ in range(99)} == {10, 7, 4, 1}
    assert {generator.randint(1, 3) for _ in range(99)} == {1, 2, 3}
    assert len({tuple(generator.sample("abc", 2)) for _ in range(99)}) == 6
    orders, letters = set(), [*"abc"]
    for _ in range(99):
        generator.shuffle(letters)
        orders.add("".join(letters))
    assert len(orders) == 6
    assert 2 <= generator.uniform(2, 3) < 3
    assert generator.uuid4().version == 4
    with pytest.raises(ValueError, match="empty"):
        generator.randrange(0)
