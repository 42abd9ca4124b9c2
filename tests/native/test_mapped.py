"""The two writers and parsers of mapped ring files agree, also on hostile bytes."""

import re
import struct
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from random import Random
from types import ModuleType
from typing import Any

import numpy as np
import pytest
from support.rings import ring_table
from support.scale import scaled, seeds

from ringleader import HashRing, Node, Snapshot, kernels
from ringleader._reference import mapped as reference
from ringleader._reference import ring as reference_ring
from ringleader.errors import FormatError, VersionError

native = pytest.importorskip("ringleader._native.mapped")
native_ring = pytest.importorskip("ringleader._native.ring")
#: The fixture `simd` reaches only the kernels that are loaded.
in_use = kernels.mapped

ROOT = Path(__file__).resolve().parents[2]
FIXTURE = ROOT / "tests" / "vectors" / "mapped-1.bin"
TOKENS, OWNERS, NAME_STARTS, NAMES, STARTS, SLICES = range(6)
NODES = tuple(Node(name) for name in ("a", "ab", "drained", "é€", "😀"))
COUNTS = [6, 9, 0, 4, 5]
#: Equal tokens, both ends of the circle, and more points in one slice than it has words.
GIVEN = [0, 2**64 - 1, 5 << 60, *(Random(1).getrandbits(64) >> at for at in range(3))]
GIVEN += [5 << 60, *((9 << 60) + (at << 45) for at in range(8))]
GIVEN += [at * 0x1C71C71C71C71C71 for at in range(9)]
KEYS = list(range(40))


@pytest.fixture(params=["native", "reference"])
def mapped(request: pytest.FixtureRequest) -> ModuleType:
    return {"native": native, "reference": reference}[request.param]


def encoded(bits: tuple[int, int] | None = None, tokens: list[int] | None = GIVEN) -> bytes:
    return bytes(
        reference.encode(ring_table(reference_ring, 0, 7, 0, NODES, COUNTS, tokens), 0, bits)
    )


def header_of(data: bytes | bytearray) -> reference.Header:
    return reference.Header(*reference.HEADER.unpack_from(data))


def sealed(data: bytearray) -> bytes:
    """The bytes with a correct checksum."""
    struct.pack_into("<I", data, 8, kernels.hashing.crc32c(data[12 : section(data, STARTS).start]))
    return bytes(data)


def section(data: bytes | bytearray, number: int) -> slice:
    return header_of(data).sections()[number]


def answers(module: ModuleType, data: bytes) -> Any:
    """The error of a parser, or all that a caller can learn from the file."""
    try:
        state, names, int_keys = module.parse(data)
    except FormatError as error:
        return type(error), str(error)
    widths = range(1, len(reference.parse(data)[0].live) + 1)
    if module is reference:
        hashes = [state.hash(key.to_bytes(8, "little")) for key in KEYS]
        rows = [[state.replicas(value, n) for value in hashes] for n in widths]
    elif kernels.PURE:
        pytest.skip("only the compiled snapshot looks up keys in a compiled table")
    else:
        snapshot = Snapshot(state, names)
        rows = [snapshot.lookup_replicas(np.array(KEYS), n).tolist() for n in widths]
        assert [[snapshot.position(key)] for key in KEYS] == rows[0]
    return names, int_keys, rows


