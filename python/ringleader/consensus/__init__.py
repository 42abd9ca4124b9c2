"""Consensus: the replicated log, and the Raft and Multi-Paxos cores that order it.

    from ringleader.consensus import Driver, Log, Raft
    from ringleader.consensus.raft import Config

This package exports the cores and the names they share. Each core's settings and messages are in
its own package. Imports are lazy: storage loads no core, and one core never loads the other.
"""

from typing import TYPE_CHECKING

import ringleader.kernels  # noqa: F401  selects the compiled or the source modules
from ringleader._internal.lazy import lazy_exports

if TYPE_CHECKING:
    from ringleader.consensus.driver import Driver, Outcome, Recovered
    from ringleader.consensus.log import Block, Entries, Log, Ragged
    from ringleader.consensus.membership import ConfChange, Membership
    from ringleader.consensus.paxos import MultiPaxos
    from ringleader.consensus.quorum import Flexible, Joint, Majority
    from ringleader.consensus.raft import Raft
    from ringleader.consensus.ready import HardState, ReadState, Ready, Snapshot
    from ringleader.consensus.startup import load_core

_HOMES = {
    "Block": "log",
    "ConfChange": "membership",
    "Driver": "driver",
    "Entries": "log",
    "Flexible": "quorum",
    "HardState": "ready",
    "Joint": "quorum",
    "Log": "log",
    "Majority": "quorum",
    "Membership": "membership",
    "MultiPaxos": "paxos",
    "Outcome": "driver",
    "Raft": "raft",
    "Ragged": "log",
    "ReadState": "ready",
    "Ready": "ready",
    "Recovered": "driver",
    "Snapshot": "ready",
    "load_core": "startup",
}

__all__ = [
    "Block",
    "ConfChange",
    "Driver",
    "Entries",
    "Flexible",
    "HardState",
    "Joint",
    "Log",
    "Majority",
    "Membership",
    "MultiPaxos",
    "Outcome",
    "Raft",
    "Ragged",
    "ReadState",
    "Ready",
    "Recovered",
    "Snapshot",
    "load_core",
]

if not TYPE_CHECKING:  # a type checker that saw `__getattr__` would accept every misspelled name
    __getattr__, __dir__ = lazy_exports(globals(), _HOMES)
