"""An ordinary method gives the result and the state of plain Python at every size, in one run."""

import bisect
import copy
import csv
import dataclasses
import functools
import heapq
import inspect
import io
import json
import marshal
import math
import pickle
import pprint
import random
import statistics
import string
from collections import ChainMap, Counter, OrderedDict, defaultdict, deque
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import msgspec
import numpy as np
import pydantic
import pytest
from services.objects.test_live_copies import State, Stored

from ringleader.services.objects.models import Model


@dataclass
class Row:
    number: int
    tags: list[str] = field(default_factory=list)


class Task(NamedTuple):
    rank: int
    name: str


@dataclass
class Team:
    members: set[int] = field(default_factory=set)
    scores: dict[str, int] = field(default_factory=dict)


@dataclass
class Office:
    stock: dict[str, int] = field(default_factory=dict)
    rows: dict[str, Row] = field(default_factory=dict)
    groups: defaultdict[int, list[int]] = field(default_factory=lambda: defaultdict(list))
    banned: set[int] = field(default_factory=set)
    rooms: dict[str, set[int]] = field(default_factory=dict)
    line: deque[int] = field(default_factory=deque)
    tasks: deque[Task] = field(default_factory=deque)
    floats: deque[float] = field(default_factory=deque)
    heap: list[int] = field(default_factory=list)
    tally: Counter[str] = field(default_factory=Counter)
    used: OrderedDict[str, int] = field(default_factory=OrderedDict)
    team: Team = field(default_factory=Team)
    loose: dict[str, Any] = field(default_factory=dict)
    run, look = State.run, State.look


def numbered(count: int) -> dict[str, int]:
    return {f"k{at}": at for at in range(count)}


CONTENTS: dict[str, Any] = {
    "stock": numbered,
    "rows": lambda count: {key: Row(at) for key, at in numbered(count).items()},
    "groups": lambda count: defaultdict(list, {at: [at] for at in range(count)}),
    "banned": lambda count: {*range(count)},
    "rooms": lambda count: {"small": {-1, 2}, "large": {*range(-2, count)}},
    "line": lambda count: deque(range(count)),
    "tasks": lambda count: deque(Task(count - at, str(at)) for at in range(count)),
    "floats": lambda count: deque([math.nan, *map(float, range(count))]),
    "heap": lambda count: [*range(count)],
    "tally": lambda count: Counter(numbered(count)),
    "used": lambda count: OrderedDict(numbered(count)),
    "team": lambda count: Team({*range(count)}, numbered(count)),
    "loose": lambda count: {"inner": numbered(count)},
}


@functools.singledispatch
def kind_of(value: Any) -> str:
    return "other"


kind_of.register(dict, lambda _: "dict")
kind_of.register(set, lambda _: "set")


def sweep(s: Office) -> None:
    for members in s.rooms.values():
        members -= s.banned


def grant(s: Office) -> None:
    members = s.rooms.setdefault("new", set())
    members |= s.banned


def take_best(s: Office) -> Task:
    best = min(s.tasks)
    s.tasks = deque(task for task in s.tasks if task is not best)
    return best


def archive(s: Office) -> None:
    s.loose["old"], s.stock = s.stock, {}


def matched(s: Office) -> Any:
    match s.stock:
        case dict({"k1": found}):
            return found


def written(s: Office) -> str:
    csv.DictWriter(file := io.StringIO(), [*s.stock]).writerow(s.stock)
    return file.getvalue()


def on_threads(s: Office) -> Any:
    with ThreadPoolExecutor(2) as pool:
        return pool.submit(json.dumps, s.stock).result(), pool.submit(s.banned.add, -5).result()


def first_used_by_threads(s: Office) -> None:
    with ThreadPoolExecutor(4) as pool:
        [*pool.map(lambda key: s.rows[key].tags.append(key), numbered(8))]


def change_while_iterating(s: Office) -> None:
    for key in s.stock:
        del s.stock[key]


def fail(s: Office) -> None:
    s.line.append(-1)
    raise ValueError(f"not among {s.stock.keys()}"[:50])


