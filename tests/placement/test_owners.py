"""Keys as data frames hold them; nulls; owners as names and as batches."""

import array
import sys
import uuid
from collections.abc import Iterator
from typing import Any

import numpy as np
import pytest
from placement.test_locators import KINDS, NODES, Kind

from ringleader import HashRing, Replicas, errors, kernels
from ringleader.keys import as_column, uuid_keys
from ringleader.placement import NO_NODE, CustomRing, JumpHash, KetamaRing

pytestmark = pytest.mark.usefixtures("numbers_ignore_zones")

pa, pd, pl = map(pytest.importorskip, ("pyarrow", "pandas", "polars"))

RING = HashRing(NODES)
TEXTS = [None, "a", "", None, "a key of more than twelve bytes", "b", "a"]
INTS = [None, 2**60 + 1, 0, None, -5, 7, 0]
LABELS = [9, 3, 3, 0, 8, 1, 2]
COLUMNS: dict[str, tuple[list[Any], Any]] = {
    "list": (TEXTS, list),
    "NaN and NA": (TEXTS, lambda keys: (np.nan, *keys[1:3], pd.NA, *keys[4:])),
    "iterator": (INTS, iter),
    "objects": (INTS, np.array),
    "masked": (INTS, lambda keys: np.ma.masked_equal([1 if k is None else k for k in keys], 1)),
    "strings": (TEXTS, lambda keys: np.array(keys, np.dtypes.StringDType(na_object=None))),
    "arrow": (INTS, pa.array),
    "chunks": (TEXTS, lambda keys: pa.chunked_array([keys[:2], keys[2:]])),
    "views": (TEXTS, lambda keys: pa.array(keys, pa.string_view())),
    "dictionary": (TEXTS, lambda keys: pa.array(keys).dictionary_encode("encode")),
    "stream": (TEXTS, lambda keys: pa.table({"id": keys}).to_reader(3)),
    "polars": (INTS, pl.Series),
    "polars frame": (TEXTS, lambda keys: pl.DataFrame({"id": keys})),
    "polars categories": (TEXTS, lambda keys: pl.Series(keys, dtype=pl.Categorical)),
    "polars objects": (TEXTS, lambda keys: pl.Series(keys, dtype=pl.Object)),
    "pandas": (TEXTS, lambda keys: pd.Series(keys, LABELS)),
    "pandas Int64": (INTS, lambda keys: pd.Series(pd.array(keys), LABELS)),
    "pandas array": (INTS, pd.array),
    "pandas index": (INTS, lambda keys: pd.Index(pd.array(keys))),
    "pandas frame": (TEXTS, lambda keys: pd.DataFrame({"id": keys}, LABELS)),
    "pandas categories": (INTS, lambda keys: pd.Series(pd.array(keys)).astype("category")),
    "pandas sparse": (TEXTS, lambda keys: pd.Series(keys, dtype="Sparse[object]")),
}


def listed(names: Any) -> list[str | None]:
    found = names.to_pylist() if isinstance(names, pa.Array) else names
    return [name if isinstance(name, str) else None for name in found]


@pytest.mark.parametrize(("keys", "make"), COLUMNS.values(), ids=COLUMNS)
def test_nulls_in_every_container(keys: list[Any], make: Any) -> None:
    present = [key for key in keys if key is not None]
    names = [None if key is None else RING[key] for key in keys]
    positions = [RING.names.index(name) if name else NO_NODE for name in names]
    for call in (RING.lookup, RING.lookup_names, RING.group_keys):
        with pytest.raises(errors.KeyTypeError, match="position 0"):
            call(make(keys))
    assert RING.lookup(make(keys), nulls="keep").tolist() == positions
    assert RING.lookup(make(keys), nulls="skip").tolist() == RING.lookup(present).tolist()
    for to in (None, "arrow", "pandas", "polars", "numpy"):
        assert listed(RING.lookup_names(make(keys), to=to, nulls="keep")) == names
        assert listed(RING.lookup_names(make(keys), to=to, nulls="skip")) == [*filter(None, names)]
    rows = {name: [row for row in range(7) if names[row] == name] for name in names}
    found = RING.group_keys(make(keys), rows=True, nulls="keep")
    assert {name: batch.tolist() for name, batch in found.items()} == rows
    batches = RING.group_keys(make(keys), nulls="skip")
    assert batches.keys() == rows.keys() - {None}
    for name, batch in batches.items():
        assert as_column(batch).tolist() == as_column([keys[row] for row in rows[name]]).tolist()


