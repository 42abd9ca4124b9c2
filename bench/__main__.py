"""Measure ringleader beside its peers. By default, this runs the headline comparisons.

    python -m bench --list                       show the names of all cases and peers
    python -m bench --case scalar --peer tooz    choose among them
    python -m bench --all                        run every case with every peer
    python -m bench compare OLD [NEW]            compare two commits in turns

Options that begin with --benchmark- go to pytest-benchmark. See bench/README.md.
"""

import argparse
import json
import sys
from collections import Counter, defaultdict
from collections.abc import Sequence
from datetime import UTC, datetime
from itertools import groupby
from pathlib import Path
from time import monotonic, time
from typing import Any

from bench.page.contents import HOT_PATHS, WRITTEN, covers, rank
from bench.support import builds, environment, layouts, report, runner, servers, terminal, versus
from bench.support.journal import DEADLINE, POSITION
from bench.support.runner import Listed, UsageError


def commit() -> str:
    """The commit that was measured, marked when the tree had changes; "" outside a repository.

    The files that a run writes do not count as changes, so that it can be completed afterwards.
    """
    others = [f":!{name}" for name in WRITTEN]
    try:
        name = builds.git(report.ROOT, "rev-parse", "--short=12", "HEAD")
        changes = builds.git(report.ROOT, "status", "--porcelain", "-uno", "--", *others)
    except builds.BuildError:
        return ""
    return name.decode("utf-8").strip() + "-dirty" * bool(changes)


