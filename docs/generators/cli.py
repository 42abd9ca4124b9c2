"""Writes reference/cli.md from the commands and options that the command line declares."""

from __future__ import annotations

import inspect
import re
import textwrap
from collections.abc import Iterator

import click

from generators import markup
from ringleader.cli.app import app
from ringleader.cli.overview import GROUPS

HEAD = """\
<!-- `python docs/generate.py` writes this page from the texts of --help. Do not edit it. -->

# Command line

This page lists every command of `ringleader` with its options. `python -m ringleader` is the same
program. Every command prints its part of this page when you give it `-h` or `--help`, and
`ringleader --version` prints the version. [Install](../install.md) explains which extras the
commands need.

A command that prints a table prints JSON if you pass `--json`, with `null` for a figure that cannot
be computed. If standard error is a terminal, a command shows its progress there after one second.
The environment variable `NO_COLOR=1` turns colours off, both in commands and in the nodes' logs."""

#: An option, a placeholder or a quoted command in a text of `--help`.
OPTION = re.compile(r"(`[^`]*`)|(?<![\w-])(--[a-z][a-z-]*[a-z]|\$[A-Z_]+)")


def page() -> str:
    root = click.Context(app, info_name="ringleader")
    blocks = [HEAD]
    rows = (
        (f"[`{name}`](#ringleader-{name})", _prose(summary))
        for summaries in GROUPS.values()
        for name, summary in summaries.items()
    )
    blocks.append(markup.table(("Command", "What it does"), rows))
    for title, names in GROUPS.items():
        blocks.append(f"## {title}")
        for name in names:
            blocks += _command(root, name, level=3)
    return "\n\n".join(blocks) + "\n"


def _command(parent: click.Context, name: str, level: int) -> Iterator[str]:
    command = parent.command.get_command(parent, name)
    context = click.Context(command, parent, info_name=name, **command.context_settings)
    yield f"{'#' * level} {context.command_path}"
    yield markup.fenced(" ".join([context.command_path, *command.collect_usage_pieces(context)]))
    for paragraph in inspect.cleandoc(command.help).partition("\f")[0].strip().split("\n\n"):
        if paragraph.lstrip(" ").startswith("\b"):  # click's mark for text that it must not wrap
            yield markup.fenced(textwrap.dedent(paragraph.partition("\n")[2]))
        else:
            yield _prose(paragraph)
    options = [each for each in command.params if isinstance(each, click.Option)]
    if rows := [_option(each, context) for each in options if not each.hidden]:
        yield markup.table(("Option", "Meaning"), rows)
    if isinstance(command, click.Group):
        for each in command.list_commands(context):
            yield from _command(context, each, level + 1)


def _option(option: click.Option, context: click.Context) -> list[str]:
    usage, text = option.get_help_record(context)
    cells = f"`{usage}`", _prose(" ".join(text.split()))
    return [cell.replace("|", "\\|") for cell in cells]


def _prose(text: str) -> str:
    return markup.escaped(OPTION.sub(lambda found: found[1] or f"`{found[2]}`", text))
