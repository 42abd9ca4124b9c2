"""The direct path of `lookup`, `lookup_names` and `group_keys` against the general path."""

import array
import gc
import inspect
import itertools
import pickle
import sys
from collections import deque
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from ringleader import (
    HashRing,
    Replicas,
    Snapshot,
    errors,
    kernels,
    limits,
    open_mapped,
    save_mapped,
)
from ringleader.placement import (
    JumpHash,
    KetamaRing,
    Maglev,
    RedisSlots,
    Rendezvous,
    base_locator,
)
from ringleader.placement.base_locator import BaseLocator

pytestmark = pytest.mark.skipif(kernels.PURE, reason="the reference has no direct path")

NAMES = [f"10.0.0.{number}:11211" for number in range(1, 10)]
CALLS: list[tuple[str, dict[str, Any]]] = [
    ("lookup", {}),
    ("lookup_names", {}),
    ("lookup_names", {"to": "numpy"}),
    ("group_keys", {}),
    ("group_keys", {"rows": True}),
]


def changed_ring() -> HashRing:
    """A ring whose points hold ids that are no longer positions."""
    ring = HashRing(NAMES)
    ring.add_node("0")
    ring.remove_node(NAMES[4])
    return ring


LOCATORS: dict[str, Callable[[], Any]] = {
    "ring": changed_ring,
    "ring of 300": lambda: HashRing(map(str, range(300)), vnodes=4),
    "empty ring": HashRing,
    "ketama text": lambda: KetamaRing(NAMES, flavor="libketama", int_keys="text"),
    "slots bytes": lambda: RedisSlots(NAMES, int_keys="bytes"),
    "maglev": lambda: Maglev(NAMES, table_size=101),
    "drained": lambda: Rendezvous({"a": 0}),
    "pymemcache": lambda: Rendezvous(
        NAMES, flavor="pymemcache", other_keys="bytes", int_keys="text"
    ),
    "jump": lambda: JumpHash(1000),
    "largest jump": lambda: JumpHash(limits.JUMP_BUCKETS_MAX),
}


def columns() -> list[Any]:
    texts = [f"user:{number}" for number in range(40)]
    numbers = np.arange(-20, 20)
    return [
        *(texts[:count] for count in (0, 1, 10, 16, 17, 40)),
        list(range(limits.BLOCK_KEYS + 1)),
        ("é", b"b", bytearray(b"c"), 2**64 - 1, -1, np.int8(3), "é"),
        *(numbers, numbers[::-3], numbers.astype(">i2"), np.broadcast_to(7, 5), numbers[:0]),
        *(np.array(texts, kind) for kind in "USO"),
        np.array([text * 5 for text in texts], np.dtypes.StringDType()),
        np.zeros(3, "V4"),
        *(["a", None], ["a", 1.5], [2**64], ["\ud800"], [True], np.array(["a", "\ud800"])),
        *(np.array([]), np.ones(2), np.ones((2, 2), int), np.array(5)),
    ]


def described(result: Any) -> Any:
    """All that a caller can see of a result, including the types and the order of a dict."""
    if isinstance(result, dict):
        return [(name, described(batch)) for name, batch in result.items()]
    if isinstance(result, np.ndarray):
        flags = result.flags
        return type(result), result.dtype, flags.writeable, flags.c_contiguous, result.tolist()
    return type(result), [id(key) for key in result]


def outcome(call: Callable[..., Any], *arguments: Any, **options: Any) -> Any:
    try:
        return described(call(*arguments, **options))
    except errors.RingleaderError as error:
        return type(error), str(error)


@pytest.mark.parametrize("make", LOCATORS.values(), ids=LOCATORS)
def test_results_and_errors_are_those_of_the_general_path(make: Callable[[], Any]) -> None:
    locator = make()
    for keys in columns():
        for name, options in CALLS:
            direct = getattr(BaseLocator, name)
            wanted = outcome(direct.__wrapped__, locator, keys, **options)
            assert outcome(direct, locator, keys, **options) == wanted, (name, options, keys)


