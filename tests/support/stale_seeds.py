"""Says when a recorded seed has gone stale for the second time, as far as git's history tells."""

import json
from functools import cache
from pathlib import Path
from typing import Any

from support.history import git

ROOT = Path(__file__).parents[2]


@cache
def _editions(record: Path) -> list[dict[str, Any]]:
    """Return each committed content of a file of seeds."""
    if not record.is_relative_to(ROOT):
        return []
    path = record.relative_to(ROOT).as_posix()
    commits = git(ROOT, "log", "--format=%H", "--", path).split()
    return [json.loads(git(ROOT, "show", f"{commit}:{path}") or "{}") for commit in commits]


def stale_again(record: Path, name: str, key: str = "seed") -> str:
    """Return a line of advice if the seed of `name` has been replaced before, and else "".

    An entry of the record is a seed, or a dictionary that has the seed under `key`.
    """
    entries = [edition.get(name) for edition in _editions(record)]
    seeds = {it.get(key) if isinstance(it, dict) else it for it in entries} - {None}
    if len(seeds) < 2:
        return ""
    return (
        f"This test has had {len(seeds)} seeds already. If a seed goes stale twice, script its "
        "faults instead: see CONTRIBUTING.md.\n"
    )
