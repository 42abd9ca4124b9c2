"""Look for cliffs: calls that cost far more than our own simpler calls and two lines by hand.

    python -m bench.matrix [--seed N] [--sample N] [--answers] [--all FILE] [WORD ...]

The cells are the combinations of call, locator, container and size. Each table is swept once
against the plain entries of the others, and the seed samples the rest. Words choose the cells whose
titles have all of them, such as `diff partitions`.

It prints the cliffs that `INHERENT` does not explain. It exits with 1 if an answer differs from a
yardstick's, if there are over 350 cliffs, or if a cliff is steep twice in a row. Cells near a limit
come and go. cells.py has the limits.
"""

import os

os.environ |= {"POLARS_MAX_THREADS": "1", "OPENBLAS_NUM_THREADS": "1"}  # before their imports

import argparse
import gc
import json
import random
import re
import sys
import warnings
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from itertools import product
from pathlib import Path

import numpy as np

from bench.matrix.batches import CALLS, ENGINES, of_keys
from bench.matrix.cells import PATIENCE_S, Cell, Laps, TooSlow, is_cliff, is_steep, measured, scaled
from bench.matrix.changes import CHANGES
from bench.matrix.containers import CONTAINERS
from bench.matrix.locators import ADAPTERS, LOCATORS, SLOW_PER_KEY, VIEWS, Case
from bench.matrix.logs import LOGS, PAYLOADS, appending
from bench.matrix.singles import SINGLES, of_one_key
from ringleader.errors import RingleaderError

type Cells = Iterator[tuple[str, Callable[[], Cell]]]

CLIFFS_MAX = 350
FEW, SOME, MANY = 10, 1000, 200_000
NODES = 10, 2000
KINDS = *LOCATORS, *VIEWS
#: Cliffs that stay: a pattern of their titles, and why. A new cause needs a measurement.
INHERENT = {
    r"exclude=changing\) \| (maglev|ketama|nginx|envoy|anchor|memento|skeleton) ": (
        "The answer is that of another table, and only eight are kept. The manual says to retry "
        "with get_nodes."
    ),
    r"single: BoundedKeys ": "It also remembers each key and moves others back.",
    r"ShuffleShards.lookup .* 10 keys \| 2000 nodes": (
        "It ranks all nodes for each tenant. The yardstick's ten tenants are cached."
    ),
    r"polars-enum-sliced": "Polars copies all 20,000 categories when it is asked for the type.",
    r"polars-categorical": (
        "Exporting renumbers the values. Decoding them instead would lose one lookup per value."
    ),
    r"first get_nodes\((zones|dcs)\) \| jump": (
        "A policy reads each node once, and a change of JumpHash reads none."
    ),
    r"(select\S*|outgoing\S*) \| function \| (list-bytes|numpy-S) ": (
        "It also looks up each key and its text, and takes 4.4 times as long as with as_bytes."
    ),
    r"log: (iterate|reversed) .* 100000 ": (
        "The list's new memory costs 3,548 page faults, as a list of as many tuples does. A loop "
        "that keeps no entry takes 71 ns for each, and 62 ns in a log of 1,000."
    ),
    r"change: build\S* \| balanced \| 10000 ": (
        "Each join changes the due share of every node, and the points follow from those shares. "
        "A node takes 100,000 instructions in a ring of 300, and 490,000 in one of 10,000."
    ),
}