@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.name)
def test_every_locator(kind: Kind) -> None:
    locator = kind.make(NODES)
    assert locator.lookup(np.array([])).shape == (0,)
    assert locator.lookup([None, "a"], nulls="keep").tolist() == [NO_NODE, *locator.lookup(["a"])]
    for n in (2, Replicas(2)):
        row = locator.lookup_replicas(["a"], n).tolist()
        assert locator.lookup_replicas([None, "a"], n, nulls="skip").tolist() == row
        assert locator.lookup_replicas([None], n, nulls="keep").tolist() == [[NO_NODE] * 2]
    keys = [f"user:{number}" for number in range(60)]
    names = [locator[key] for key in keys]
    batches = {name: [key for key in keys if locator[key] == name] for name in names}

    def changing(changed: Any) -> Iterator[str]:
        """The keys. While they are read, a node joins whose name is the first."""
        changed.add_node("10.0.0.0:1")
        yield from keys

    clone = locator.copy()
    assert clone.lookup_names(changing(clone)).tolist() == names
    assert locator.group_keys(changing(locator)) == batches


def test_names_come_in_the_library_of_the_keys() -> None:
    assert RING.lookup_names(pa.array([1])).dictionary.to_pylist() == list(RING.names)
    assert RING.lookup_names(pl.Series([1])).dtype == pl.Enum(RING.names)
    found = RING.lookup_names(pd.Series(TEXTS, LABELS), nulls="skip")
    assert tuple(found.cat.categories) == RING.names
    assert found.index.tolist() == [3, 3, 8, 1, 2]


@pytest.mark.parametrize("count", [255, 256, 257, 2**31 - 1])
def test_many_nodes(count: int) -> None:
    jump, keys = JumpHash(count), [None, *range(2000)]
    names = [None, *map(jump.get_node, range(2000))]
    assert listed(jump.lookup_names(keys, to="arrow", nulls="keep")) == names
    batches = jump.group_keys(keys, nulls="keep")
    found = {key: name for name, batch in batches.items() for key in batch}
    assert [found[key] for key in keys] == names


def test_objects_of_polars_are_not_read_as_addresses() -> None:
    objects = pl.Series(["a", 5, b"c"], dtype=pl.Object)
    for keys in (objects, objects.to_frame()):
        assert as_column(keys).tolist() == as_column(["a", 5, b"c"]).tolist()
    with pytest.raises(errors.KeyTypeError, match="position 0 is UUID"):
        RING.lookup(pl.Series([uuid.UUID(int=1)], dtype=pl.Object))


def test_empty_columns_of_any_type() -> None:
    for keys in (
        *(np.array([]), pa.array([]), pa.table({"id": []}), pl.Series([])),
        *(pl.DataFrame({"id": []}), pd.Series([], dtype=float), pd.DataFrame({"id": []})),
    ):
        assert RING.lookup(keys).shape == RING.assign_bounded(keys).shape == (0,)
        assert RING.lookup_replicas(keys, 2, nulls="skip").shape == (0, 2)
        assert len(RING.lookup_names(keys)) == 0
        assert RING.group_keys(keys) == {}


def test_columns_that_only_pandas_has() -> None:
    for keys, same in (
        (pd.Series([2**60 + 1, 0], dtype="Sparse[int]"), [2**60 + 1, 0]),
        (pd.Series(["a", 1], dtype="category"), ["a", 1]),
        (pd.Series([2**63, -1], dtype=object), [2**63, -1]),
    ):
        assert as_column(keys).tolist() == as_column(same).tolist()
        assert as_column(keys.to_frame("id")).tolist() == as_column(same).tolist()
    days = pd.period_range("1970-01-02", periods=2, freq="D")
    for keys in (
        days,
        pd.Series(days),
        pd.Series(pd.interval_range(0, 2)),
        pd.Series([0.5], dtype="Sparse"),
    ):
        with pytest.raises(errors.KeyTypeError, match=r"position 0 is (Period|Interval|float)"):
            RING.lookup(keys)


