"""Every supported value is loaded as it was stored, and a class may only add to its stored form."""

from __future__ import annotations

import enum
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone, tzinfo
from decimal import Decimal
from random import Random
from typing import (
    Annotated,
    Any,
    Generic,
    Literal,
    NamedTuple,
    NewType,
    NotRequired,
    TypedDict,
    TypeVar,
)
from uuid import UUID
from zoneinfo import ZoneInfo

import attrs
import msgspec
import numpy as np
import numpy.typing as npt
import pytest
from services.objects.test_live_copies import Stored

from ringleader import HashRing, Node
from ringleader.errors import ArgumentError, SchemaError, VersionError
from ringleader.services.objects import results
from ringleader.services.objects.codec import Misfit, codec_of
from ringleader.services.objects.copies import LiveCopy
from ringleader.services.objects.decorators import command, query
from ringleader.services.objects.models import Catalog, Model
from ringleader.services.objects.records import StoredAs

T = TypeVar("T")
UserId = NewType("UserId", int)
BERLIN = ZoneInfo("Europe/Berlin")
Role = enum.Enum("Role", "GUEST EDITOR ADMIN")
Right = enum.Flag("Right", "READ WRITE")


@dataclass
class Paid:
    amount: int


@dataclass
class Refunded:
    amount: int

    def __post_init__(self) -> None:
        self.amount = -self.amount


@dataclass(frozen=True, slots=True)
class Box(Generic[T]):
    item: T


@attrs.define
class Part:
    size: int = attrs.field(converter=lambda size: size + 1)
    tags: list[str] = attrs.Factory(list)


class Tagged(msgspec.Struct, tag=True, rename="camel"):
    long_name: str = ""


class Point(NamedTuple):
    x: int
    y: float = 0.0


class Options(TypedDict):
    size: int
    color: NotRequired[str]


class Base:
    @command
    def put(self, value: int) -> None:
        pass


def holding(kind: Any, default: Any, **namespace: Any) -> type:
    """Return a class with one field, and methods that set and get it."""

    def put(self: Any, value: Any) -> None:
        self.part = value

    def get(self: Any) -> Any:
        return self.part

    put.__annotations__, get.__annotations__ = {"value": kind, "return": None}, {"return": kind}
    namespace |= {"put": command(put), "get": query(get)}
    return make_dataclass(
        "Thing", [("part", kind, field(default_factory=default))], namespace=namespace
    )


VALUES: list[tuple[Any, Any]] = [
    (list[int | float | str | bytes | bool | None], [1, 1.0, "1", b"1", True, None]),
    (tuple[Decimal, UUID, complex, bytearray], (Decimal("1.50"), UUID(int=1), 1j, bytearray(2))),
    (tuple[date, timedelta, time], (date(2027, 1, 2), timedelta(-1, 2, 3), time(1, tzinfo=UTC))),
    (datetime, datetime(2027, 10, 31, 2, 30, tzinfo=BERLIN, fold=1)),
    (datetime, datetime(2027, 1, 1, tzinfo=timezone(timedelta(hours=-3), "ART"))),
    (list[datetime | date], [datetime(2027, 1, 1), date(2027, 1, 1)]),
    (tuple[Role, Right, Right], (Role.ADMIN, Right.READ | Right.WRITE, Right(0))),
    (list[Literal["a", 1, Role.GUEST] | float], ["a", 1, Role.GUEST, 1.0]),
    (set[frozenset[int]], {frozenset({1})}),
    (deque[tuple[int, ...]], deque([(1, 2), ()], 3)),
    (tuple[Counter[str], OrderedDict[int, int]], (Counter("aab"), OrderedDict({2: 1, 1: 2}))),
    (list[defaultdict[str, list[int]]], [defaultdict(list, a=[1])]),
    (dict[str, Any], {"a": [1, (2.5, {3}), {4: Decimal(5)}, datetime(2027, 1, 1, tzinfo=BERLIN)]}),
    (list, [1, ["list", "x"]]),
    (list[Paid | Refunded], [Paid(1), Refunded(2)]),
    (Mapping[Box[Point], Sequence[UserId]], {Box(Point(1, 2.0)): [UserId(3)]}),
    (tuple[Part, Tagged], (Part(1, ["x"]), Tagged("y"))),
    (list[Options], [{"size": 1}, {"size": 2, "color": "red"}]),
    (Annotated[int, msgspec.Meta(ge=0)], 5),
    (npt.NDArray[np.float32], np.arange(6, dtype="float32").reshape(2, 3).T),
    (list[Node], [Node("a", 2, dc="eu", tags={"disk": "ssd"})]),
]


def stored_and_loaded(kind: Any, value: Any) -> Any:
    stored = Stored(Model(holding(kind | None, lambda: None), ""))
    stored.call("put", value)
    stored.writer = stored.loaded()
    return stored.call("get")