def of_batches(draw: random.Random, sample: int) -> Cells:
    swept = [
        *product(CALLS, ["ring"], CONTAINERS, (FEW, SOME), NODES[:1]),
        *product(CALLS, KINDS, ["list"], (FEW, SOME), NODES),
        *product(
            ["moved"],
            [kind for kind in ADAPTERS if kind != "tooz"],
            ["list"],
            (FEW, SOME),
            NODES[:1],
        ),
        *product(["moved"], ["tooz"], ["list-bytes"], (FEW, SOME), NODES[:1]),
        *product(["lookup"], ["ring"], CONTAINERS, [MANY], NODES[:1]),
        *product(CALLS, ["ring", "mapped"], ("arrow", "numpy-int64"), [MANY], NODES[:1]),
    ]
    for call, (_, forms) in ENGINES.items():
        swept += product([call], ["ring", "jump", "mapped"], forms, (FEW, SOME, MANY), NODES)
    short = list(product(CALLS, KINDS, CONTAINERS, (FEW, SOME), NODES))
    quick = [kind for kind in KINDS if kind not in SLOW_PER_KEY]
    swept += draw.sample(short, sample)
    swept += draw.sample(list(product(CALLS, quick, CONTAINERS, [MANY], NODES)), sample // 20)
    for cell in dict.fromkeys(swept):
        yield "keys: {} | {} | {} | {} keys | {} nodes".format(*cell), partial(of_keys, *cell)


def of_singles() -> Cells:
    lists = [form for form in CONTAINERS if "list-" in form]
    swept = [*product(("[key]", "get_nodes"), ("ring", "ketama"), lists, NODES[:1])]
    for call in SINGLES:
        swept += product([call], KINDS, ["list"], (10, 100) if "changing" in call else NODES)
    for cell in swept:
        yield "single: {} | {} | {} | {} nodes".format(*cell), partial(of_one_key, *cell)


def of_changes(draw: random.Random, sample: int) -> Cells:
    def of_size(make: Callable[[Case], Laps], kind: str, size: int) -> Laps:
        return make(Case(kind, size, "list"))

    for (call, (power, make)), kind in product(CHANGES.items(), [*LOCATORS, *ADAPTERS]):
        if kind in ADAPTERS and call not in ("build", "add_node", "remove_node", "unpickle"):
            continue
        sizes = [(10, 0), (300, 10)]
        if kind == "ring" or (kind in LOCATORS and draw.random() < sample / 5000):
            sizes.append((10_000, 300))
        for size, smaller in sizes:
            cell = partial(scaled, partial(of_size, make, kind), power, size, smaller)
            yield f"change: {call} | {kind} | {size} nodes", cell


def of_logs() -> Cells:
    for kind in ("Log", "DurableLog"):
        for form, size in product(PAYLOADS, (10, 1000, 100_000) if kind == "Log" else (1000,)):
            title = f"log: append | {kind} | {form} | {size} entries"
            yield title, partial(appending, kind, form, size)
        for call, (power, make) in LOGS.items():
            for size, smaller in (1000, 100), (100_000, 1000):
                cell = partial(scaled, partial(make, kind), power, size, smaller)
                yield f"log: {call} | {kind} | {size} entries", cell


def times_of(make: Callable[[], Cell]) -> tuple[list[float], bool]:
    try:
        return measured(make)
    except TooSlow:
        return [PATIENCE_S, 1e-6], True


def judge(title: str, make: Callable[[], Cell], counts: Counter[str]) -> list[float] | str:
    """Measure a cell, count it, and print it if need be. Return its times, or why it has none."""
    try:
        times, agree = times_of(make)
    except (
        RingleaderError,
        AttributeError,
        TypeError,
        NotImplementedError,
        StopIteration,
    ) as error:
        counts["not offered"] += 1  # such as a policy on a snapshot
        return f"{type(error).__name__}: {error}"
    counts["cells"] += 1
    if not agree:
        counts["wrong"] += 1
        print(f"{title}: THE ANSWERS DIFFER", flush=True)
    if is_cliff(*times) and any(re.search(pattern, title) for pattern in INHERENT):
        counts["inherent"] += 1
    elif is_cliff(*times):
        counts["cliffs"] += 1
        if is_steep(*times) and is_steep(*times_of(make)[0]):
            counts["steep"] += 1
            title += " (steep)"
        ours, best = times[0] * 1e6, min(times[1:]) * 1e6
        print(f"{title:100}{ours:11.0f} us, yardstick{best:9.0f} us{ours / best:8.1f}x", flush=True)
    return times


def main() -> int:
    parser = argparse.ArgumentParser(
        "python -m bench.matrix", description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("words", nargs="*")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--sample", type=int, default=400, help="how many further cells are drawn")
    parser.add_argument("--answers", action="store_true", help="fail only if an answer differs")
    parser.add_argument("--all", type=Path, help="a file for the times of all cells, as JSON")
    given = parser.parse_args()
    draw, counts, record = random.Random(given.seed), Counter[str](), {}
    warnings.simplefilter("ignore")
    np.empty(30 << 20, np.uint8)  # from now on, glibc reuses freed blocks up to this size
    cells = [*of_batches(draw, given.sample), *of_singles(), *of_changes(draw, given.sample)]
    cells += of_logs()
    gc.freeze()
    gc.disable()
    for title, make in cells:
        if all(word in title for word in given.words):
            record[title] = judge(title, make, counts)
            if len(record) % 20 == 0:
                gc.collect(0)
    if not counts["cells"]:
        parser.error("no cell that is offered has these words")
    if given.all:
        given.all.write_text(json.dumps(record, indent=0), "utf-8")
    kinds = "cells", "cliffs", "steep", "inherent", "wrong", "not offered"
    print(", ".join(f"{counts[kind]} {kind}" for kind in kinds))
    is_slow = counts["steep"] > 0 or counts["cliffs"] > CLIFFS_MAX
    return int(counts["wrong"] > 0 or (is_slow and not given.answers))


if __name__ == "__main__":
    sys.exit(main())
