"""One owner for each key: a ring proposes the owner of each partition, and a lock confirms it.

Rings of different processes can disagree, so safety rests on the locks alone. The ring only decides
which locks a worker asks for. docs/formats/locks.md has the znodes and the rule for partitions.
"""

from __future__ import annotations

import inspect
import ssl
from collections.abc import Iterable
from typing import TYPE_CHECKING, Self

from ringleader import limits
from ringleader.errors import EmptyRingError, FormatError, SettingError, SettingTypeError
from ringleader.hashing import xxh3_64
from ringleader.live import entries
from ringleader.live._announcement import Announcement
from ringleader.live._client import Client, Watch
from ringleader.live._roster import Roster
from ringleader.live._terms import Handler, Handlers, Terms
from ringleader.live.entries import Entries
from ringleader.locks import options
from ringleader.locks.jute import INT, Code, Op
from ringleader.locks.options import Options
from ringleader.locks.protocol import calls, znodes
from ringleader.locks.protocol.calls import Call
from ringleader.locks.protocol.watch import checked
from ringleader.placement.node import Node
from ringleader.placement.ring import HashRing

if TYPE_CHECKING:
    from ringleader.keys import Key

#: All processes must build the same ring, so this is part of the format.
_VNODES = 160


def own(
    hosts: str | Iterable[str],
    path: str,
    node: str | Node,
    *,
    partitions: int,
    on_gain: Handler | None = None,
    on_release: Handler | None = None,
    on_loss: Handler | None = None,
    timeout: float = 10.0,
    user: str = "default",
    password: str | None = None,
    tls: ssl.SSLContext | bool | None = None,
) -> Owner:
    """Join the workers below a path, and own this worker's share of their partitions.

    The function returns once the worker is announced, and the partitions follow. Each handler is
    called as `handler(partition, token)`, in up to 16 threads. The handlers of one partition never
    overlap, and each `on_gain` that has returned is followed by either `on_release` or `on_loss`.
    Exceptions are logged.

    Args:
        hosts, user, password, tls: as for `locks.connect`. If the first connection fails, this
            function raises the same errors. The worker has one session, and opens a new one if
            that expires.
        node: a name, or a `Node` with a weight and an address for routers. A newer worker of the
            same name takes all partitions over.
        partitions: into how many partitions the keys fall, at most 1,024. The first worker stores
            the number for good. Take at least ten for each worker that you may ever have.
        on_gain: called when the worker has got a partition's lock, so that it can load its state.
            `Owner.token` answers only after it has returned. If it fails, the worker gives the
            lock up, and tries again after a second.
        on_release: called before the worker gives a partition up, so that it can save its state.
            `Owner.token` answers None already. The worker keeps the lock until the handler has
            returned or failed.
        on_loss: called if the worker has lost a partition's lock. Another worker may own the
            partition by now, so only forget its state.
        timeout: the seconds after which others get the partitions if this process dies or is cut
            off.

    Raises:
        SettingError: the path has another number of partitions.
    """
    handlers = Handlers(on_gain, on_release, on_loss)
    for handler in handlers:
        if handler is not None:
            checked(handler)
        if inspect.iscoroutinefunction(handler):
            raise SettingTypeError("a coroutine function needs `own` of ringleader.live.aio")
    settings = options.checked(hosts, timeout, timeout, password, tls, user)
    return Owner(_Worker(settings, path, node, partitions, handlers))


def route(
    hosts: str | Iterable[str],
    path: str,
    *,
    timeout: float = 10.0,
    user: str = "default",
    password: str | None = None,
    tls: ssl.SSLContext | bool | None = None,
) -> Router:
    """Follow the workers that `own` the partitions below a path, which need not exist yet.

    Args:
        hosts, timeout, user, password, tls: as for `from_cell`.
    """
    return Router(_Routes(options.checked(hosts, timeout, timeout, password, tls, user), path))


class BaseOwner:
    """What `Owner` has with threads and with asyncio."""

    def __init__(self, worker: _Worker) -> None:
        self._worker, self._claims = worker, worker.terms.claims
        self._count = len(self._claims)

    def token(self, key: Key) -> int | None:
        """Return the fencing token of the key's partition if this worker owns it, and else None.

        This makes no network call. No other worker owns the key at that moment, unless somebody
        deletes the lock's znode. The token is greater than that of every earlier owner. The answer
        is None while the session is in doubt, and the same token returns if the session survives.
        """
        claim = self._claims[xxh3_64(key) % self._count]
        return claim.generation if claim and claim.remaining_s else None

    def partition(self, key: Key) -> int:
        """Return the number of the key's partition, from 0 on. It never changes."""
        return xxh3_64(key) % self._count

    @property
    def owned(self) -> dict[int, int]:
        """The partitions that this worker owns now, with their tokens."""
        claims = enumerate(self._claims)
        return {number: each.generation for number, each in claims if each and each.remaining_s}

    @property
    def replaced(self) -> bool:
        """Whether a newer worker of the same name is announced, and so gets the partitions."""
        return self._worker.announcement.is_replaced

    def __repr__(self) -> str:
        worker, share = self._worker, f"{len(self.owned)} of {self._count} partitions"
        return f"<Owner {worker.announcement.name!r} at {worker._title}: {share}>"


class Owner(BaseOwner):
    """The worker that `own` returns. Any thread may use it.

    It stops at `close`, at the end of its `with` block, or when Python exits. The child of a fork
    owns nothing, so call `own` after the fork.
    """

    def close(self) -> None:
        """Leave the workers, wait for `on_release` of each partition, and hand it over.

        Raises:
            MisuseError: the caller is one of this owner's handlers. As its last step, a handler may
                start a thread or a task that closes the owner.
        """
        self._worker.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()


