"""The loop that hashes columns of text (csrc/texts_loop.h), beside the xxhash library."""

import ctypes
import hashlib
import mmap
import random
import sys
import tracemalloc

import numpy as np
import pytest

from ringleader import HashRing, hashing, kernels
from ringleader.errors import ColumnError, KeyEncodingError, KeyTypeError

pa = pytest.importorskip("pyarrow")
xxhash = pytest.importorskip("xxhash")
pytestmark = pytest.mark.skipif(kernels.PURE, reason="It tests loops that only C has.")

SEED = 2**63 + 7
#: Each class of XXH3 alone, one class with a few other keys, and mixtures.
SIZES = {
    "tiny": range(4),
    "to 8": range(4, 9),
    "to 12": range(9, 13),
    "to 16": range(9, 17),
    "all short": range(17),
    "ids": [11] * 200 + [1, 7, 8],
    "to 32": range(17, 33),
    "addresses": [*range(17, 33)] * 3 + [0, 3, 14, 33],
    "to 64": range(33, 65),
    "uuids": [36] * 40 + [0, 15, 300],
    "to 96": range(65, 97),
    "to 128": [*range(97, 129), 5],
    "to 240": range(129, 241),
    "any": range(260),
    "long": range(241, 400),
}
LAYOUTS = [pa.binary(), pa.large_binary(), pa.binary_view()]


def keys_of(sizes, count):
    """Keys with zeros inside. None ends with a zero, which NumPy's `S` would drop."""
    some = random.Random(count)
    source = bytes(some.choices(b"\0\0az\x7f0123", k=1000))
    starts = some.choices(range(500), k=count)
    chosen = zip(starts, some.choices(sizes, k=count), strict=True)
    return [source[at : at + size - 1] + b"!" if size else b"" for at, size in chosen]


def hashes_of(keys):
    return np.array([xxhash.xxh3_64_intdigest(key, SEED) for key in keys], np.uint64)


def owners_of(ring, keys):
    return ring.token_owners[ring.tokens.searchsorted(hashes_of(keys)) % ring.point_count]


def containers(keys):
    texts, cells = [key.decode() for key in keys], np.array(keys, "S")
    yield from (keys, texts, cells, np.array(texts, "U"), np.array(texts, "T"))
    yield cells.astype(f"S{cells.itemsize + 3}")
    yield np.repeat(cells, 2)[::2]
    for layout in LAYOUTS:
        yield pa.array(keys, layout)
        yield pa.chunked_array([keys[:300], keys[300:303], keys[303:]], layout)
    # Views whose buffer changes twice, and then with every key.
    pieces = [pa.array(keys[lo:hi], pa.binary_view()) for lo, hi in [(0, 9), (9, 600), (600, None)]]
    yield pa.concat_arrays(pieces)
    yield pa.concat_arrays([pa.array([key], pa.binary_view()) for key in keys[:70]] + [
        pa.array(keys[70:], pa.binary_view())
    ])  # fmt: skip


@pytest.mark.parametrize("sizes", SIZES)
def test_every_container_gives_the_hashes_and_owners_of_its_keys(simd, sizes):
    keys = keys_of(SIZES[sizes], 1300)
    ring = HashRing(["a", "b", "c"], vnodes=40, seed=SEED)
    ring.add_node("!")  # so positions differ from the ids of points
    hashes, owners = hashes_of(keys), owners_of(ring, keys)
    for column in containers(keys):
        assert np.array_equal(hashing.xxh3_64_column(column, SEED), hashes)
        assert np.array_equal(ring.lookup(column), owners)
        for count in (15, 16, 23, 64, 257, 1025):
            assert np.array_equal(ring.lookup(column[5 : 5 + count]), owners[5 : 5 + count])


