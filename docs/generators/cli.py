"""Writes reference/cli.md from the commands and options that the command line declares."""

import inspect
import re
import textwrap
from collections import Counter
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


#: An option that this many commands describe in the same words is described only once.
COMMON_MIN = 3

Row = tuple[str, str]


def page() -> str:
    root = click.Context(app, info_name="ringleader")
    common = _common(root)
    blocks = [HEAD]
    links = {
        title: ", ".join(f"[`{name}`](#ringleader-{name})" for name in names)
        for title, names in GROUPS.items()
    }
    blocks.append("\n".join(f"- **{title}:** {names}" for title, names in links.items()))
    for title, names in GROUPS.items():
        blocks.append(f"## {title}")
        for name in names:
            for context in _contexts(root, name):
                blocks += _command(context, common)
    blocks += ["## Common options", markup.table(("Option", "Meaning"), sorted(common))]
    return "\n\n".join(blocks) + "\n"


def _contexts(parent: click.Context, name: str) -> Iterator[click.Context]:
    """A command, and then its subcommands."""
    command = parent.command.get_command(parent, name)
    context = click.Context(command, parent, info_name=name, **command.context_settings)
    yield context
    if isinstance(command, click.Group):
        for each in command.list_commands(context):
            yield from _contexts(context, each)


def _common(root: click.Context) -> set[Row]:
    """The options that many commands share. Each name has only its most frequent meaning."""
    contexts = (it for names in GROUPS.values() for name in names for it in _contexts(root, name))
    counts = Counter(row for context in contexts for row in _options(context))
    by_name: dict[str, Row] = {}
    for row, count in counts.most_common():
        if count >= COMMON_MIN:
            by_name.setdefault(_name(row), row)
    return set(by_name.values())


def _command(context: click.Context, common: set[Row]) -> Iterator[str]:
    command = context.command
    yield f"{'#' * (1 + len(context.command_path.split()))} {context.command_path}"
    if (usage := command.collect_usage_pieces(context)) != ["[OPTIONS]"]:
        yield markup.fenced(" ".join([context.command_path, *usage]))
    for paragraph in inspect.cleandoc(command.help).partition("\f")[0].strip().split("\n\n"):
        if paragraph.lstrip(" ").startswith("\b"):  # click's mark for text that it must not wrap
            yield markup.fenced(textwrap.dedent(paragraph.partition("\n")[2]))
        else:
            yield _prose(paragraph)
    rows = _options(context)
    if own := [row for row in rows if row not in common]:
        yield markup.table(("Option", "Meaning"), own)
    if shared := [f"`{_name(row)}`" for row in rows if row in common]:
        yield f"[Common options](#common-options): {', '.join(shared)}."


def _options(context: click.Context) -> list[Row]:
    rows = []
    for option in context.command.params:
        if isinstance(option, click.Option) and not option.hidden:
            usage, text = option.get_help_record(context)
            meaning = _prose(" ".join(text.split()))
            rows.append((f"`{usage}`".replace("|", "\\|"), meaning.replace("|", "\\|")))
    return rows


def _name(row: Row) -> str:
    """The names of an option, without its placeholder."""
    return ", ".join(re.findall(r"(?<=[` ])--?[\w-]+", row[0]))


def _prose(text: str) -> str:
    return markup.escaped(OPTION.sub(lambda found: found[1] or f"`{found[2]}`", text))
