"""Keys and locators that all engines are tried on."""

import datetime
import decimal
import importlib.util
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from engines import local
from support.needs import give_up

from ringleader import HashRing, Node, placement

NAMES = [f"10.0.0.{number}:11211" for number in (3, 10, 1, 7, 2, 12, 5, 4)]
#: One node in the middle and the last one own nothing.
RING = HashRing([Node(name, weight=0 if name in NAMES[3:5] else 1) for name in NAMES])
ROWS = 60


def needs_engine(package: str) -> None:
    if not importlib.util.find_spec(package):
        give_up("Spark, Dask and Ray are large: .ci/engines installs and tests them.")


def integers(bits: int, signed: bool) -> list[int]:
    """Both ends of the range, where a detour through floats or another width would show."""
    low = -(2 ** (bits - 1)) if signed else 0
    return [*range(low, low + ROWS // 2), *range(low + 2**bits - ROWS // 2, low + 2**bits)]


TEXTS = ["", "naïve", "日本", "a\0", " a ", "x" * 300, *(f"user:{n}" for n in range(ROWS - 6))]
BYTES = [b"", b"\xff\0", b"\0", *(bytes([200, n]) for n in range(ROWS - 3))]
SIGNED = {f"int{bits}": integers(bits, True) for bits in (8, 16, 32, 64)}
UNSIGNED = {f"uint{bits}": integers(bits, False) for bits in (8, 16, 32, 64)}
#: By the name of their type in Arrow.
KEYS: dict[str, list[Any]] = {**SIGNED, **UNSIGNED, "string": TEXTS, "binary": BYTES}


def table(kind: str) -> Any:
    return pa.table({"id": pa.array(KEYS[kind], kind)})


def owners(keys: Any, ring: Any = RING) -> list[str]:
    """What a single process finds, key by key."""
    return [ring[key] for key in keys]


def by_node(keys: Any, ring: Any = RING) -> list[list[Any]]:
    return [sorted(key for key in keys if ring[key] == name) for name in ring.names]


def locators() -> dict[str, Any]:
    """One of each class.  Some list their nodes in the order given, not by name."""
    made = [
        *(kind(NAMES) for kind in (placement.AnchorHash, placement.MementoHash, placement.Maglev)),
        *(kind(NAMES) for kind in (placement.JumpHash, placement.MultiProbe, placement.Rendezvous)),
        placement.KetamaRing(NAMES, flavor="libketama", int_keys="text"),
        placement.RedisSlots(NAMES, int_keys="text"),
        *(kind(NAMES, int_keys="bytes") for kind in (placement.NginxRing, placement.EnvoyRing)),
        HashRing(NAMES, hash="siphash13", seed=2**100),
        placement.TokenRing(NAMES),
        placement.Partitions(6, 2, NAMES),
    ]
    return {type(ring).__name__: ring for ring in made}


# --- the manual's table of the types of keys -----------------------------------------------------

UUIDS = [uuid.UUID(int=7**number * 256 % 2**128, version=4) for number in range(35, 35 + ROWS)]
_RAW = [each.bytes for each in UUIDS]
#: For each row of the table, columns of that type, each with the values that it stands for.
COLUMNS: dict[str, list[tuple[Any, list[Any]]]] = {
    title: [(pa.array(KEYS[kind], kind), KEYS[kind]) for kind in kinds]
    for title, kinds in {
        "signed integers of any width": ["int8", "int64"],
        "unsigned integers of up to 32 bits": ["uint32"],
        "unsigned integers of 64 bits": ["uint64"],
        "text": ["string"],
        "bytes": ["binary"],
    }.items()
} | {
    "categories": [(pa.array(TEXTS).dictionary_encode(), TEXTS)],
    "UUIDs": [(pa.array(_RAW, pa.uuid()), UUIDS)],
    "UUIDs as 16 bytes": [(pa.array(_RAW, pa.binary(16)), UUIDS)],
    "UUIDs as text": [
        (pa.array([(str(it), it.hex.upper())[it.int % 3 % 2] for it in UUIDS]), UUIDS)
    ],
    "floats, decimals, dates or booleans": [
        (pa.array([value]), [value])
        for value in (1.5, decimal.Decimal("1.5"), datetime.date(2020, 1, 1), True)
    ],
}
_HEAD, _, *_ROWS = (
    [cell.strip(" `") for cell in line.strip("|").split("|")]
    for line in local.section("Types of keys").splitlines()
    if line.startswith("|")
)
key_types = pytest.mark.parametrize(
    "row",
    [dict(zip(_HEAD, row, strict=True)) for row in _ROWS],
    ids=[" ".join(row[:2]).strip() for row in _ROWS],
)


def check_key_type(
    row: dict[str, str], engine: str, folder: Path, run: Callable[..., list[str]], refusal: str
) -> None:
    """Check a cell of the table. `run(path, **options)` gives the owners of the column "id".

    `refusal` matches the message of the error for a type that the engine does not take.
    """
    options = {"uuids": row["option"].split('"')[1]} if row["option"] else {}
    forms: dict[str, Any] = {"id": lambda id: id, "str(id)": str, "id.bytes": lambda id: id.bytes}
    for at, (cells, values) in enumerate(COLUMNS[row["column of the file"]]):
        path = str(folder / f"{at}.parquet")
        pq.write_table(pa.table({"id": cells}), path, compression="none")
        if row[engine] == "error":
            with pytest.raises(Exception, match=refusal):
                run(path, **options)
        else:
            assert run(path, **options) == owners(map(forms[row[engine]], values))
