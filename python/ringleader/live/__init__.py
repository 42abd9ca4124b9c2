"""Rings that follow live membership, so that services agree on them without a restart.

In the lock service, members announce themselves, and leave when they die:

    member = live.announce(hosts, "/caches", Node("cache-1", weight=2))  # in each server
    ring = live.from_cell(hosts, "/caches")                              # in each client

In the store, you keep the list in a hash:

    client.hset("caches", "cache-1", '{"weight": 2}')
    ring = live.from_store(client, "caches")

An *entry*, the data of a child znode or the value of a field, is a JSON object with the fields of
`Node`, in UTF-8. All are optional, and others are passed over. The default name is that of the
znode or field. An entry and its znode's or field's name have at most 4,096 bytes together, and the
entry has at most 32 opening brackets. Of entries with the same name, the newest znode counts, or
the last field in the order of bytes.

All followers ignore the same invalid entries. If the ring would have over 2**22 points, they also
ignore the heaviest members. Problems are logged to "ringleader.live".
"""

from ringleader.live.cell import Member, announce, from_cell
from ringleader.live.ring import LiveRing
from ringleader.live.store import from_store

__all__ = ["LiveRing", "Member", "announce", "from_cell", "from_store"]