BODIES = [
    *(sweep, grant, take_best, archive, matched, written, on_threads, change_while_iterating, fail),
    first_used_by_threads,
    lambda s: json.dumps({"stock": s.stock, "line": s.line}, default=list),
    lambda s: json.dumps(s.rooms, default=sorted),
    lambda s: json.dumps(s.rows, default=vars),
    lambda s: json.dumps(s.loose, default=lambda _: None),
    lambda s: msgspec.json.encode(s.rows, enc_hook=list),
    lambda s: msgspec.convert(s.rows, dict[str, Row])["k3"].tags.append("by msgspec"),
    lambda s: pydantic.TypeAdapter(dict[str, int]).validate_python(s.stock, strict=True),
    lambda s: len(marshal.dumps(s.banned)),
    lambda s: pickle.loads(pickle.dumps([s.tally, s.used, s.groups, s.line])),
    lambda s: (copy.deepcopy(s).stock.clear(), copy.copy(s).stock.pop("k1"), len(s.stock)),
    lambda s: dataclasses.asdict(s.team),
    lambda s: setattr(s, "team", dataclasses.replace(s.team, scores={})),
    lambda s: (int(np.array(s.line).sum()), statistics.median(s.stock.values())),
    lambda s: (heapq.heappush(s.heap, -1), heapq.heappop(s.heap), heapq.heappop(s.heap)),
    lambda s: (bisect.insort(s.line, 5), random.Random(1).sample(s.line, 3)),
    lambda s: [type(it).__name__ for it in (s.stock, s.banned, s.line, s.tally, s.team.scores)],
    lambda s: (kind_of(s.stock), kind_of(s.banned), kind_of(s.rooms["large"])),
    lambda s: setattr(s, "banned", type(s.banned)(it for it in s.banned if it % 2)),
    lambda s: (dict.update(s.stock, k1=-1), set.add(s.banned, -1), deque.rotate(s.line, 3)),
    lambda s: (dict.pop(s.team.scores, "k2"), list.append(dict.get(s.groups, 4), 0)),
    lambda s: len(set.union(*s.rooms.values())) + len(set.intersection(*s.rooms.values())),
    lambda s: (s.groups.keys() - s.banned, {1, 2} <= s.banned, {"z": 1} | s.stock),
    lambda s: (s.floats[0] in s.floats, s.floats.remove(s.floats[0])),
    lambda s: len({*map(id, s.tasks)}),
    lambda s: (s.tally.most_common(2), s.tally.__isub__(Counter(k5=9)) is s.tally),
    lambda s: (s.used.move_to_end("k5", last=False), s.used.popitem(), s.used == s.stock),
    lambda s: (pprint.pformat(s.team.scores)[:99], "%(k1)s" % s.stock, f"{s.line}"),  # noqa: UP031
    lambda s: (string.Template("$k1").substitute(s.stock), ChainMap({}, s.stock)["k2"]),
    lambda s: [s.groups[key] for key in range(-3, 3)],
    lambda s: s.rooms.update(moved=s.rooms.pop("large")),
]
MODEL = Model(Office, "")


def shown(value: Any) -> Any:
    """Return what is equal for two values of the same types and order. A set has no order."""
    if isinstance(value, Office | Team):
        return [*map(shown, vars(value).values())]
    if isinstance(value, dict):
        return type(value), [*value], [*map(shown, value.values())]
    if type(value) in (tuple, list):
        return [*map(shown, value)]
    return value if type(value) in (int, set) else repr(value)


@pytest.mark.soak
@pytest.mark.daily(every=3)
@pytest.mark.ci(every=4)
@pytest.mark.parametrize("count", [10, 1000, 100_000])
@pytest.mark.parametrize("body", BODIES)
def test_a_method_behaves_as_in_plain_python(body: Any, count: int) -> None:
    outcomes = []

    def fill(office: Office) -> None:
        codes = [body.__code__, *filter(inspect.iscode, body.__code__.co_consts)]
        for name in CONTENTS.keys() & {name for code in codes for name in code.co_names}:
            setattr(office, name, CONTENTS[name](count))

    def run(office: Office) -> None:
        try:
            outcomes.append(shown(body(office)))
        except (RuntimeError, ValueError) as error:
            outcomes.append(repr(error))

    plain, stored = Office(), Stored(MODEL)
    fill(plain)
    run(plain)
    stored.do(fill)
    assert stored.is_refused(run) <= (shown(stored.loaded()) != shown(plain))
    stored.do(run)
    assert outcomes == [outcomes[0]] * 3
    assert shown(stored.loaded()) == shown(plain)
    stored.do(lambda office: outcomes.append(shown(office)), "look")
    assert outcomes[-1] == shown(plain)
