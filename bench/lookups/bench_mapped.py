"""What it costs a process to get a large ring that another process has saved."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np

from bench.support.cases import names, scaled
from bench.support.harness import Case, Compare, Contestant, Faster, Kind
from ringleader import HashRing, open_mapped, save_mapped

NODES = scaled(10_000, 100)
FROM_BYTES = "ringleader, `HashRing.from_bytes`"


def test_open(compare: Compare, tmp_path: Path) -> None:
    """The mapped file is in the page cache, and the saved bytes are in memory. Each lap also frees
    its ring."""
    ring = HashRing(names(NODES))
    path, saved = tmp_path / "ring.mapped", ring.to_bytes()
    save_mapped(ring, path)

    def opening(name: str, load: Callable[[], Any], kind: Kind) -> Contestant:
        return Contestant(
            name, lambda: len(load()), 1, kind, answers=lambda: load().lookup(np.arange(1000))
        )

    compare(
        Case(
            f"Open a mapped ring file of {NODES:,} nodes, with every check",
            "ring",
            [
                opening("ringleader", lambda: open_mapped(path), "ours"),
                opening(FROM_BYTES, lambda: HashRing.from_bytes(saved), "floor"),
            ],
            [Faster(10, FROM_BYTES)],
        )
    )
