"""The checker names each planted anomaly, and agrees with a search through all orders."""

from collections import Counter
from collections.abc import Sequence
from random import Random

import pytest
from support.scale import seeds

from ringleader.sim.scenarios.transactions.serializability import (
    Append,
    Outcome,
    Read,
    Transaction,
    find_anomaly,
)

OUTCOMES = {"failed": Outcome.ABORTED, "unknown": Outcome.UNKNOWN}


def parse(text: str) -> list[Transaction]:
    """Return a history. `x+1` appends, and `x=12` reads [1, 2]. A comma separates concurrent
    transactions, and a semicolon those that follow each other. `next` shares a connection."""
    history: list[Transaction] = []
    for at, concurrent in enumerate(text.split(";")):
        for words in map(str.split, concurrent.split(",")):
            operations = [
                Append(it[0], it[2:]) if it[1] == "+" else Read(it[0], tuple(it[2:]))
                for it in words
                if it[1] in "+="
            ]
            outcome = OUTCOMES.get(words[0], Outcome.COMMITTED)
            after = history[-1:] if words[0] == "next" else []
            history.append(
                Transaction(f"T{len(history)}", operations, at, at + 0.5, outcome, after)
            )
    return history


def has_serial_order(left: Sequence[Transaction], state: dict[str, tuple[str, ...]]) -> bool:
    """Return whether some order of the transactions explains their reads, by trying all."""
    if all(it.outcome is not Outcome.COMMITTED for it in left):
        return True
    for first in left:
        if first.outcome is Outcome.ABORTED:
            continue
        others = [it for it in left if it is not first]
        committed = [it for it in others if it.outcome is Outcome.COMMITTED]
        if any(it.returned_us < first.invoked_us or it in first.after for it in committed):
            continue
        new = dict(state)
        for operation in first.operations:
            if isinstance(operation, Append):
                new[operation.key] = (*new.get(operation.key, ()), operation.value)
            elif new.get(operation.key, ()) != operation.values:
                break
        else:
            if has_serial_order([it for it in others if it not in first.after], new):
                return True
    return False


@pytest.mark.parametrize(
    ("name", "text", "involved"),
    [
        ("write cycle (G0)", "x+1 y+1, x+2 y+2; x=12 y=21", "T0 T1"),
        ("aborted read (G1a)", "failed x+1, x=1", "T0 T1"),
        ("intermediate read (G1b)", "x+1 x+2, x=1", "T0 T1"),
        ("circular information flow (G1c)", "x+1 y=2, y+2 x=1", "T0 T1"),
        ("lost update", "x= x+1, x= x+2; x=12", "T0 T1"),
        ("write skew (G2)", "x= y= x+1, x= y= y+2", "T0 T1"),
        ("write skew (G2)", "x+1, y+2, x=1 y=, x= y=2", "T0 T1 T2 T3"),
        ("read skew (G-single)", "x+1 y+1, x= y=1; x=1", "T0 T1"),
        ("stale read", "x+1; x=", "T0 T1"),
        ("stale read", "unknown x+1; x=1; x=", "T0 T1 T2"),
        ("stale read", "x+1; y+2; z+3; x= y=2 z=3", "T0 T3"),
        ("order against real time", "x+1; x+2; x=21", "T0 T1"),
        ("order against real time", "x=1; x+1", "T0 T1"),
        ("reordered pipeline", "x+1, next x=", "T0 T1"),
        ("duplicate", "unknown x+1; x=11", "T0 T1"),
        ("partial commit", "unknown x+1 y+1; x=1 y=", "T0 T1"),
        ("partial commit", "x+1 x+2; x=2", "T0 T1"),
        ("incompatible orders", "x+1, x+2, x=1, x=2", "T2 T3"),
        ("internal inconsistency", "x+1 x=", "T0"),
        ("internal inconsistency", "x=1 x+1", "T0"),
        ("unknown value", "x=1", "T0"),
    ],
)
def test_a_planted_anomaly_is_named(name: str, text: str, involved: str) -> None:
    history = parse(text)
    anomaly = find_anomaly(history)
    assert anomaly is not None
    assert anomaly.name == name
    assert sorted(it.name for it in anomaly.transactions) == involved.split()
    assert all(it in anomaly.text for it in involved.split())
    assert not has_serial_order(history, {})


@pytest.mark.parametrize(
    "text",
    [
        "x+1 y+1, x=1 y=1, x= y=",
        "unknown x+1 y+1; x= y=",
        "unknown x+1 y+1; x= y=; x=1 y=1",
        "x+1; unknown x= x+2; x=1",
        "failed x+1; x=",
        "x+1 x=1 x+2; x=12",
    ],
)
def test_a_correct_history_passes(text: str) -> None:
    assert find_anomaly(parse(text)) is None


def random_history(random: Random) -> list[Transaction]:
    """Return the history of a store that is correct, or that isolates and reports badly."""
    sloppiness, history = random.choice((0, 0.1, 0.3)), []
    steps = []
    for number in range(random.randint(2, 6)):
        at = random.uniform(0, 10)
        outcome = random.choice([*Outcome, *[Outcome.COMMITTED] * 3])
        begun, ended = at - random.uniform(0, 6), at + random.uniform(0, 6)
        history.append(each := Transaction(f"T{number}", [], begun, ended, outcome))
        each.after = [it for it in history[-2:-1] if random.random() < sloppiness]
        is_done = outcome is Outcome.COMMITTED or (outcome is Outcome.UNKNOWN and at % 1 < 0.5)
        for _ in range(random.randint(1, 4)):
            at += random.uniform(-5, 5) * (random.random() < sloppiness)
            steps.append((at, each, is_done != (random.random() < sloppiness / 4)))
    state: dict[str, tuple[str, ...]] = {"x": (), "y": ()}
    for number, (_, each, is_done) in enumerate(sorted(steps, key=lambda step: step[0])):
        key = random.choice("xy")
        if random.random() < 0.5:
            each.operations.append(Append(key, str(number)))
            state[key] += (str(number),) * is_done * (1 + (random.random() < sloppiness / 8))
        else:
            values = [*state[key]]
            if random.random() < sloppiness / 2:
                values = random.sample(values, random.randint(0, len(values)))
            each.operations.insert(
                0 if random.random() < sloppiness / 4 else len(each.operations),
                Read(key, tuple(values)),
            )
    return history


@pytest.mark.ci
def test_the_checker_agrees_with_a_search_through_all_orders() -> None:
    found: Counter[str] = Counter()
    for seed in seeds(range(3000), soak=100_000):
        history = random_history(Random(seed))
        anomaly = find_anomaly(history)
        assert (anomaly is None) == has_serial_order(history, {}), (seed, anomaly)
        found[anomaly.name if anomaly else ""] += 1
    assert 0.3 < found[""] / found.total() < 0.8
    assert len(found) >= 12, found