def test_refusals(monkeypatch: pytest.MonkeyPatch) -> None:
    out = np.full(1, 77, np.uint32)
    for call in (RING.lookup, RING.lookup_names, RING.group_keys):
        with pytest.raises(errors.SettingError, match="'refuse', 'skip', 'keep'"):
            call(["a"], nulls="drop")
        for keys in ([None, None, 1.5], [None, "a", 1.5]):
            with pytest.raises(errors.KeyTypeError, match="position 2"):
                call(keys, nulls="skip")
        two = {"a": [1, None], "b": [2, 3]}
        frames = pd.DataFrame(two), pl.DataFrame(two), pa.table(two)
        for keys in ("ab", None, two, np.ones((2, 1), int), *frames):
            with pytest.raises((errors.KeyTypeError, errors.ColumnError)):
                call(keys, nulls="skip")
    with pytest.raises(errors.OutputError):
        RING.lookup([None, "a"], out, nulls="keep")
    assert out[0] == 77
    assert RING.lookup([None, "a"], out, nulls="skip") is out
    assert RING.names[out[0]] == RING["a"]
    with pytest.raises(errors.EmptyRingError):
        HashRing([]).lookup_names([None], nulls="keep")
    with pytest.raises(errors.SettingError, match="to='excel'"):
        RING.lookup_names(["a"], to="excel")
    monkeypatch.setitem(sys.modules, "polars", None)
    with pytest.raises(errors.MissingExtra, match="pip install polars"):
        RING.lookup_names(["a"], to="polars")


def test_a_null_in_the_only_field_of_a_struct() -> None:
    keys = pl.Series([{"id": 1}, {"id": None}, None])
    assert HashRing(["a"]).lookup(keys, nulls="keep").tolist() == [0, NO_NODE, NO_NODE]


def test_integers_that_gaps_made_floats_get_advice() -> None:
    ring, keys = HashRing(["a"]), pd.Series([1, None])
    with pytest.raises(errors.KeyTypeError, match='"Int64"'):
        ring.lookup(keys, nulls="skip")
    assert ring.lookup(keys.astype("Int64"), nulls="skip").tolist() == [0]


@pytest.mark.ci
@pytest.mark.daily(every=2)
@pytest.mark.parametrize(
    "kind", ["int8", "uint32", "int64", "string", "large_binary", "string_view", "dictionary"]
)
@pytest.mark.parametrize("count", [2, 2300])
def test_nulls_and_groups_of_a_sliced_and_chunked_column(kind: str, count: int) -> None:
    count = min(count, 150) if kernels.PURE else count
    is_int = "int" in kind
    keys: list[Any] = [at % 127 if is_int else str(at) * (at % 15) for at in range(count + 3)]
    keys = [None if at % 7 == 4 else key for at, key in enumerate(keys)]
    whole = pa.array(keys).dictionary_encode() if kind == "dictionary" else pa.array(keys, kind)
    column = pa.chunked_array([whole[3:4], whole[4:4], whole[4:]])
    keys = column.to_pylist()
    names = [None if key is None else RING[key] for key in keys]
    assert RING.lookup_names(column, nulls="keep").to_pylist() == names
    rows = RING.lookup_replicas(column, 2, nulls="keep")
    assert (rows == RING.lookup_replicas(keys, 2, nulls="keep")).all()
    assert (rows == 2**32 - 1).all(axis=1).tolist() == [key is None for key in keys]
    batches = RING.group_keys(column, nulls="keep")
    for batch in batches.values():
        batch.validate(full=True)
    assert {name: batch.to_pylist() for name, batch in batches.items()} == {
        name: [key for key, owner in zip(keys, names, strict=True) if owner == name]
        for name in names
    }


@pytest.mark.skipif(kernels.PURE, reason="pyarrow would read the damaged cells")
@pytest.mark.parametrize("values", [["a", None], [5, None]])
def test_a_null_may_hide_any_index_or_view(values: list[Any]) -> None:
    validity = pa.py_buffer(bytes([0b1101]))
    cells = pa.py_buffer(np.array([0, 99, 1, 0], np.int32))
    indices = pa.Array.from_buffers(pa.int32(), 4, [validity, cells])
    column = pa.DictionaryArray.from_arrays(indices, pa.array(values), safe=False)
    owner = RING[values[0]]
    assert RING.lookup_names(column, nulls="keep").to_pylist() == [owner, None, None, owner]
    views = pa.py_buffer(bytes(16) + b"\x7f" * 16 + bytes(16))
    column = pa.Array.from_buffers(pa.string_view(), 3, [validity, views])
    assert RING.lookup_names(column, nulls="keep").to_pylist() == [RING[""], None, RING[""]]


