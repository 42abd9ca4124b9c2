"""ringleader decides where a key lives (placement) and keeps replicas in agreement (consensus).

    >>> from ringleader import HashRing
    >>> ring = HashRing(["cache-1", "cache-2", "cache-3"])
    >>> ring["user:42"]
    'cache-3'

`ringleader.placement` has the ring and its nodes, `ringleader.keys` the types of keys,
`ringleader.hashing` the hash functions, and `ringleader.errors` all errors.

    >>> from ringleader.consensus import Driver, Log, Raft

`ringleader.consensus` has Raft, Multi-Paxos, their log and their quorums. `ringleader.storage`
writes logs to disk, and `ringleader.sim` tests both. `import ringleader` imports none of the three.
"""

from ringleader.placement import HashRing, Node, Replicas

__all__ = ["HashRing", "Node", "Replicas", "__version__"]

__version__ = "0.2.0"
