"""Taking and releasing locks.  `claims` has the rule of who holds."""

from __future__ import annotations

import os
import time
from threading import Event
from typing import NamedTuple, Self

from ringleader.errors import CellError, CellUnavailable, LockTimeout
from ringleader.locks import calls, claims
from ringleader.locks.calls import AGAIN, ALWAYS, ANY_VERSION, NO_WATCH, Call, child, text
from ringleader.locks.jute import Code, Op
from ringleader.locks.session import STEP_S, Session
from ringleader.locks.wire import now

#: The names of exclusive and of shared claims, around a random part.
NAMES: dict[str, tuple[bytes, ...]] = {
    "kazoo": (b"%b__lock__", b"%b__rlock__"),
    "curator": (b"_c_%b-lock-",),
    "curator-rw": (b"_c_%b-__WRIT__", b"_c_%b-__READ__"),
}


class Contender(NamedTuple):
    """A claim on a lock.  `state` is "holds", "waits", or "delays" for an expired holder."""

    state: str
    sequencer: str
    session: int
    data: bytes


class Held:
    """A lock that `Cell.lock` has acquired.  Leaving its `with` block releases it.

    It is true while the lock is certainly held.  It is false while the session is in jeopardy, and
    true again if the session has survived.

    Attributes:
        generation: higher than that of all earlier holders that this one excludes.
        lost: set when the session has ended, or somebody has deleted the claim, before `release`.
    """

    def __init__(self, session: Session, lock: bytes, like: str, is_shared: bool) -> None:
        self.generation = 0
        self.lost = Event()
        self._session, self._lock, self._is_shared = session, lock, is_shared
        #: By this the claim can be found if the reply with its number is lost.
        self._prefix = NAMES[like][is_shared] % os.urandom(16).hex().encode()
        self._claim = b""
        self._is_alone = self._is_released = False

    @property
    def sequencer(self) -> str:
        """Send this with each request to a service that the lock protects: see `Cell.check`."""
        return text(bytes(claims.Sequencer(self._is_shared, self.generation, self._lock)))

    @property
    def remaining(self) -> float:
        """For how many seconds it stays true even if the cell is never heard again."""
        session = self._session
        return max(0.0, session.safe_until - now()) if self._claim in session.claims else 0.0

    def __bool__(self) -> bool:
        return self.remaining > 0

    def __repr__(self) -> str:
        return f"<Held {self.sequencer}: {bool(self)}>"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.release()

    def release(self) -> None:
        """Give the lock up.  It does not wait or fail, and a second call does nothing."""
        try:
            self._withdraw()
        except BaseException:  # a KeyboardInterrupt must not strand the claim
            self._withdraw()
            raise

    def _withdraw(self) -> None:
        session = self._session
        with session.mutex:
            if self._is_released:
                return
            if self._claim:
                session.claims.pop(self._claim, None)
                delete = Call(Op.DELETE, self._claim, ANY_VERSION, ALWAYS)
                session.send(delete, can_wait=self._is_alone)
            else:
                listing = Call(Op.GET_CHILDREN, self._lock, NO_WATCH, ALWAYS, self._sweep)
                session.send(calls.sync(), listing)
            self._is_released = True

    def _sweep(self, listing: Call) -> None:
        if claim := self._find(listing):
            self._session.send(Call(Op.DELETE, claim, ANY_VERSION, ALWAYS))

    def _find(self, listing: Call) -> bytes:
        names = [] if listing.code else listing.result().strings()
        return next((child(self._lock, n) for n in names if n.startswith(self._prefix)), b"")

    def _acquire(self, data: bytes, delay_ms: int | None, until_s: float) -> Self:
        session = self._session
        try:
            names = self._enqueue(data, delay_ms, until_s).result().strings()
            name = self._claim.rpartition(b"/")[2]
            self._is_alone = names == [name]
            while True:
                ahead = None if names == [name] else self._ahead(name, names)
                with session.mutex:
                    if ahead is None and now() < session.safe_until:
                        session.claims[self._claim] = self.lost
                        return self
                if (left_s := until_s - now()) <= 0:
                    raise LockTimeout(f"{text(self._lock)}: not acquired in time")
                if ahead is None:
                    time.sleep(STEP_S)  # in jeopardy
                else:  # not for ever: the cell may have refused the watch
                    session.watch(ahead).wait(min(left_s, session.timeout_s))
                listing = Call(Op.GET_CHILDREN, self._lock, NO_WATCH)
                names = session.ask(listing, until_s=until_s).result().strings()
        except BaseException as error:
            self.release()
            if isinstance(error, CellUnavailable) and now() >= until_s:
                raise LockTimeout(f"{text(self._lock)}: not acquired in time: {error}") from None
            raise

    def _enqueue(self, data: bytes, delay_ms: int | None, until_s: float) -> Call:
        """Create the claim, exactly once.  Returns a listing of the lock from after that."""
        session, lock, has_made = self._session, self._lock, False
        while True:
            claim = calls.create(
                child(lock, self._prefix), data, calls.EPHEMERAL | calls.SEQUENTIAL
            )
            batch = [claim, Call(Op.GET_CHILDREN, lock, NO_WATCH)]
            if delay_ms is not None:
                batch.insert(1, calls.create(claims.DELAY + lock, b"%d" % delay_ms, retry=AGAIN))
            listing = session.ask(*batch, until_s=until_s)
            if claim.code == Code.NO_NODE and not has_made:
                session.make(lock, until_s)
                has_made = True
                continue
            if claim.code == calls.NO_REPLY:
                listing = session.read(Op.GET_CHILDREN, lock, until_s)
                if listing.code != Code.NO_NODE:
                    listing.result()
                self._claim = self._find(listing)
                if not self._claim:
                    continue
                reply = session.read(Op.EXISTS, self._claim, until_s).result()
            else:
                reply = claim.result()
                self._claim = reply.string()
            self.generation = reply.int64()  # a Stat begins with the czxid
            if delay_ms is not None:
                batch[1].result()
            return listing

    def _ahead(self, name: bytes, names: list[bytes]) -> bytes | None:
        """The nearest claim that excludes this one.  So a release wakes only those who are next."""
        nearest = None
        for claim in claims.among(names):
            if claim.name == name:
                return nearest and child(self._lock, nearest)
            if not (self._is_shared and claim.is_shared):
                nearest = claim.name
        raise CellError(f"{text(self._lock)}: somebody deleted the claim while it waited")


def contenders(session: Session, lock: bytes) -> list[Contender]:
    listing = session.read(Op.GET_CHILDREN, lock)
    names = [] if listing.code == Code.NO_NODE else listing.result().strings()
    reads = {c: Call(Op.GET_DATA, child(lock, c.name), NO_WATCH) for c in claims.among(names)}
    if reads:
        session.ask(*reads.values())
    replies = {claim: call.result() for claim, call in reads.items() if call.code != Code.NO_NODE}
    znodes = {claim: (reply.string(), reply.stat()) for claim, reply in replies.items()}
    queue = sorted(znodes, key=lambda claim: znodes[claim][1].czxid)
    holders, found = len(claims.holding(queue)), []
    for place, claim in enumerate(queue):
        data, stat = znodes[claim]
        state = "holds" if place < holders else "waits"
        if claim.name.startswith(claims.DELAYED) and not stat.owner:
            state = "delays"
        sequencer = claims.Sequencer(claim.is_shared, stat.czxid, lock)
        found.append(Contender(state, text(bytes(sequencer)), stat.owner, data))
    return found
