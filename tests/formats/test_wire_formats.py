"""Renaming a class or a field changes no stored or sent byte, no setting and no logger's name."""

import importlib
import re
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec import inspect
from support.cluster_file import to_toml
from support.wire_formats import ROOTS, VECTORS, decode, encode, parts, recorded, schema

import ringleader
from ringleader.live import worker as live_worker
from ringleader.locks.protocol import session as locks_session
from ringleader.runtime.config.parse import parse_config
from ringleader.runtime.datadir import addresses
from ringleader.runtime.membership import report
from ringleader.runtime.membership.map import cluster_map
from ringleader.runtime.membership.planner import requests
from ringleader.services.locks import connection
from ringleader.services.store.machine import deliveries

RECORDED = recorded()
#: These structs are never encoded.
IN_MEMORY = {connection._Request, deliveries.Delivery}
#: `msgspec.structs.asdict` turns these structs into JSON, and it ignores `msgspec.field(name=)`.
ENCODED_BY_ATTRIBUTE = [
    addresses.AddressRecord,
    cluster_map.Policy,
    report.ClusterStatus,
    report.MoveStatus,
    requests.ChangePlan,
    requests.PlannedMove,
]


@pytest.mark.parametrize("root", sorted({*ROOTS, *RECORDED}))
def test_the_schema_is_the_recorded_one(root: str) -> None:
    before, now = {*RECORDED.get(root, {}).get("schema", [])}, {*schema(ROOTS[root])}
    assert not before - now, "keep the encoded name with tag= or msgspec.field(name=)"
    assert not now - before, "record the addition with tests/vectors/make_wire.py"


@pytest.mark.parametrize("root", RECORDED)
def test_recorded_samples_decode_and_encode_to_the_same_bytes(root: str) -> None:
    assert RECORDED[root]["samples"]
    for sample in RECORDED[root]["samples"]:
        assert encode(root, decode(root, sample)) == sample


def subclasses(base: type) -> Iterator[type]:
    for each in base.__subclasses__():
        yield each
        yield from subclasses(each)


def test_every_struct_is_recorded() -> None:
    package = Path(ringleader.__file__).parent
    for path in package.rglob("*.py"):
        if re.search(r"msgspec|class .*\btag=", path.read_text("utf-8")):
            names = path.relative_to(package.parent).with_suffix("").parts
            importlib.import_module(".".join(names).removesuffix(".__init__"))
    known = {
        kind.cls
        for root in ROOTS.values()
        for _, kind in parts(inspect.type_info(root))
        if isinstance(kind, inspect.StructType)
    }
    bases = {base for each in known for base in each.__mro__}
    own = {each for each in subclasses(msgspec.Struct) if each.__module__.startswith("ringleader.")}
    assert own - bases == IN_MEMORY, (
        "add the struct to tests/support/wire_formats.py, or to IN_MEMORY"
    )


@pytest.mark.parametrize("struct", ENCODED_BY_ATTRIBUTE)
def test_attributes_that_become_json_keys_have_their_encoded_names(struct: Any) -> None:
    assert struct.__struct_fields__ == struct.__struct_encode_fields__


@pytest.mark.parametrize("left_out", [("wan", "password_env"), ("round_trips", "password_file")])
def test_every_key_of_the_cluster_file_is_read_and_written(left_out: tuple[str, str]) -> None:
    given = tomllib.loads(VECTORS.with_name("cluster-file.toml").read_text("utf-8"))
    given = {key: value for key, value in given.items() if key not in left_out}
    assert tomllib.loads(to_toml(parse_config(given, secrets=False))) == given


def test_the_loggers_of_the_clients_keep_their_names() -> None:
    assert live_worker.log.name == "ringleader.live"
    assert locks_session.log.name == "ringleader.locks"
