"""Each change of leader is logged once, with its reason."""

from types import SimpleNamespace
from typing import Any

from structlog.testing import CapturingLogger

from ringleader.limits import CELL_GROUP
from ringleader.runtime.monitor.leaders import LeaderChangeLogger


def test_leaders_come_and_go() -> None:
    numbers = (0, CELL_GROUP)
    specs: Any = [
        SimpleNamespace(number=n, database=0, replicas="abc", priorities={"a": 1}) for n in numbers
    ]
    logger: Any = CapturingLogger()
    down: set[str] = set()
    leaders = LeaderChangeLogger(specs, logger, lambda name: "is down" if name in down else "", 5)

    def said(leader: str | None, term: int, now_s: float) -> list[str]:
        logger.calls.clear()
        for _ in range(2):
            leaders.observe(dict.fromkeys(numbers, (leader, term)), now_s)
        assert all(call.kwargs["shards"] == "0,locks" for call in logger.calls)
        return [f"{call.args[0]}: {call.kwargs['why']}" for call in logger.calls]

    assert said(None, 0, 0) == []
    assert said("b", 1, 1) == ["new leader: it is the first leader since this node started"]
    assert said("a", 2, 2) == ["new leader: a is preferred to b"]
    assert said("a", 3, 3) == ["new leader: it was elected again"]
    assert said(None, 3, 4) == [
        "election: the leader a lost contact with other replicas, or transferred its leadership"
    ]
    assert said("a", 3, 5) == ["new leader: it is reachable again"]
    down.update("ab")
    assert said(None, 3, 10) == ["election: a is down"]
    assert said(None, 4, 14) == []
    assert said(None, 4, 15) == ["no leader: a is down; b is down"]
    assert said("c", 5, 16) == ["new leader: a majority votes again"]
    down ^= {"a", "c"}
    assert said("a", 6, 17) == ["new leader: c is down"]