@pytest.mark.parametrize("make", LOCATORS.values(), ids=LOCATORS)
def test_replicas_and_their_groups_are_those_of_the_general_path(make: Callable[[], Any]) -> None:
    locator = make()
    wanted: list[Any] = [1, 3, 0, 20, 3.0, True, np.int8(2)]
    options: list[dict[str, Any]] = [{}, {"allow_fewer": 1}]
    if len(locator) < 1000:
        wanted += [Replicas(2), Replicas(20), Replicas({"": 2, "eu": 1})]
        options += [{"allow_fewer": True}, {"exclude": frozenset(NAMES[:2]), "allow_fewer": True}]
    some = columns()
    some = [some[0], some[2], list(range(70)), some[7], some[9], some[13], ["a", None], np.ones(2)]
    for keys, n, given in itertools.product(some, wanted, options):
        for name, more in (
            ("lookup_replicas", {}),
            ("group_keys", {}),
            ("group_keys", {"rows": True}),
        ):
            direct = getattr(BaseLocator, name)
            general = outcome(direct.__wrapped__, locator, keys, n, **given, **more)
            assert outcome(direct, locator, keys, n, **given, **more) == general, (name, n, given)


COLLECTIONS: list[Callable[[list[Any]], Any]] = [
    set,
    frozenset,
    deque,
    lambda keys: dict.fromkeys(keys).keys(),
    lambda keys: dict(enumerate(keys)).values(),
    lambda keys: (key for key in keys),
    lambda keys: range(-3, 2 * len(keys) - 3, 2),
]


@pytest.mark.parametrize("collect", COLLECTIONS)
def test_other_collections_answer_as_their_lists(collect: Any) -> None:
    ring = changed_ring()
    for keys in ([], ["a", "b", 5], ["a", None], list(range(40))):
        for name, options in CALLS:
            call = getattr(ring, name)
            wanted = outcome(call, list(collect(keys)), **options)
            assert outcome(call, collect(keys), **options) == wanted, (name, keys)
    keys = list(range(limits.ITERATOR_CHUNK_KEYS + 1))
    for some in (keys, keys[:-1]):
        assert np.array_equal(ring.lookup(collect(some)), ring.lookup(list(collect(some))))


def typed_columns():
    pa, pl, pd = map(pytest.importorskip, ("pyarrow", "polars", "pandas"))
    texts = [f"user:{number % 3}" for number in range(40)]
    for keys in texts, texts[:2], [-1, 5], [], ["a", None], [1.5]:
        yield from (pa.array(keys), pl.Series(keys), pd.Series(keys), pd.Index(keys))
        yield from (pa.table({"a": keys}), pl.DataFrame({"a": keys}), pd.DataFrame({"a": keys}))
        yield pd.Series(pd.Categorical(pd.Index(keys, object)))
    yield pa.array(texts).dictionary_encode()
    yield pa.chunked_array([texts[:3], texts[3:]])
    yield pa.table({"a": [1], "b": [2]})
    yield pl.Series([b"a", 5], dtype=pl.Object)
    yield from (np.ma.array([1, 2]), np.ma.array([1, 2], mask=[0, 1]), array.array("q", [3, 4]))


@pytest.mark.parametrize("kind", ["ring", "empty ring", "ketama text", "pymemcache"])
def test_typed_columns_get_the_results_and_errors_of_the_general_path(kind):
    locator = LOCATORS[kind]()
    calls = [CALLS[0], CALLS[2], CALLS[4], ("lookup_replicas", {"n": 2})]
    for keys, (name, options) in itertools.product(typed_columns(), calls):
        direct = getattr(BaseLocator, name)
        wanted = outcome(direct.__wrapped__, locator, keys, **options)
        assert outcome(direct, locator, keys, **options) == wanted, (name, keys)


def test_a_type_of_column_takes_the_general_path_only_once(monkeypatch):
    pa, pl, pd = map(pytest.importorskip, ("pyarrow", "polars", "pandas"))
    ring, typed = changed_ring(), [make(["a", "b"]) for make in (pa.array, pl.Series, pd.Series)]
    wanted = [ring.lookup(keys).tolist() for keys in typed]
    monkeypatch.delattr(base_locator, "columns")
    assert [ring.lookup(keys).tolist() for keys in typed] == wanted


@pytest.mark.parametrize("kind", ["ring", "empty ring", "ketama text", "maglev", "jump"])
def test_handoffs_are_those_of_the_general_path(kind):
    locator = LOCATORS[kind]()
    general = inspect.unwrap(BaseLocator.handoffs)

    def names(call, *arguments):
        try:
            return call(locator, *arguments)
        except errors.RingleaderError as error:
            return type(error), str(error)

    for given in itertools.product(["a", 7, None], [0, 2, 1, 9, 2**70], [0, 1, 20, 2**70, -1]):
        assert names(BaseLocator.handoffs, *given) == names(general, *given), given


