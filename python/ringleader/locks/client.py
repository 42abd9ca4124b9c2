"""What users call."""

from __future__ import annotations

import math
import random
import ssl
from collections.abc import Callable, Iterable
from typing import Literal, Self

from ringleader import errors
from ringleader.limits import CELL_DELAY_MS_MAX, CELL_PATH_BYTES_MAX
from ringleader.locks import calls, claims, jute
from ringleader.locks.cache import Cache
from ringleader.locks.calls import ONCE, Call, encoded, seconds, text
from ringleader.locks.jute import Code, Op, Stat
from ringleader.locks.lock import NAMES, Contender, Held, contenders
from ringleader.locks.session import Session
from ringleader.locks.watch import Change, Watch
from ringleader.locks.wire import addresses, now


def connect(
    hosts: str | Iterable[str],
    *,
    timeout: float = 10.0,
    grace: float = 45.0,
    password: str | None = None,
    tls: ssl.SSLContext | bool | None = None,
) -> Cell:
    """Open a session with a lock service, or with a ZooKeeper.

    Args:
        hosts: "HOST:PORT,HOST:PORT", or a list.  The default port is 2181.  If the lock service
            moves to other nodes, the session follows it.
        timeout: the cell frees this client's locks after so many seconds of silence.  It may choose
            another value: see `Cell.timeout`.
        grace: for how many seconds a call waits while no server can be reached.
        password: the cluster's.
        tls: a context, or True to trust the system's authorities.

    Raises:
        CellUnavailable: no server answered within `timeout`.
        AccessDenied: the password is wrong or missing.
    """
    found = addresses(hosts)
    random.SystemRandom().shuffle(found)
    seconds("timeout", timeout, 0.1, 86_400)
    seconds("grace", grace, 0, math.inf)
    if not isinstance(password, str | None):
        raise errors.SettingTypeError(f"password must be str, not {type(password).__name__}")
    if not isinstance(tls, ssl.SSLContext | bool | None):
        raise errors.SettingTypeError(f"tls must be an SSLContext, not {type(tls).__name__}")
    context = ssl.create_default_context() if tls is True else tls or None
    session = Session(found, timeout, timeout, password, context)
    try:
        code = session.ask(Call(Op.EXISTS, claims.SESSIONS, calls.NO_WATCH)).code
        if code == Code.NO_AUTH:
            raise errors.AccessDenied("the lock service needs a password")
        if code not in (Code.OK, Code.NO_NODE):
            raise errors.CellError(f"the server is no lock service: it answers with error {code}")
    except BaseException:
        session.close()
        raise
    session.is_ours, session.grace_s = code == Code.OK, grace
    if session.is_ours:
        session.follow()
    return Cell(session)


