"""A replicated counter beside PySyncObj, and a large dict, each in three processes that call it.

In each round, every contestant starts a new group and takes all loads. Its leader is then killed.
Election timeouts are random, so further rounds only kill a leader. Only one group runs at a time,
because an idle group with ticks of 1 ms would slow down the others.
"""

import time
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass
from statistics import median

from bench.cluster.loads import Times, TimesResult
from bench.objects.group import Group, running
from bench.objects.member import DICT, PYSYNCOBJ, VALUE_BYTES
from bench.support.cases import ONLY_PAGE, progress, scaled, wanted
from bench.support.harness import Absent, Record, Verdict
from bench.support.peers import missing
from bench.support.report import figure

OURS, FLOOR = "ringleader", "floor"
#: PySyncObj at its defaults, and with its best settings and our election timeouts.
DEFAULT_PEER, TUNED_PEER = "PySyncObj", "PySyncObj, tuned"
KINDS = {OURS: "ours", DEFAULT_PEER: "peer"}
ROUNDS = scaled(3 if ONLY_PAGE else 5, 1)
TURN_SECONDS = scaled(0.5 if ONLY_PAGE else 1.0, 0.1)
WARM_UP_SECONDS = scaled(0.2, 0.02)
#: The leader is killed this long after the calls begin, and they go on for twice as long.
KILL_SECONDS = 0.25
KILL_ROUNDS = scaled(5 if ONLY_PAGE else 11, 1)
TRIES = 3
#: The keys of the two dicts, by the names of their objects.
DICT_KEYS = {"large": scaled(1_000_000, 2_000), "small": 100}
#: A time within this factor of the peer's is a tie.
TIE = 1.05

#: What was measured, by the key of its row and by contestant, with one value for each round.
Values = dict[str, dict[str, list[float]]]


@dataclass(frozen=True)
class Goal:
    """A bound for our value: in the row's unit, or as a multiple of the value of `peer`."""

    bound: float
    peer: str = ""


@dataclass(frozen=True)
class Row:
    """One measure. In rates more is better, and in all other units less."""

    title: str
    unit: str
    goals: tuple[Goal, ...] = ()

    @property
    def is_rate(self) -> bool:
        return self.unit == "/s"


ROWS = {
    "serial": Row(
        "One command of a replicated object, called at the leader",
        "ms",
        (Goal(0.015, DEFAULT_PEER), Goal(TIE, TUNED_PEER)),
    ),
    "threads": Row("Commands of a replicated object from 32 threads", "/s", (Goal(2, TUNED_PEER),)),
    "pending": Row("Commands of a replicated object, 1,000 pending", "/s", (Goal(3, TUNED_PEER),)),
    "cpu": Row(
        "CPU time of all members for a command, 1,000 pending", "µs", (Goal(0.35, DEFAULT_PEER),)
    ),
    "failed": Row("Leader killed: failed calls of 16 threads", "calls", (Goal(0),)),
    "pause": Row(
        "Leader killed: the longest pause of a caller, with equal election timeouts",
        "s",
        (Goal(TIE, TUNED_PEER),),
    ),
    "query": Row("A linearizable query at the leader", "µs"),
    "local": Row("A local query", "µs"),
}
#: What stands beside the row "serial", by the keys of its measures.
BASELINES = {
    "floor": "three processes that only pass a message and sync it",
    "sync": "one write with `fdatasync`",
}

SMALL_DICT = "the same with a dict of 100 keys"
NO_SNAPSHOT = "the same without a snapshot"
_MEGABYTES = f"{DICT_KEYS['large'] * VALUE_BYTES / 1e6:g} MB"
DICT_ROWS = {
    "key": Row(
        f"A command that changes one key of a dict of {_MEGABYTES}", "ms", (Goal(2, SMALL_DICT),)
    ),
    "snapshot": Row(
        "The longest command while all members save a snapshot of it", "ms", (Goal(50),)
    ),
}


def load(group: Group, method: str, *arguments: float) -> tuple[float, float]:
    """Run a load at the leader. Return its figure, and the CPU seconds of all for one command."""
    leader = group.leader()
    leader.ask("begin")
    before_s = group.cpu_seconds()
    value = leader.ask(method, *arguments)
    used_s = group.cpu_seconds() - before_s
    counts = group.check(leader)
    assert leader.library != OURS or not counts["failed"], "calls failed"
    return value, used_s / counts["answered"]


def fail_over(group: Group) -> dict[str, float]:
    """Kill the leader while the threads of a follower make calls."""
    leader = group.leader()
    caller = next(member for member in group.members if member is not leader)
    caller.ask("begin")
    caller.send("pause", 16, 3 * KILL_SECONDS)
    time.sleep(KILL_SECONDS)
    group.members.remove(leader)
    leader.kill()
    pause_s = caller.answer()
    return {"pause": pause_s, "failed": group.check(caller)["failed"]}


def turn(library: str, only_kills: bool) -> dict[str, float]:
    """Take the measures of one contestant once, by the keys of `ROWS` and `BASELINES`."""
    if only_kills and library == FLOOR:
        return {}
    with running(library) as group:
        if library == FLOOR:
            leader = group.leader()
            both = leader.ask("serial", TURN_SECONDS), leader.ask("sync", TURN_SECONDS / 2)
            return {"floor": both[0] * 1e3, "sync": both[1] * 1e3}
        load(group, "serial", WARM_UP_SECONDS)
        if only_kills:
            return fail_over(group)
        found = {"serial": load(group, "serial", TURN_SECONDS)[0] * 1e3}
        found["threads"], _ = load(group, "threads", 32, TURN_SECONDS)
        found["pending"], cpu_s = load(group, "pending", 1000, TURN_SECONDS)
        found["cpu"] = cpu_s * 1e6
        if library == OURS:
            for key in ("query", "local"):
                found[key] = group.leader().ask("queries", key == "local", TURN_SECONDS / 2) * 1e6
        return found | fail_over(group)


