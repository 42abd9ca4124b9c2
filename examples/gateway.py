"""A gateway that sends each event to one server in each datacenter, while servers fail.

A batch is acknowledged when each of its events has reached two datacenters. The servers run in this
process, and two of them refuse connections.
"""

import asyncio
from collections import defaultdict

from ringleader import HashRing, Node, Replicas

POLICY = Replicas({"eu": 1, "us": 1, "ap": 1})
TIMEOUT_S, RETRY_S = 5, 30


class Gateway:
    def __init__(self, ring: HashRing) -> None:
        self.ring = ring  # a live ring works too
        self.down: frozenset[str] = frozenset()

    async def forward(self, events: list[str]) -> bool:
        """Send lines that begin with their key. A server may get a line twice."""
        keys = [event.partition(" ")[0] for event in events]
        ring, failed = self.ring.copy(), self.down  # one list of servers for the whole batch
        reached: dict[str, set[int]] = defaultdict(set)  # the rows that each datacenter has
        while not failed.issuperset(ring.names):
            groups = ring.group_keys(keys, POLICY, rows=True, exclude=failed, allow_fewer=True)
            left = {
                node: rows
                for node, batch in zip(map(ring.node, groups), groups.values(), strict=True)
                if (rows := [row for row in batch.tolist() if row not in reached[node.dc]])
            }
            sends = [self.send(node, [events[row] for row in rows]) for node, rows in left.items()]
            results = await asyncio.gather(*sends)
            for (node, rows), is_stored in zip(left.items(), results, strict=True):
                if is_stored:
                    reached[node.dc].update(rows)
                else:
                    failed |= {node.name}
            if all(results):
                break
        return all(sum(row in it for it in reached.values()) >= 2 for row in range(len(events)))

    async def send(self, node: Node, lines: list[str]) -> bool:
        try:
            async with asyncio.timeout(TIMEOUT_S):
                host, _, port = node.address.rpartition(":")
                reader, writer = await asyncio.open_connection(host, int(port))
                try:
                    writer.write("\n".join(lines).encode())
                    writer.write_eof()
                    return await reader.readexactly(1) == b"+"
                finally:
                    writer.close()
        except OSError, EOFError:  # later batches avoid the server for a while
            self.down |= {node.name}
            asyncio.get_running_loop().call_later(RETRY_S, self.retry, node.name)
            return False

    def retry(self, name: str) -> None:
        self.down -= {name}


async def main() -> None:
    stored: list[str] = []

    async def store(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        stored.extend((await reader.read()).decode().split("\n"))
        writer.write(b"+")
        writer.close()

    names = [f"{dc}-{number}" for dc in ("eu", "us", "ap") for number in range(3)]
    servers = {name: await asyncio.start_server(store, "127.0.0.1") for name in names}
    ring = HashRing(  # or `load_ring("ring.toml")`, from ringleader.placement
        Node(name, dc=name[:2], address=f"127.0.0.1:{server.sockets[0].getsockname()[1]}")
        for name, server in servers.items()
    )
    servers["eu-1"].close()
    servers["us-0"].close()
    gateway = Gateway(ring)
    is_acknowledged = await gateway.forward([f"device:{number} 21.5" for number in range(1000)])
    print(f"acknowledged: {is_acknowledged}, copies: {len(stored)}, down: {sorted(gateway.down)}")
    for server in servers.values():
        server.close()


if __name__ == "__main__":
    asyncio.run(main())