def test_long_ranges_of_any_numbers() -> None:
    ring, count = changed_ring(), limits.ITERATOR_CHUNK_KEYS + 1
    for first, step in (-(2**62) + 1, 2**46), (2**63 - 9, 1), (2**61, -(2**46)):
        keys = range(first, first + count * step, step)
        assert np.array_equal(ring.lookup(keys), ring.lookup(list(keys)))


@pytest.mark.parametrize("kind", ["ring", "ketama text", "slots bytes", "pymemcache", "jump"])
def test_a_snapshot_has_the_results_and_errors_of_its_locator(kind: str) -> None:
    locator = LOCATORS[kind]()
    snapshot = locator.snapshot()
    for keys in columns():
        for name, options in CALLS:
            wanted = outcome(getattr(locator, name), keys, **options)
            assert outcome(getattr(snapshot, name), keys, **options) == wanted, (name, keys)


def test_a_snapshot_of_a_column_of_several_runs() -> None:
    ring, keys = changed_ring(), np.arange(limits.KERNEL_RUN_KEYS + 5)
    assert np.array_equal(ring.snapshot().lookup(keys), ring.lookup(keys))


def test_a_mapped_ring_gets_a_lut_with_its_positions(simd, tmp_path):
    ring, keys = changed_ring(), np.arange(10_000)
    ring.set_weight(NAMES[1], 0)
    save_mapped(ring, tmp_path / "ring")
    mapped = open_mapped(tmp_path / "ring")
    for column in keys, keys, keys.astype("S5"):
        assert np.array_equal(mapped.lookup(column), ring.lookup(column))


def test_a_snapshot_takes_no_option_of_a_locator():
    snapshot = changed_ring().snapshot()
    snapshot.lookup_replicas(["a"], 2)
    for options in {"exclude": frozenset()}, {"allow_fewer": True}:
        with pytest.raises(TypeError, match="unexpected"):
            snapshot.lookup_replicas(["a"], 2, **options)
    with pytest.raises(errors.SettingTypeError):
        snapshot.lookup_replicas(["a"], Replicas(2))


