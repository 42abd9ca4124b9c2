"""Describes every msgspec type that is stored or sent, without the Python names of its parts.

vectors/wire.json records these descriptions, and test_wire_formats.py compares them with the code.
"""

import json
from collections.abc import Iterator
from itertools import count
from pathlib import Path
from typing import Any

import msgspec
from msgspec import inspect

from ringleader.cli.cluster import download
from ringleader.limits import DISK_ID_BYTES
from ringleader.node.console import gather as console_gather
from ringleader.node.console import history as console_history
from ringleader.node.console import locks as console_locks
from ringleader.runtime.backup import file as backup_file
from ringleader.runtime.config import outline
from ringleader.runtime.datadir import addresses, counters
from ringleader.runtime.membership import admin_server, discovery, joining, report, standalone
from ringleader.runtime.membership.map import changes, cluster_map, interfaces, map_file, restored
from ringleader.runtime.membership.moves import messages
from ringleader.runtime.membership.planner import requests
from ringleader.runtime.peers import admin, codec
from ringleader.services.locks import commands as cell_commands
from ringleader.services.locks import machine as cell_machine
from ringleader.services.locks import tree as cell_tree
from ringleader.services.objects import entries as object_entries
from ringleader.services.objects import models as object_models
from ringleader.services.objects import rows as object_rows
from ringleader.services.objects import snapshots as object_snapshots
from ringleader.services.objects.hosting import backup_gateway
from ringleader.services.objects.hosting import backups as object_backups
from ringleader.services.objects.hosting import frames as object_frames
from ringleader.services.objects.hosting import messages as object_messages
from ringleader.services.store.redis import broadcast, presence

VECTORS = Path(__file__).parents[1] / "vectors" / "wire.json"

#: The outermost types that are encoded as MessagePack. The keys are those of the vectors.
MSGPACK: dict[str, Any] = {
    "agent message": messages.Message,
    "admin request": requests.AdminEnvelope,
    "admin reply": requests.AdminReply,
    "cluster status": report.ClusterStatus,
    "cluster map": cluster_map.ClusterMap,
    "map change": changes.MapChange,
    "map exchange": admin_server._MapExchange,
    "join request": joining.JoinApplication,
    "join reply": joining.JoinTerms | joining.JoinAccepted | joining.JoinDenied,
    "discovery reply": discovery.DiscoveryReply,
    "invitation request": joining.InvitationRequest,
    "invitation reply": joining.Invited | joining.JoinDenied,
    "join settings": standalone._Settings,
    "peer hello": codec.Hello,
    "peer ping": codec.Ping,
    "peer pong": codec.Pong,
    "peer bye": codec.Bye,
    "peer fragment": codec.Fragment,
    "peer relay": codec.Relay,
    "peer routes": codec.Routes,
    "peer switch": codec.Switch,
    "peer knock": codec.Knock,
    "peer challenge": codec.Challenge,
    "peer request": codec.PeerRequest,
    "peer response": codec.PeerResponse,
    "object backup message": object_backups.Message,
    "object backup request": backup_gateway.Request,
    "object backup reply": backup_gateway.Reply,
    "object member message": object_messages.Message,
    "object client frame": object_frames.FromClient,
    "object port frame": object_frames.FromMember,
    "lock command": cell_commands.Command,
    "lock message": cell_commands.Message,
    "lock session": cell_machine.CellSession,
    "lock znode": cell_tree.Znode,
    "object batch": object_entries.Batch,
    "object switch": object_entries.Switch,
    "object key": object_rows.KeyRow,
    "object alarm": object_rows.Alarm,
    "object alarm that was put off": object_rows.RetriedAlarm,
    "object outline": object_models.Outline,
    "object snapshot header": object_snapshots.Header,
    "store presence": presence.Update,
    "store message summary": broadcast.Summary,
    "lock listing": console_locks.Message,
}
#: The outermost types that are encoded as JSON.
JSON: dict[str, Any] = {
    "map file": map_file._File,
    "map file content": interfaces.AgentState,
    "addresses file": addresses.AddressRecord,
    "counters file": counters.CounterRecord,
    "admin key file": admin._File,
    "backup manifest": backup_file.Manifest,
    "restored groups": restored.RestoredGroups,
    "backup policies": download._WithPolicies,
    "cluster outline": outline.Outline,
    "node status": console_gather.StatusSample,
    "node history": console_history.NodeHistory,
}
ROOTS = MSGPACK | JSON

_WithFields = inspect.StructType | inspect.TypedDictType | inspect.DataclassType
_COLLECTIONS = (inspect.ListType, inspect.VarTupleType, inspect.SetType, inspect.FrozenSetType)


def recorded() -> dict[str, dict[str, list[str]]]:
    """Return the recorded "schema" and "samples" of each root."""
    found: dict[str, dict[str, list[str]]] = json.loads(VECTORS.read_text("utf-8"))
    return found


def encode(root: str, value: object) -> str:
    """Encode a value of this root as JSON, or as MessagePack in hexadecimal."""
    if root in JSON:
        return msgspec.json.encode(value).decode()
    return msgspec.msgpack.encode(value).hex()


