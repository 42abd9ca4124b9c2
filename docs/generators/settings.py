"""Writes the tables of the cluster file's keys and of the variables, from the table of settings."""

from collections.abc import Callable, Iterable
from dataclasses import MISSING
from functools import partial

from ringleader.runtime.config.cluster import SETTINGS, VARIABLES, rows
from ringleader.runtime.config.environment import PREFIX, variable_of
from ringleader.runtime.config.tables import AUTO, Setting, toml


def _value(row: Setting, value: object) -> str:
    """A default, as the manual shows it."""
    if value is MISSING or value in ("", (), {}):
        return "none"
    if isinstance(value, int) and value and "bytes" in row.key and value % 2**20 == 0:
        return f"{value // 2**20} MiB"
    return f"`{toml(value)}`" if isinstance(value, str) else toml(value)


def _default(row: Setting) -> str:
    if row.needed:
        return "required"
    return row.shown or _value(row, AUTO if row.is_auto else row.default)


def _meaning(row: Setting) -> str:
    if not row.allowed or not isinstance(row.allowed[0], str):
        return row.help
    *first, last = (f"`{toml(each)}`" for each in row.allowed)
    return f"{row.help} The values are {', '.join(first)} and {last}."


def _table(title: str, cells: Iterable[tuple[str, str, str]]) -> str:
    lines = (f"| `{name}` | {default} | {meaning} |" for name, default, meaning in cells)
    return "\n".join([f"| {title} | default | meaning |", "| --- | --- | --- |", *lines])


def keys(*tables: str) -> str:
    """The keys of these tables of the cluster file."""
    found = [row for table in tables for row in rows(table)]
    return _table(
        "key", ((it.key.removeprefix("nodes."), _default(it), _meaning(it)) for it in found)
    )


def variables(found: Iterable[Setting]) -> str:
    """The variables of these settings."""
    cells = []
    for row in (it for it in found if it.variable is not None):
        default = row.env_shown or (
            _value(row, row.env_default) if row.env_default else _default(row)
        )
        name = variable_of(row.key).removeprefix(PREFIX)
        cells.append(
            (name, default.replace('"', ""), _meaning(row).replace('`"', "`").replace('"`', "`"))
        )
    return _table("variable", cells)


CLUSTER_FILE: dict[str, Callable[[], str]] = {
    "keys": partial(keys, "", "tls", "log"),
    **{table: partial(keys, table) for table in ("nodes", "timing", "limits", "locks", "backup")},
}
ENVIRONMENT: dict[str, Callable[[], str]] = {
    "node": lambda: variables(
        [
            *(row for row in VARIABLES if row.table == "start"),
            SETTINGS["password_file"],
            *rows("nodes"),
            *(row for row in VARIABLES if row.table != "start"),
        ]
    ),
    "cluster": lambda: variables(row for row in rows("") if row.not_local),
}
