"""A drop-in for uhashring 2.5. Every key stays on its node.

    from ringleader.compat.uhashring import HashRing

docs/formats/placement.md defines the placement.
"""

from ringleader.compat.uhashring import monkey
from ringleader.compat.uhashring.ring import HashRing

__all__ = ["HashRing", "monkey"]
