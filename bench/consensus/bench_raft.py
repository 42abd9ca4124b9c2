"""A Raft group in one process: from a proposal to its command applied on every node.

Commands have 64 bytes, and are proposed singly or in batches. Each batch waits until the leader has
applied the previous one, and a lap ends when every node has applied all. Every node's CRC32C of the
applied bytes must match the input.

    ringleader                          the bare core; the state machine reads columns
    ..., as a bytes object              the state machine takes commands one by one
    ..., with Driver                    as in a node: with a storage, and outcomes reported
    ..., announcing each commit         eager_commit=True: one more message to each follower
    ..., plain Python                   RINGLEADER_PURE=1, in a process of its own

All contestants keep their storage and their messages in memory, and the loops around them are
compiled. Like libraft, and like a node's shards, ringleader sends the commit index with the next
entries. etcd sends it at once. PySyncObj works only over TCP, so bench/objects compares it with our
replicated objects.

The state machine that reads columns computes its checksum in C, as the one around libraft does. A
state machine in Python pays more for each call, as the row with bytes objects shows.
"""

import struct
import sys
from collections.abc import Callable, Iterator
from dataclasses import replace

import pytest

from bench.consensus import raft_peers
from bench.consensus.raft_peers import ENV, Built, Program
from bench.support.cases import HEADLINES, scaled
from bench.support.harness import Absent, AtMost, Case, Compare, Contestant, Goal, Kind, Within
from ringleader.hashing import crc32c
from ringleader.sim.comparison.algorithms import raft
from ringleader.sim.comparison.loop import (
    Columns,
    Commands,
    DriverGroup,
    Lap,
    LoopGroup,
    Machine,
    payloads,
)

BYTES_OBJECTS = "ringleader, applying each command as a `bytes` object"
ONLY_BYTES = "only making a `bytes` object of each command"
DRIVER = "ringleader, with `Driver`"
LIBRAFT = "libraft"
#: One proposal takes at most so many times the time of libraft.
LIBRAFT_TIMES_MAX = 2.5
#: Proposals in a lap.
COUNT = {1: scaled(1_000, 20), 10: scaled(5_000, 40), 100: scaled(20_000, 200), 1024: 20 * 1024}
if scaled(0, 1):
    COUNT[1024] = 1024
#: Nanoseconds per proposal.
GOALS = {1: 5_000, 1024: 150}


@pytest.fixture
def start() -> Iterator[Callable[[list[str], dict[str, str]], Program]]:
    """Start programs, and stop them when the case ends."""
    started: list[Program] = []

    def run(command: list[str], environment: dict[str, str]) -> Program:
        started.append(Program(command, environment))
        return started[-1]

    yield run
    for program in started:
        program.close()


def ours(
    name: str,
    lap: Lap,
    count: int,
    kind: Kind = "ours",
    settle: bool = False,
) -> Contestant:
    wanted = (count, crc32c(b"".join(payloads(count))))
    run = lap.run_and_settle if settle else lap.run

    def answers() -> tuple[int, int]:
        lap.prepare()
        run()
        assert lap.seen() == wanted
        return wanted

    return Contestant(name, run, count, kind, prepare=lap.prepare, answers=answers)


def peer(
    start: Callable[[list[str], dict[str, str]], Program],
    name: str,
    command: Built,
    lap: tuple[int, int, int],
    environment: dict[str, str] = ENV,
) -> Contestant | Absent:
    """A contestant that is a program. `lap` has the nodes, the batch and the proposals."""
    if isinstance(command, str):
        return Absent(name, command)
    contestant, count = start(command, environment).contestant(name, *lap), lap[2]
    assert contestant.answers is not None
    assert contestant.answers() == (count, crc32c(b"".join(payloads(count)))), name
    return replace(contestant, kind="ours") if name.startswith("ringleader") else contestant


def only_bytes(nodes: int, batch: int, count: int) -> Contestant:
    """No consensus: a loop in C cuts each batch into bytes objects, once for each node."""
    commands = payloads(batch)
    data, cut = b"".join(commands), struct.Struct(f"{len(commands[0])}s" * batch).unpack
    batches = range(count // batch * nodes)
    return Contestant(ONLY_BYTES, lambda: sum(len(cut(data)) for _ in batches), count, "floor")


@pytest.mark.parametrize(
    ("nodes", "batch"), [(3, 1), (3, 10), (3, 100), (3, 1024), (5, 1), (5, 1024)]
)
@pytest.mark.headline("3-1", "3-1024")
def test_propose_to_applied(
    compare: Compare,
    start: Callable[[list[str], dict[str, str]], Program],
    nodes: int,
    batch: int,
) -> None:
    count = COUNT[batch]

    def group(
        name: str,
        make: type[LoopGroup] | type[DriverGroup],
        machine: type[Machine],
        kind: Kind = "ours",
        eager: bool = False,
    ) -> Contestant:
        lap = Lap(make(nodes, machine, raft(), eager_commit=eager), batch, count)
        return ours(name, lap, count, kind, settle=not eager)

    contestants: list[Contestant | Absent] = [
        group("ringleader", LoopGroup, Columns),
        group(BYTES_OBJECTS, LoopGroup, Commands),
        *([only_bytes(nodes, batch, count)] if batch > 1 else []),
        group(DRIVER, DriverGroup, Columns),
        group("ringleader, with `Driver` and `bytes` objects", DriverGroup, Commands),
        group("ringleader, announcing each commit", LoopGroup, Columns, eager=True),
        peer(start, LIBRAFT, raft_peers.libraft(), (nodes, batch, count)),
        peer(start, "etcd raft", raft_peers.etcd(), (nodes, batch, count)),
        *raft_peers.UNBUILT,
    ]
    if not HEADLINES:  # One batch of 1,024 takes it almost a second.
        command = [sys.executable, str(raft_peers.HERE / "raft_loop.py")]
        pure = {**ENV, "RINGLEADER_PURE": "1"}
        lap = (nodes, batch, max(batch, count // 20))
        contestants.append(peer(start, "ringleader, plain Python", command, lap, pure))
    goals: list[Goal] = []
    if batch in GOALS and nodes == 3:
        goals = [AtMost(GOALS[batch]), AtMost(GOALS[batch], BYTES_OBJECTS)]
    if (nodes, batch) == (3, 1):
        goals[:0] = [Within(LIBRAFT_TIMES_MAX, LIBRAFT, of) for of in ("ringleader", DRIVER)]
    compare(
        Case(
            f"Raft: {nodes} nodes, "
            + ("one proposal at a time" if batch == 1 else f"batches of {batch:,}"),
            "proposal",
            contestants,
            goals,
        )
    )


def test_many_voters(compare: Compare) -> None:
    """Each voter stores and applies each command, so the time per voter should stay flat."""
    count = scaled(100, 5)

    def group(nodes: int, kind: Kind) -> Contestant:
        lap = Lap(LoopGroup(nodes, Columns, raft()), 1, count)
        name = "ringleader" if kind == "ours" else f"the same with {nodes} voters"
        return replace(ours(name, lap, count, kind), ops=count * nodes)

    contestants = [group(127, "ours"), group(5, "floor"), group(25, "floor")]
    compare(Case("Raft: 127 voters, one proposal at a time", "voter", contestants))