@pytest.mark.parametrize("width", [1, 3, 4, 8, 9, 15, 16, 17, 32, 33, 64, 65, 129, 240, 241])
def test_cells_of_one_width_keep_their_zeros(simd, width):
    cells = np.random.default_rng(width).integers(0, 3, (300, width), np.uint8)
    keys = [row.tobytes() for row in cells]
    for column in (cells.view(f"V{width}")[:, 0], pa.array(keys, pa.binary(width))):
        assert np.array_equal(hashing.xxh3_64_column(column, SEED), hashes_of(keys))


@pytest.fixture(scope="module")
def guarded():
    """Memory between two pages that must not be read."""
    if sys.platform != "linux":
        pytest.skip("The test protects pages with Linux's mprotect.")
    page = mmap.PAGESIZE
    whole = np.frombuffer(mmap.mmap(-1, 2**20 + 2 * page), np.uint8)
    for edge in (whole[:page], whole[-page:]):
        assert ctypes.CDLL(None).mprotect(ctypes.c_void_p(edge.ctypes.data), page, 0) == 0
    return whole[page:-page]


@pytest.mark.parametrize("sizes", SIZES)
def test_nothing_is_read_before_or_behind_a_buffer(simd, guarded, sizes):
    def at_each_edge(buffer):
        content = np.frombuffer(buffer, np.uint8)
        for place in (guarded[: len(content)], guarded[len(guarded) - len(content) :]):
            place[:] = content
            yield place

    for count, edges in [(16, {}), (256, {}), (272, {-1: b"x"}), (256, {1: b"", -2: b""})]:
        keys = keys_of(SIZES[sizes], count)
        for at, key in edges.items():
            keys[at] = key
        hashes = hashes_of(keys)
        for cells in (np.array(keys, "S"), np.array(keys, "S").astype("U")):
            for place in at_each_edge(cells):
                assert np.array_equal(hashing.xxh3_64_column(place.view(cells.dtype), SEED), hashes)
        for layout in LAYOUTS:
            buffers = pa.array(keys, layout).buffers()
            for at in range(1, len(buffers)):
                for place in at_each_edge(buffers[at]):
                    moved = [*buffers[:at], pa.py_buffer(place), *buffers[at + 1 :]]
                    column = pa.Array.from_buffers(layout, count, moved)
                    assert np.array_equal(hashing.xxh3_64_column(column, SEED), hashes)


def assert_refused(column, error, position):
    out = np.full(len(column), 77, np.uint32)
    with pytest.raises(error, match=f"position {position} "):
        HashRing(["a", "b"], vnodes=4).lookup(column, out)
    assert (out == 77).all()


@pytest.mark.parametrize(("kind", "layout"), [("i4", pa.binary()), ("i8", pa.large_binary())])
@pytest.mark.parametrize("at", [1, 8, 255, 256, 257, 1024, 1299])
def test_a_damaged_offset_is_named(simd, kind, layout, at):
    limits = np.iinfo(kind)
    for wrong in (-1, 0, 10**6, limits.min, limits.max, *[2**32 + 8 * at + 8] * (kind == "i8")):
        offsets = np.arange(8, 8 * 1302, 8, dtype=kind)
        buffers = [None, pa.py_buffer(offsets), pa.py_buffer(bytes(8 * 1302))]
        column = pa.Array.from_buffers(layout, 1300, buffers)
        offsets[at] = wrong
        assert_refused(column, ColumnError, at - 1)


@pytest.mark.parametrize("at", [0, 7, 8, 256, 1023, 1299])
def test_a_damaged_view_is_named(simd, at):
    _, intact, *rest = pa.array([bytes(13)] * 1300, pa.binary_view()).buffers()
    size, buffer, offset = 0, 2, 3
    for field, wrong in [(size, -1), (size, 10**6), (buffer, 9), (buffer, -1), (offset, -1)]:
        views = np.frombuffer(intact, np.int32).reshape(-1, 4).copy()
        column = pa.Array.from_buffers(pa.binary_view(), 1300, [None, pa.py_buffer(views), *rest])
        views[at, field] = wrong
        assert_refused(column, ColumnError, at)


