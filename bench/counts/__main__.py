"""Count what one operation costs, and fail if that differs from the record by more than 3 %.

    python -m bench.counts [CASE ...]          compare the working tree with recorded.json
    python -m bench.counts --record "WHY"      record the counts that have changed, and the reason
    python -m bench.counts --against COMMIT    compare with another commit, or a compiled checkout

The exit status is 1 if a count has changed, and 2 if it cannot be taken. See bench/README.md.
"""

import argparse
import io
import json
import sys
import tarfile
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from bench.counts.callgrind import Cost, CountError, Counts, count
from bench.support import builds
from bench.support.report import ROOT

RECORD: Final = Path(__file__).with_name("recorded.json")
#: A gain must be recorded too, or it would hide a later loss.
CHANGE_MAX: Final = 0.03
#: The layout of the memory alone, which follows even from the clone's path, moves an estimate by up
#: to 2 %. So the number of instructions must have changed by this share too.
INSTRUCTIONS_CHANGE_MIN: Final = 0.01


def count_commit(name: str, cases: Sequence[str], root: Path = ROOT) -> dict[str, Cost]:
    """Count another version of the package on this machine, with the cases below `root`."""
    build = builds.locate(name)
    builds.ensure(build)
    return count(build.path, cases, root).costs


def count_recording_commit(cases: Sequence[str]) -> dict[str, Cost]:
    """Count the commit that last changed the record, with its own cases."""
    if builds.git(ROOT, "rev-parse", "--is-shallow-repository").strip() != b"false":
        raise CountError("That commit needs the whole history: git fetch --unshallow")
    commit = builds.git(ROOT, "log", "-1", "--format=%h", "--", str(RECORD)).decode("ascii").strip()
    archive = builds.git(ROOT, "archive", commit, "bench/__init__.py", "bench/counts")
    with tempfile.TemporaryDirectory() as root, tarfile.open(fileobj=io.BytesIO(archive)) as files:
        files.extractall(root, filter="data")
        return count_commit(commit, cases, Path(root))


def baseline(record: dict[str, Any], now: Counts) -> dict[str, Cost]:
    """Return the recorded counts as this machine would have taken them."""
    cases = [name for name in now.costs if name in record["cases"]]
    if record["toolchain"] == now.toolchain or not cases:
        return {name: Cost(*map(record["cases"][name].get, Cost._fields)) for name in cases}
    others = [name for name, it in now.toolchain.items() if record["toolchain"].get(name) != it]
    print(
        f"The record is from a machine that differs in: {', '.join(others)}. So the commit that "
        "recorded it is counted here too.",
        flush=True,
    )
    return count_recording_commit(cases)


def has_changed(now: Cost, before: Cost) -> bool:
    """Return whether a cost differs by more than the gate allows."""
    cycles, instructions = (abs(new - old) / old for new, old in zip(now, before, strict=True))
    return cycles > CHANGE_MAX and instructions > INSTRUCTIONS_CHANGE_MIN


def compare(now: dict[str, Cost], before: dict[str, Cost]) -> list[str]:
    """Print the counts, and return the cases that are new or have changed."""
    changed = []
    print(f"{'case':16}{'instructions':>14}{'cycles':>12}{'before':>12}{'change':>9}")
    for name, cost in now.items():
        old = before[name].cycles if name in before else 0
        change = f"{cost.cycles / old - 1:+.1%}" if old else "new"
        print(f"{name:16}{cost.instructions:14,}{cost.cycles:12,}{old:12,}{change:>9}")
        if not old or has_changed(cost, before[name]):
            changed.append(name)
    return changed


def recorded(record: dict[str, Any], now: Counts, changed: list[str], why: str) -> dict[str, Any]:
    """Return the new record. The other cases keep their counts, so that small steps add up."""
    cases = {}
    for name, cost in now.costs.items():
        if name in changed:
            cases[name] = {**cost._asdict(), "why": why}
        elif record["toolchain"] == now.toolchain:
            cases[name] = record["cases"][name]
        else:
            cases[name] = record["cases"][name] | cost._asdict()
    return {"toolchain": now.toolchain, "cases": cases}


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(
        "python -m bench.counts", description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("cases", nargs="*", metavar="CASE", help="by default, all cases")
    group = parser.add_mutually_exclusive_group()
    group.add_argument("--record", metavar="WHY", help="a sentence that explains the change")
    group.add_argument("--against", metavar="COMMIT", help="it is compiled once")
    chosen = parser.parse_args(arguments)
    if chosen.record is not None and (chosen.cases or not chosen.record.strip()):
        parser.error("--record takes the reason for the change, and counts all cases")
    record = json.loads(RECORD.read_text("utf-8"))
    try:
        now = count(ROOT / "python", chosen.cases)
        if chosen.against:
            before = count_commit(chosen.against, chosen.cases)
        else:
            before = baseline(record, now)
    except (CountError, builds.BuildError) as error:
        print(error, file=sys.stderr)
        return 2
    changed = compare(now.costs, before)
    if chosen.record:
        text = json.dumps(recorded(record, now, changed, chosen.record), indent=2)
        RECORD.write_text(text + "\n", encoding="utf-8")
        print(f"Commit bench/counts/{RECORD.name} together with the change.")
        return 0
    if changed and not chosen.against:
        print(
            f"These counts differ from the record by more than {CHANGE_MAX:.0%}: "
            f"{', '.join(changed)}.\nIf that is intended, record them with the reason:\n"
            '    python -m bench.counts --record "WHY"'
        )
    return int(bool(changed))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
