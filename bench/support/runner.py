"""Finds the cases, chooses among them, and runs them in pytest processes."""

import json
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from difflib import get_close_matches
from pathlib import Path
from typing import Any

from bench.support import peers
from bench.support.journal import JOURNAL
from bench.support.report import ROOT, SUITES

#: Peers and baselines that are no Python distributions of their own.
OTHER_PEERS = (
    *("etcd", "libraft", "Valkey", "Redis", "ZooKeeper", "SQLite"),
    *("NumPy", "bisect", "dict", "hashlib", "zlib", "Python", "floor", "ringleader"),
)
NO_PEER = "none"
#: The status of a pytest during which this process was interrupted, as a shell has it.
INTERRUPTED = 130


class UsageError(Exception):
    """The command line names something that does not exist."""


@dataclass(frozen=True)
class Listed:
    """A case. `address` is what pytest calls it, and `marks` are the runs that have it."""

    name: str
    address: str
    marks: list[str]

    @property
    def suite(self) -> str:
        return self.name.partition("/")[0]


def run_pytest(
    arguments: Iterable[str],
    variables: Mapping[str, str],
    *,
    capture: bool = False,
    keeps_interrupted: bool = False,
) -> tuple[subprocess.CompletedProcess[str], list[dict[str, Any]]]:
    """Run pytest, and return its process and the entries of its journal.

    Args:
        keeps_interrupted: return the status `INTERRUPTED` with the entries, instead of raising.
    """
    command = [sys.executable, "-m", "pytest", "-c", str(ROOT / "bench" / "pytest.ini")]
    command += ["-qq", "-s", "--no-header", "--tb=short", "--disable-warnings", *arguments]
    inherited = {
        key: value for key, value in os.environ.items() if not key.startswith("RINGLEADER_BENCH_")
    }
    with tempfile.TemporaryDirectory() as scratch:
        journal = Path(scratch) / "journal"
        journal.touch()
        with subprocess.Popen(
            command,
            cwd=ROOT,
            env={**inherited, **variables, JOURNAL: str(journal)},
            stdout=subprocess.PIPE if capture else None,
            stderr=subprocess.STDOUT if capture else None,
            encoding="utf-8",
        ) as process:
            try:
                output, status = process.communicate()[0], process.returncode
            except KeyboardInterrupt:
                process.communicate()  # it was interrupted too, and stops its servers
                if not keeps_interrupted:
                    raise
                output, status = "", INTERRUPTED
        entries = [json.loads(line) for line in journal.read_text("utf-8").splitlines()]
    return subprocess.CompletedProcess(command, status, output), entries


def catalog(suites: Sequence[str], variables: Mapping[str, str]) -> list[Listed]:
    """The cases of these suites, in the order in which they run."""
    for name in suites:
        if name not in SUITES:
            raise UsageError(f"There is no suite {name!r}. {suggestion(name, SUITES)}")
    files = [
        str(path)
        for name in SUITES
        if name in suites
        for path in ROOT.glob(f"bench/*/bench_{name}.py")
    ]
    done, entries = run_pytest(["--collect-only", *files], variables, capture=True)
    if done.returncode != 0:
        raise SystemExit(f"{done.stdout}\nThe suites cannot be imported.")
    return [Listed(**entry) for entry in entries]


def suites_for(patterns: Sequence[str]) -> Sequence[str]:
    """The suites that can hold these cases. Importing only those saves time."""
    named = [pattern.partition("/")[0] for pattern in patterns]
    return named if named and set(named) <= set(SUITES) else SUITES


def choose(listed: Sequence[Listed], patterns: Sequence[str]) -> list[Listed]:
    """The cases that the patterns name.

    A pattern is a case, a case without its parameters, or a suite. Failing that, it is a part of
    a name, in which `*` stands for any text.
    """
    names: set[str] = set()
    for pattern in patterns:
        part = re.compile(".*".join(map(re.escape, pattern.split("*"))), re.IGNORECASE)
        found = [
            case.name
            for case in listed
            if pattern in {case.name, case.name.partition("[")[0], case.suite}
        ] or [case.name for case in listed if part.search(case.name)]
        if not found:
            hint = suggestion(pattern, [case.name for case in listed])
            raise UsageError(f"There is no case {pattern!r}. {hint}")
        names.update(found)
    return [case for case in listed if case.name in names]


def peer_names() -> list[str]:
    known = {name.lower(): name for name in (*peers.versions(), *OTHER_PEERS)}
    return [known[key] for key in sorted(known)]


def peers_variable(parts: Sequence[str] | None) -> dict[str, str]:
    """Check the names that `--peer` was given, and return the variable that passes them on."""
    if parts is None:
        return {}
    chosen, known = [part for part in parts if part != NO_PEER], peer_names()
    for part in chosen:
        if not any(part.lower() in name.lower() or name.lower() in part.lower() for name in known):
            raise UsageError(
                f"There is no peer {part!r}. {suggestion(part, known)} Name another setting of "
                "ours in full, such as 'ringleader, six shards'."
            )
    return {"RINGLEADER_BENCH_PEERS": json.dumps(chosen)}


def check_peers_took_part(parts: Sequence[str] | None, offered: Iterable[str]) -> None:
    """Which peers a case has is known only after its set-up."""
    names = sorted(set(offered))
    for part in parts or ():
        if part != NO_PEER and not any(part.lower() in name.lower() for name in names):
            others = f"They have: {'; '.join(names)}." if names else "They have no peers."
            raise UsageError(f"None of the chosen cases has the peer {part!r}. {others}")


def suggestion(word: str, names: Sequence[str]) -> str:
    """The names that resemble the word, as a whole or in one of their parts."""
    meanings: dict[str, str] = {}
    for name in names:
        stem, _, parameters = name.partition("[")
        suite, _, test = stem.partition("/")
        for text, meant in ((name, name), (stem, stem), (suite, suite), (test, stem)):
            meanings.setdefault(text.lower(), meant)
        meanings.setdefault(parameters.removesuffix("]").lower(), name)
    close = dict.fromkeys(meanings[text] for text in get_close_matches(word.lower(), meanings))
    guess = f"Did you mean {' or '.join(close)}? " if close else ""
    return f"{guess}`python -m bench --list` shows all names."
