from collections.abc import Iterator

import pytest
from services.locks.lone import Client, Lone, apply, contents, restored

from ringleader.services.locks.machine import CellStateMachine


@pytest.fixture
def lone() -> Iterator[Lone]:
    """After each test, both its log and its snapshot must give the same state again."""
    yield (lone := Lone())
    apply(replica := CellStateMachine(), *lone.log)
    assert replica.snapshot() == lone.machine.snapshot()
    assert contents(restored(replica.snapshot()).tree) == lone.contents()


@pytest.fixture
def ann(lone: Lone) -> Client:
    return lone.connect(timeout_ms=2000)


@pytest.fixture
def bob(lone: Lone) -> Client:
    return lone.connect(who=b"ip:10.1.2.3")