class BaseRouter:
    """What `Router` has with threads and with asyncio."""

    def __init__(self, routes: _Routes) -> None:
        self._routes = routes

    def owner(self, key: Key) -> Node:
        """Return the worker to which a request for the key should go, without a network call.

        That worker owns the key, or is about to. If it refuses the request, ask again soon.

        Raises:
            EmptyRingError: there is no worker.
        """
        if not (owners := self._routes.owners):
            how = "; the router is stale" if self.stale else ""
            raise EmptyRingError(f"{self._routes._title} has no worker with a positive weight{how}")
        return owners[xxh3_64(key) % len(owners)]

    @property
    def stale(self) -> bool:
        """Whether the answers may be out of date, as for a `LiveRing`."""
        routes = self._routes
        return routes._closed.is_set() or not routes.is_current() or bool(routes.roster.awaited)


class Router(BaseRouter):
    """The follower of workers that `route` returns. It behaves in a fork as a `LiveRing` does."""

    def close(self) -> None:
        """Stop following. The last answers stay."""
        self._routes.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()


class _Partitions:
    """The znode that has the number of partitions, and their locks below it."""

    def __init__(self, path: str, root: bytes) -> None:
        self.path = calls.child(calls.encoded(path, root), b"partitions")
        self.members = path.rstrip("/") + "/members"

    def count(self, watch: Watch) -> int:
        """The stored number, or 0 if there is none."""
        call = watch.run(watch.session.ask(Call(Op.GET_DATA, self.path, calls.NO_WATCH)))
        data = b"" if call.code == Code.NO_NODE else call.result().string()
        count = int(data) if data.isdigit() and len(data) < 10 else 0
        if data and not 0 < count <= limits.LIVE_PARTITIONS_MAX:
            raise FormatError(f"{calls.text(self.path)} has no number of partitions: {data!r:.40}")
        return count

    def require(self, watch: Watch, count: int) -> None:
        """Store the number if there is none, and raise an error if there is another."""
        session = watch.session
        if not self.count(watch):
            watch.run(znodes.make(session, self.path))
            # Only the first of several workers finds version 0.
            fields = calls.data_field(b"%d" % count) + INT.pack(0)
            call = watch.run(session.ask(Call(Op.SET_DATA, self.path, fields)))
            if call.code != Code.BAD_VERSION:
                call.result()
        if (stored := self.count(watch)) != count:
            raise SettingError(
                f"{calls.text(calls.parent(self.path))} has {stored} partitions, but this worker "
                f"has partitions={count}; give all workers the same number, or use another path"
            )


def _proposed(found: Entries, count: int) -> list[Node]:
    """For each partition, the member that should own it.  Without a member, the list is empty."""
    nodes = {node.name: node for node in entries.members(found, _VNODES)[0]}
    ring = HashRing(nodes.values(), vnodes=_VNODES)
    return [nodes[ring[str(number)]] for number in range(count)] if ring.point_count else []


class _Routes(Client):
    def __init__(self, settings: Options, path: str) -> None:
        self._partitions = _Partitions(path, settings.root)
        super().__init__(settings, self._partitions.members)
        self.roster = Roster()
        self.owners: list[Node] = []
        self._start()

    def _work(self, watch: Watch) -> None:
        found = self.roster.read(watch)
        # A worker stores the number before it announces itself.
        self.owners = _proposed(found, self._partitions.count(watch))
        self._every_s = self.roster.left_s(watch)


class _Worker(Client):
    def __init__(
        self, settings: Options, path: str, node: str | Node, count: int, handlers: Handlers
    ) -> None:
        if not isinstance(count, int) or isinstance(count, bool):
            raise SettingTypeError(f"partitions must be an int, not {type(count).__name__}")
        if not 0 < count <= limits.LIVE_PARTITIONS_MAX:
            raise SettingError(f"partitions must be 1 to {limits.LIVE_PARTITIONS_MAX}, not {count}")
        self._partitions = _Partitions(path, settings.root)
        super().__init__(settings, self._partitions.members)
        self.announcement, self._roster = Announcement(node), Roster()
        self.terms = Terms(self._title, self._partitions.path, count, handlers)
        self._is_leaving = False
        self._start()

    def close(self) -> None:
        self.terms.refuse_a_handler()
        self._is_leaving = True  # the next owners queue up while the handlers run
        self._wake.set()
        self.terms.close()
        super().close()

    def _spawn(self) -> None:
        self.terms._spawn()
        super()._spawn()

    def _after_fork(self) -> None:
        self._watch = None
        self._stay_with_the_parent()

    def _work(self, watch: Watch) -> None:
        announcement, count = self.announcement, len(self.terms.claims)
        if not self._is_leaving:
            found = self._roster.read(watch)
            try:
                self._partitions.require(watch, count)
            except SettingError:  # somebody has deleted the path, and begun anew
                self.terms.want(watch.session, frozenset())
                raise
            announcement.renew(watch, self._roster.announced)
            owners = [] if announcement.is_replaced else _proposed(found, count)
            own = (number for number, node in enumerate(owners) if node.name == announcement.name)
            self.terms.want(watch.session, frozenset(own))
            self._every_s = self._roster.left_s(watch)
        if self._is_leaving:  # the read may have used up that wake-up
            self._every_s = None
            announcement.withdraw(watch)
