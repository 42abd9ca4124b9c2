"""Rings that follow live membership, so that services agree on them without a restart.

In the lock service, members announce themselves, and leave when they die:

    def main():  # of each server
        with live.announce(hosts, "/caches", Node("cache-1", weight=2)):
            serve()

    ring = live.from_cell(hosts, "/caches")  # in each client

In the store, you keep the list in a hash:

    client.hset("caches", "cache-1", '{"weight": 2}')
    ring = live.from_store(client, "caches")

Where a key must never have two owners, workers own partitions of the keys under locks:

    def main():  # of each worker
        with live.own(hosts, "/carts", "eu-1", partitions=256) as owner:
            serve(owner)

    router = live.route(hosts, "/carts")  # in each client

Each member is described by an *entry*. In the lock service, the entry is the data of a child znode.
In the store, it is the value of a field of the hash. These rules apply to entries:

- An entry is a JSON object in UTF-8 with the attributes of `Node`, such as "weight". Every
  attribute is optional, and unknown ones are ignored.
- If an entry has no "name", the member gets the name of the znode or field.
- An entry and the name of its znode or field may have at most 4,096 bytes together. The entry may
  have at most 32 opening brackets.
- If several entries name the same member, the newest znode counts. In the store, the field whose
  name sorts last by its bytes counts.

A process that follows the members is a *follower*. All followers ignore the same invalid entries.
If the ring would have more than 2**22 points, they also ignore the members with the largest
weights. Problems are logged to the logger "ringleader.live".
"""

from ringleader.live.cell import Member, announce, from_cell
from ringleader.live.owners import Owner, Router, own, route
from ringleader.live.ring import LiveRing
from ringleader.live.store import from_store

__all__ = [
    "LiveRing",
    "Member",
    "Owner",
    "Router",
    "announce",
    "from_cell",
    "from_store",
    "own",
    "route",
]