@pytest.mark.parametrize(("kind", "value"), VALUES, ids=lambda it: str(it)[:30])
def test_a_value_survives_as_an_argument_in_the_state_and_as_a_result(
    kind: Any, value: Any
) -> None:
    assert repr(stored_and_loaded(kind, value)) == repr(value)


@pytest.mark.parametrize("placement", ["hashed", "balanced"])
def test_a_ring_places_its_keys_as_before(placement: Any) -> None:
    ring = HashRing(["a", "b"], placement=placement)
    ring.add_node(Node("c", 2))
    loaded = stored_and_loaded(HashRing, ring)
    assert [loaded[str(key)] for key in range(99)] == [ring[str(key)] for key in range(99)]


def test_a_pydantic_model_is_not_validated_again_and_knows_what_was_set() -> None:
    pydantic = pytest.importorskip("pydantic")
    twice = Annotated[
        int, pydantic.AfterValidator(lambda size: 2 * size), pydantic.Field(alias="n")
    ]
    model = pydantic.create_model("Order", size=(twice, ...), role=(Role, Role.GUEST))
    loaded = stored_and_loaded(model, model(n=1))
    assert (loaded, loaded.model_dump(exclude_unset=True)) == (model(n=1), {"size": 2})


class Nameless(tzinfo):
    def utcoffset(self, at: datetime | None) -> timedelta | None:
        return None if at is None else timedelta(hours=1)

    dst = tzname = lambda self, at: None  # type: ignore[assignment]


def test_arguments_are_converted_as_released_programs_expect_but_lose_nothing() -> None:
    stored = Stored(Model(holding(list[Paid], list), ""))
    stored.call("put", ({"amount": 5},))
    assert stored.call("get") == [Paid(5)]
    with pytest.raises(
        ArgumentError, match=r"`value\[0\]\.amount` of Thing\.put is of the type str"
    ):
        stored.call("put", [Paid("5")])  # type: ignore[arg-type]
    with pytest.raises(ArgumentError, match="no name to save"):
        stored_and_loaded(datetime, datetime(2027, 1, 1, tzinfo=Nameless()))


def test_an_int_may_stand_for_a_decimal() -> None:
    assert codec_of(Decimal, "x").dump(sum([]), {}) == "0"


def test_literals_of_a_union_are_joined() -> None:
    assert stored_and_loaded(Literal["a"] | Literal["b"], "b") == "b"


def test_constraints_and_shared_memory_are_checked() -> None:
    with pytest.raises(Misfit, match="constraint"):
        codec_of(Annotated[int, msgspec.Meta(ge=0)], "x").dump(-1, {})
    array = np.zeros(4)
    with pytest.raises(Misfit, match=r"\[1\] is the same ndarray"):
        codec_of(list[np.ndarray], "x").dump([array, array[1:]], {})


def test_damaged_arguments_are_refused_or_have_the_annotated_types() -> None:
    random = Random(1)
    for kind, value in VALUES:
        stored = Stored(Model(holding(kind | None, lambda: None), ""))
        method = stored.model.methods["put"]
        for _ in range(40):
            data = bytearray(method.pack((value,), {}))
            data[random.randrange(len(data))] = random.randrange(256)
            result, edits = LiveCopy(stored.model, None).command("", method, bytes(data))
            assert (edits is None) == result.startswith(results.FAILED)
            if edits is not None:
                LiveCopy(stored.model, edits)  # type: ignore[arg-type]


@dataclass
class Tree:
    children: list[Tree]


@pytest.mark.parametrize(
    ("kind", "default", "message"),
    [
        (list[Tree], list, "contain itself"),
        (list[int] | list[str], list, "two kinds of list"),
        (range, lambda: range(1), "range.*`snapshot` and `restore`"),
        (set[int], lambda: None, "is None"),
        (set[float], lambda: {Random().random()}, "differs between two instances"),
    ],
)
def test_an_unsafe_field_is_refused_by_name(kind: Any, default: Any, message: str) -> None:
    with pytest.raises(SchemaError, match=rf"Thing\.part.*{message}"):
        Catalog(
            make_dataclass("Thing", [("part", kind, field(default_factory=default))], bases=(Base,))
        )


@dataclass(frozen=True)
class Boxed(Box[int]):
    pass


def test_a_class_that_only_replay_supports_is_replayed() -> None:
    """The codec does not follow the type variables of a base class, but msgspec does."""
    catalog = Catalog(holding(list[Boxed], list))
    assert catalog.wants_replay
    assert "Thing.part.item" in catalog.why_replayed


# --- exceptions -----------------------------------------------------------------------------------


@dataclass(slots=True)
class Declined(Exception):
    missing: Decimal
    payments: list[Paid]


class Locked(Exception):
    def __init__(self, role: Role, until: datetime) -> None:
        super().__init__(until, ["a"])
        self.role, self.until, self.lock = role, until, object()


