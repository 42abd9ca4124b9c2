"""Decides whether a class can read the data that another version of it has stored.

It can if it only adds to that version: fields with a default, members of an enum, values of a
`Literal`, or types of a union that has tags already. `codec.py` makes the shapes.
"""

from __future__ import annotations

from typing import Any

import msgspec

_WITH_NAMES = ("enum", "flags", "Literal")


def obstacle(old: list[Any], new: list[Any], where: str) -> str | None:
    """Return why values that were stored with the shape `old` do not fit `new`, or None."""
    if old == new:
        return None
    kind = old[0]
    is_alike = kind == new[0] and len(old) == len(new)
    if not is_alike or (kind == "union" and _has_tags(old) != _has_tags(new)):
        return f"{where} was stored as {text_of(old)}, and is now {text_of(new)}"
    if kind in _WITH_NAMES:
        gone = [name for name in old[1] if name not in new[1]]
        return f"{where} can no longer be {gone[0]}" if gone else None
    if kind == "record":
        return _obstacle_of_fields(old[1], new[1], where)
    if kind == "union":
        if not _has_tags(old):  # the name of the only class is not stored, so it may change
            pairs = [(_only(old), _only(new))]
        elif gone := [tag for tag in old[1] if tag not in new[1]]:
            return f"{where} can no longer be a {gone[0]}"
        else:
            pairs = [(shape, new[1][tag]) for tag, shape in old[1].items()]
    else:
        pairs = list(zip(old[1:], new[1:], strict=True))
    return next(filter(None, (obstacle(*pair, where) for pair in pairs)), None)


def _has_tags(union: list[Any]) -> bool:
    return len(union[1].keys() - {"None"}) > 1


def _only(union: list[Any]) -> Any:
    return next(shape for tag, shape in union[1].items() if tag != "None")


def _obstacle_of_fields(old: dict[str, Any], new: dict[str, Any], where: str) -> str | None:
    """Compare the fields of two records. Each is a list of its shape and maybe its default."""
    for key, (shape, *default) in old.items():
        if key not in new:
            return (
                f"{where}.{key} is stored, but is no longer a field. If it was renamed, annotate "
                f'the new field with `Annotated[..., StoredAs("{key}")]`'
            )
        if found := obstacle(shape, new[key][0], f"{where}.{key}"):
            return found
        # A value that was stored before the field was added still relies on its default.
        if default and not (new[key][1:] and _is_same_default(default[0], new[key][1])):
            return f"{where}.{key} has another default than before"
    for key, (_, *default) in new.items():
        if key not in old and not default:
            return f"{where}.{key} is new, and has no constant default for the stored values"
    return None


def _is_same_default(old: bytes, new: bytes) -> bool:
    if old == new or not (old and new):
        return old == new
    return _is_within(msgspec.msgpack.decode(old), msgspec.msgpack.decode(new))


def _is_within(old: Any, new: Any) -> bool:
    """Return whether two plain values are equal, apart from fields that records have gained."""
    if type(old) is not type(new):
        return False
    if isinstance(old, dict):
        return all(key in new and _is_within(it, new[key]) for key, it in old.items() if key)
    if isinstance(old, list):
        return len(old) == len(new) and all(map(_is_within, old, new))
    return repr(old) == repr(new)


def text_of(shape: list[Any]) -> str:
    """Return a shape as text, without the fields of records and the members of enums."""
    kind = str(shape[0])
    if kind == "union":
        return " | ".join(sorted({*map(text_of, shape[1].values())}))
    if len(shape) == 1 or kind == "record" or kind in _WITH_NAMES:
        return kind
    items = ", ".join(map(text_of, shape[1:]))
    return (
        f"tuple[{items}, ...]" if kind == "tuple" else f"{kind.replace('fixed', 'tuple')}[{items}]"
    )