@pytest.mark.parametrize("kind", ["string_view", "binary_view"])
@pytest.mark.parametrize("form", ["array", "Series", "Index", "DataFrame"])
def test_views_of_arrow_in_pandas(form: str, kind: str) -> None:
    pa, pd = pytest.importorskip("pyarrow"), pytest.importorskip("pandas")
    keys: list[Any] = [f"a rather long key {at}" for at in range(9)]
    keys = keys if kind == "string_view" else [key.encode() for key in keys]
    cells = pd.arrays.ArrowExtensionArray(pa.array([*keys, None], getattr(pa, kind)()))
    labels = list(range(10, 20))
    column = {
        "array": lambda: cells,
        "Series": lambda: pd.Series(cells, labels, name="id"),
        "Index": lambda: pd.Index(cells),
        "DataFrame": lambda: pd.DataFrame({"id": cells}, labels),
    }[form]()
    batches = RING.group_keys(column, nulls="skip")
    assert {type(batch) for batch in batches.values()} == {type(column)}
    found = {name: list(it["id"] if form == "DataFrame" else it) for name, it in batches.items()}
    assert found == RING.group_keys(keys)
    if form in ("Series", "DataFrame"):
        assert sorted(label for it in batches.values() for label in it.index) == labels[:-1]


@pytest.mark.parametrize("text", ["unknown-customer", "00f067aa0ba902b7", "é" * 8])
def test_text_of_16_bytes_is_no_uuid(text: str) -> None:
    pa = pytest.importorskip("pyarrow")
    texts = [uuid.UUID(int=7).hex, text]
    columns = [texts, iter(texts), *(np.array(texts, kind) for kind in ("U", "T", "O"))]
    columns += [
        pa.array(texts, kind) for kind in (pa.string(), pa.large_string(), pa.string_view())
    ]
    for column in (*columns, pa.array(texts).dictionary_encode(), pa.table({"id": texts})):
        with pytest.raises(errors.KeyTypeError, match=r"position 1 is '.+', but a UUID"):
            uuid_keys(column, "bytes")
    for column in ([text.encode()], pa.array([text.encode()])):
        assert uuid_keys(column, "bytes").tobytes() == text.encode()
    assert uuid_keys(texts, "bytes", skip=np.array([False, True]))[1].tobytes() == bytes(16)


@pytest.mark.parametrize("kind", ["uuid", "json_"])
def test_an_extension_type_does_not_say_which_bytes_are_the_key(kind: str) -> None:
    cells = pa.array(["0123456789abcdef"], getattr(pa, kind)().storage_type)
    cells = pa.ExtensionArray.from_storage(getattr(pa, kind)(), cells)
    series = pd.Series(pd.arrays.ArrowExtensionArray(cells))
    columns = [cells, pa.chunked_array([cells]), pa.table({"id": cells}), series]
    columns += [series.array, pd.Index(series), series.to_frame("id")]
    ring = HashRing(["a", "b"])
    for column in (*columns, pa.DictionaryArray.from_arrays([0], cells)):
        for nulls in ("refuse", "keep"):
            with pytest.raises(errors.KeyTypeError, match="has no defined key bytes"):
                ring.lookup(column, nulls=nulls)
    for column in columns if kind == "uuid" else ():
        assert uuid_keys(column, "bytes").tobytes() == b"0123456789abcdef"


