"""Types of options that tell the shell what to complete, and the user what was meant."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import click

from ringleader.errors import nearest

#: A file that the command opens itself, with its own messages.
PATH = click.Path(readable=False)


class OneOf(click.Choice[str]):
    """A choice that suggests the nearest word.  The command group makes one of every choice."""

    def get_invalid_choice_message(self, value: Any, ctx: click.Context | None) -> str:
        message = super().get_invalid_choice_message(value, ctx)
        near = nearest(value, self.choices)
        return message.removesuffix(".") + near if near else message


class Offered(click.types.StringParamType):
    """Text that the command checks itself.  The shell completes these words."""

    def __init__(self, choices: Iterable[str]) -> None:
        self.choices = tuple(choices)
