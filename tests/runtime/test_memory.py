"""Which writes a leader refuses when its own node, another voter or a database is full."""

from types import SimpleNamespace
from typing import Any

import pytest
from support.node_group import NodeGroup

from ringleader.runtime.base.replies import ReplyError
from ringleader.runtime.datadir.about import About
from ringleader.runtime.memory import FULL, HAS_ROOM, NEARLY_FULL, PROCESS_FULL, MemoryGuard
from ringleader.services.store.machine.internal import exec_args

LIMIT = 100_000


class Leader:
    """Node a, which leads one shard on a, b and c."""

    def __init__(self, node_limit: int = 0, database_limit: int = 0) -> None:
        self.group = NodeGroup()
        self.replica = self.group.lead("a")
        self.abouts: dict[str, About | None] = dict.fromkeys("bcd", About())
        self.silent: set[str] = set()
        self.announced: list[int] = []
        self.resident_bytes = 0
        self.logged: list[str] = []
        peers: Any = SimpleNamespace(name="a", abouts=lambda: self.abouts)
        peers.hello = SimpleNamespace(memory=0, is_crowded=False)
        peers.silent = self.silent.__contains__
        peers.announce = lambda: self.announced.append(peers.hello.memory)
        spec = SimpleNamespace(number=0, database=1, replicas="abc", memory_bytes=database_limit)
        config: Any = SimpleNamespace(
            limits=SimpleNamespace(memory_bytes_max=node_limit),
            layout=SimpleNamespace(of=lambda name: [spec]),
        )
        logger: Any = SimpleNamespace()
        logger.info = logger.warning = lambda event, **fields: self.logged.append(event)
        self.guard = MemoryGuard(
            config, logger, self.group["a"].router, peers, 10**9, lambda: self.resident_bytes
        )
        self.poll()

    def poll(self) -> None:
        self.guard.poll({0: self.replica.machine.size})

    def ask(self, *args: bytes | str) -> Any:
        got = self.group["b"].ask(*args)
        self.group.tick()
        self.guard.before_turn()
        return got[0].text if isinstance(got[0], ReplyError) else got[0]


@pytest.mark.parametrize("limits", [(LIMIT, 0), (0, LIMIT)])
def test_workers_can_empty_a_queue_that_was_filled_between_two_polls(
    limits: tuple[int, int],
) -> None:
    leader = Leader(*limits)
    while isinstance(reply := leader.ask("LPUSH", "q", "x" * 4000), int):
        count = reply
    assert reply.startswith("OOM")
    assert 0.9 * LIMIT <= leader.replica.machine.size < 0.95 * LIMIT
    transaction = exec_args([], [[b"SET", b"k", b"v"], [b"RPUSH", b"q", b"x"]])
    assert leader.ask(*transaction).startswith("OOM")
    assert leader.ask("EXISTS", "k") == 0
    assert leader.ask("RPOPLPUSH", "q", "q") == b"x" * 4000
    assert leader.ask("HSET", "unacked", "1", "x" * 12_000) == 1
    assert leader.ask("HSET", "unacked", "2", "x").startswith("OOM")
    assert leader.ask("LMOVE", "q", "q", "LEFT", "LEFT") == b"x" * 4000
    assert leader.ask("HDEL", "unacked", "1") == 1
    for _ in range(count):
        assert leader.ask("RPOP", "q")
    assert leader.ask("LPUSH", "q", "x") == 1


@pytest.mark.parametrize("limits", [(LIMIT, 0), (0, LIMIT)])
def test_unconfirmed_deliveries_leave_workers_the_room_for_retries(limits: tuple[int, int]) -> None:
    leader = Leader(*limits)
    router = leader.group["a"].router
    leader.ask("SET", "k", "x" * 91_000)
    leader.replica.machine.deliveries.size += 6000
    leader.ask("SET", "other", "x")
    assert (router.nearly_full, router.crowded) == ({0}, set())
    leader.ask("SET", "other", "x" * 4500)
    assert router.crowded == {0}


def test_a_node_announces_its_state_and_logs_a_busy_queue_once() -> None:
    leader = Leader(LIMIT)
    for size in (91, 88, 91, 101, 91, 88, 10):
        leader.ask("DEL", "k")
        leader.ask("SET", "k", "x" * 1000 * size)
        leader.poll()
    assert leader.announced == [NEARLY_FULL, HAS_ROOM, NEARLY_FULL, FULL, NEARLY_FULL, HAS_ROOM]
    assert len(leader.logged) == 4


@pytest.mark.parametrize(
    ("is_reserved", "refused"),
    [(False, "pushes to lists"), (True, "new data from users without `reserve`")],
)
def test_the_log_says_what_a_nearly_full_node_refuses(is_reserved: bool, refused: str) -> None:
    leader = Leader(LIMIT)
    leader.group["a"].router.is_reserved = is_reserved
    leader.ask("SET", "k", "x" * 91_000)
    leader.poll()
    leader.ask("DEL", "k")
    leader.poll()
    assert leader.logged == [f"refusing {refused}", f"no longer refusing {refused}"]


def test_a_process_near_its_cgroups_limit_refuses_data_and_says_why() -> None:
    leader = Leader()
    leader.resident_bytes = 940 * 10**6
    leader.poll()
    assert leader.ask("SET", "k", "v") == "OK"
    leader.resident_bytes = 950 * 10**6
    leader.guard.before_turn()
    assert "on a: its process has reached 95 % of its cgroup" in leader.ask("SET", "k", "w")
    assert (leader.ask("GET", "k"), leader.ask("DEL", "k")) == (b"v", 1)
    leader.poll()
    leader.resident_bytes = 0
    leader.poll()
    assert leader.ask("SET", "k", "v") == "OK"
    assert (leader.announced, len(leader.logged)) == ([PROCESS_FULL, HAS_ROOM], 2)
    leader.abouts["c"] = About(memory=PROCESS_FULL)
    leader.poll()
    assert "on c: its process" in leader.ask("SET", "k", "v")


def test_only_a_voter_that_answers_makes_its_leader_refuse() -> None:
    leader = Leader()

    def refusals() -> list[bool]:
        leader.poll()
        replies = leader.ask("LPUSH", "q", "x"), leader.ask("SET", "k", "v")
        return [str(reply).startswith("OOM") for reply in replies]

    leader.abouts["d"] = About(memory=FULL)
    assert refusals() == [False, False]
    leader.abouts["b"] = About(memory=NEARLY_FULL)
    assert refusals() == [True, False]
    leader.abouts["c"] = About(memory=FULL)
    assert refusals() == [True, True]
    assert leader.ask("SET", "k", "v").endswith(" c")
    leader.silent.add("c")
    leader.abouts["b"] = None
    assert refusals() == [False, False]


def test_a_full_disk_refuses_more_than_pushes() -> None:
    leader = Leader()
    leader.abouts["b"] = About(memory=NEARLY_FULL)
    leader.guard.disk_errors = {0: ReplyError("OOM no disk")}
    leader.poll()
    assert leader.ask("SET", "k", "v") == "OOM no disk"