@pytest.mark.parametrize("points", [1, 2, 7, 8, 15, 16, 17, 300, 2500])
def test_both_write_the_same_bytes(points: int, simd: str) -> None:
    random = Random(points)
    tokens = [random.getrandbits(64) >> random.choice([0, 0, 9, 62]) for _ in range(points)]
    counts = [points // 2, 0, 0, points - points // 2, 0]
    settings = (3, 2**64 - 1, 5, NODES, counts, tokens)
    data = bytes(native.encode(ring_table(native_ring, *settings), 2))
    assert data == reference.encode(ring_table(reference_ring, *settings), 2)
    assert answers(native, data) == answers(reference, data)
    assert answers(native, data)[:2] == (tuple(node.name for node in NODES), 2)


def test_the_fixture_of_version_1(mapped: ModuleType) -> None:
    ring = HashRing({"a": 1, "b": 2, "drained": 0, "é": 1}, vnodes=8, seed=7)
    data = FIXTURE.read_bytes()
    assert in_use.encode(ring.table, 0) == data
    names, _, rows = answers(mapped, data)
    assert (names, rows[-1]) == (ring.names, ring.lookup_replicas(KEYS, 3).tolist())


def test_the_example_of_the_specification() -> None:
    page = (ROOT / "docs" / "formats" / "mapped.md").read_text(encoding="utf-8")
    ((size, shown),) = re.findall(r"has (\d+) bytes.*?```text\n(.*?)```", page, re.S)
    data = in_use.encode(HashRing(["a", "b"], vnodes=1).table, 0)
    assert (len(data), data[:64]) == (int(size), bytes.fromhex(shown))


@pytest.mark.parametrize("bits", [(1, 0), (1, 1), (9, 0), (9, 2), (10, 9)])
def test_any_size_of_the_index_gives_the_same_answers(bits: tuple[int, int], simd: str) -> None:
    assert answers(native, encoded(bits)) == answers(reference, encoded())


def with_header(**fields: Any) -> Callable[[bytearray], None]:
    return lambda data: reference.HEADER.pack_into(data, 0, *header_of(data)._replace(**fields))


def with_cell(number: int, code: str, at: int, value: Any) -> Callable[[bytearray], None]:
    def change(data: bytearray) -> None:
        offset = section(data, number).start + at * struct.calcsize(code[-1])
        struct.pack_into(f"<{code}", data, offset, value)

    return change


FAULTS = {
    "magic": (with_header(magic=b"\x89PNG"), "not a mapped ring file"),
    "big-endian": (with_header(version=0x100, order_mark=0xFFFE), "another byte order"),
    "version 0": (with_header(version=0), "header is invalid"),
    "version 2": (with_header(version=2), "newer version"),
    "hash": (with_header(hash=999), "unknown hash"),
    "seed": (with_header(hash=2, seed=2**32), "header is invalid"),
    "high seed": (with_header(seed_hi=1), "header is invalid"),
    "int_keys": (with_header(int_keys=3), "header is invalid"),
    "no nodes": (with_header(node_count=0), "header is invalid"),
    "no points": (with_header(point_count=0), "header is invalid"),
    "reserved": (with_header(zeros=b"\1"), "header is invalid"),
    "size": (with_header(size=2**63), "header is invalid"),
    "longer": (lambda data: data.extend(bytes(64)), "bytes follow its end"),
    "token pad": (with_cell(TOKENS, "Q", 24, 5), "padding"),
    "owner pad": (with_cell(OWNERS, "I", 39, 2), "padding"),
    "gap": (with_cell(NAME_STARTS, "I", 6, 1), "padding"),
    "name outside": (with_cell(NAME_STARTS, "I", 1, 2**32 - 1), "names"),
    "name order": (with_cell(NAMES, "1s", 0, b"b"), "names"),
    "name end": (with_cell(NAMES, "1s", 1, b"a"), "names"),
    "surrogate": (with_cell(NAMES, "3s", 15, b"\xed\xa0\x80"), "names"),
    "overlong": (with_cell(NAMES, "2s", 13, b"\xc1\xbf"), "names"),
    "above Unicode": (with_cell(NAMES, "2s", 19, b"\xf4\x90"), "names"),
    "owner": (with_cell(OWNERS, "I", 20, 5), "belongs to no node"),
    "order": (with_cell(TOKENS, "Q", 3, 2**64 - 1), "not in order"),
    "other owner": (with_cell(OWNERS, "I", 20, 2), "index"),
    "start": (with_cell(STARTS, "I", 3, 2**32 - 1), "index"),
    "last start": (with_cell(STARTS, "I", 32, 25), "index"),
    "end of a slice": (with_cell(SLICES, "I", 7, 0x80000000), "index"),
}


@pytest.mark.parametrize("fault", FAULTS)
def test_a_fault_is_named_although_the_checksum_is_right(mapped: ModuleType, fault: str) -> None:
    change, words = FAULTS[fault]
    change(data := bytearray(encoded()))
    with pytest.raises(FormatError, match=words) as raised:
        mapped.parse(sealed(data))
    assert isinstance(raised.value, VersionError) == (fault in {"version 2", "hash"})


@pytest.mark.ci
@pytest.mark.daily("scalar-None", "avx2-None", "avx512-None")
@pytest.mark.parametrize("bits", [None, (9, 0)])
def test_every_changed_bit_and_every_cut_is_refused(
    bits: tuple[int, int] | None, simd: str
) -> None:
    data = encoded(bits)
    number = int.from_bytes(data, "little")
    cuts = (data[:size] for size in range(len(data)))
    flips = ((number ^ 1 << at).to_bytes(len(data), "little") for at in range(8 * len(data)))
    for damaged in (*cuts, *flips):
        try:
            native.parse(damaged)
        except FormatError:
            continue
        pytest.fail(f"{damaged.hex()} was accepted")


def mutated(random: Random, original: bytes) -> bytes:
    """The file with a few changes in one section or in the header, and a correct checksum."""
    data = bytearray(original)
    parts = [slice(4, 64), *header_of(data).sections()]
    part = random.choice([part for part in parts if part.stop > part.start])
    for _ in range(random.choice([1, 1, 1, 2, 5])):
        at, other = (random.randrange(part.start, part.stop) for _ in range(2))
        word, source = at - at % 4, other - other % 4
        match random.randrange(4):
            case 0:
                data[at] ^= 1 << random.randrange(8)
            case 1:
                data[at] = (data[at] + random.choice([-1, 1])) % 256
            case 2:
                data[word : word + 4] = data[source : source + 4]
            case 3:
                edge = random.choice([0, 1, 4, 5, 24, 0xFFFF, 0x7FFFFFFF, 2**31, 2**32 - 1])
                struct.pack_into("<I", data, word, edge)
    return sealed(data)


@pytest.mark.ci
@pytest.mark.parametrize("seed", seeds([1], soak=3))
def test_fuzzed_files_get_the_same_verdict_and_answers(seed: int, simd: str) -> None:
    random = Random(f"{seed} {simd}")
    originals = [encoded(), encoded((4, 0)), encoded((3, 3)), encoded(tokens=None)]
    verdicts = Counter[str]()
    for _ in range(scaled(500, 5000)):
        data = mutated(random, random.choice(originals))
        said = answers(native, data)
        assert said == answers(reference, data), data.hex()
        verdicts[said[1] if len(said) == 2 else "accepted"] += 1
    for words in ("accepted", "header", "padding", "names", "no node", "not in order", "index"):
        assert any(words in verdict for verdict in verdicts), words
