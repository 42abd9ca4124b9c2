"""The cell's replicated state: sessions and the tree.  Rules S1 and S2.

Time changes nothing by itself.  What is due goes by a command of the leader.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, Literal

import msgspec

from ringleader.cell import commands as c
from ringleader.cell import holders, paths, rights
from ringleader.cell.commands import Bounds, Int32, Natural, Record, Refused, Time
from ringleader.cell.tree import Change, Tree, Znode
from ringleader.cell.writes import Writes
from ringleader.consensus.log import Entries
from ringleader.consensus.ready import SnapshotSource
from ringleader.errors import FormatError
from ringleader.limits import CELL_CACHES_MAX, CLOCK_MS_MAX
from ringleader.locks.jute import INT, Code

#: A session's id is this plus the zxid that opened it.
SESSION_BASE: Final = 2**56


class Session(Record):
    """A session, as the snapshot stores it.

    secret       the hash of its password.
    attachment   the zxid at which its connection attached; never used again.
    token, node  that connection, and the node that has it.
    written      the number of the attachment's last write.
    cache_ms     how long its caches may be trusted after a ping.
    caches       the subtrees that it caches.
    """

    id: Natural
    secret: bytes
    timeout_ms: Int32
    cache_ms: Int32
    attachment: Natural = 0
    token: bytes = b""
    node: str = ""
    written: Natural = 0
    caches: tuple[bytes, ...] = ()


class _Snapshot(Record):
    version: Literal[1]
    zxid: Natural
    now: Time
    term: int
    bounds: Bounds
    sessions: list[Session]
    nodes: dict[bytes, Znode]


_SNAPSHOT = msgspec.msgpack.Decoder(_Snapshot)


class Observer:
    """Hears of each command right after it, before the next one runs.  This one ignores all."""

    def on_connect(self, token: bytes, session: Session | None) -> None:
        """An `Open` or `Attach` ran.  It succeeded if the session has this token now."""

    def on_detach(self, attachment: int) -> None:
        """Its session has expired, or has another connection now."""

    def on_write(self, attachment: int, code: int, body: bytes, changes: list[Change]) -> None:
        """A write ran.  The leader's own have the attachment 0."""

    def on_restore(self) -> None:
        """A snapshot replaced the state: commands were skipped."""


