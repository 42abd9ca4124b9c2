"""A hash ring that a cluster of members replicates, so that every router uses the same one.

Commands change the ring through consensus. Each router keeps a copy for its own lookups, and a
watch hands it every new ring. Here three members run in one process.
"""

import logging
from dataclasses import dataclass, field

from ringleader import HashRing, Node
from ringleader.replicated import command, query
from ringleader.replicated.testing import local_members


@dataclass
class Caches:
    ring: HashRing = field(default_factory=HashRing)

    @command
    def join(self, node: Node) -> None:
        self.ring.add_node(node)

    @command
    def leave(self, name: str) -> None:
        self.ring.remove_node(name)

    @query
    def current(self) -> HashRing:
        return self.ring


def main() -> None:
    logging.getLogger("ringleader").setLevel(logging.ERROR)  # members warn of each one that stops
    keys = [f"user:{number}" for number in range(1000)]
    with local_members(Caches) as (operator, router, other):
        for name in ("cache-1", "cache-2", "cache-3"):
            operator.get().join(Node(name))
        rings = router.get().current.watch()
        before = next(rings)
        print("user:7 is on", before["user:7"])

        operator.stop()  # the ring outlives any one member
        other.get().join(Node("cache-4"))
        after = next(rings)
        moved = [key for key in keys if before[key] != after[key]]
        print(len(moved), "of", len(keys), "keys have moved, to", {after[key] for key in moved})


if __name__ == "__main__":
    main()
