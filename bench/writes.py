"""Measure what a log entry costs: with shards, with snapshots, for `setData`, and in one process.

    python -m bench.writes [--write]

It runs five cases of `python -m bench` in less than four minutes. docs/performance.md has the
method and the results.
"""

from __future__ import annotations

import sys

from bench.page import blocks, single
from bench.page.comparisons import comparisons

CASES = ("writes/shards", "writes/snapshots", "locks/set_data[1]", "raft/propose_to_applied[3-1]")
PEERS = ("etcd", "ZooKeeper", "libraft", "ringleader, one shard", "ringleader, with `Driver`")


def text(run: single.Run) -> str:
    """Return the table of a run."""
    rows = [
        blocks.beside(row, row.best_peer or row.baseline, run["machine"]["peers"])
        for case in run["benchmarks"]
        for row in comparisons(case)
    ]
    return blocks.table(single.COST_HEAD, rows)


if __name__ == "__main__":
    choice = ["--case", *CASES, "--peer", *PEERS]
    sys.exit(single.main("writes", __doc__.split("\n")[0], choice, text))
