"""One replica of the lock service, with its clients."""

from __future__ import annotations

from dataclasses import replace
from itertools import islice

from ringleader.limits import (
    CELL_HEARTBEAT_S,
    CELL_PIECE_ITEMS,
    CELL_SESSIONS_SHARE,
    CELL_TURN_S,
    CELL_UNAUTHENTICATED_MAX,
)
from ringleader.locks.jute import CONFIG, Event
from ringleader.services.locks import commands as c
from ringleader.services.locks import four_letter
from ringleader.services.locks.caches import Caches
from ringleader.services.locks.connection import CONNECTING, READ_ONLY, Floor, Speaker
from ringleader.services.locks.forwarder import Courier
from ringleader.services.locks.group import Group, Settings
from ringleader.services.locks.machine import Machine, Observer, Session
from ringleader.services.locks.reads import Reads
from ringleader.services.locks.stream import Transport
from ringleader.services.locks.tracker import Tracker
from ringleader.services.locks.tree import Change, Znode
from ringleader.services.locks.watches import Watches


class Cell(Observer):
    """Connects the parts.  After any input, and at each tick, the owner calls `turn`, lets the
    group propose and send, and calls `flush`."""

    def __init__(self, settings: Settings, machine: Machine, group: Group) -> None:
        self.settings = settings
        self.machine = machine
        self.group = group
        self.tracker = Tracker(settings, machine, group)
        self.courier = Courier(settings, machine, group)
        self.caches = Caches(settings, machine, group)
        self.watches = Watches(settings.watches_max, settings.clients_bytes_max)
        reads = Reads(machine, self.watches)
        self.floor = Floor(settings, machine, group, self.courier, self.caches, reads, self._word)
        #: Nodes that said that they have no clients: nobody there waits for a commit.
        self.unused: set[str] = set()
        self._leadership: object = None
        self._poll_due_s = 0.0
        machine.observer = self

    def _word(self, word: bytes) -> bytes:
        return four_letter.answer(self.floor, word)

    # --- input ----------------------------------------------------------------------------------

    def make_room(self, clients_max: int) -> bool:
        """Whether another connection fits.  If need be, the oldest stranger is closed."""
        speakers, strangers = self.floor.speakers, self.floor.strangers
        if strangers and (
            len(strangers) >= CELL_UNAUTHENTICATED_MAX or len(speakers) >= clients_max
        ):
            next(iter(strangers)).close("not authenticated")
        return len(speakers) < clients_max

    def accept(self, transport: Transport, who: c.Identities, address: str = "") -> Speaker:
        """A new connection.  Call its `feed` with what arrives, and its `close` when it ends."""
        return Speaker(self.floor, transport, who, address)

    def receive(self, node: str, message: c.Message) -> None:
        """A message from a replica."""
        if isinstance(message, c.Do):
            self.unused.discard(node)
            if self.machine.term:  # the first `Lead` brings the bounds; then all is sent again
                self.group.propose(message.commands)
        elif isinstance(message, c.News):
            (self.unused.discard if message.has_clients else self.unused.add)(node)
            self.tracker.hear(node, message)
        elif isinstance(message, c.Confirmed):
            self.courier.on_confirmed(message)
        else:
            self.caches.on_dropped(message)

    def move(self, replicas: tuple[str, ...], config: bytes, epoch: int) -> None:
        """The cell is on these nodes now.  Clients read `config` at /zookeeper/config."""
        floor = self.floor
        floor.settings = self.caches.settings = replace(floor.settings, replicas=replicas)
        self.unused.intersection_update(replicas)
        if config and not (floor.reads.config and floor.reads.config.data == config):
            acl = self.machine.tree.nodes[CONFIG].acl
            # Clients' recipes ignore new data unless these numbers change, too.
            floor.reads.config = Znode(config, acl, mzxid=epoch, version=epoch % 2**31)
            self.watches.fire([(Event.CHANGED, CONFIG, acl)])
            self.group.wake()

    def close_all(self, reason: str) -> None:
        for speaker in list(self.floor.speakers):
            speaker.close(reason)

    # --- a turn ---------------------------------------------------------------------------------

    def turn(self) -> None:
        """Take the clients' requests, and pass on what they need from the leader."""
        now_s = self.group.now_s()
        # Twice for each leader: until its `Lead` has run, it may refuse commands and rounds.
        if (leadership := (self.group.leadership(), self.machine.term)) != self._leadership:
            self._leadership = leadership
            self.tracker.announce()
            self.courier.start_again()
        self.courier.settle()
        if self.floor.busy:
            self._serve(now_s + CELL_TURN_S)
        if now_s >= self._poll_due_s:
            self._poll_due_s = now_s + CELL_HEARTBEAT_S
            self._poll(now_s)
        self.group.admit()
        self.courier.send()
        self.courier.settle()  # a leader has answered itself
        self.caches.turn()
        self.watches.sweep()

    def _serve(self, until_s: float) -> None:
        """Connections take turns.  Those that are left over come first next time."""
        busy = self.floor.busy
        for speaker in list(busy):
            del busy[speaker]
            speaker.turn(until_s)
            if busy and self.group.now_s() > until_s:
                break

    def flush(self) -> None:
        """Write to the clients, and ask for another turn if work is left."""
        floor = self.floor
        if floor.dirty:
            for speaker in list(islice(floor.dirty, CELL_PIECE_ITEMS)):
                del floor.dirty[speaker]
                speaker.flush()
        if floor.busy or floor.dirty or self.watches.leaving:
            self.group.wake()

    def _poll(self, now_s: float) -> None:
        floor, is_cut_off = self.floor, self.courier.is_cut_off
        misplaced = CONNECTING if is_cut_off else READ_ONLY
        due = [s for s in floor.speakers if now_s > s.pings.until_s or s.state == misplaced]
        floor.dirty.update(dict.fromkeys(due[CELL_PIECE_ITEMS:]))  # `flush` closes late ones too
        for each in due[:CELL_PIECE_ITEMS]:
            if now_s > each.pings.until_s:
                each.close("no confirmed news")
            elif is_cut_off:
                each.on_cut_off()
            else:
                each.close("no longer read-only")
        floor.connecting = {
            token: each for token, each in floor.connecting.items() if now_s <= each.pings.until_s
        }
        late = [each for each, at_s in floor.overtaking.items() if at_s <= now_s]
        for each in late[:CELL_PIECE_ITEMS]:
            each.answer_pings(overtakes=True)
        self._free_sessions(now_s)
        self.courier.poll(has_clients=bool(floor.speakers))
        self.tracker.poll()
        self.caches.poll()

    def _free_sessions(self, now_s: float) -> None:
        """When sessions get scarce, end those that have not shown the password, oldest first."""
        machine = self.machine
        if len(machine.sessions) >= machine.writes.bounds.sessions_max * CELL_SESSIONS_SHARE:
            late = [each for each in self.floor.strangers if each.login_s <= now_s]
            for each in late[:CELL_PIECE_ITEMS]:
                each.close("not authenticated")

    # --- what the machine reports ---------------------------------------------------------------

    def on_connect(self, token: bytes, session: Session | None) -> None:
        if speaker := self.floor.connecting.get(token):
            speaker.on_connect(session)

    def on_detach(self, attachment: int) -> None:
        if speaker := self.floor.attached.get(attachment):
            speaker.close("session moved or expired")

    def on_write(self, attachment: int, code: int, body: bytes, changes: list[Change]) -> None:
        machine, attached = self.machine, self.floor.attached
        writer, hold = attached.get(attachment), None
        if machine.cached and (concerned := self.caches.concerned(changes)):
            for session, stale in concerned.items():
                if speaker := attached.get(machine.sessions[session].attachment):
                    speaker.invalidate(stale)
            hold = self.caches.hold(concerned) if writer else None
        if self.watches.by_path:
            self.watches.fire(changes)
        if writer is not None:
            if machine.writes.met:
                self.floor.refused[machine.writes.met] += 1
            writer.on_write(code, body, hold)
        machine.writes.met = ""

    def on_restore(self) -> None:
        self.close_all("replica was behind")  # replies and events were skipped
