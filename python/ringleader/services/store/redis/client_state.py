# cython: auto_pickle=False
"""The settings of one Redis connection, which its client changes with commands."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Protocol

from ringleader.runtime.base.replies import Reply
from ringleader.runtime.groups.routing import Origin, ReplyWaiter
from ringleader.services.store.machine.commands import DataCommand
from ringleader.services.store.redis.databases import NO_SHARD, NO_SHARDS, table_of
from ringleader.services.store.redis.dispatch import LocalCommand
from ringleader.services.store.redis.pubsub import Subscriber
from ringleader.services.store.redis.requests import RequestParser
from ringleader.services.store.redis.state import ServerState
from ringleader.services.store.redis.waiters import NO_REPLY


class OpenTransaction(Protocol):
    """The commands queued since MULTI. `commands.transactions.Transaction` implements this.

    Attributes:
        failed: True if a command was refused, so that EXEC will be refused too.
    """

    failed: bool

    @property
    def command_count(self) -> int:
        """Return the number of queued commands."""

    @property
    def held_bytes(self) -> int:
        """Return the memory that the queued commands use."""

    def queue(
        self, command: DataCommand | None, local: LocalCommand[Any] | None, args: list[bytes]
    ) -> Reply:
        """Add a command to the transaction, and return QUEUED."""

    def execute(self, waiter: ReplyWaiter) -> Reply:
        """Run the queued commands, and return their replies, PENDING or BLOCKED."""


class ClientState:
    """One connection's authentication, protocol, database, reply mode, transaction and names.

    This is the first base class of `RedisSession`.

    Attributes:
        state: the state that all connections of the node share.
        id: the number that CLIENT ID returns. It is unique while the node runs.
        protocol: the version of RESP, 2 or 3.
        database: the number that SELECT has chosen.
        shards: the shard of each slot in that database (`databases.py`).
        origin: the router's record of this connection, which has its READONLY settings.
        is_authenticated: True if the client has given the password, or needs none.
        is_plain: True if commands may take the fast path; see `update_is_plain`.
        transaction: the open MULTI, or None.
        watched: the watched keys, each with the version that its WATCH returned.
        watched_database: the database of the watched keys.
        watches_in_flight: the number of WATCH commands that are not answered yet.
        subscriber: the connection's subscriptions, or None if it has none.
        replying: False after CLIENT REPLY OFF.
        skips_next: True if the next reply is left out, after CLIENT REPLY SKIP.
        evictable, touches: False after CLIENT NO-EVICT ON, and after CLIENT NO-TOUCH ON.
        created_s, last_s: when the connection was opened, and when it last received bytes.
    """

    __slots__ = (
        "_parser",
        "address",
        "created_s",
        "database",
        "evictable",
        "id",
        "is_authenticated",
        "is_plain",
        "last_command",
        "last_s",
        "library",
        "library_version",
        "local_address",
        "name",
        "origin",
        "protocol",
        "replying",
        "shards",
        "skips_next",
        "state",
        "subscriber",
        "touches",
        "transaction",
        "watched",
        "watched_database",
        "watches_in_flight",
    )

    def __init__(self, state: ServerState[Any], address: str, local_address: str) -> None:
        self.state = state
        self.address = address
        self.local_address = local_address
        self.id = state.new_id()
        self._parser = RequestParser(state.limits)
        self.origin = Origin(state.lag_max_s)
        self.protocol = 2
        self.transaction: OpenTransaction | None = None
        self.watched: dict[bytes, int] = {}
        self.watches_in_flight = 0
        self.subscriber: Subscriber | None = None
        self.database = self.watched_database = 0
        self.shards: Sequence[int] = state.router.shard_of_slot
        self.replying = True
        self.skips_next = False
        self.created_s = self.last_s = state.clock_s()
        self.last_command = b""
        self.name = b""
        self.library = b""
        self.library_version = b""
        self.evictable = True
        self.touches = True
        self._require_password()

    def authenticated(self) -> None:
        """Record that the client has given the password, and lift the parser's low limits."""
        self.is_authenticated = self._parser.trusted = True
        self.state.unauthenticated.pop(self.id, None)
        self.update_is_plain()

    def _require_password(self) -> None:
        """Require the client to authenticate, if there is a password."""
        self.is_authenticated = self._parser.trusted = not self.state.has_password
        if not self.is_authenticated:
            self.state.unauthenticated.setdefault(self.id, self)
        self.update_is_plain()

    def update_is_plain(self) -> None:
        """Recompute whether this connection's commands may take the fast path.

        They may if it is authenticated, outside a transaction, not subscribed, has replies on, and
        its database is open. Call this after changing any of these.
        """
        self.is_plain = (
            self.is_authenticated
            and self.transaction is None
            and self.subscriber is None
            and self.replying
            and not self.skips_next
            and self.shards is not NO_SHARDS
        )

    def select(self, database: int) -> None:
        """Send later commands to a database, which need not exist yet."""
        router = self.state.router
        self.database = database
        if database:
            self.shards = table_of(router.shard_of_database.get(database, NO_SHARD))
        else:
            self.shards = router.shard_of_slot
        self.update_is_plain()

    def reset(self) -> None:
        """Return the connection's settings to those of a new connection, for RESET."""
        self.transaction = None
        self.watched = {}
        self.replying = True
        self.skips_next = False
        self.protocol = 2
        self.origin.readonly = False
        self.origin.lag_max_s = self.state.lag_max_s
        self.name = b""
        self.evictable = self.touches = True
        self.select(0)
        self._require_password()

    def enable_replies(self) -> None:
        """Send replies again, for CLIENT REPLY ON."""
        self.replying = True
        self.skips_next = False
        self.update_is_plain()

    def disable_replies(self) -> Reply:
        """Send no reply to this command or any later one, for CLIENT REPLY OFF."""
        self.replying = False
        self.update_is_plain()
        return NO_REPLY

    def skip_next(self) -> Reply:
        """Send no reply to this command or the next one, for CLIENT REPLY SKIP."""
        self.skips_next = self.replying
        self.update_is_plain()
        return NO_REPLY
