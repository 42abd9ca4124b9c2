"""Reads TOML tables strictly, and collects all errors, each with its key and the remedy."""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterable, Mapping
from typing import Any

from ringleader import limits
from ringleader.errors import ClusterFileError, nearest

_BARE = re.compile(r"[A-Za-z0-9_-]+")


class ConfigErrors:
    """Collects the errors of a configuration file, so that all are reported at once."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._texts: list[str] = []

    def __bool__(self) -> bool:
        return bool(self._texts)

    def add(self, key: str, text: str) -> None:
        """Record an error about the setting `key`, or about the whole file if `key` is empty."""
        self._texts.append(f"{self._path}: {key}: {text}" if key else f"{self._path}: {text}")

    def raise_if_any(self) -> None:
        """Raise a ClusterFileError that lists the recorded errors, if there are any."""
        if not self._texts:
            return
        shown = self._texts[: limits.CLUSTER_FILE_ERRORS_MAX]
        if more := len(self._texts) - len(shown):
            shown.append(f"{self._path}: and {more} more errors")
        raise ClusterFileError("\n".join(shown))


class TomlTable:
    """Reads and validates the keys of one TOML table. Keys that nobody reads are errors.

    A method that finds an invalid value records an error, and returns the default.
    """

    def __init__(self, given: Any, where: str, errors: ConfigErrors) -> None:
        self._where = where
        self.errors = errors
        self._known: list[str] = []
        self._left: dict[str, Any] = {}
        if isinstance(given, Mapping):
            self._left = dict(given)
        else:
            self.error("", f"must be a table, not {kind_of(given)}")

    def key(self, name: str) -> str:
        """Return the full dotted name of one of this table's keys, such as "tls.cert"."""
        return f"{self._where}.{name}" if self._where and name else self._where or name

    def error(self, name: str, text: str) -> None:
        """Record an error about one key of this table, or about the table if `name` is empty."""
        self.errors.add(self.key(name), text)

    def peek(self, name: str, default: Any = None) -> Any:
        """Return a key's value unchecked, and do not mark the key as read."""
        return self._left.get(name, default)

    def take(self, name: str, default: Any = None, *, needed: str = "") -> Any:
        """Return a key's value unchecked, and mark the key as read.

        If `needed` is given, a missing key is an error, with `needed` as the advice.
        """
        self._known.append(name)
        if name in self._left:
            return self._left.pop(name)
        if needed:
            self.error(name, f"is missing: {needed}")
        return default

    def text(
        self,
        name: str,
        default: str = "",
        *,
        needed: str = "",
        pattern: re.Pattern[str] | None = None,
        of: str = "",
        among: Collection[str] = (),
    ) -> str:
        """Read and validate a string setting.

        Args:
            needed: makes the key mandatory, and is the advice if it is missing.
            pattern: must match the whole value.
            of: the advice if `pattern` does not match.
            among: the allowed values.
        """
        there = name in self._left
        value = self.take(name, default, needed=needed)
        if not there:
            return default
        if not isinstance(value, str):
            self.error(name, f"must be a string in quotes, not {kind_of(value)}")
            return default
        if among and value not in among:
            self.error(name, f"{value!r} is not one of {listed(among)}{nearest(value, among)}")
            return default
        left_out = value == default and not needed  # an explicit default is always valid
        if pattern is not None and not left_out and not pattern.fullmatch(value):
            self.error(name, f"invalid value {value!r}: {of}")
            return default
        if "\0" in value:
            self.error(name, "contains a NUL character")
            return default
        return value

    def number(
        self, name: str, default: int, low: int, high: int, *, unit: str = "", needed: str = ""
    ) -> int:
        """Read an integer setting between `low` and `high`. With `needed`, the key is mandatory."""
        there = name in self._left
        value = self.take(name, default, needed=needed)
        if not there:
            return default
        if isinstance(value, bool) or not isinstance(value, int):
            self.error(name, f"must be a whole number, not {kind_of(value)}")
            return default
        if not low <= value <= high:
            self.error(name, f"{value} is not between {low} and {high}{unit and f' {unit}'}")
            return default
        return value

    def real(self, name: str, default: float, low: float, high: float) -> float:
        """Read a numeric setting between `low` and `high`, and return it as a float."""
        value = self.take(name, default)
        if isinstance(value, bool) or not isinstance(value, int | float):
            self.error(name, f"must be a number, not {kind_of(value)}")
            return default
        if not low <= value <= high:  # rejects NaN, too
            self.error(name, f"{value} is not between {low:g} and {high:g}")
            return default
        return float(value)

    def flag(self, name: str, default: bool) -> bool:
        """Read a setting that must be true or false."""
        value = self.take(name, default)
        if not isinstance(value, bool):
            self.error(name, f"must be true or false, not {kind_of(value)}")
            return default
        return value

    def done(self) -> None:
        """Report each key of the table that was not read as an unknown key."""
        for name in self._left:
            near = nearest(name, self._known)
            known = "" if near else f"; the keys are {listed(self._known)}"
            self.error(name, f"unknown key{near}{known}")


def kind_of(value: object) -> str:
    """Name the type of a TOML value for an error message, such as "a string"."""
    kinds = {str: "a string", bool: "a boolean", int: "an integer", float: "a decimal number"}
    kinds |= {list: "a list", dict: "a table"}
    return kinds.get(type(value), type(value).__name__)


def listed(names: Iterable[str]) -> str:
    """Join up to 16 names with commas for a message, and count the rest."""
    shown = list(names)
    return ", ".join(shown[:16]) + (f" and {len(shown) - 16} more" if len(shown) > 16 else "")


def toml(value: Any) -> str:
    """Format a value as TOML. JSON strings are valid TOML, except for the character DEL."""
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, str):
        return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")
    if isinstance(value, Mapping):
        pairs = (f"{toml_key(key)} = {toml(each)}" for key, each in value.items())
        return "{ " + ", ".join(pairs) + " }"
    if isinstance(value, list):
        return "[" + ", ".join(toml(each) for each in value) + "]"
    return repr(value)


def toml_key(name: str) -> str:
    """Format a key as TOML, without quotes where that is possible."""
    return name if _BARE.fullmatch(name) else toml(name)
