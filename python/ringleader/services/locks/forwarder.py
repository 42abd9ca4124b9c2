"""A node's dealings with the leader: it delivers commands (S2), and news (S3, S5, S7).

News goes in *rounds*.  A round is complete when the leader has confirmed it, and this replica has
reached the zxid that the leader had then.  Pings and `sync` both wait for a round.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from typing import NamedTuple, Protocol

from ringleader.services.locks import commands as c
from ringleader.services.locks.group import Group, Settings
from ringleader.services.locks.machine import Machine
from ringleader.services.locks.pings import Pings

#: Waits, in election timeouts: before a command is sent again, before this node counts as cut off,
#: and before a round is given up.
_RETRY, _CUT_OFF, _GIVE_UP = 2, 8, 32


class Client(Protocol):
    """A connection, as the courier sees it."""

    attachment: int
    pings: Pings

    def on_confirmed(self, sent_s: float, pings: int) -> None:
        """The leader counts the session as alive at `sent_s`, when it had sent so many pings."""
        ...

    def close(self, reason: str) -> None: ...


class _Round(NamedTuple):
    sent_s: float
    pings: dict[Client, int]


class _Parcel:
    """One connection's commands that have not run yet, and how long they have made no progress."""

    __slots__ = ("commands", "patience_s", "since_s")

    def __init__(self) -> None:
        self.commands: deque[c.Open | c.Attach | c.Write] = deque()
        self.since_s: float | None = None
        self.patience_s = 0.0


class Courier:
    """See the module docstring."""

    def __init__(self, settings: Settings, machine: Machine, group: Group) -> None:
        self.settings = settings
        self.machine = machine
        self.group = group
        self._outbox: list[c.Open | c.Attach | c.Write] = []
        self._parcels: dict[Client, _Parcel] = {}
        #: The first round that begins after now.  Random, so that no answer from before a restart
        #: matches.
        self.next_round = int.from_bytes(settings.random(7))
        self._rounds: dict[int, _Round] = {}
        #: Confirmed rounds that wait for this replica.
        self._confirmed: list[c.Confirmed] = []
        #: Who waits for which round, or a later one.
        self._heard: dict[Client, int] = {}
        self._syncs: dict[Client, tuple[int, Callable[[int], None]]] = {}
        #: Those of `_heard` that cannot wait for the regular news.
        self._urgent: dict[Client, None] = {}
        #: Attachments that have lost their connections since the last round.
        self._closed: list[int] = []
        self._wants_round = False
        self._has_clients = True
        self._in_touch_s = group.now_s()

    @property
    def is_cut_off(self) -> bool:
        """Whether no round was completed for much longer than an election takes."""
        return self.group.now_s() - self._in_touch_s > max(1, _CUT_OFF * self.settings.election_s)

    # --- for connections ------------------------------------------------------------------------

    def deliver(self, client: Client | None, command: c.Open | c.Attach | c.Write) -> None:
        """Send a command, again and again until it is `delivered`.  Without a client, only once."""
        self._outbox.append(command)
        self._has_clients = True
        if client is not None:
            if client not in self._parcels:
                self._parcels[client] = _Parcel()
            self._parcels[client].commands.append(command)

    def delivered(self, client: Client) -> None:
        """The client's oldest command has run."""
        parcel = self._parcels[client]
        parcel.commands.popleft()
        parcel.since_s = None
        if not parcel.commands:
            del self._parcels[client]

    def hear(self, client: Client) -> None:
        self._heard[client] = self.next_round

    def hurry(self, client: Client) -> None:
        """Send the client's news in this turn."""
        if client in self._heard:
            self._urgent[client] = None
            self._wants_round = True

    def has_news(self, client: Client) -> bool:
        """Whether the client has sent something that is not confirmed yet."""
        return client in self._heard

    def sync(self, client: Client, number: int, done: Callable[[int], None]) -> None:
        """Call `done` with the number of a complete round, which is at least `number`."""
        self._syncs[client] = number, done
        self._wants_round = True

    def forget(self, client: Client) -> None:
        self._parcels.pop(client, None)
        self._heard.pop(client, None)
        self._urgent.pop(client, None)
        self._syncs.pop(client, None)

    def disconnect(self, client: Client) -> None:
        """The connection has ended."""
        self.forget(client)
        if client.attachment in self.machine.attached:
            self._closed.append(client.attachment)

    # --- for the cell ---------------------------------------------------------------------------

    def start_again(self) -> None:
        """There is a new leader: it gets all that is unanswered."""
        self._outbox = [each for parcel in self._parcels.values() for each in parcel.commands]
        self._wants_round = True

    def send(self) -> None:
        if self._outbox:
            commands, self._outbox = self._outbox, []
            self._tell_leader(c.Do(commands))
        if self._wants_round:
            self._begin_round(self._urgent)

    def poll(self, *, has_clients: bool) -> None:
        """Send the news, and commands that may have been lost.  Called every `CELL_HEARTBEAT_S`."""
        now_s, election_s = self.group.now_s(), self.settings.election_s
        self._has_clients = has_clients
        for client, parcel in list(self._parcels.items()):
            if parcel.since_s is None:
                parcel.since_s, parcel.patience_s = now_s, _RETRY * election_s
            elif now_s - parcel.since_s > self.settings.patience_s:
                # S5 is not enough: a sole replica confirms news even while its disk hangs.
                client.close("limits.patience_ms")
            elif now_s - parcel.since_s >= parcel.patience_s:
                parcel.patience_s *= 2  # an overloaded leader must not get ever more copies
                self._outbox += parcel.commands
        oldest_s = now_s - _GIVE_UP * election_s
        self._rounds = {n: each for n, each in self._rounds.items() if each.sent_s > oldest_s}
        self._begin_round(self._heard)

    def _begin_round(self, clients: Iterable[Client]) -> None:
        number, pings = self.next_round, {each: each.pings.received for each in clients}
        self._urgent = {}
        self.next_round += 1
        self._wants_round = False
        self._rounds[number] = _Round(self.group.now_s(), pings)
        heard, closed, self._closed = [each.attachment for each in pings], self._closed, []
        self._tell_leader(c.News(number, heard, self._has_clients, closed))

    def _tell_leader(self, message: c.Message) -> None:
        leader, _ = self.group.leadership()
        if leader is not None:
            self.group.send(leader, message)

    def on_confirmed(self, answer: c.Confirmed) -> None:
        self._confirmed.append(answer)

    def settle(self) -> None:
        """Complete the rounds that this replica has caught up with."""
        if not self._confirmed:
            return
        answers, self._confirmed = self._confirmed, []
        for answer in answers:
            if answer.round not in self._rounds:
                continue
            if answer.zxid > self.machine.tree.zxid:
                self._confirmed.append(answer)
            else:
                self._complete(answer, self._rounds.pop(answer.round))

    def _complete(self, answer: c.Confirmed, sent: _Round) -> None:
        self._in_touch_s = self.group.now_s()
        refused = set(answer.refused)
        for client, pings in sent.pings.items():
            if client in self._heard and client.attachment not in refused:
                if self._heard[client] <= answer.round:
                    del self._heard[client]
                client.on_confirmed(sent.sent_s, pings)
        for client, (number, done) in list(self._syncs.items()):
            if number <= answer.round:
                del self._syncs[client]
                done(answer.round)
