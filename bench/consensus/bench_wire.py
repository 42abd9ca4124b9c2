"""A commit on three nodes whose messages travel as bytes, beside the same commit without encoding.

The work is that of bench_raft. Each message goes through `wire.encode` and `wire.decode`, which
also compute and check its CRC32C. etcd's messages go through `Marshal` and `Unmarshal` of its
protocol buffers, which have no checksum. libraft encodes messages only inside its libuv transport,
and exports no codec, so its row only copies the entries for each follower.
"""

from collections.abc import Callable

import pytest

from bench.consensus import raft_peers
from bench.consensus.bench_raft import COUNT, ours, peer
from bench.consensus.bench_raft import start as start
from bench.consensus.raft_peers import Program
from bench.support.harness import Absent, Case, Compare, Contestant, Goal, Within
from ringleader.consensus.paxos import wire as paxos_wire
from ringleader.consensus.raft import wire as raft_wire
from ringleader.sim.comparison.algorithms import paxos, raft
from ringleader.sim.comparison.loop import Columns, DriverGroup, Lap, LoopGroup

#: A commit through bytes takes at most so many times as long as one without.
TIMES_MAX = 2.0


@pytest.mark.parametrize("batch", [1, 100])
def test_through_bytes(
    compare: Compare, start: Callable[[list[str], dict[str, str]], Program], batch: int
) -> None:
    count = COUNT[batch]
    contestants: list[Contestant | Absent] = []
    goals: list[Goal] = []
    for title, algorithm, codec in (
        ("ringleader", raft(), raft_wire.CODEC),
        ("ringleader, Multi-Paxos", paxos(), paxos_wire.CODEC),
    ):
        for name, make in ((title, LoopGroup), (f"{title}, with `Driver`", DriverGroup)):
            plain = f"{name}, without encoding"
            for row, used in ((name, codec), (plain, None)):
                lap = Lap(make(3, Columns, algorithm, used, eager_commit=False), batch, count)
                contestants.append(ours(row, lap, count, "ours" if used else "floor", settle=True))
            goals.append(Within(TIMES_MAX, plain, of=name))
    etcd = raft_peers.etcd()
    encoding = etcd if isinstance(etcd, str) else [*etcd, "-encode"]
    contestants += [
        peer(start, "libraft", raft_peers.libraft(), (3, batch, count)),
        peer(start, "etcd raft", encoding, (3, batch, count)),
        peer(start, "etcd raft, without encoding", etcd, (3, batch, count)),
    ]
    size = "one proposal at a time" if batch == 1 else f"batches of {batch:,}"
    compare(Case(f"Messages as bytes: 3 nodes, {size}", "proposal", contestants, goals))