class Cell:
    """A session with the lock service, from `connect`.  Leaving its `with` block closes it.

    Threads and callbacks may share it.  Signal handlers may not call it, and the child of a fork
    must connect again.  All reads are linearizable.

    Each call can raise `CellUnavailable` and `SessionLost`.  `create`, `set` and `delete` raise
    `OutcomeUnknown` if their reply is lost; they are never sent twice.
    """

    def __init__(self, session: Session) -> None:
        self._session = session

    @property
    def state(self) -> Literal["safe", "jeopardy", "lost"]:
        """Whether the session certainly lives, is in doubt, or has ended."""
        if self._session.ended:
            return "lost"
        return "safe" if now() < self._session.safe_until else "jeopardy"

    @property
    def session(self) -> int:
        """The session's id: the `owner` of its ephemeral znodes."""
        return self._session.id

    @property
    def timeout(self) -> float:
        """The session's timeout in seconds, as the cell has granted it."""
        return self._session.timeout_s

    def close(self) -> None:
        """End the session, and so release its locks.  This also happens when Python exits."""
        self._session.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def __repr__(self) -> str:
        return f"<Cell, session {self.session:#x}: {self.state}>"

    # --- locks ----------------------------------------------------------------------------------

    def lock(
        self,
        path: str,
        *,
        data: bytes = b"",
        shared: bool = False,
        timeout: float | None = None,
        delay: float | None = None,
        like: Literal["kazoo", "curator", "curator-rw"] = "kazoo",
    ) -> Held:
        """Wait for a lock, and acquire it.  Locks are fair, and not reentrant.

        Args:
            path: the lock's znode.  It is created if it is missing, and stays.
            data: what `contenders` shows of this client.
            shared: hold it together with other shared holders.  kazoo's `WriteLock` waits for
                them, but its `Lock` does not.
            timeout: raise `LockTimeout` after so many seconds; 0: try once.
            delay: after a holder's session *expires*, the lock stays taken for so many seconds, at
                most 60.  The lock keeps this setting for all holders, until one gives another.
            like: whose locks must respect this one: kazoo's, Curator's `InterProcessMutex`, or
                ("curator-rw") its `InterProcessReadWriteLock`.  This one respects them all.
        """
        if like not in NAMES:
            raise errors.SettingError(f"like must be one of {', '.join(NAMES)}, not {like!r}")
        if shared and like == "curator":
            raise errors.SettingError("Curator's mutex ignores shared holders: use curator-rw")
        until_s = math.inf if timeout is None else now() + seconds("timeout", timeout, 0, math.inf)
        delay_ms = None
        if delay is not None:
            seconds("delay", delay, 0, CELL_DELAY_MS_MAX / 1000)
            if self._session.is_ours:
                delay_ms = math.ceil(delay * 1000)
            elif delay:
                raise errors.SettingError("this server is a ZooKeeper, which has no lock-delay")
        held = Held(self._session, encoded(path), like, bool(shared))
        return held._acquire(data, delay_ms, until_s)

    def check(
        self, sequencer: str | bytes, path: str | None = None, *, exclusive: bool = False
    ) -> int:
        """Make sure that a sequencer holds its lock now.  Returns its generation.

        Args:
            path: the lock that it must be of.
            exclusive: refuse a shared holder.

        Raises:
            SequencerError: it does not, or is no sequencer at all.
        """
        raw = sequencer.encode(errors="surrogatepass") if isinstance(sequencer, str) else sequencer
        is_short = isinstance(raw, bytes) and len(raw) <= CELL_PATH_BYTES_MAX
        parts = claims.Sequencer.parse(raw) if is_short else None
        if parts is None or not jute.is_path(parts.lock):
            raise errors.SequencerError(f"{sequencer!r:.80} is not a sequencer")
        if path is not None and parts.lock != encoded(path):
            raise errors.SequencerError(f"{text(raw)} is not of the lock {path}")
        if exclusive and parts.is_shared:
            raise errors.SequencerError(f"{text(raw)} is not exclusive")
        if self._session.is_ours:
            call = self._session.ask(Call(Op.EXISTS, claims.HELD + raw, calls.NO_WATCH))
            holds = call.code != Code.NO_NODE and call.result().int64() == parts.generation
        else:
            queue = contenders(self._session, parts.lock)
            holds = any(each.state == "holds" and each.sequencer == text(raw) for each in queue)
        if not holds:
            raise errors.SequencerError(f"{text(raw)} does not hold its lock")
        return parts.generation

    def contenders(self, path: str) -> list[Contender]:
        """Who holds a lock and who waits for it, in order."""
        return contenders(self._session, encoded(path))

    # --- znodes ---------------------------------------------------------------------------------

    def get(self, path: str) -> bytes:
        """A znode's data.  Raises `ZnodeNotFound`."""
        return self.read(path)[0]

    def read(self, path: str) -> tuple[bytes, Stat]:
        """A znode's data, and its metadata of the same moment.  Raises `ZnodeNotFound`."""
        reply = self._session.read(Op.GET_DATA, encoded(path)).result()
        return reply.string(), reply.stat()

    def exists(self, path: str) -> Stat | None:
        """A znode's metadata, or None."""
        call = self._session.read(Op.EXISTS, encoded(path))
        return None if call.code == Code.NO_NODE else call.result().stat()

    def children(self, path: str) -> list[str]:
        """The names below a znode, sorted.  Raises `ZnodeNotFound`."""
        reply = self._session.read(Op.GET_CHILDREN, encoded(path)).result()
        return sorted(map(text, reply.strings()))

    def create(
        self, path: str, data: bytes = b"", *, ephemeral: bool = False, sequential: bool = False
    ) -> str:
        """Create a znode, and missing ones above it.  Returns its path.  Raises `ZnodeExists`.

        Args:
            ephemeral: it ends with this session.
            sequential: append ten digits that count up.
        """
        flags = (calls.EPHEMERAL if ephemeral else 0) | (calls.SEQUENTIAL if sequential else 0)
        return text(self._create(encoded(path), data, flags).result().string())

    def set(self, path: str, data: bytes, *, version: int | None = None) -> Stat:
        """Write a znode's data.  Without `version`, a missing znode is created.

        Raises:
            ZnodeChanged: `version` is not the znode's.
        """
        raw, fields = encoded(path), calls.data_field(data) + calls.version_field(version)
        call = self._session.ask(Call(Op.SET_DATA, raw, fields, ONCE))
        if call.code == Code.NO_NODE and version is None:
            call = self._create(raw, data, 0)
            if call.code != Code.NODE_EXISTS:
                reply = call.result()
                reply.string()
                return reply.stat()
            call = self._session.ask(Call(Op.SET_DATA, raw, fields, ONCE))  # another was faster
        return call.result().stat()

    def delete(self, path: str, *, version: int | None = None) -> None:
        """Delete a znode.  Raises `ZnodeNotFound`, `ZnodeNotEmpty` or `ZnodeChanged`."""
        call = Call(Op.DELETE, encoded(path), calls.version_field(version), ONCE)
        self._session.ask(call).result()

    def _create(self, path: bytes, data: bytes, flags: int) -> Call:
        call = self._session.ask(calls.create(path, data, flags))
        if call.code != Code.NO_NODE:
            return call
        self._session.make(calls.parent(path))
        return self._session.ask(calls.create(path, data, flags))

    # --- changes --------------------------------------------------------------------------------

    def watch(self, path: str, callback: Callable[[Change], object]) -> Watch:
        """Call back for each change at or below a path, in order, in another thread."""
        return Watch(self._session, encoded(path), callback)._open()

    def cache(self, path: str) -> Cache:
        """Cache the subtree at a path, which need not exist yet."""
        return Cache(self._session, encoded(path))._open()
