"""The same random requests to ZooKeeper 3.8 and to a cell: equal replies, and equal events."""

import socket
from collections.abc import Iterator
from contextlib import ExitStack
from random import Random

import pytest
from cluster.ensemble import zookeeper
from services.locks import frames as f
from services.locks.lone import Lone
from support.scale import seeds

from ringleader.locks import jute
from ringleader.locks.jute import Code, Op, Reader, Xid

NAMES = ("/a", "/a", "/b", "/a/a", "/a/b", "/b/é", "/a/a/a", "/a/a0000000000", "/ab")


@pytest.fixture(scope="module")
def port(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    with zookeeper(tmp_path_factory.mktemp("zookeeper")) as port:
        yield port


def stat(reader: Reader, session: int) -> object:
    """Of zxids it keeps only their order, and of the owner whether it is this session."""
    got = reader.stat()
    zxids = [got.czxid, got.mzxid, got.pzxid]
    order = [sorted(zxids).index(each) for each in zxids]
    counts = got.version, got.cversion, got.aversion, got.data_length, got.children
    return order, counts, got.owner != 0, got.owner == session


def parsed(op: int, reader: Reader, session: int) -> object:
    match op:
        case Op.CREATE | Op.SYNC:
            return reader.buffer()
        case Op.CREATE2 | Op.CREATE_CONTAINER | Op.CREATE_TTL | Op.GET_DATA:
            return reader.buffer(), stat(reader, session)
        case Op.EXISTS | Op.SET_DATA | Op.SET_ACL:
            return stat(reader, session)
        case Op.GET_CHILDREN | Op.GET_EPHEMERALS:
            return sorted(reader.strings())
        case Op.GET_CHILDREN2:
            return sorted(reader.strings()), stat(reader, session)
        case Op.GET_ACL:
            count = range(reader.int32())
            acl = [(reader.int32(), reader.string(), reader.string()) for _ in count]
            return acl, stat(reader, session)
        case Op.WHO_AM_I:
            return sorted((reader.string(), reader.string()) for _ in range(reader.int32()))
        case Op.ERROR:
            return reader.int32()
        case Op.MULTI | Op.MULTI_READ:
            parts = []
            while not (head := reader.record(jute.PART))[1]:
                parts.append((head, parsed(head[0], reader, session)))
            return parts
    return None


class Pair:
    """One client of each server."""

    def __init__(self, lone: Lone, port: int, stack: ExitStack) -> None:
        self.ours = lone.connect()
        self.sock = stack.enter_context(socket.create_connection(("127.0.0.1", port), 60))
        self.file = stack.enter_context(self.sock.makefile("rb"))
        self.sock.sendall(f.connect())
        self.session = self.frame().record(jute.CONNECTED)[2]

    def frame(self) -> Reader:
        return Reader(self.file.read(int.from_bytes(self.file.read(4))))

    def ask(self, request: bytes) -> list[tuple[int, object, bytes, list[bytes]]]:
        """Ours, then ZooKeeper's: the code, the body, what is behind it, and the events before."""
        self.sock.sendall(jute.buffer(f.pack(1) + request))
        self.ours.send(request)
        outcomes = []
        for side in (self.ours, self):
            events = []
            while (head := (reader := side.frame()).record(jute.REPLY))[0] == Xid.EVENT:
                events.append(reader.data)
            body = None if head[2] else parsed(Reader(request).int32(), reader, side.session)
            outcomes.append((head[2], body, reader.data[reader.at :], events))
        return outcomes

    def agree(self, *requests: bytes, in_order: bool = True) -> None:
        for request in requests:
            ours, theirs = self.ask(request)
            if not in_order:
                ours[3].sort()
                theirs[3].sort()
            if request.startswith(f.pack(Op.CHECK_WATCHES)) and ours[0] == Code.NO_WATCHER:
                theirs = (ours[0], *theirs[1:])  # ZooKeeper 3.8 also finds watches that nobody set
            assert ours == theirs, f"{request}\n{ours}\n{theirs}"


@pytest.mark.soak
@pytest.mark.ci("0")
@pytest.mark.parametrize("seed", seeds(range(6), soak=20))
def test_random_requests(port: int, seed: int) -> None:
    random, lone, root = Random(seed), Lone(), f"/{seed}"
    paths = [root + name for name in NAMES]
    with ExitStack() as stack:
        # ZooKeeper 3.8 keeps one mode for each path and connection.  So each mode has a client.
        ann, bob, flat, deep = (Pair(lone, port, stack) for _ in range(4))
        ann.agree(f.auth("ann:secret"), f.create(root))
        flat.agree(f.auth("ann:secret"), f.set_watches(0, [], [], [], [root], []))
        deep.agree(f.auth("ann:secret"), f.set_watches(0, [], [], [], [], paths[:1]))
        for _ in range(30):
            for _ in range(10):
                random.choice([ann, ann, bob]).agree(f.random_request(random, paths))
            for mode, pair in enumerate((flat, deep)):
                op, kind = random.choice([(Op.ADD_WATCH, mode), (Op.REMOVE_WATCHES, 3)])
                pair.agree(f.pack(op, random.choice(paths), kind))
        ann.ask(f.pack(Op.CLOSE))
        for pair in (bob, flat, deep):
            pair.agree(*map(f.get, paths), f.ls(root), in_order=False)