def contestants() -> tuple[list[str], list[Absent]]:
    """Return the libraries to measure, and why the peer is not among them."""
    if reason := missing("pysyncobj"):
        return [OURS], [Absent(DEFAULT_PEER, reason)]
    return [OURS, *(PYSYNCOBJ if wanted(DEFAULT_PEER) else ())], []


def measure(
    libraries: list[str], rounds: int, take_turn: Callable[[str, int], dict[str, float]]
) -> Values:
    """Give each contestant a turn in each round. A peer's turn that breaks off is taken again."""
    values: Values = defaultdict(lambda: defaultdict(list))
    for round_number in range(rounds):
        progress(f"Round {round_number + 1} of {rounds}.")
        for at in range(len(libraries)):
            library = libraries[(at + round_number) % len(libraries)]
            for tries_left in reversed(range(TRIES if library in PYSYNCOBJ else 1)):
                try:
                    found = take_turn(library, round_number)
                    break
                except RuntimeError, AssertionError:
                    if not tries_left:
                        raise
            for key, value in found.items():
                values[key][library].append(value)
    return values


def verdict(row: Row, goal: Goal, entries: dict[str, Times]) -> Verdict:
    """Judge a goal by the median of the ratios within each round, or else by our worst round."""
    sign, ours = "≥" if row.is_rate else "≤", entries[OURS].values
    if not goal.peer:
        text = f"{sign} {goal.bound:g} {row.unit}"
        return Verdict(text, f"{figure(max(ours))} {row.unit}", max(ours) <= goal.bound)
    text = f"{sign} {goal.bound:g}x {goal.peer}"
    if goal.peer not in entries:
        return Verdict(text, "not measured", None)
    ratio = median(a / b for a, b in zip(ours, entries[goal.peer].values, strict=True))
    is_reached = ratio >= goal.bound if row.is_rate else ratio <= goal.bound
    return Verdict(text, f"{figure(ratio)}x", is_reached)


def result(row: Row, values: dict[str, list[float]], absent: list[Absent]) -> TimesResult:
    """Return a row with its verdicts. Of the tuned settings, it shows the best one for this row."""
    entries = {
        name: Times(name, values[name], kind=kind) for name, kind in KINDS.items() if name in values
    }
    if tuned := [name for name in values if name not in entries]:
        best = (max if row.is_rate else min)(tuned, key=lambda name: median(values[name]))
        entries[TUNED_PEER] = Times(TUNED_PEER, values[best], best)
    verdicts = [verdict(row, goal, entries) for goal in row.goals]
    is_compared = any(goal.peer for goal in row.goals)
    return TimesResult(row.title, row.unit, [*entries.values()], absent * is_compared, verdicts)


def test_counter(record: Record) -> None:
    libraries, absent = contestants()
    if wanted(FLOOR):
        libraries.insert(1, FLOOR)
    values = measure(libraries, KILL_ROUNDS, lambda library, at: turn(library, at >= ROUNDS))
    for key, row in ROWS.items():
        if values[key]:
            found = result(row, values[key], absent)
            if key == "serial" and FLOOR in libraries:
                for measured, name in BASELINES.items():
                    found.entries.append(Times(name, values[measured][FLOOR], kind="floor"))
            record(f"times of {key}", found.as_json(), found.seconds())


def dict_round(group: Group, values: Values) -> None:
    """Change keys of both dicts, and then of the large one with and without a snapshot."""
    leader = group.leader()
    followers = [member for member in group.members if member is not leader]
    for name, contestant in (("small", SMALL_DICT), ("large", OURS)):
        leader.ask("use", name, DICT_KEYS[name])
        leader.ask("begin")
        values["key"][contestant].append(leader.ask("serial", TURN_SECONDS) * 1e3)
        assert not leader.ask("check")["failed"], "calls failed"
    leader.ask("begin")
    for follower in followers:
        follower.send("snapshot")
    longest_s, took_s = leader.ask("snapshot_pause")
    for follower in followers:
        follower.answer()
    values["snapshot"][OURS].append(longest_s * 1e3)
    values["snapshot"][NO_SNAPSHOT].append(leader.ask("longest", took_s) * 1e3)
    leader.ask("check")


def test_large_dict(record: Record) -> None:
    values: Values = defaultdict(lambda: defaultdict(list))
    with running(DICT) as group:
        progress(f"Filling a dict of {_MEGABYTES}.")
        for name, count in DICT_KEYS.items():
            group.leader().ask("fill", name, count)
        for member in group.members:  # none of the snapshots that filling has caused is left
            member.ask("snapshot")
        for _ in range(ROUNDS):
            dict_round(group, values)
    for key, row in DICT_ROWS.items():
        entries = {OURS: Times(OURS, values[key].pop(OURS), kind="ours")}
        entries |= {name: Times(name, each, kind="floor") for name, each in values[key].items()}
        verdicts = [verdict(row, goal, entries) for goal in row.goals]
        found = TimesResult(row.title, row.unit, [*entries.values()], [], verdicts)
        record(f"times of {key}", found.as_json(), found.seconds())
