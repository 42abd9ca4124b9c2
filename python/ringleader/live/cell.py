"""Members in the lock service: each is an ephemeral child of one znode.

A child is named after its session, not its member.  So a member that restarts need not wait until
its former session expires, and a `create` whose reply was lost can be sent again.
"""

from __future__ import annotations

import ssl
from abc import abstractmethod
from collections.abc import Iterable
from threading import Event
from typing import Any, Self, TypeVar

from ringleader import limits
from ringleader.errors import MisuseError, SessionLost
from ringleader.live import entries
from ringleader.live.ring import LiveRing, Source
from ringleader.live.worker import Worker
from ringleader.locks import options
from ringleader.locks.jute import INT, Code, Op
from ringleader.locks.protocol import calls, znodes
from ringleader.locks.protocol.calls import AGAIN, Call
from ringleader.locks.protocol.session import Session, Subscriber
from ringleader.locks.protocol.steps import Steps
from ringleader.locks.session import finish, opened, run
from ringleader.placement.node import Node, as_node

#: Reads in one packet.  Each reply can have 1 MiB.
_BATCH = 32
#: How often the members are read, if they change meanwhile, before the result is used anyway.
_READS_MAX = 3
_LABEL = b"member-%016x"
_T = TypeVar("_T")


def from_cell(
    hosts: str | Iterable[str],
    path: str,
    *,
    timeout: float = 10.0,
    user: str = "default",
    password: str | None = None,
    tls: ssl.SSLContext | bool | None = None,
    vnodes: int = 160,
    hash: str = "xxh3",
    seed: int = 0,
) -> LiveRing:
    """Follow the members that `announce` themselves below a path, which need not exist yet.

    The ring is stale while it has no connection, or its session is in doubt.

    Args:
        hosts, timeout, user, password, tls: as for `locks.connect`. If the first connection fails,
            this function raises the same errors. The ring has a session of its own, and opens a new
            one if that session expires.
        vnodes, hash, seed: as for `HashRing`. Give all followers the same values.
    """
    roster = _Roster(hosts, path, timeout=timeout, user=user, password=password, tls=tls)
    return LiveRing(roster, vnodes=vnodes, hash=hash, seed=seed)


def announce(
    hosts: str | Iterable[str],
    path: str,
    node: str | Node,
    *,
    timeout: float = 10.0,
    user: str = "default",
    password: str | None = None,
    tls: ssl.SSLContext | bool | None = None,
) -> Member:
    """Announce a member below a path, and return once the lock service has stored its entry.

    Args:
        hosts, user, password, tls: as for `locks.connect`. If the first connection fails, this
            function raises the same errors.
        node: a name, or a `Node`. If an older member of the same name is still announced, the
            followers use the newer one.
        timeout: the seconds after which the member leaves if this process dies or is cut off.

    Raises:
        LimitError: the node is too long for an entry.
    """
    return Member(
        _Presence(hosts, path, node, timeout=timeout, user=user, password=password, tls=tls)
    )


class Member:
    """The member of a live ring that `announce` returns.

    If its session expires or its znode is deleted, the member announces itself again. It leaves the
    ring at `close`, at the end of its `with` block, or when Python exits. After a fork, the member
    belongs only to the parent process.
    """

    def __init__(self, presence: _Presence) -> None:
        self._presence = presence
        presence._start()

    @property
    def announced(self) -> bool:
        """Whether the cell has the latest entry, and the session is safe."""
        return self._presence.is_current() and self._presence.written == self._presence.data

    def update(self, node: str | Node) -> None:
        """Replace the member's entry in one step, for example with a node of weight 0 to drain it.

        This method returns at once. `announced` tells when the lock service has the new entry.
        """
        if self._presence._closed.is_set():
            raise MisuseError("the member is closed, or belongs to the parent process")
        self._presence.data = _entry(node)
        self._presence._wake.set()

    def close(self) -> None:
        """Leave the ring at once, or after the timeout if the cell cannot be reached."""
        self._presence.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()


def _entry(node: str | Node) -> bytes:
    data = entries.encode(as_node(node))
    entries.decode(_LABEL % 0, data)  # followers would ignore it
    return data


class _Watch(Subscriber):
    """A subscriber to a znode and its children.  The session's mutex guards it.

    connection   stands for the connection that has the watch; None if none has.
    known        czxid and data of the znodes that have not changed since they were read.
    """

    def __init__(self, session: Session, path: bytes, wake: Event) -> None:
        self.session, self.path, self._wake = session, path, wake
        self.connection: object = None
        self.known: dict[bytes, tuple[int, bytes]] = {}
        with session.transport.mutex:
            session.subscribers.append(self)

    def run(self, steps: Steps[_T]) -> _T:
        return run(self.session.transport.mutex, steps)

    def renew(self) -> object:
        """Watch on the present connection, and return what stands for it."""

        def begun(call: Call) -> None:
            self.connection = None if call.code else object()

        while (connection := self.connection) is None:
            persistent_and_recursive = INT.pack(1)
            call = Call(Op.ADD_WATCH, self.path, persistent_and_recursive, AGAIN, begun)
            self.run(self.session.ask(call)).result()
        return connection

    def keep(self, call: Call) -> None:
        """Runs in order with the events, so that no change slips between a reply and this."""
        if not call.code and self.connection:
            self.known[call.path] = _content(call)

    def on_event(self, kind: int, path: bytes) -> None:
        if self.path in (path, calls.parent(path)):
            self.known.pop(path, None)
            self._wake.set()

    def on_disconnect(self) -> None:
        self.connection = None
        self.known.clear()
        self._wake.set()


