"""Every supported value is loaded as it was stored, and a class may only add to its stored form."""

import enum
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone, tzinfo
from decimal import Decimal
from ipaddress import IPv4Address, IPv4Interface, IPv6Address, IPv6Network
from pathlib import Path, PurePath, PureWindowsPath
from random import Random
from typing import (
    Annotated,
    Any,
    Literal,
    NamedTuple,
    NewType,
    NotRequired,
    TypedDict,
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
from ringleader.services.objects import entries, results
from ringleader.services.objects.codec import Misfit, codec_of
from ringleader.services.objects.copies import LiveCopy
from ringleader.services.objects.decorators import command, query
from ringleader.services.objects.hashes import stable_hash
from ringleader.services.objects.machine import ObjectMachine
from ringleader.services.objects.models import Catalog, Model
from ringleader.services.objects.records import StoredAs
from ringleader.services.objects.rows import DROPPED, RowView
from ringleader.services.objects.values import encode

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
class Box[T]:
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
    return stored.call("get")


@pytest.mark.parametrize(("kind", "value"), VALUES, ids=lambda it: str(it)[:30])
def test_a_value_survives_as_an_argument_in_the_state_and_as_a_result(
    kind: Any, value: Any
) -> None:
    assert repr(stored_and_loaded(kind, value)) == repr(value)


#: The values that feature level 7 has added.
NEWER_VALUES: list[tuple[Any, Any]] = [
    (list[int], [2**64 - 1, 2**64, -(2**63), -(2**63) - 1, 7**200]),
    (int, -(2**100)),
    (dict[int, Any], {2**70: [2**71]}),
    (tuple[Path, PurePath, PureWindowsPath], (Path("/a/b"), PurePath("c"), PureWindowsPath("d:/"))),
    (
        list[IPv4Address | IPv6Address | IPv6Network | IPv4Interface],
        [IPv4Address(1), IPv6Address(1), IPv6Network("::/8"), IPv4Interface("10.0.0.1/8")],
    ),
]


@pytest.mark.parametrize(("kind", "value"), NEWER_VALUES, ids=lambda it: str(it)[:30])
def test_a_newer_value_survives(kind: Any, value: Any) -> None:
    assert repr(stored_and_loaded(kind, value)) == repr(value)


@pytest.mark.ci
def test_the_types_of_pydantic_are_accepted() -> None:
    pydantic = pytest.importorskip("pydantic")
    at = datetime(2027, 1, 1, tzinfo=BERLIN)
    for kind, value in (
        (pydantic.EmailStr, "ann@example.org"),
        (pydantic.AwareDatetime, at),
        (pydantic.PastDate, date(2000, 1, 1)),
        (pydantic.PositiveInt, 5),
        (pydantic.IPvAnyAddress, IPv6Address(1)),
        (pydantic.SecretStr, pydantic.SecretStr("word")),
        (pydantic.HttpUrl, pydantic.TypeAdapter(pydantic.HttpUrl).validate_python("http://a.org")),
    ):
        assert stored_and_loaded(kind, value) == value
    model = pydantic.create_model("Visit", at=(pydantic.AwareDatetime, ...))
    assert stored_and_loaded(model, model(at=at)) == model(at=at)
    with pytest.raises(ArgumentError, match="must have a time zone"):
        stored_and_loaded(pydantic.AwareDatetime, datetime(2027, 1, 1))


def test_equal_keys_have_the_same_stable_hash() -> None:
    noon = datetime(2027, 1, 1, 12, tzinfo=UTC)
    groups: list[list[Any]] = [
        [1, 1.0, True, Decimal("1.00"), 1 + 0j, np.int8(1)],
        [0, -0.0, Decimal("-0")],
        [-17, -17.0],
        [0.5, Decimal("0.5")],
        [2**60 + 1, Decimal(2**60 + 1)],
        [2**199, 2.0**199],
        [2**200 - 1, Decimal(2**200 - 1)],
        [2**300, 2.0**300],
        [10**400, Decimal(10**400)],
        [noon, noon.astimezone(BERLIN)],
        [time(12, tzinfo=UTC), time(13, tzinfo=timezone(timedelta(hours=1)))],
        [("a", frozenset([1, 2])), ("a", frozenset([2.0, 1]))],
    ]
    hashes = [{*map(stable_hash, group)} for group in groups]
    assert [len(each) for each in hashes] == [1] * len(groups) == [1] * len(set().union(*hashes))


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


def test_arguments_are_converted_as_in_the_fast_form_but_lose_nothing() -> None:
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
            result, edits = stored.copy().call(method, bytes(data))
            assert (edits is None) == result.startswith(results.FAILED)
            if edits is not None:
                LiveCopy(stored.model, "", RowView(edits)).instance()  # type: ignore[arg-type]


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


def test_a_class_that_only_replay_supports_must_ask_for_it() -> None:
    """The codec does not follow the type variables of a base class, but msgspec does."""
    cls = holding(list[Boxed], list)
    with pytest.raises(SchemaError, match=r"Thing\.part\.item.*`__replay__ = True`"):
        Catalog(cls)
    cls.__replay__ = True
    catalog = Catalog(cls)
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
        (thing(("size", float, 0.0)), thing(SIZE), "stored as float, and is now int"),
        (thing(SIZE), thing(SIZE, version=2), "version None"),
        (thing(("x", int | None, 0)), thing(("x", int | str, 0)), "no longer be None"),
        (thing(("x", tuple[str, ...], ())), thing(("x", tuple[str, ...] | str, ())), "stored as"),
        (listing(SIZE), thing(("items", list[Config] | None, None)), "stored as"),  # type: ignore[valid-type]
        (thing(__removed__=("size",)), thing(SIZE), "needs another name"),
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


def restart(stored: Stored, cls: type, outline: bytes, **more: Any) -> bytes:
    """Let another class take over an object, and return the outline that its leader stores."""
    binding = Catalog(cls).bind({"": outline}, may_lag=False, **more)
    if binding.problem:
        raise VersionError(binding.problem)
    stored.model = binding.models[""]
    return binding.news.get("", outline)


def items(*fields: Any, **namespace: Any) -> type:
    item = make_dataclass("Item", fields, namespace=namespace)
    return holding(dict[str, item], dict, Item=item)  # type: ignore[valid-type]


def test_stored_values_outlast_new_defaults_removed_fields_and_wider_types() -> None:
    first: Any = items(SIZE, ("note", str, ""), ("id", int, 0))
    stored = Stored(Model(first, ""))
    stored.call("put", {"a": first.Item(3, "old", 7)})
    outline = restart(
        stored,
        items(SIZE, ("note", str, ""), ("id", int, 0), ("rank", int, 1)),
        stored.model.stored,
    )
    wider = ("size", float | None, 0.0), ("id", int | str, 0), ("rank", int, 2)
    last: Any = items(*wider, __removed__=("note",))
    outline = restart(stored, last, outline)
    assert repr(stored.call("get")) == "{'a': Item(size=3.0, id=7, rank=1)}"
    assert restart(stored, items(*wider), outline) == outline  # the shard remembers the removal
    assert repr(stored.call("get")) == "{'a': Item(size=3.0, id=7, rank=1)}"
    assert Catalog(first).bind({"": outline}, may_lag=True).news == {}
    with pytest.raises(VersionError, match="does not fit"):
        restart(stored, first, outline)


def test_a_new_default_is_for_new_objects_only() -> None:
    stored = Stored(Model(thing(SIZE), ""))
    stored.rows = dict(stored.model.default_rows)
    outline = restart(stored, thing(SIZE, ("rank", int, 1)), stored.model.stored)
    newest = thing(("size", int, 5), ("rank", int, 2))
    assert restart(stored, newest, outline) == outline
    assert vars(stored.loaded()) == {"size": 0, "rank": 1}
    assert vars(Stored(stored.model).loaded()) == {"size": 5, "rank": 2}
    with pytest.raises(VersionError, match="objects would get that were dropped"):
        restart(stored, newest, outline, dropped=[""])


def test_a_new_default_within_a_record_is_refused_for_dropped_objects() -> None:
    def limited(*fields: Any) -> type:
        return holding(limits := make_dataclass("Limits", fields), limits)

    stored = Stored(Model(limited(SIZE), ""))
    outline = restart(stored, limited(SIZE, ("rank", int, 1)), stored.model.stored, dropped=[""])
    with pytest.raises(VersionError, match=r"Thing\.part has another default"):
        restart(stored, limited(("size", int, 3), ("rank", int, 1)), outline, dropped=[""])


@pytest.mark.parametrize("is_running", [False, True])
def test_a_replica_refuses_a_new_default_once_its_log_drops_an_object(is_running: bool) -> None:
    machine = ObjectMachine(Catalog(thing(("size", int, 3))))

    def apply(header: Any, *commands: Any) -> None:
        entry: Any = [(machine.index + 1, entries.encode_entry(0, header, [*commands]))]
        machine.apply(entry)

    apply(entries.Switch({"": Model(thing(SIZE), "").stored}, False))
    assert not (machine.admit() if is_running else machine.binding).problem
    batch = entries.Batch((0, 0), (1, 1), 0, changes=[(DROPPED, "", True, {})])
    apply(None, [entries.BATCH.name, encode(batch)])
    assert "Thing.size has another default" in machine.admit().problem


def test_a_factory_is_called_when_the_object_begins() -> None:
    days = [date(2027, 1, 1)]
    model = Model(cls := holding(date, lambda: days[-1]), "")
    days.append(date(2027, 1, 2))
    assert Stored(model).call("get") == days[-1]
    restart(Stored(model), cls, model.stored, dropped=[""])


def test_a_lagging_class_drops_no_stored_field() -> None:
    more = make_dataclass("Item", [SIZE, ("more", int, 0)])
    stored = Stored(Model(holding(list[more], list), ""))  # type: ignore[valid-type]
    stored.call("put", [more(1, 2)])
    stored.model = Model(holding(list[Config], list), "")  # type: ignore[valid-type]
    with pytest.raises(VersionError, match=r"Thing\.part has the field 'more', which Config lacks"):
        stored.call("get")


def test_a_rename_takes_one_annotation() -> None:
    stored = Stored(Model(holding(int, int), ""))
    stored.call("put", 5)
    renamed = thing(("balance", Annotated[int, StoredAs("part")], 0), name="Account")
    assert problem(stored.model.cls, renamed) == ""
    stored.model = Model(renamed, "")
    assert stored.loaded().balance == 5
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
