"""The list of commands in `ringleader --help`, grouped by what a user wants to do."""

from __future__ import annotations

from typing import Final

import click

#: Each command is in exactly one group. Within a group, the most used ones come first.
GROUPS: Final = {
    "Start here": ("demo", "up", "assign"),
    "Place keys on nodes": ("ring", "balance", "plan", "plot", "availability"),
    "Use a cluster": ("status", "lock", "cell", "bench"),
    "Operate a cluster": (
        "serve",
        "cluster",
        "join",
        "backup",
        "restore",
        "fork",
        "readdress",
        "wal",
        "secret",
        "token",
    ),
    "Test and compare algorithms": ("simulate", "compare"),
    "Set up your shell": ("completion",),
}


def write_commands(
    app: click.Group, context: click.Context, formatter: click.HelpFormatter
) -> None:
    """Write the commands for `--help` in titled sections, with their summaries aligned."""
    width = max(map(len, app.list_commands(context)))
    for title, names in GROUPS.items():
        commands = {name: app.get_command(context, name) for name in names}
        with formatter.section(title):
            formatter.write_dl(
                [(name.ljust(width), it.short_help or "") for name, it in commands.items() if it]
            )
    formatter.write_paragraph()
    formatter.write_text("Run `ringleader COMMAND --help` to see the options of a command.")
