"""Locators decide which node owns a key. Each algorithm has its own module."""

from ringleader._internal.lazy import lazy_exports

TYPE_CHECKING = False  # `typing` is slow to import
if TYPE_CHECKING:
    from ringleader.placement.anchor import AnchorHash
    from ringleader.placement.basic_locator import BasicLocator
    from ringleader.placement.bounded import assign_bounded
    from ringleader.placement.bounded_keys import BoundedKeys
    from ringleader.placement.bounded_loads import BoundedLoads
    from ringleader.placement.custom import CustomRing
    from ringleader.placement.digest import Digest
    from ringleader.placement.envoy import EnvoyRing
    from ringleader.placement.exclusion import Exclusion
    from ringleader.placement.function import FunctionLocator
    from ringleader.placement.jump import JumpHash
    from ringleader.placement.ketama import KetamaRing
    from ringleader.placement.maglev import Maglev
    from ringleader.placement.memento import MementoHash
    from ringleader.placement.movement import KeyMovement, Movement, moved, plan_phases
    from ringleader.placement.multiprobe import MultiProbe
    from ringleader.placement.nginx import NginxRing
    from ringleader.placement.node import Node
    from ringleader.placement.owners import NO_NODE
    from ringleader.placement.partitions import Moves, Partitions, PartitionStats, Rebalance
    from ringleader.placement.phases import Phase
    from ringleader.placement.plan import Plan, Step
    from ringleader.placement.protocols import Locator
    from ringleader.placement.ranges import Ranges, Space
    from ringleader.placement.rendezvous import Rendezvous
    from ringleader.placement.ring import HashRing
    from ringleader.placement.ringfile import load_locator, load_ring, locator_from_bytes
    from ringleader.placement.shuffle import Overlap, ShuffleShards, SmallZoneWarning, Subset
    from ringleader.placement.slots import RedisSlots
    from ringleader.placement.snapshot import Snapshot
    from ringleader.placement.stats import RingStats, SampledStats
    from ringleader.placement.tokens import TokenRing
    from ringleader.placement.topology import Replicas
    from ringleader.placement.transfers import Drop, KeyDrop, KeyTransfer, Transfer

#: Names that are imported on first use, and their modules.
_HOMES = {
    "AnchorHash": "anchor",
    "BasicLocator": "basic_locator",
    "BoundedKeys": "bounded_keys",
    "BoundedLoads": "bounded_loads",
    "CustomRing": "custom",
    "Digest": "digest",
    "Drop": "transfers",
    "EnvoyRing": "envoy",
    "Exclusion": "exclusion",
    "FunctionLocator": "function",
    "HashRing": "ring",
    "JumpHash": "jump",
    "KetamaRing": "ketama",
    "KeyDrop": "transfers",
    "KeyMovement": "movement",
    "KeyTransfer": "transfers",
    "Locator": "protocols",
    "Maglev": "maglev",
    "MementoHash": "memento",
    "Movement": "movement",
    "Moves": "partitions",
    "MultiProbe": "multiprobe",
    "NO_NODE": "owners",
    "NginxRing": "nginx",
    "Node": "node",
    "Overlap": "shuffle",
    "PartitionStats": "partitions",
    "Partitions": "partitions",
    "Phase": "phases",
    "Plan": "plan",
    "Ranges": "ranges",
    "Rebalance": "partitions",
    "RedisSlots": "slots",
    "Rendezvous": "rendezvous",
    "Replicas": "topology",
    "RingStats": "stats",
    "SampledStats": "stats",
    "ShuffleShards": "shuffle",
    "SmallZoneWarning": "shuffle",
    "Snapshot": "snapshot",
    "Space": "ranges",
    "Step": "plan",
    "Subset": "shuffle",
    "TokenRing": "tokens",
    "Transfer": "transfers",
    "assign_bounded": "bounded",
    "load_locator": "ringfile",
    "load_ring": "ringfile",
    "locator_from_bytes": "ringfile",
    "moved": "movement",
    "plan_phases": "movement",
}

__all__ = [
    "NO_NODE",
    "AnchorHash",
    "BasicLocator",
    "BoundedKeys",
    "BoundedLoads",
    "CustomRing",
    "Digest",
    "Drop",
    "EnvoyRing",
    "Exclusion",
    "FunctionLocator",
    "HashRing",
    "JumpHash",
    "KetamaRing",
    "KeyDrop",
    "KeyMovement",
    "KeyTransfer",
    "Locator",
    "Maglev",
    "MementoHash",
    "Movement",
    "Moves",
    "MultiProbe",
    "NginxRing",
    "Node",
    "Overlap",
    "PartitionStats",
    "Partitions",
    "Phase",
    "Plan",
    "Ranges",
    "Rebalance",
    "RedisSlots",
    "Rendezvous",
    "Replicas",
    "RingStats",
    "SampledStats",
    "ShuffleShards",
    "SmallZoneWarning",
    "Snapshot",
    "Space",
    "Step",
    "Subset",
    "TokenRing",
    "Transfer",
    "assign_bounded",
    "load_locator",
    "load_ring",
    "locator_from_bytes",
    "moved",
    "plan_phases",
]

if not TYPE_CHECKING:  # a type checker that saw `__getattr__` would accept every misspelled name
    __getattr__, __dir__ = lazy_exports(globals(), _HOMES)