def test_an_exception_keeps_every_attribute_that_can_be_sent() -> None:
    known: Any = {"Declined": Declined, "Locked": Locked}
    until = datetime(2027, 1, 1, tzinfo=BERLIN)
    declined, locked = (
        results.exception(results.failure(error, known), known)
        for error in (Declined(Decimal("2.50"), [Paid(1)]), Locked(Role.GUEST, until))
    )
    assert declined == Declined(Decimal("2.50"), [Paid(1)])
    assert repr((locked.args, vars(locked))) == repr(
        ((until, ["a"]), {"role": Role.GUEST, "until": until})
    )


# --- changes of a class ---------------------------------------------------------------------------


def thing(*fields: Any, name: str = "Thing", **namespace: Any) -> type:
    return make_dataclass(name, fields, bases=(Base,), namespace=namespace)


def listing(*fields: Any) -> type:
    return thing(("items", list[make_dataclass("Item", fields)], field(default_factory=list)))  # type: ignore[misc]


def problem(old: type, new: type, *, may_lag: bool = False) -> str:
    return Catalog(new).bind({"": Model(old, "").stored}, may_lag=may_lag).problem


SIZE = ("size", int, 0)
Sorted = enum.Enum("Sorted", "ADMIN EDITOR GUEST OWNER")
Smaller = enum.Enum("Smaller", "GUEST EDITOR")
Config, Config2 = (
    make_dataclass("Config", [SIZE]),
    make_dataclass("Config", [SIZE, ("more", int, 1)]),
)


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (thing(SIZE), thing(("tags", set[str], field(default_factory=set)), SIZE)),
        (listing(SIZE), listing(SIZE, ("tags", list[str], field(default_factory=list)))),
        (thing(("role", Role, Role.GUEST)), thing(("role", Sorted, Sorted.GUEST))),
        (thing(("x", int | str, 0)), thing(("x", int | str | Paid, 0))),
        (
            thing(("config", Config, field(default_factory=Config))),
            thing(("config", Config2, field(default_factory=Config2))),
        ),
    ],
)
def test_a_class_may_add_and_only_a_running_member_may_lag(old: type, new: type) -> None:
    assert problem(old, new) == problem(new, old, may_lag=True) == ""
    assert problem(new, old)


@pytest.mark.parametrize(
    ("old", "new", "reason"),
    [
        (thing(SIZE), thing(("count", int, 0)), r'Thing\.size is stored.*StoredAs\("size"\)'),
        (thing(SIZE), thing(("size", float, 0.0)), "stored as int, and is now float"),
        (thing(SIZE), thing(("size", int, 100)), "another default"),
        (thing(SIZE), thing(SIZE, version=2), "version None"),
        (thing(("x", int | None, 0)), thing(("x", int | str | None, 0)), "was stored as"),
        (thing(("role", Role, Role.GUEST)), thing(("role", Smaller, Smaller.GUEST)), "ADMIN"),
        (listing(SIZE), listing(("name", str), SIZE), r"items\.name is new"),
        (
            listing(SIZE),
            listing(SIZE, ("day", date, field(default_factory=date.today))),
            "constant",
        ),
    ],
)
def test_any_other_change_is_refused_with_its_reason(old: type, new: type, reason: str) -> None:
    with pytest.raises(VersionError, match=reason):
        raise VersionError(problem(old, new))


def test_a_lagging_class_drops_no_stored_field() -> None:
    more = make_dataclass("Item", [SIZE, ("more", int, 0)])
    stored = Stored(Model(holding(list[more], list), ""))  # type: ignore[valid-type]
    stored.call("put", [more(1, 2)])
    with pytest.raises(VersionError, match=r"Thing\.part has the field 'more', which Config lacks"):
        LiveCopy(Model(holding(list[Config], list), ""), stored.rows)  # type: ignore[valid-type]


def test_a_rename_takes_one_annotation() -> None:
    stored = Stored(Model(holding(int, int), ""))
    stored.call("put", 5)
    renamed = thing(("balance", Annotated[int, StoredAs("part")], 0), name="Account")
    assert problem(stored.model.cls, renamed) == ""
    assert LiveCopy(Model(renamed, ""), stored.rows).instance.balance == 5
    with pytest.raises(SchemaError, match="two fields as `size`"):
        Model(thing(SIZE, ("other", Annotated[int, StoredAs("size")], 0)), "")


def test_an_edited_version_is_neither_converted_twice_nor_skipped() -> None:
    def versions(*more: Any) -> tuple[type, type]:
        old = thing(SIZE, *more, name="Old")

        def upgrade(cls: Any, old: Any) -> Any:
            return cls()

        upgrade.__annotations__ = {"old": old}
        added = {"upgrade": classmethod(upgrade), "other": Base.put}
        return old, make_dataclass("New", [], bases=(old,), namespace=added)

    catalog = Catalog(versions(("more", int, 0))[1])
    for stored in versions():
        binding = catalog.bind({"": Model(stored, "").stored}, may_lag=False)
        assert binding.models[""].name == stored.__name__
