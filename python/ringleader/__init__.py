"""ringleader decides where a key lives (placement) and keeps replicas in agreement (consensus).

    >>> from ringleader import HashRing
    >>> ring = HashRing(["cache-1", "cache-2", "cache-3"])
    >>> ring["user:42"]
    'cache-3'

`ringleader.placement` has the ring and its nodes, `ringleader.keys` the types of keys,
`ringleader.hashing` the hash functions, and `ringleader.errors` all errors.

    >>> from ringleader.consensus import Driver, Log, Raft

`ringleader.consensus` has Raft, Multi-Paxos, their log and their quorums. `ringleader.storage`
writes logs to disk, and `ringleader.sim` tests both.

`import ringleader` does not load NumPy. Each part of the package is loaded on its first use.
"""

# This import selects the compiled or the plain form of all other modules, so it cannot wait.
from ringleader import kernels as kernels
from ringleader._internal.lazy import lazy_exports

TYPE_CHECKING = False  # importing `typing` would take longer than all the rest
if TYPE_CHECKING:
    from ringleader.capi import get_c_sources, get_include
    from ringleader.placement import Exclusion, HashRing, Node, Replicas, Snapshot
    from ringleader.placement.mapped import MappedRing, open_mapped, save_mapped

#: Names that are imported on first use, and their modules.
_HOMES = {
    "Exclusion": "placement.exclusion",
    "HashRing": "placement.ring",
    "MappedRing": "placement.mapped",
    "Node": "placement.node",
    "Replicas": "placement.topology",
    "Snapshot": "placement.snapshot",
    "get_c_sources": "capi",
    "get_include": "capi",
    "open_mapped": "placement.mapped",
    "save_mapped": "placement.mapped",
}

__all__ = [
    "Exclusion",
    "HashRing",
    "MappedRing",
    "Node",
    "Replicas",
    "Snapshot",
    "__version__",
    "get_c_sources",
    "get_include",
    "open_mapped",
    "save_mapped",
]

__version__ = "0.14.0"

if not TYPE_CHECKING:  # a type checker that saw `__getattr__` would accept every misspelled name
    __getattr__, __dir__ = lazy_exports(globals(), _HOMES)