def _content(call: Call) -> tuple[int, bytes]:
    reply = call.result()
    data = reply.string()[: limits.LIVE_ENTRY_BYTES_MAX + 1]  # enough to see that it is too long
    return reply.stat().czxid, data


class _Client(Worker):
    """Keeps a session with a watch, and runs `_work` whenever that sees a change or a gap."""

    def __init__(self, hosts: str | Iterable[str], path: str, **given: Any) -> None:
        self._options = options.checked(hosts, grace=given["timeout"], **given)
        self._path = calls.encoded(path, self._options.root)
        super().__init__(f"the path {path}")
        self._watch: _Watch | None = None
        #: The connection on which the last step has succeeded.
        self._done_on: object = None

    def is_current(self) -> bool:
        watch, done_on = self._watch, self._done_on
        if watch is None or done_on is None:
            return False
        return watch.connection is done_on and watch.session.state == "safe"

    @abstractmethod
    def _watched(self, session: Session) -> bytes: ...
    @abstractmethod
    def _work(self, watch: _Watch) -> None: ...

    def _step(self) -> None:
        try:
            watch = self._connected()
            connection = watch.renew()
            self._work(watch)
        except BaseException:
            self._done_on = None
            raise
        self._done_on = connection
        if watch.connection is not connection:  # `_work` may have used up that wake-up
            self._wake.set()

    def _connected(self) -> _Watch:
        if self._watch:
            if not self._watch.session.ended:
                return self._watch
            self._options = self._watch.session.successor()
        session = opened(self._options, self._options.timeout_s)
        self._watch = _Watch(session, self._watched(session), self._wake)
        if self._closed.is_set():  # `close` has not seen this session
            finish(session)
            raise SessionLost("the session is closed")
        return self._watch

    def _release(self) -> None:
        if self._watch:
            finish(self._watch.session)


class _Roster(_Client, Source):
    def _watched(self, session: Session) -> bytes:
        return self._path

    def _work(self, watch: _Watch) -> None:
        # An event comes before any reply that shows its change.  So without one, what was read is
        # the membership of one moment.  After the last try, the event causes another step.
        for _ in range(_READS_MAX):
            self._wake.clear()
            watch.renew()
            found = self._read(watch)
            if not self._wake.is_set():
                break
        oldest_first = sorted((czxid, label, data) for label, (czxid, data) in found.items())
        self._tell([(label, data) for _, label, data in oldest_first])

    def _read(self, watch: _Watch) -> dict[bytes, tuple[int, bytes]]:
        listing = watch.run(watch.session.read(Op.GET_CHILDREN, self._path))
        labels = [] if listing.code == Code.NO_NODE else listing.result().strings()
        paths = {calls.child(self._path, label): label for label in labels}
        with watch.session.transport.mutex:
            found = {paths[path]: watch.known[path] for path in paths if path in watch.known}
        missing = [path for path, label in paths.items() if label not in found]
        for start in range(0, len(missing), _BATCH):
            batch = [
                Call(Op.GET_DATA, path, calls.NO_WATCH, then=watch.keep)
                for path in missing[start : start + _BATCH]
            ]
            watch.run(watch.session.ask(*batch))
            for call in batch:
                if call.code == Code.NO_AUTH:  # as an invalid entry, it hides no others
                    found[paths[call.path]] = 0, b""
                elif call.code != Code.NO_NODE:
                    found[paths[call.path]] = _content(call)
        return found


class _Presence(_Client):
    def __init__(
        self, hosts: str | Iterable[str], path: str, node: str | Node, **given: Any
    ) -> None:
        self.data, self.written = _entry(node), b""
        super().__init__(hosts, path, **given)

    def _watched(self, session: Session) -> bytes:
        return calls.child(self._path, _LABEL % (session.id % 2**64))

    def _work(self, watch: _Watch) -> None:
        session, data = watch.session, self.data
        call = watch.run(session.read(Op.GET_DATA, watch.path))
        if call.code == Code.NO_NODE:
            self.written = b""
            if self._path != b"/":
                watch.run(znodes.make(session, self._path))
            call = watch.run(session.ask(calls.create(watch.path, data, calls.EPHEMERAL, AGAIN)))
            if call.code != Code.NODE_EXISTS:
                call.result()
        elif call.result().string() != data:
            self.written = b""
            fields = calls.data_field(data) + calls.ANY_VERSION
            watch.run(session.ask(Call(Op.SET_DATA, watch.path, fields))).result()
        self.written = data

    def _after_fork(self) -> None:
        self._wake, self._closed, self._thread, self._watch = Event(), Event(), None, None
        self._closed.set()
