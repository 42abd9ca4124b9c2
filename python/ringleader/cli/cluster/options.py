"""What the commands that ask a running cluster share."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

import click

from ringleader.cli.as_json import print_json
from ringleader.errors import RingleaderError

EXIT_NOT_YET: Final = 1

dir_option = click.option(
    "--dir", "directory", metavar="DIR", help="Directory of a node, or of `ringleader up`."
)
config_option = click.option(
    "--config", "file", metavar="FILE", help="Cluster file of any other cluster."
)


@contextmanager
def refusals(*, as_json: bool) -> Iterator[None]:
    """With --json, a refusal prints an object too."""
    try:
        yield
    except (RingleaderError, OSError) as error:
        if as_json:
            print_json({"outcome": "refused", "message": str(error)}, indent=2)
        raise
