"""Recognises nodes that lost their disk: such a node has forgotten its votes, and must not vote.

The directory of each node has a random *disk id*, which the node sends in its HELLO.  Each peer
records the first id that it sees for each name, durably, before it accepts a message from that
node.  If a node's disk was lost, replaced or not mounted, the node has an unexpected id, and its
peers tell it so.  A node has one of these *parts* in its shards:

    new          Its directory was empty at the first start.  It neither votes nor leads, and waits
                 until its peers confirm that its name never held data.
    member       It takes part normally.
    lost         A peer recorded another disk for its name.  It waits until that disk is mounted, or
                 until it is started with --refetch.
    refetching   It returns as a new member of its groups (`runtime.groups.rejoin`).

A peer confirms a new node by reporting that it recorded this disk as the first one of that name.  A
peer cannot confirm if its own records are incomplete: if its directory is older than disk ids, or
was restored by --refetch.  In each shard, a new node needs confirmation by either

    more than half of the other replicas, all of them members, or
    enough replicas to form a majority with this node, all of which had empty directories: the
    founders.  In this case, every connected replica has to confirm.

So every member was recorded by at least half of the other replicas, and any two such sets overlap.
Therefore a lost disk is mistaken for a new one only if the directories of a majority are empty at
the same time, which is indistinguishable from a new cluster.  A founder that starts late needs the
members that are up, but not the founders that are down.  If too few nodes are left to confirm, the
operator can assert that the name is new (`--new`); then the nodes that are up have to agree.

If a cluster is founded again while members of the first one are down, these are refused when they
return: founders list the disks with which they began, and any two lists of one cluster overlap.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from ringleader.limits import DISK_ID_BYTES, SHARDS_MAX
from ringleader.runtime.datadir import identity
from ringleader.runtime.datadir.refetch import Refetch

if TYPE_CHECKING:
    from ringleader.runtime.datadir.about import About

NEW: Final = identity.NEW
MEMBER: Final = "member"
LOST: Final = "lost"
REFETCHING: Final = "refetching"

#: Stands for the disk of a node whose release has no disk ids.
UNKNOWN: Final = bytes(DISK_ID_BYTES)
OF_ANOTHER_CLUSTER: Final = "belongs to another cluster of the same name, founded with other disks"


@dataclass(frozen=True, slots=True)
class _Word:
    """A peer's statement about this node.

    Attributes:
        disk: the peer's own disk.  If that changes, the statement is void.
        yours: the disk that the peer recorded for this node's name.
        together: whether the peer was new at that time.
    """

    disk: bytes
    yours: bytes
    together: bool


class Disks:
    """One node's knowledge of its own disk and of its peers' disks.

    Args:
        directory: the node's directory, which contains its identity.
        name: the node's name.
        shards: for each shard of the node, the names of its replicas.
        refetch: the progress of fetching shards from other replicas.
        cell: the nodes of the lock service.
        remembers: whether its records of other disks go back to its first start.
        is_new: the operator asserts that this name never held data.
        on_word: called after a statement of a peer that may change this node's part.

    Raises:
        IdentityError: the directory's identity is damaged.
        OSError: the directory cannot be read or written.
    """

    def __init__(
        self,
        directory: Path,
        name: str,
        shards: Sequence[Sequence[str]],
        refetch: Refetch,
        *,
        cell: Sequence[str] = (),
        remembers: bool,
        is_new: bool = False,
        on_word: Callable[[], None] = lambda: None,
    ) -> None:
        self.directory = directory
        self.name = name
        self.shards = shards
        #: All that it votes in.  Founders are only those of shards: the cell may be added later.
        self.groups = [*shards, cell] if name in cell else shards
        self.refetch = refetch
        self.remembers = remembers
        self.is_new = is_new
        self.on_word = on_word
        fields = identity.read(directory)
        if identity.DISK not in fields:
            fields = identity.note(directory, {identity.DISK: os.urandom(DISK_ID_BYTES).hex()})
        self.id = bytes.fromhex(fields[identity.DISK])
        #: See `About.restored`.
        self.restored = bytes.fromhex(fields.get(identity.RESTORED, ""))
        self._part: str = fields.get(identity.PART, MEMBER)
        #: The disk recorded for each peer's name.
        self.seen = {peer: bytes.fromhex(id) for peer, id in fields.get(identity.PEERS, {}).items()}
        #: Peers that were new at the same time as this node.
        self._together = set(fields.get(identity.TOGETHER, ()))
        #: The disks with which this node founded the cluster, including its own.
        self._founders = tuple(bytes.fromhex(id) for id in fields.get(identity.FOUNDERS, ()))
        self._words: dict[str, _Word] = {}
        #: Peers whose disk differs from the recorded one.
        self.strangers: set[str] = set()
        #: The disks of the peers by the cluster map.
        self._mapped: Mapping[str, bytes] = {}
        #: The nodes that by the map never get another disk.
        self.fixed: set[str] = set()
        #: The others that share no shard and no cell with another.
        self.loners: set[str] = set()
        #: A lost node that shares no group acts as a member.  `join` makes that durable.
        self.is_resuming = False

    @property
    def part(self) -> str:
        """This node's part in its shards; see the module docstring."""
        if self.refetch.shards:
            return REFETCHING
        return MEMBER if self.refetch.incarnation or self.is_resuming else self._part

    # --- statements of peers ----------------------------------------------------------------------

    def expect(self, mapped: Mapping[str, bytes]) -> None:
        """Take the peers and their disks from the cluster map; b"": it does not know the disk.

        Nodes that have left are forgotten, so that their names can be used again.
        """
        news = {peer: id for peer, id in mapped.items() if id and id != self._mapped.get(peer)}
        self.seen = {peer: id for peer, id in self.seen.items() if peer in mapped} | news
        self._words = {peer: word for peer, word in self._words.items() if peer in mapped}
        self.strangers &= mapped.keys() - news.keys()
        self._mapped = mapped

    def hear(self, peer: str, about: About) -> str:
        """Record a peer's `About`.  Returns the reason to refuse the peer, or "".

        Raises:
            IdentityError, OSError: the record could not be made durable.
        """
        if self._is_of_another_cluster(peer, about):
            return OF_ANOTHER_CLUSTER
        disk = about.disk or UNKNOWN
        takes_part = about.part not in (NEW, LOST)
        self._see(peer, disk, about, takes_part)
        word = self._words.pop(peer, None)
        if word is not None and word.disk != disk:
            word = None
        if about.yours:
            together = about.together or about.part == NEW
            if word is not None and word.yours == about.yours:
                together |= word.together
            word = _Word(disk, about.yours, together)
        if word is not None:
            self._words[peer] = word
            if word.yours != self.id and self._part == NEW and not self.refetch.incarnation:
                identity.note(self.directory, {identity.PART: LOST})
                self._part = LOST
        self.on_word()
        if peer in self.strangers and takes_part and self._shares(peer):
            return (
                "has another disk than this node recorded, and votes: acknowledged writes may be "
                "lost"
            )
        return ""

    def _is_of_another_cluster(self, peer: str, about: About) -> bool:
        if about.disk and about.disk == self._mapped.get(peer):
            return False
        mine = self.founders
        shares = any(peer in replicas for replicas in self.shards)
        return bool(mine and about.founders and shares) and set(mine).isdisjoint(about.founders)

    def _shares(self, peer: str) -> bool:
        """Whether the peer has a replica of one of this node's groups, or may get one."""
        if peer in self._mapped:
            return peer not in self.loners
        return any(peer in replicas for replicas in self.groups)

    def _see(self, peer: str, disk: bytes, about: About, takes_part: bool) -> None:
        """Record the peer's disk, unless another one is recorded."""
        known = self.seen.get(peer)
        self.strangers.discard(peer)
        if disk == UNKNOWN and known is not None:
            return  # the peer runs a release without disk ids for a while
        is_free = known is None or (known == UNKNOWN and takes_part)
        if known != disk and not is_free and (peer in self.fixed or not about.refetched):
            self.strangers.add(peer)
            if takes_part and not self._shares(peer):
                # They share no shard, so accept the new disk.  Report it until the next start.
                self._record({**self.seen, peer: disk}, self._together)
            return
        if known is None and not takes_part and not (about.part == NEW and self.remembers):
            return  # this node cannot tell whether that name is new
        together = set(self._together)
        if known != disk:
            together.discard(peer)
        if about.part == NEW and self.part == NEW:
            together.add(peer)
        seen = {**self.seen, peer: disk}
        if seen != self.seen or together != self._together:
            self._record(seen, together)
            self.seen, self._together = seen, together

    def _record(self, seen: Mapping[str, bytes], together: set[str]) -> None:
        peers = {name: id.hex() for name, id in seen.items()}
        changes = {identity.PEERS: peers, identity.TOGETHER: sorted(together) or None}
        identity.note(self.directory, changes)

    # --- statements of this node ------------------------------------------------------------------

    def about(self, peer: str) -> dict[str, Any]:
        """The fields of `About` for this peer that concern disks."""
        return {
            "disk": self.id,
            "part": self.part,
            "refetched": self.refetch.incarnation > 0,
            "yours": self.seen.get(peer, b""),
            "together": peer in self._together,
            "founders": self.founders,
        }

    @property
    def founders(self) -> tuple[bytes, ...]:
        """The disks with which this node founded the cluster; () if it joined or returned later."""
        return () if self.refetch.incarnation else self._founders

    @property
    def accusers(self) -> list[str]:
        """Peers that recorded another disk for this node's name."""
        return sorted(name for name, word in self._words.items() if word.yours != self.id)

    # --- taking part ------------------------------------------------------------------------------

    def doubts(self, peers: Mapping[str, About | None], tried: Callable[[str], bool]) -> list[str]:
        """The reasons why a new node cannot take part yet; [] if it can.

        Args:
            peers: the `About` of every other node; None for nodes that are not connected.
            tried: whether a connection to a node was tried.
        """
        others = dict.fromkeys(
            name for replicas in self.groups for name in replicas if name != self.name
        )
        doubts = []
        members, founders, silent = set(), {self.name}, set()
        for name in others:
            about, word = peers.get(name), self._words.get(name)
            if about is None:
                if not tried(name):
                    doubts.append(f"{name} was not reached yet")
            elif about.part in (LOST, REFETCHING):
                continue  # it knows no more than a node that is down
            elif word is None or word.yours != self.id:
                silent.add(name)
            else:
                if word.together:
                    founders.add(name)
                if about.part != NEW:
                    members.add(name)

        def suffice(replicas: Sequence[str]) -> bool:
            count = len(replicas)
            if self.is_new:
                return 2 * len((members | founders | silent).intersection(replicas)) > count
            if silent.isdisjoint(replicas) and 2 * len(founders.intersection(replicas)) > count:
                return True
            return 2 * len(members.intersection(replicas)) > count - 1

        if not doubts and not all(map(suffice, self.groups)):
            doubts = [f"{name} cannot tell" for name in others if name in silent]
            away = [name for name in others if name not in members | founders | silent]
            doubts += [f"{name} cannot be asked" for name in away]
            return doubts or ["too few of its peers had data at its first start"]
        return doubts

    def why(self, doubts: Sequence[str], cure: str) -> str:
        """Why this node does not take part in all its shards, and what to do.

        Args:
            doubts: the result of `doubts()`.
            cure: what to do if the disk is lost for good.
        """
        cure = cure[:1].lower() + cure[1:]
        if self.part == REFETCHING:
            count = len(self.refetch.shards - {SHARDS_MAX})
            what = f"{count} shards" if count else "the cluster map"
            return f"it is fetching {what} from the other replicas"
        if self.part == LOST:
            who = " and ".join(self.accusers) or "a peer"
            return (
                f"it lost its data: {who} saw another disk under the name {self.name}.  Mount that "
                f"disk.  Only if the disk is lost for good: {cure}"
            )
        return (
            f"its directory is new, and its peers have not confirmed that {self.name} never held "
            f"data: {', '.join(doubts)}.  If it held data, mount its disk.  Only if the disk is "
            f"lost for good: {cure}.  If it never held data, and those peers cannot be started: "
            "start it with --new"
        )

    def join(self) -> None:
        """Make this node a member.

        Raises:
            IdentityError, OSError: this could not be made durable; nothing has changed.
        """
        if self._part == MEMBER:
            return
        together = {n for n, word in self._words.items() if word.together and word.yours == self.id}
        names = together | {self.name}
        founders: list[bytes] = []
        if all(2 * len(names.intersection(replicas)) > len(replicas) for replicas in self.shards):
            founders = [self.id, *(self._words[name].disk for name in sorted(together))]
        changes = {identity.PART: None, identity.FOUNDERS: [id.hex() for id in founders] or None}
        identity.note(self.directory, changes | {identity.EARLIER: None})
        self._part, self.is_resuming = MEMBER, False
        self._founders = tuple(founders)
