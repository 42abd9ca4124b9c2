"""`--json`: the option of all commands, and what it prints."""

from __future__ import annotations

import json
import math
from typing import Any

import click

json_option = click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
#: For commands whose result is worth keeping.
json_file_option = click.option(
    "--json",
    "json_path",
    is_flag=False,
    flag_value="-",
    metavar="[FILE]",
    help="Write the result as JSON to FILE; without FILE, or with -: to standard output.",
)


def json_text(value: object, indent: int | None = None) -> str:
    """JSON has neither NaN nor infinity: they become null."""
    try:
        return json.dumps(value, indent=indent, allow_nan=False)
    except ValueError:
        return json.dumps(_finite(value), indent=indent, allow_nan=False)


def print_json(value: object, indent: int | None = None) -> None:
    """Print one value to standard output; without `indent`, on one line."""
    click.echo(json_text(value, indent))


def _finite(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: _finite(each) for key, each in value.items()}
    if isinstance(value, list | tuple):
        return [_finite(each) for each in value]
    return None if isinstance(value, float) and not math.isfinite(value) else value
