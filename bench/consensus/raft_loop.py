"""Runs a group of ringleader's bare cores as a program, like those of the peers.

It answers a line "nodes batch count" on standard input by a line "nanoseconds entries checksum". So
RINGLEADER_PURE=1 can be measured beside the rest.
"""

import sys
import time

from ringleader.sim.comparison.algorithms import raft
from ringleader.sim.comparison.loop import Commands, Lap, LoopGroup


def main() -> None:
    for line in sys.stdin:
        nodes, batch, count = map(int, line.split())
        lap = Lap(LoopGroup(nodes, Commands, raft(), eager_commit=False), batch, count)
        lap.run()
        lap.prepare()
        began = time.perf_counter_ns()
        lap.run_and_settle()
        took = time.perf_counter_ns() - began
        entries, crc = lap.seen()
        print(took, entries, crc, flush=True)


if __name__ == "__main__":
    main()