def parse(arguments: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m bench",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    several = {"nargs": "+", "action": "extend", "metavar": "NAME"}
    add("--list", action="store_true", help="show the cases instead of running them")
    add("--case", **several, help="these cases; a part of a name is enough")
    add("--peer", **several, help="only these peers; 'none' measures ringleader alone")
    add("--only", **several, help="these suites")
    amount = parser.add_mutually_exclusive_group()
    amount.add_argument("--all", action="store_true", help="every case")
    amount.add_argument("--page", action="store_true", help="the cases of the published pages")
    add("--resume", action="store_true", help="with --page: only what this commit still lacks")
    add("--small", action="store_true", help="prove that all run; measures nothing")
    add("--minutes", type=float, help="end after this time, and keep what has been measured")
    add("--output", type=Path, default=report.RESULTS, help="folder of the raw results")
    passed_on = [word for word in arguments if word.startswith("--benchmark-")]
    chosen, unknown = parser.parse_known_args([word for word in arguments if word not in passed_on])
    if unknown:
        hint = " (write --benchmark-NAME=VALUE, with the sign =)" if passed_on else ""
        parser.error(f"unrecognized arguments: {' '.join(unknown)}{hint}")
    if chosen.minutes is not None and not chosen.minutes > 0:
        parser.error("--minutes must be more than 0")
    if chosen.resume and (not chosen.page or chosen.peer):
        parser.error("--resume needs --page, and takes no --peer")
    chosen.deadline_s = chosen.minutes and time() + 60 * chosen.minutes
    chosen.passed_on = passed_on
    narrowed = chosen.all or chosen.page or chosen.only or chosen.small or chosen.case
    chosen.headlines = not (narrowed or chosen.list)
    return chosen


def variables_of(chosen: argparse.Namespace) -> dict[str, str]:
    """What tells the suites of the choices; bench/support/cases.py reads it."""
    switches = {
        "SMALL": chosen.small,
        "PAGE": chosen.page or chosen.headlines,
        "HEADLINES": chosen.headlines,
    }
    variables = {f"RINGLEADER_BENCH_{name}": "1" for name, is_on in switches.items() if is_on}
    if chosen.deadline_s:
        variables[DEADLINE] = str(chosen.deadline_s)
    return variables | runner.peers_variable(chosen.peer)


def select(chosen: argparse.Namespace, variables: dict[str, str]) -> list[Listed]:
    cases = runner.catalog(chosen.only or runner.suites_for(chosen.case or ()), variables)
    if chosen.case:
        cases = runner.choose(cases, chosen.case)
    if chosen.page or chosen.headlines:
        cases = [case for case in cases if ("page" if chosen.page else "headline") in case.marks]
    if not cases:
        raise UsageError("bench/RESULTS.md shows none of the chosen cases.")
    return sorted(cases, key=lambda case: rank(case.suite)) if chosen.page else cases


def listing(cases: Sequence[Listed]) -> str:
    parts = []
    for suite, own in groupby(cases, lambda case: case.suite):
        parts.append(f"{suite}: {(report.TITLES | report.SERVICES)[suite]}")
        for case in own:
            marks = f" ({', '.join(case.marks)})" if case.marks else ""
            parts.append(terminal.wrapped(case.name + marks))
    parts += ["\nPeers:", terminal.wrapped(", ".join(runner.peer_names()))]
    return "\n".join(parts)


def selection(chosen: argparse.Namespace) -> str:
    if chosen.page and not chosen.peer:
        return "page"
    return "chosen" if chosen.case or chosen.peer else "headlines" if chosen.headlines else "all"


def unmeasured(chosen: argparse.Namespace, cases: list[Listed]) -> list[Listed]:
    """Leave out the cases that a run for the page has measured at this commit."""
    if not (name := commit()) or name.endswith("-dirty"):
        raise UsageError("Only a commit without changes is published. Commit your changes first.")
    if absent := servers.absent():
        raise UsageError(
            f"These peers are not installed: {', '.join(absent)}. See bench/README.md."
        )
    measured = {
        each["case"]
        for run in report.results(chosen.output)
        if (run["commit"], run["selection"], run["small"]) == (name, "page", chosen.small)
        for each in run["benchmarks"]
    }
    return [case for case in cases if case.name not in measured]


def run_group(
    chosen: argparse.Namespace, group: list[Listed], variables: dict[str, str]
) -> tuple[int, list[dict[str, Any]]]:
    """Run cases in one process, and the page's hot paths in one more for each further layout.

    Returns the status of pytest, and an entry for each case that all its processes have finished.
    """
    has_layouts = chosen.page and not chosen.passed_on
    hot = [it for it in group if any(covers(name, it.name) for name in HOT_PATHS.cases)]
    runs = [group] + [hot] * (layouts.LAYOUTS - 1) if hot and has_layouts else [group]
    options = chosen.passed_on or ["--benchmark-quiet"]
    status, found = 0, defaultdict(list)
    for number, cases in enumerate(runs):
        layout = {layouts.LAYOUT: str(number)} if number else {}
        arguments = [*(case.address for case in cases), *options]
        done, entries = runner.run_pytest(arguments, variables | layout, keeps_interrupted=True)
        status = done.returncode or status
        for entry in entries:
            found[entry["case"]].append(entry)
        if status == runner.INTERRUPTED:
            break
    due = Counter(case.name for cases in runs for case in cases)
    return status, [one_entry(own) for name, own in found.items() if len(own) == due[name]]


def one_entry(entries: list[dict[str, Any]]) -> dict[str, Any]:
    """Join what several processes have measured of one case. One failure fails it."""
    first = next((each for each in entries if each["outcome"] != "passed"), entries[0])
    if len(entries) == 1 or first["outcome"] != "passed":
        return first
    paired = layouts.joined([each["extra_info"]["paired"] for each in entries])
    seconds = sum(each["seconds"] for each in entries)
    return first | {"extra_info": {"paired": paired}, "seconds": seconds}


def measure(chosen: argparse.Namespace, cases: list[Listed], variables: dict[str, str]) -> int:
    began, since = datetime.now(UTC), monotonic()
    run: dict[str, Any] = {
        "format": report.FORMAT,
        "began": began.isoformat(timespec="seconds"),
        "commit": commit(),
        "small": chosen.small,
        "selection": selection(chosen),
        "machine": environment.describe(),
        "planned": [case.name for case in cases],
        "benchmarks": [],
        "failed": [],
        "skipped": [],
        "seconds": 0,
        "pending": [case.name for case in cases],
    }
    path = chosen.output / f"raw-{began:%Y%m%dT%H%M%SZ}.json"
    print(terminal.wrapped(environment.sentence(run["machine"]), ""))
    print("Times are medians over the rounds, with the quartiles in brackets.\n", flush=True)
    # A process for each suite keeps the threads and caches of its peers out of the next one. A
    # small run measures nothing, and pytest-benchmark saves and compares one process at a time.
    is_one_process = chosen.small or chosen.passed_on
    groups = [list(own) for _, own in groupby(cases, lambda case: is_one_process or case.suite)]
    status, offered = 0, set()
    for group in groups:
        if chosen.deadline_s and time() >= chosen.deadline_s:
            status = 1
            break
        position = {POSITION: f"{cases.index(group[0])}/{len(cases)}"}
        returncode, entries = run_group(chosen, group, variables | position)
        status = status or int(returncode != 0)
        for entry in entries:
            run["pending"].remove(entry["case"])
            offered.update(entry["offered"])
            if entry["outcome"] != "passed":
                run[entry["outcome"]].append(entry["case"])
            elif entry["extra_info"]:
                kept = ("suite", "name", "case", "seconds", "extra_info")
                run["benchmarks"].append({key: entry[key] for key in kept})
        run["seconds"] = round(monotonic() - since, 1)
        # After each suite, so that an interrupted run keeps what it has.
        if run["benchmarks"]:
            path.write_text(json.dumps(run, indent=1) + "\n", encoding="utf-8")
        if returncode == runner.INTERRUPTED:
            raise KeyboardInterrupt
    if summary := terminal.summary(run["benchmarks"]):
        print(f"{summary}\n")
    if chosen.small:
        print("This small run proves that the suites work. Its times mean nothing.")
    if chosen.headlines:
        print("These were the headlines. --list shows all cases, and --all runs them.")
    print(f"The run took {run['seconds']:.0f} s.")
    if run["benchmarks"]:
        print(f"written: {path.relative_to(Path.cwd()) if Path.cwd() in path.parents else path}")
    for kind, names in (("FAILED", run["failed"]), ("NOT RUN", run["pending"])):
        for name in names:
            print(f"{kind}: {name}", file=sys.stderr)
    if status == 0:
        runner.check_peers_took_part(chosen.peer, offered)
    return status


def main(arguments: Sequence[str]) -> int:
    try:
        if arguments and arguments[0] == "compare":
            return versus.main(arguments[1:])
        chosen = parse(arguments)
        variables = variables_of(chosen)
        if chosen.list:
            print(listing(select(chosen, variables)))
            return 0
        print("Looking for the cases and their peers.", flush=True)
        cases = select(chosen, variables)
        if chosen.resume and not (cases := unmeasured(chosen, cases)):
            print("All cases have been measured at this commit.")
            return 0
        try:
            chosen.output.mkdir(parents=True, exist_ok=True)
        except OSError as error:
            raise UsageError(f"{chosen.output} cannot hold results: {error.strerror}.") from None
        return measure(chosen, cases, variables)
    except UsageError as error:
        print(
            "\n".join(terminal.wrapped(line, "") for line in str(error).split("\n")),
            file=sys.stderr,
        )
        return 2
    except KeyboardInterrupt:
        print("\nThe run was interrupted.", file=sys.stderr)
        return 130


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