def decode(root: str, sample: str) -> object:
    """Decode what `encode` returned."""
    if root in JSON:
        return msgspec.json.decode(sample, type=ROOTS[root])
    return msgspec.msgpack.decode(bytes.fromhex(sample), type=ROOTS[root])


def parts(kind: inspect.Type, path: str = "$") -> Iterator[tuple[str, inspect.Type]]:
    """Yield the type and all types within it, each with its path in the encoded value."""
    if isinstance(kind, inspect.UnionType):
        for each in kind.types:
            yield from parts(each, path)
        return
    if isinstance(kind, inspect.StructType) and kind.tag is not None:
        path += f"<{kind.tag!r}>"
    yield path, kind
    if isinstance(kind, _WithFields):
        for at, field in enumerate(kind.fields):
            yield from parts(field.type, _field_path(kind, path, at))
    elif isinstance(kind, inspect.TupleType):
        for at, each in enumerate(kind.item_types):
            yield from parts(each, f"{path}[{at}]")
    elif isinstance(kind, inspect.DictType):
        yield from parts(kind.key_type, f"{path}{{key}}")
        yield from parts(kind.value_type, f"{path}{{value}}")
    elif isinstance(kind, _COLLECTIONS):
        yield from parts(kind.item_type, f"{path}[]")


def _field_path(kind: _WithFields, path: str, at: int) -> str:
    is_array = isinstance(kind, inspect.StructType) and kind.array_like
    return f"{path}[{at}]" if is_array else f"{path}.{kind.fields[at].encode_name}"


def _default(field: inspect.Field) -> Any:
    return field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()


def schema(root: Any) -> list[str]:
    """Return one line for each fact about the encoding. A compatible change only adds lines."""
    lines = []
    for path, kind in parts(inspect.type_info(root)):
        if isinstance(kind, inspect.StructType):
            options = ("array_like", "omit_defaults", "forbid_unknown_fields")
            words = [each for each in options if getattr(kind.cls.__struct_config__, each)]
            words += [f"tag_field={kind.tag_field}"] if kind.tag_field else []
            lines.append(" ".join([f"{path}: struct", *words]))
            for at, field in enumerate(kind.fields):
                default = "" if field.required else msgspec.json.encode(_default(field)).decode()
                presence = f"default {default}" if default else "required"
                lines.append(f"{_field_path(kind, path, at)}: field {at}, {presence}")
        elif isinstance(kind, inspect.LiteralType):
            lines += [f"{path}: value {value!r}" for value in kind.values]
        elif isinstance(kind, inspect.EnumType):  # The status shows the names of the members.
            lines += [f"{path}: value {each.value!r}, {each.name}" for each in kind.cls]
        else:
            lines.append(f"{path}: {type(kind).__name__.removesuffix('Type').lower()}")
    return sorted(lines)


def samples(root: Any) -> list[Any]:
    """Return values that together use each member of each union, and leave no field unset."""
    return _values(inspect.type_info(root), count(1))


def _rows(columns: list[list[Any]]) -> list[list[Any]]:
    height = max(map(len, columns), default=1)
    return [[column[at % len(column)] for column in columns] for at in range(height)]


def _values(kind: inspect.Type, numbers: Iterator[int]) -> list[Any]:
    match kind:
        case inspect.UnionType():
            return [value for each in kind.types for value in _values(each, numbers)]
        case inspect.StructType() | inspect.TypedDictType() | inspect.DataclassType():
            columns = []
            for field in kind.fields:
                values = _values(field.type, numbers)
                columns.append([it for it in values if it not in (None, _default(field))] or values)
            names = [field.name for field in kind.fields]
            return [kind.cls(**dict(zip(names, row, strict=True))) for row in _rows(columns)]
        case inspect.TupleType():
            return [tuple(row) for row in _rows([_values(it, numbers) for it in kind.item_types])]
        case inspect.DictType():
            columns = [_values(kind.key_type, numbers), _values(kind.value_type, numbers)]
            return [{key: value} for key, value in _rows(columns)]
        case inspect.LiteralType():
            return [kind.values[-1]]
        case inspect.EnumType():
            return [list(kind.cls)[-1]]
        case inspect.BoolType():
            return [True, False]
        case inspect.NoneType():
            return [None]
        case inspect.IntType() | inspect.FloatType():
            number = next(numbers) + (0.5 if isinstance(kind, inspect.FloatType) else 0)
            return [max(min(number, kind.le or number), kind.ge or 0)]
        case inspect.StrType() | inspect.AnyType():
            return [f"s{next(numbers)}"]
        case inspect.BytesType():
            size = kind.min_length or min(DISK_ID_BYTES, kind.max_length or DISK_ID_BYTES)
            return [(b"b%d" % next(numbers)).ljust(size, b".")]
        case inspect.RawType():
            return [msgspec.Raw(b"%d" % next(numbers))]
    assert isinstance(kind, _COLLECTIONS), f"there is no sample of {kind}"
    return [[value] * (kind.min_length or 1) for value in _values(kind.item_type, numbers)]
