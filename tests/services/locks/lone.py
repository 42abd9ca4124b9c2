"""A cell of one replica and its clients, without sockets, consensus or a real clock."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from random import Random
from types import SimpleNamespace
from typing import Any

from services.locks import frames

from ringleader.consensus.ready import BytesSource
from ringleader.locks import jute
from ringleader.locks.jute import Code, Op, Reader, Stat, Xid
from ringleader.runtime.users import Users
from ringleader.services.locks import commands as c
from ringleader.services.locks.cell import Cell
from ringleader.services.locks.group import CellSettings
from ringleader.services.locks.machine import CellStateMachine
from ringleader.services.locks.tree import DataTree


def apply(machine: CellStateMachine, *batches: bytes) -> None:
    machine.apply(SimpleNamespace(commands=lambda: batches))


def restored(snapshot: bytes) -> CellStateMachine:
    machine = CellStateMachine()
    machine.restore(BytesSource(snapshot))
    return machine


def contents(tree: DataTree) -> dict[str, object]:
    """A copy of the znodes and of all indexes, in no order."""
    others = ("zxid", "now", "_shared_zxid")
    fields = {key: value for key, value in vars(tree).items() if key not in others}

    def copied(value: object) -> object:
        if isinstance(value, dict):
            return {key: copied(item) for key, item in value.items()}
        return c.encode(value)

    return {key: copied(value) for key, value in fields.items()}


class Lone:
    """A `Group` with its `Cell`.  While `is_stuck`, it commits and confirms nothing."""

    def __init__(self, seed: int = 1, **settings: Any) -> None:
        self.seconds = 0.0
        self.term = 1
        self.is_stuck = False
        self.log: list[bytes] = []
        self.clients: list[Client] = []
        self.machine = CellStateMachine()
        self._proposed: list[c.Command] = []
        self._lost: tuple[type, ...] = ()
        self.users = Users()
        files = (settings.pop(key, b"").decode() for key in ("password", "super_password"))
        self.set_passwords(*files)
        own = CellSettings(
            name="a", replicas=("a",), users=self.users, random=Random(seed).randbytes, **settings
        )
        self.cell = Cell(own, self.machine, self)
        self.users.use_map({})
        self.users.listeners.append(lambda revoked: self.cell.follow_users(revoked))
        self.users.set_current(True)
        self.settle()

    def set_passwords(self, password: str, of_super: str = "") -> None:
        """The node has read these passwords from its files."""
        config: Any = SimpleNamespace(
            password=password, second_password="", super_password=of_super, second_super_password=""
        )
        self.users.use_files(config)

    def leadership(self) -> tuple[str | None, int]:
        return "a", self.term

    def propose(self, commands: Sequence[c.Command]) -> None:
        self._proposed += [each for each in commands if type(each) not in self._lost]

    @contextmanager
    def losing(self, *kinds: type) -> Iterator[None]:
        """Commands of these kinds do not reach the log."""
        self._lost = kinds
        yield
        self._lost = ()

    def restart(self) -> None:
        """A new process, which knows only the snapshot."""
        for client in self.clients:
            client.is_closed = True
        self.term += 1
        self.machine = restored(self.machine.snapshot())
        self.cell = Cell(self.cell.settings, self.machine, self)
        self.settle()

    throttled = ()

    def admit(self) -> None:
        pass

    def when_current(self, call: Callable[[], None]) -> None:
        if not self.is_stuck:
            call()

    def send(self, node: str, message: c.Message) -> None:
        self.cell.receive(node, message)

    def wake(self) -> None:
        self._is_awake = True

    def now_s(self) -> float:
        return self.seconds

    def time_ms(self) -> int:
        return 1_000_000 + int(self.seconds * 1000)

    def settle(self) -> None:
        """Take turns until nothing is left to do."""
        for _ in range(10_000):
            self._is_awake = False
            self.cell.turn()
            if self._proposed and not self.is_stuck:
                self.log.append(self.machine.encode(self.time_ms(), self._proposed))
                self._proposed = []
                apply(self.machine, self.log[-1])
                self.wake()
            self.cell.flush()
            if not self._is_awake:
                return
        raise AssertionError("the cell never rests")

    def wait(self, seconds: float) -> None:
        """Let time pass.  Clients ping, unless they are silent."""
        for _ in range(round(seconds * 8)):
            self.seconds += 1 / 8
            for client in self.clients:
                if client.session and not (client.is_silent or client.is_closed):
                    client.connection.feed(jute.buffer(frames.pack(Xid.PING, Op.PING)))
            self.settle()

    def expire(self, client: Client) -> None:
        """Wait until the session of this client, which falls silent, has just expired."""
        client.is_silent = True
        for _ in range(1000):
            if client.session not in self.machine.sessions:
                return
            self.wait(1 / 8)
        raise AssertionError("the session does not expire")

    def connect(self, *session: Any, who: bytes = b"ip:127.0.0.1", **fields: Any) -> Client:
        client = Client(self, who)
        client.feed(frames.connect(*session, **fields))
        if client.received:
            reader = client.frame()
            _, client.timeout_ms, client.session = reader.record(jute.CONNECTED)
            client.password = reader.string()
            client.is_read_only = reader.flag() if reader.has_more else None
        return client

    def word(self, letters: bytes) -> str:
        client = Client(self)
        client.feed(letters)
        assert client.is_closed
        return client.received.decode()

    def contents(self) -> dict[str, object]:
        return contents(self.machine.tree)


class Client:
    """A `Transport`, and who talks through it."""

    def __init__(self, lone: Lone, who: bytes = b"ip:127.0.0.1") -> None:
        self.lone = lone
        self.received = bytearray()
        self.is_closed = self.is_paused = self.is_silent = False
        self.session = self.timeout_ms = self.zxid = 0
        self.password = b""
        self.is_read_only: bool | None = None
        self._events: list[tuple[int, str]] = []
        self.connection = lone.cell.accept(
            self, (who,), f"{who[3:].decode()}:{len(lone.clients) + 1}"
        )
        lone.clients.append(self)

    def write(self, data: bytes) -> None:
        assert not self.is_closed
        self.received += data

    def get_write_buffer_size(self) -> int:
        return len(self.received)

    def pause_reading(self) -> None:
        self.is_paused = True

    def resume_reading(self) -> None:
        self.is_paused = False

    def close(self) -> None:
        self.is_closed = True
        self.connection.close()

    abort = close

    def feed(self, data: bytes) -> None:
        self.connection.feed(data)
        self.lone.settle()

    def send(self, *requests: bytes) -> None:
        self.feed(b"".join(jute.buffer(frames.pack(1) + each) for each in requests))

    def ping(self) -> None:
        self.feed(jute.buffer(frames.pack(Xid.PING, Op.PING)))

    def xids(self) -> list[int]:
        """Those of all frames that have come."""
        found = []
        while self.received:
            found.append(self.frame().int32())
        return found

    def frame(self) -> Reader:
        end = 4 + int.from_bytes(self.received[:4])
        frame = bytes(self.received[4:end])
        del self.received[:end]
        return Reader(frame)

    def replies(self) -> list[tuple[int, Reader]]:
        """The code and the body of each reply that has come."""
        found = []
        while self.received:
            reader = self.frame()
            xid, zxid, code = reader.record(jute.REPLY)
            if xid == Xid.EVENT:
                kind, _, path = reader.int32(), reader.int32(), reader.string()
                self._events.append((kind, path.decode()))
            elif xid > 0:
                self.zxid = zxid
                found.append((code, reader))
        return found

    def events(self) -> list[tuple[int, str]]:
        assert not self.replies()
        found, self._events = self._events, []
        return found

    def code(self, request: bytes) -> int | None:
        """None: the connection was closed instead."""
        self.send(request)
        replies = self.replies()
        assert len(replies) == 1 or self.is_closed
        return replies[0][0] if replies else None

    def do(self, *requests: bytes) -> Reader:
        """All must succeed.  Returns the body of the last reply."""
        self.send(*requests)
        replies = self.replies()
        assert [code for code, _ in replies] == [Code.OK] * len(requests)
        return replies[-1][1]

    def failures(self, *parts: bytes) -> list[int]:
        """The codes of a multi's parts; [] if it succeeded."""
        reader, codes = self.do(frames.multi(*parts)), []
        while reader.record(jute.PART)[:2] == (Op.ERROR, False):
            codes.append(reader.int32())
        return codes

    def has(self, path: str) -> bool:
        return {Code.OK: True, Code.NO_NODE: False}[self.code(frames.exists(path))]

    def stat(self, path: str) -> Stat:
        return self.do(frames.exists(path)).stat()

    def data(self, path: str) -> bytes | None:
        return self.do(frames.get(path)).buffer()

    def names(self, path: str) -> list[str]:
        return sorted(name.decode() for name in self.do(frames.ls(path)).strings())

    def claim(self, name: str = "me__lock__", mode: str = "x") -> tuple[str, str]:
        """A claim on /lock: its path, and the path of its sequencer."""
        path = self.do(frames.create(f"/lock/{name}", mode=frames.CLAIM)).string().decode()
        return path, f"/ringleader/held/{mode}-{self.stat(path).czxid}/lock"
