"""Computes how available replicas are, and ranks placements.

    model = Model("eu=2,us=2,ap=1", node=0.999, dc=0.9995)
    model.availability("majority").percent      # '99.99962%'

A `Model` has replicas in zones and datacenters that fail independently. Its `availability(quorum)`
is exact. `better` ranks other placements. `avoids` is the probability that a random quorum has no
failed replica. The docstring of `Model` lists the assumptions.
"""

from ringleader.availability.compare import Choice, assess, better, ranked
from ringleader.availability.model import Estimate, Model, avoids, avoids_exactly
from ringleader.availability.quorums import AtLeast, InEach, Quorum, meet
from ringleader.availability.value import Availability

__all__ = [
    "AtLeast",
    "Availability",
    "Choice",
    "Estimate",
    "InEach",
    "Model",
    "Quorum",
    "assess",
    "avoids",
    "avoids_exactly",
    "better",
    "meet",
    "ranked",
]