def test_snapshots_and_mapped_rings_do_not_take_the_general_path(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    save_mapped(KetamaRing(NAMES, flavor="libketama", int_keys="text"), tmp_path / "ring")
    for general in ("keys.compute", "placement.owners.named", "placement.owners.grouped"):
        monkeypatch.delattr(f"ringleader.{general}")
    for snapshot in (changed_ring().snapshot(), open_mapped(tmp_path / "ring")):
        for keys in (["a", "b"], ("a", 1), np.arange(2)):
            for name, options in CALLS:
                assert len(getattr(snapshot, name)(keys, **options)) > 0
    with pytest.raises(TypeError, match="not initialised"):
        Snapshot.__new__(Snapshot).lookup_names(["a"])


def test_plain_containers_do_not_take_the_general_path(monkeypatch: pytest.MonkeyPatch) -> None:
    for general in ("columns", "owners"):
        monkeypatch.delattr(base_locator, general)
    for locator in (
        changed_ring(),
        JumpHash(5),
        KetamaRing(NAMES, flavor="libketama", int_keys="text"),
    ):
        for collect in (list, tuple, np.array, *COLLECTIONS):
            for name, options in CALLS:
                assert len(getattr(locator, name)(collect(["a", 1]), **options)) > 0


@pytest.mark.parametrize("name", ["lookup", "lookup_names", "group_keys"])
def test_bad_settings_are_refused(name: str) -> None:
    call = getattr(HashRing(NAMES), name)
    for threads in (True, 1.0, None):
        with pytest.raises(errors.SettingTypeError, match="threads"):
            call(["a"], threads=threads)
    for options in ({"threads": 0}, {"nulls": None}, {"nulls": "drop"}):
        with pytest.raises(errors.SettingError):
            call(["a"], **options)


def test_out_is_written_only_if_all_is_well() -> None:
    for locator in (HashRing(NAMES), JumpHash(9)):
        out = np.full(3, 77, np.uint32)
        with pytest.raises(errors.KeyTypeError, match="position 2"):
            locator.lookup(["a", "b", None], out)
        frozen = out.view()
        frozen.flags.writeable = False
        for unfit in (out[:2], out[::-1], out.astype(">u4"), out.view(np.int32), frozen, [0] * 3):
            with pytest.raises((errors.OutputError, errors.OutputTypeError)):
                locator.lookup(["a", "b", "c"], unfit)
        with pytest.raises(errors.OutputError, match="overlaps"):
            locator.lookup(out[::-1], out)
        assert out.tolist() == [77] * 3
        assert locator.lookup(["a", "b", "c"], out) is out
        assert [locator.names[at] for at in out] == [locator[key] for key in "abc"]


def test_a_column_of_more_than_one_run() -> None:
    keys = np.arange(limits.KERNEL_RUN_KEYS + 3)
    for locator in (HashRing(NAMES), RedisSlots(NAMES, int_keys="bytes")):
        assert locator.lookup(keys)[-6:].tolist() == locator.lookup(keys[-6:]).tolist()


def test_a_subclass_may_override_the_table_and_the_methods() -> None:
    other = Maglev(["x", "y"], table_size=101)

    class Redirected(Maglev):
        @property
        def table(self) -> Any:
            return other.table

        def lookup_names(self, keys: Any, **options: Any) -> Any:
            return super().lookup_names([key.lower() for key in keys], **options)

    locator = Redirected(NAMES, table_size=101)
    assert locator.lookup_names(["A", "B"]).tolist() == [other["a"], other["b"]]
    assert locator.group_keys(["a"]) == {other["a"]: ["a"]}
    assert locator.get_nodes("a", 2) == other.get_nodes("a", 2)


def test_the_methods_look_like_methods_in_python() -> None:
    ring = HashRing(NAMES)
    assert list(inspect.signature(ring.group_keys).parameters) == [
        "keys",
        "n",
        "rows",
        "threads",
        "nulls",
        "exclude",
        "allow_fewer",
    ]
    assert "each node gets one batch" in str(ring.group_keys.__doc__)
    assert pickle.loads(pickle.dumps(ring.lookup_names))(keys=["a"]).tolist() == [ring["a"]]


def test_the_warning_about_int_keys_names_the_caller() -> None:
    for name, options in CALLS:
        call = getattr(KetamaRing(NAMES, flavor="libketama"), name)
        call(["a"], **options)
        for keys in (["a", 1], [2]):
            with pytest.raises(errors.KeyTypeError, match="int_keys"):
                call(keys, **options)


def test_batches_outlive_the_keys_and_leave_no_reference() -> None:
    ring, key = HashRing(NAMES), "".join(["a long key"] * 5)
    batch = ring.group_keys(np.array([key], np.dtypes.StringDType()))[ring[key]]
    gc.collect()
    assert batch.tolist() == [key]
    watched = (key, ring[key], ring.table, batch.dtype)
    before = [sys.getrefcount(each) for each in watched]
    for name, options in CALLS * 3:
        for keys in ([key], np.array([key], object), [key, None]):
            outcome(getattr(ring, name), keys, **options)
    del keys
    assert [sys.getrefcount(each) for each in watched] == before


def test_the_list_of_the_caller_keeps_its_order() -> None:
    keys = list(range(50))
    HashRing(NAMES).group_keys(keys)
    assert keys == list(range(50))


def test_equal_names_of_a_long_column_share_their_memory() -> None:
    assert len({id(name) for name in JumpHash(100).lookup_names(np.arange(5000))}) == 100


@pytest.mark.parametrize("count", [1, 11, 32_767, 32_768, limits.JUMP_BUCKETS_MAX])
def test_numbered_buckets_for_one_key(count: int) -> None:
    jump: Any = JumpHash(count)
    for n in {1, min(count, 64), min(count, 65)}:
        (row,) = jump.lookup_replicas(["a"], n).tolist()
        assert jump.get_nodes("a", n) == [str(position) for position in row]
        assert jump["a"] == str(row[0])
    general = inspect.unwrap(JumpHash.bucket)
    for value in (0, -1, -(2**63), 2**63 - 1, 2**63, 2**64 - 1):
        assert jump.bucket(value) == general(jump, value)
    for value in (2**64, -(2**63) - 1):
        with pytest.raises(errors.KeyRangeError):
            jump.bucket(value)


@pytest.mark.parametrize("buckets", [3, 300, 2**27, 2**27 + 2**26, limits.JUMP_BUCKETS_MAX])
def test_short_batches_are_in_the_order_of_their_buckets(buckets: int) -> None:
    jump = JumpHash(buckets)
    for count, n in itertools.product(range(20), (None, 2)):
        keys = [f"user:{at}" for at in range(count)]
        found = jump.lookup_replicas(keys, n or 1).tolist()
        expected = [
            (str(bucket), [key for key, row in zip(keys, found, strict=True) if bucket in row])
            for bucket in sorted(set(itertools.chain(*found)))
        ]
        assert list(jump.group_keys(keys, n).items()) == expected