@pytest.mark.parametrize("layout", LAYOUTS)
def test_a_null_is_named_or_kept(simd, layout):
    keys = keys_of(SIZES["all short"], 1300)
    column, ring = (
        pa.array([*keys[:700], None, *keys[701:]], layout),
        HashRing(["a", "b"], seed=SEED),
    )
    assert_refused(column, KeyTypeError, 700)
    owners = owners_of(ring, keys)
    owners[700] = 2**32 - 1
    assert np.array_equal(ring.lookup(column, nulls="keep"), owners)


#: The first and the last code point of each size in UTF-8, and the neighbours of the surrogates.
LETTERS = "\x01\x7f\x80\xff", "\u07ff\u0800\ud7ff\ue000\uffff", "\U00010000\U0010ffff"


@pytest.mark.parametrize("kinds", [1, 2, 3])
def test_text_that_is_not_ascii_is_hashed_as_its_utf_8(simd, kinds):
    some, letters = random.Random(kinds), "".join(LETTERS[:kinds])
    texts = ["".join(some.choices(letters, k=length)) for length in [*range(35), 95, 130, 400] * 6]
    keys = [text.encode() for text in texts]
    ring, cells = HashRing(["a", "b", "c"], seed=SEED), np.array(texts)
    for column in (texts, cells, cells.astype(cells.dtype.newbyteorder())):
        assert np.array_equal(hashing.xxh3_64_column(column, SEED), hashes_of(keys))
    assert [hashing.xxh3_64(text, SEED) for text in texts] == hashes_of(keys).tolist()
    assert [ring[text] for text in texts] == [ring.names[at] for at in owners_of(ring, keys)]


def test_the_utf_8_that_a_str_keeps_is_read_but_never_added():
    class Name(str):
        pass

    some, letters = random.Random(1), "".join(LETTERS) + "\0"
    texts = ["я" + "".join(some.choices(letters, k=length)) for length in range(300)]
    texts[::5] = map(Name, texts[::5])
    expected = hashes_of([text.encode() for text in texts])
    keep = ctypes.PYFUNCTYPE(ctypes.c_void_p, ctypes.py_object, ctypes.c_void_p)(
        ("PyUnicode_AsUTF8AndSize", ctypes.pythonapi)
    )
    for text in texts[::2]:
        keep(text, None)
    sizes = list(map(sys.getsizeof, texts))
    assert np.array_equal(hashing.xxh3_64_column(texts, SEED), expected)
    assert [hashing.xxh3_64(text, SEED) for text in texts] == expected.tolist()
    assert list(map(sys.getsizeof, texts)) == sizes


@pytest.mark.parametrize("letter", ["я", "😀"])
def test_a_surrogate_is_refused_at_every_place(simd, letter):
    ring = HashRing(["a"])
    for length in range(1, 19):
        for at in range(length):
            text = letter * at + "\udc00" + letter * (length - at - 1)
            with pytest.raises(KeyEncodingError):
                ring[text]
            for column in (["a", text], np.array(["a", text])):
                with pytest.raises(KeyEncodingError, match="position 1 "):
                    ring.lookup(column)


@pytest.mark.parametrize("sizes", [range(56), [55, 56, 63, 64, 119, 120], range(330)])
@pytest.mark.parametrize("count", [3, 17, 33, 700])
def test_md5_of_keys_with_any_number_of_blocks(simd, sizes, count):
    keys = keys_of(sizes, count)
    assert hashing.md5_column(keys).tobytes() == b"".join(hashlib.md5(it).digest() for it in keys)


@pytest.mark.parametrize("layout", [pa.binary(), pa.large_binary(), pa.binary(11)])
def test_an_intact_column_is_answered_into_out_itself(layout):
    column, out = pa.array([b"user:123456"] * 50_000, layout), np.empty(50_000, np.uint32)
    ring = HashRing(["a", "b"], vnodes=4)
    wanted = ring.lookup(column)
    tracemalloc.start()
    try:
        ring.lookup(column, out)
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert np.array_equal(out, wanted)
    assert peak < out.nbytes
