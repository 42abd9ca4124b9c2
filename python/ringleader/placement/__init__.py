"""Locators decide which node owns a key. Each algorithm has its own module."""

from typing import TYPE_CHECKING

from ringleader._lazy import lazy_exports
from ringleader.placement.locator import Locator
from ringleader.placement.node import Node
from ringleader.placement.owners import NO_NODE
from ringleader.placement.ranges import Ranges, Space
from ringleader.placement.ring import HashRing
from ringleader.placement.ringfile import load_locator, load_ring, locator_from_bytes
from ringleader.placement.stats import RingStats
from ringleader.placement.topology import Replicas

if TYPE_CHECKING:
    from ringleader.placement.anchor import AnchorHash
    from ringleader.placement.bounded import BoundedLoads, assign_bounded
    from ringleader.placement.bounded_keys import BoundedKeys
    from ringleader.placement.envoy import EnvoyRing
    from ringleader.placement.foreign import IntKeyWarning
    from ringleader.placement.jump import JumpHash
    from ringleader.placement.ketama import KetamaRing
    from ringleader.placement.maglev import Maglev
    from ringleader.placement.memento import MementoHash
    from ringleader.placement.movement import KeyMovement, Movement, moved
    from ringleader.placement.multiprobe import MultiProbe
    from ringleader.placement.nginx import NginxRing
    from ringleader.placement.partitions import Moves, Partitions, PartitionStats, Rebalance
    from ringleader.placement.plan import Drop, Plan, Step, Transfer
    from ringleader.placement.rendezvous import Rendezvous
    from ringleader.placement.slots import RedisSlots
    from ringleader.placement.stats import SampledStats
    from ringleader.placement.tokens import TokenRing

#: Names that are imported on first use, and their modules.
_HOMES = {
    "AnchorHash": "anchor",
    "BoundedKeys": "bounded_keys",
    "BoundedLoads": "bounded",
    "Drop": "plan",
    "EnvoyRing": "envoy",
    "IntKeyWarning": "foreign",
    "JumpHash": "jump",
    "KetamaRing": "ketama",
    "KeyMovement": "movement",
    "Maglev": "maglev",
    "MementoHash": "memento",
    "Movement": "movement",
    "Moves": "partitions",
    "MultiProbe": "multiprobe",
    "NginxRing": "nginx",
    "PartitionStats": "partitions",
    "Partitions": "partitions",
    "Plan": "plan",
    "Rebalance": "partitions",
    "RedisSlots": "slots",
    "Rendezvous": "rendezvous",
    "SampledStats": "stats",
    "Step": "plan",
    "TokenRing": "tokens",
    "Transfer": "plan",
    "assign_bounded": "bounded",
    "moved": "movement",
}

__all__ = [
    "NO_NODE",
    "AnchorHash",
    "BoundedKeys",
    "BoundedLoads",
    "Drop",
    "EnvoyRing",
    "HashRing",
    "IntKeyWarning",
    "JumpHash",
    "KetamaRing",
    "KeyMovement",
    "Locator",
    "Maglev",
    "MementoHash",
    "Movement",
    "Moves",
    "MultiProbe",
    "NginxRing",
    "Node",
    "PartitionStats",
    "Partitions",
    "Plan",
    "Ranges",
    "Rebalance",
    "RedisSlots",
    "Rendezvous",
    "Replicas",
    "RingStats",
    "SampledStats",
    "Space",
    "Step",
    "TokenRing",
    "Transfer",
    "assign_bounded",
    "load_locator",
    "load_ring",
    "locator_from_bytes",
    "moved",
]

__getattr__, __dir__ = lazy_exports(globals(), _HOMES)