@pytest.mark.parametrize("form", COLUMNS)
@pytest.mark.parametrize("nulls", ["skip", "keep"])
def test_a_key_is_in_the_batch_of_each_replica(form: str, nulls: Any) -> None:
    keys, make = COLUMNS[form]
    down = {node.name for node in NODES if node.dc == NODES[0].dc}
    policy = Replicas({node.dc: 2 for node in NODES}, "zone")
    options: dict[str, Any] = {"exclude": down, "allow_fewer": True}
    wanted: dict[Any, list[int]] = {}
    for row, key in enumerate(keys):
        names = (
            [None] * (nulls == "keep") if key is None else RING.get_nodes(key, policy, **options)
        )
        for name in names:
            wanted.setdefault(name, []).append(row)
    rows = RING.group_keys(make(keys), policy, rows=True, nulls=nulls, **options)
    assert {name: batch.tolist() for name, batch in rows.items()} == wanted
    batches = RING.group_keys(make(keys), policy, nulls=nulls, **options)
    assert {name: len(batch) for name, batch in batches.items()} == {
        name: len(batch) for name, batch in wanted.items()
    }
    for name, batch in batches.items():
        if name is not None:
            assert (
                as_column(batch).tolist() == as_column([keys[at] for at in wanted[name]]).tolist()
            )


def test_a_snapshot_groups_by_replicas_too() -> None:
    ring, keys = HashRing(list("abcde")), [f"user:{number}" for number in range(100)]
    for threads in (1, 2):
        assert ring.snapshot().group_keys(keys, 3, threads=threads) == ring.group_keys(keys, 3)


@pytest.mark.parametrize("values", [["a", "b", None, "é"], [5, -1, None, 2**62]])
def test_a_long_dictionary_answers_as_its_keys(values: list[Any]) -> None:
    ring = HashRing(list("abcdefg"))
    indices = pa.array([0, 1, 3, 3, 1] * 200, pa.int16())
    one, other = (pa.DictionaryArray.from_arrays(indices, it) for it in (values, values[::-1]))
    with_null = pa.DictionaryArray.from_arrays(pa.array([0, None] * 400, pa.int8()), values)
    ketama = KetamaRing(["a:1", "b:1", "c:1"], flavor="libketama", int_keys="text")
    for column in (one, one[3:], pa.chunked_array([one, one[7:], other, one]), with_null):
        keys = column.to_pylist()
        for on in (ring, ring.snapshot(), ketama):
            assert np.array_equal(on.lookup(column, nulls="keep"), on.lookup(keys, nulls="keep"))
            found = on.lookup_replicas(column, 3, nulls="keep")
            assert np.array_equal(found, on.lookup_replicas(keys, 3, nulls="keep"))
        if None in keys:
            with pytest.raises(errors.KeyTypeError, match=f"position {keys.index(None)} is null"):
                ring.lookup(column)
        else:
            assert np.array_equal(ring.lookup(column), ring.lookup(keys))
    damaged = pa.DictionaryArray.from_arrays(pa.array([0] * 900 + [4]), values, safe=False)
    if not kernels.PURE:
        with pytest.raises(errors.ColumnError, match="position 900"):
            ring.lookup(damaged)


@pytest.mark.parametrize("dtype", ["str", "string[python]", "string[pyarrow]", "category"])
@pytest.mark.parametrize("count", [3, 600])
def test_a_missing_key_of_pandas_is_a_null(dtype: str, count: int) -> None:
    keys = pd.Series(["a", "b"] * count + [None], dtype=dtype)
    for column in (keys, pd.Index(keys), keys.array):
        assert np.array_equal(RING.lookup(column[:-1]), RING.lookup(["a", "b"] * count))
        assert RING.lookup(column, nulls="keep")[-1] == NO_NODE
        with pytest.raises(errors.KeyTypeError, match=f"position {2 * count} is (null|None)"):
            RING.lookup(column)


def test_an_array_that_changes_during_the_call_is_grouped_as_it_was() -> None:
    numbers = array.array("q", range(12))

    def changing(key):
        numbers.reverse()
        numbers.append(0)
        return key % 2

    ring = CustomRing({0: "even", 1: "odd"}, hash=changing, search=">=")
    batches = ring.group_keys(numbers, nulls="keep")
    assert batches == {"even": [0, 2, 4, 6, 8, 10], "odd": [1, 3, 5, 7, 9, 11]}


def test_a_table_of_one_struct_column_is_grouped_by_its_field() -> None:
    keys = [f"user:{number}" for number in range(20)]
    batches = RING.group_keys(pa.table({"id": [{"key": key} for key in keys]}))
    assert {name: batch.to_pylist() for name, batch in batches.items()} == RING.group_keys(keys)
