"""A counter on three processes, with a driver, a log on disk, and a transport of its own.

docs/reference/driver.md explains it. It has no authentication, so it listens on loopback only."""

import argparse
import asyncio
import secrets
import signal
import sys
from contextlib import ExitStack, closing, suppress
from functools import partial

from ringleader.consensus import Raft, aio, load_core
from ringleader.consensus.raft import wire
from ringleader.errors import FormatError
from ringleader.storage.directory import Directory
from ringleader.storage.record import LogIdentity
from ringleader.storage.wal import GroupStorage

HOST, VOTERS, RETRY_SECONDS = "127.0.0.1", (1, 2, 3), 0.05
FRAME_BYTES_MAX = 2**22  # four times the entries of one message (`Config.max_block_bytes`)
MESSAGE, ADD, GET = b"m", b"a", b"g"  # the first byte of a frame that a node receives


class Counter:
    """The state machine. A command is the number to add."""

    total = 0

    def apply(self, entries):
        totals = []
        for _, command in entries:
            self.total += int.from_bytes(command, "big", signed=True)
            totals.append(self.total)
        return totals

    def snapshot(self):
        return b"%d" % self.total

    def restore(self, source):
        self.total = int(source.read(0, source.total_bytes))


def write_frame(writer, data):
    writer.write(len(data).to_bytes(4, "big") + data)


async def read_frame(reader):
    size = int.from_bytes(await reader.readexactly(4), "big")
    if size > FRAME_BYTES_MAX:
        raise FormatError(f"a frame has {size} bytes, but the limit is {FRAME_BYTES_MAX}")
    return await reader.readexactly(size)


class Peers:
    """The transport. It drops messages to a peer that is down or slow, and Raft repeats them."""

    def __init__(self):
        self.writers = {}

    def send(self, messages):
        for message in messages:
            writer = self.writers.get(message.to)
            if writer and writer.transport.get_write_buffer_size() < FRAME_BYTES_MAX:
                write_frame(writer, MESSAGE + wire.encode(message))

    async def stay_connected(self, peer, port):
        while True:
            with suppress(OSError):
                reader, self.writers[peer] = await asyncio.open_connection(HOST, port)
                try:
                    await reader.read(1)  # The peer sends nothing here, so this waits for the end.
                finally:
                    self.writers.pop(peer).close()
            await asyncio.sleep(RETRY_SECONDS)


async def answer(driver, kind, body):
    """Return the outcome of a client's request, and the total if the request was applied."""
    if kind == ADD and len(body) == 8:  # Check a command before it reaches the log.
        outcome = await aio.propose(driver, [body])
    elif kind == GET:
        outcome = await aio.read(driver, lambda: driver.machine.total)
    else:
        raise FormatError("a frame is neither a message nor a request")
    return f"applied {outcome.results[0]}" if outcome.kind == "applied" else outcome.kind


async def on_connection(driver, reader, writer):
    with closing(writer), suppress(OSError, EOFError, asyncio.CancelledError):
        try:
            while frame := await read_frame(reader):
                if frame[:1] == MESSAGE:
                    driver.receive(wire.decode(frame[1:]))
                else:
                    write_frame(writer, (await answer(driver, frame[:1], frame[1:])).encode())
                    await writer.drain()
        except FormatError as error:
            print(f"node {driver.core.id} closes a connection: {error}", file=sys.stderr)


async def serve(me, path, ports):
    loop, peers = asyncio.get_running_loop(), Peers()
    with ExitStack() as shutdown:  # Its steps run in reverse order.
        storage = GroupStorage(shutdown.enter_context(Directory(path)), LogIdentity("counter", me))
        core = load_core(Raft, me, VOTERS, storage, seed=secrets.randbits(31))
        settings = {"forward": False, "snapshot_bytes": 1024, "keep_entries": 16}
        driver = aio.AsyncDriver(core, storage, peers, Counter(), **settings)
        for number in (signal.SIGINT, signal.SIGTERM):
            loop.add_signal_handler(number, driver.close)
        server = await asyncio.start_server(partial(on_connection, driver), HOST, ports[me])
        shutdown.callback(server.close)
        for peer in set(VOTERS) - {me}:
            shutdown.callback(loop.create_task(peers.stay_connected(peer, ports[peer])).cancel)
        await driver.run()


async def ask(request, port):
    """Send a request to one node, and return its answer."""
    try:
        reader, writer = await asyncio.open_connection(HOST, port)
    except OSError:
        return "refused"  # Nothing was sent.
    with closing(writer), suppress(OSError, EOFError, asyncio.TimeoutError):
        write_frame(writer, request)
        return (await asyncio.wait_for(read_frame(reader), 10)).decode()
    return "unknown"


async def call(request, ports):
    """Ask the nodes in turn. Repeat a request only if that cannot add a number twice."""
    for node in VOTERS * 100:
        outcome, _, total = (await ask(request, ports[node])).partition(" ")
        if outcome == "applied":
            return f"{total} (from node {node})"
        if outcome == "unknown" and request != GET:
            sys.exit("The outcome is unknown: the number may have been added, or may still be.")
        await asyncio.sleep(RETRY_SECONDS)
    sys.exit("No node accepted the request, and nothing was added. Are two nodes running?")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--port", type=int, default=7101, help="the first of three ports")
    actions = parser.add_subparsers(dest="action", required=True)
    actions.add_parser("serve").add_argument("node", type=int, choices=VOTERS)
    actions.add_parser("add").add_argument("number", type=int)
    actions.add_parser("get")
    args = parser.parse_args()
    ports = {node: args.port + node - 1 for node in VOTERS}
    if args.action == "serve":
        try:
            asyncio.run(serve(args.node, f"counter-{args.node}", ports))
        except OSError as error:  # A `StorageError` is an `OSError` too.
            sys.exit(f"node {args.node} stops: {error}")
    elif args.action == "get":
        print(asyncio.run(call(GET, ports)))
    elif abs(args.number) < 2**63:
        print(asyncio.run(call(ADD + args.number.to_bytes(8, "big", signed=True), ports)))
    else:
        parser.error("the number must fit into 64 bits")