class Machine:
    """A `consensus.driver.StateMachine`.

    term        of the newest leader whose `Lead` has run.
    sessions    by id.
    attached    the same by attachment.
    cached      subtree -> the sessions that cache it, by id.
    """

    def __init__(self) -> None:
        self.observer = Observer()
        self._load(Tree(), 0, Bounds(), [])

    def _load(self, tree: Tree, term: int, bounds: Bounds, sessions: list[Session]) -> None:
        self.tree = tree
        self.term = term
        self.writes = Writes(tree, bounds)
        self.sessions = {each.id: each for each in sessions}
        self.attached = {each.attachment: each for each in sessions}
        self._by_secret = {each.secret: each for each in sessions}
        self.cached: dict[bytes, dict[int, Session]] = {}
        for session in sessions:
            for path in session.caches:
                self.cached.setdefault(path, {})[session.id] = session

    # --- the log --------------------------------------------------------------------------------

    def encode(self, time_ms: int, commands: Sequence[Any], /) -> bytes:
        """The log entry that runs these commands at this time."""
        return c.encode((max(0, min(time_ms, CLOCK_MS_MAX)), commands))

    def apply(self, entries: Entries) -> list[list[None]]:
        """Run batches.  Results go to the observer, so each command's is None here.

        Raises:
            FormatError: an entry is not a batch.
        """
        results = []
        for payload in entries.commands():
            time_ms, commands = c.decode(c.BATCH, payload)
            self.tree.now = max(self.tree.now, time_ms)
            for command in commands:
                self.run(command)
            results.append([None] * len(commands))
        return results

    def snapshot(self) -> bytes:
        tree, bounds, sessions = self.tree, self.writes.bounds, list(self.sessions.values())
        return c.encode(_Snapshot(1, tree.zxid, tree.now, self.term, bounds, sessions, tree.nodes))

    def restore(self, source: SnapshotSource) -> None:
        """Replace the state.

        Raises:
            FormatError: this is no snapshot of a cell; nothing has changed.
        """
        saved = c.decode(_SNAPSHOT, source.read(0, source.total_bytes))
        tree = Tree(saved.nodes)
        tree.zxid, tree.now = saved.zxid, saved.now
        if not tree.ephemerals.keys() <= {each.id for each in saved.sessions}:
            raise FormatError("an ephemeral znode has no session")
        for field in ("id", "attachment", "secret"):
            if len({getattr(each, field) for each in saved.sessions}) < len(saved.sessions):
                raise FormatError(f"two sessions have the same {field}")
        for each in saved.sessions:
            is_past = 0 < each.id - SESSION_BASE <= each.attachment <= saved.zxid
            if not is_past or len(set(each.caches)) < len(each.caches):
                raise FormatError(f"the session {each.id:#x} is invalid")
        self._load(tree, saved.term, saved.bounds, saved.sessions)
        self.observer.on_restore()

    # --- commands -------------------------------------------------------------------------------

    def run(self, command: c.Command) -> None:
        if isinstance(command, c.Write):
            self._write(command)
        elif isinstance(command, c.Open):
            self._open(command)
        elif isinstance(command, c.Attach):
            self._attach(command)
        elif isinstance(command, c.Expire):
            self._expire(command)
        elif isinstance(command, c.Reap):
            self._reap(command)
        elif command.term > self.term:
            self.term, self.writes.bounds = command.term, command.bounds

    def _write(self, write: c.Write) -> None:
        session = self.attached.get(write.attachment)
        if session is None or write.number != session.written + 1:
            return
        session.written = write.number
        self.tree.zxid += 1
        op, code, body = write.operation, Code.OK, b""
        try:
            if type(op) is c.Close:
                self._end(session)
            elif type(op) is c.Cache:
                body = self._cache(session, op, write.who)
            else:
                body = self.writes.run(op, session.id, write.who)
        except Refused as refusal:
            code = refusal.code
        self._report(write.attachment, code, body)

    def _report(self, attachment: int = 0, code: int = Code.OK, body: bytes = b"") -> None:
        changes, self.tree.changes = self.tree.changes, []
        self.observer.on_write(attachment, code, body, changes)

    def _open(self, command: c.Open) -> None:
        session, bounds = self._by_secret.get(command.secret), self.writes.bounds
        if session is None and len(self.sessions) < bounds.sessions_max:
            id = SESSION_BASE + self.tree.zxid + 1
            session = Session(id, command.secret, command.timeout_ms, bounds.cache_ms)
            self.sessions[id] = self._by_secret[command.secret] = session
            self._connect(session, command)
        self.observer.on_connect(command.token, session)

    def _attach(self, command: c.Attach) -> None:
        session = self._by_secret.get(command.secret)
        if session is None or session.id != command.session:
            session = None
        elif session.attachment == command.replaces:
            del self.attached[session.attachment]
            self.observer.on_detach(session.attachment)
            self._connect(session, command)
        self.observer.on_connect(command.token, session)

    def _connect(self, session: Session, command: c.Open | c.Attach) -> None:
        self.tree.zxid += 1
        session.attachment, session.written = self.tree.zxid, 0
        session.token, session.node = command.token, command.node
        self.attached[session.attachment] = session

    def _expire(self, command: c.Expire) -> None:
        session = self.attached.get(command.attachment)
        if session is not None and command.term == self.term:
            self.tree.zxid += 1
            self.observer.on_detach(session.attachment)
            holders.delay_locks(self.tree, session.id)
            self._end(session)
            self._report()

    def _end(self, session: Session) -> None:
        for path in list(self.tree.ephemerals.get(session.id, ())):
            self.tree.remove(path)
        for path in session.caches:
            self._uncache(session, path)
        del self.sessions[session.id], self._by_secret[session.secret]
        del self.attached[session.attachment]

    def _reap(self, command: c.Reap) -> None:
        tree, path = self.tree, command.path
        # A lock-delay is measured by the leader's steady clock: the log's time can jump ahead.
        is_due = path in tree.placeholders or tree.is_due(path, tree.now)
        if is_due and tree.nodes[path].czxid == command.czxid:
            tree.zxid += 1
            tree.remove(path)
            self._report()

    def _cache(self, session: Session, op: c.Cache, who: c.Identities) -> bytes:
        if op.begins and op.path not in session.caches:
            nodes = self.tree.nodes
            nearest = next(nodes[path] for path in paths.upwards(op.path) if path in nodes)
            rights.require(nearest.acl, who, rights.READ)
            if len(session.caches) >= CELL_CACHES_MAX:
                raise self.writes.beyond("caches of a session")
            session.caches += (op.path,)
            self.cached.setdefault(op.path, {})[session.id] = session
        elif not op.begins and op.path in session.caches:
            session.caches = tuple(path for path in session.caches if path != op.path)
            self._uncache(session, op.path)
        return INT.pack(session.cache_ms)

    def _uncache(self, session: Session, path: bytes) -> None:
        del self.cached[path][session.id]
        if not self.cached[path]:
            del self.cached[path]
