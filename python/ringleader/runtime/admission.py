"""Whether a node may take part in its groups: its directory may be new, lost, or fetched anew.

Until the node has enrolled in a cluster map (`agent_host`), this also begins the replicas that the
cluster file gives it, and fetches them.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from collections.abc import Callable, Iterable
from pathlib import Path

from ringleader.errors import IdentityError, RingleaderError, SettingError, StorageError
from ringleader.limits import CELL_GROUP
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.config.layout import ShardLayout
from ringleader.runtime.datadir import disks, identity, level, prior_cluster
from ringleader.runtime.datadir.disks import Disks
from ringleader.runtime.datadir.refetch import Refetch
from ringleader.runtime.groups import rejoin
from ringleader.runtime.groups.rejoin import QuorumRejoin, Rejoin, TwoReplicaRejoin
from ringleader.runtime.groups.replica import Replica
from ringleader.runtime.membership.map import map_file
from ringleader.runtime.membership.map.cluster_map import MAP_GROUP, ClusterMap, title
from ringleader.runtime.membership.map.effective import config_at_start, stored_map
from ringleader.runtime.membership.map.interfaces import AgentState
from ringleader.runtime.monitor.logs import Logger
from ringleader.runtime.registry import ReplicaRegistry
from ringleader.services.locks.hosting.membership import LockMembership
from ringleader.storage import durable

#: A new node logs that it waits for its peers only after this time.
WAITS_QUIETLY_S = 3.0


class Admission:
    """Opens the small files of a directory.  Arguments and errors are those of `Node`.

    Attributes:
        written: the settings as they were given.
        config: with the newest cluster map.
        specs: this node's groups at its start, by number.
        cell: the lock service by the cluster file.
        fenced: is set when this node must stop: it has founded a second cluster (`earlier`).
    """

    def __init__(
        self,
        written: ClusterConfig,
        name: str,
        directory: Path,
        logger: Logger,
        *,
        refetch: bool,
        is_new: bool,
    ) -> None:
        self.written = written
        self.config = config = config_at_start(written, name, directory, refetch=refetch)
        self.name = name
        self.directory = directory
        self.logger = logger
        self.started_s = time.time()
        self.has_adopted_map = self.is_over = self._is_paused = False
        config.check_identity(directory, name)
        self.specs = {spec.number: spec for spec in config.groups_of(name)}
        self.cell = None if written.is_local else written.cell
        self.lock_membership = LockMembership.of(written, directory)
        for words in durable.tighten(durable.everything(directory, directory / "log")):
            logger.warning("permissions of the data directory", advice=words)
        self.level = identity.level(directory)
        self.refetch = Refetch(directory, starts_over=refetch)
        if refetch:
            self._begin_anew(has_cell=self.lock_membership.is_bootstrapped)
        self.lock_membership.incarnation = self.refetch.incarnation
        if self.refetch.moves_log and MAP_GROUP in self.refetch.shards:
            map_file.write(
                directory, AgentState(stored_map(directory, refetch=True))
            )  # the lives end first
        if (aside := self.refetch.move_log_aside()) is not None:
            logger.warning("moved the old log aside", kept=str(aside))
        if self.refetch.incarnation:
            # The data comes from other nodes: a new directory does not mean a new cluster.
            self.level.made_at = level.FIRST
        self.disks = Disks(
            directory,
            name,
            [spec.replicas for spec in config.layout.of(name)],
            self.refetch,
            cell=self.lock_membership.replicas,
            has_all_records=self.level.made_at > level.FIRST,
            is_new=is_new,
            on_report=self._on_word,
        )
        self.fenced = asyncio.Event()
        self._listens_until_s = math.inf
        if is_new or self.refetch.incarnation:
            identity.update(directory, {identity.PRIOR_CLUSTER: None})
            self._earlier = ""
        else:
            self._earlier = prior_cluster.evidence(directory, config.identity().cluster_id)
        if self._earlier and self.disks.state == disks.MEMBER:
            raise IdentityError(f"{directory}: {self.waiting}")
        self._was_lost = False
        #: Messages about disks that were logged already.
        self._said: set[str] = set()
        self._rejoining: list[Rejoin] = []

    def start(self, groups: ReplicaRegistry, on_failure: Callable[[StorageError], None]) -> None:
        """Begin the replicas that may begin."""
        self._groups, self._peers, self._on_failure = groups, groups.peers, on_failure
        self._peers.on_prior_cluster = self._on_earlier
        if groups.wal.groups and self.disks.state == disks.NEW and not self.disks.restored:
            self.disks.admit()  # meanwhile, a release without disk ids has used this directory
        self._take_part(self.specs.values())
        self._follow_disks()

    def use(self, map: ClusterMap, config: ClusterConfig) -> None:
        """Follow the cluster map."""
        self.config = config
        groups = [*config.layout.shards, *([config.cell] if config.cell else [])]
        sharing = {name for group in groups if len(group.replicas) > 1 for name in group.replicas}
        self.disks.pinned = {name for name, node in map.nodes.items() if node.has_joined}
        self.disks.unrelated = map.nodes.keys() - sharing - self.disks.pinned

    def step(self) -> None:
        """Call it every `rejoin.PERIOD_S`, once the peer port is open."""
        until_s = time.monotonic() + prior_cluster.LISTEN_S - rejoin.PERIOD_S
        self._listens_until_s = min(self._listens_until_s, until_s)
        self._follow_disks()
        self._found_cell()
        for each in list(self._rejoining):
            each.step()

    @property
    def has_tried_all(self) -> bool:
        """Whether every peer that is up had its say."""
        return all(map(self._peers.tried, self._peers.names))

    @property
    def has_lost(self) -> bool:
        """Whether another disk had this node's name."""
        return self._was_lost or self.disks.state == disks.LOST or bool(self.disks.disputing_peers)

    def _begin_anew(self, *, has_cell: bool) -> None:
        """Fetch all groups from their other replicas.  For a later cell, `LockMembership`
        decides."""
        if (lonely := self.lonely()) is not None:
            raise SettingError(
                f"{self.name} cannot fetch {lonely}: it has no other replicas; restore the "
                "cluster from a backup.  If it has got some since the cluster file was written, "
                "use `ringleader cluster replace`"
            )
        numbers = [number for number in self.specs if has_cell or number != CELL_GROUP]
        self.refetch.begin(numbers + [MAP_GROUP] * (self.level.active >= level.MAPPED))
        self.logger.warning("fetching all shards from the other replicas")

    def lonely(self) -> str | None:
        """A group without other replicas, or None."""
        for spec in self.config.groups_of(self.name):
            if len(spec.replicas) < 2:
                return title(spec.number)
        return None

    def cure(self) -> str:
        """What to do when the log is damaged."""
        if self.lonely() is not None:
            return "Restore the cluster from a backup: no other node has this node's data"
        return "Start this node with --refetch: it fetches all data from the other replicas"

    def _on_word(self) -> None:
        asyncio.get_running_loop().call_soon(self._follow_disks)

    def _on_earlier(self, sign: str, is_peer: bool) -> bool:
        """As `Connections.on_prior_cluster`."""
        if self.disks.is_new or self.refetch.incarnation:
            return False
        if self.disks.state == disks.MEMBER:
            # A cluster that other nodes have confirmed or joined does not yield to a stray node.
            is_alone = not self.config.epoch or len(self.config.nodes) == 1
            if not is_alone or self._shares_a_group or self.written.is_local:
                return False
            self.fenced.set()
        elif is_peer:
            return False  # `Disks` hears it, and the peer sends its map
        if not self._earlier:
            self._earlier = sign
            with contextlib.suppress(OSError, RingleaderError):  # it hears the sign again
                identity.update(self.directory, {identity.PRIOR_CLUSTER: sign})
        return self.fenced.is_set()

    def _follow_disks(self) -> None:
        """Join all shards as soon as it is certain that this node lost no data, and log which nodes
        did."""
        if self.is_over:
            return
        if self.disks.state in (disks.NEW, disks.LOST) and self._may_join():
            self._was_lost = self.disks.state == disks.LOST
            self._earlier = ""
            if self._was_lost and self.config.epoch:
                self.disks.is_resuming = True  # see `AgentHost._resume`
            elif self.join():
                self._take_part(self.specs.values())
            else:
                return
            self._groups.router.error_suffix = ""
            self._peers.announce()
        is_certain = (
            self.disks.state == disks.LOST or time.time() > self.started_s + WAITS_QUIETLY_S
        )
        if self.disks.state in (disks.NEW, disks.LOST) and is_certain:
            self.say("this node takes part in no shard", self.name, str(self.waiting))
            self._groups.router.error_suffix = (
                f"; {self.name} itself takes part in no shard: see its status"
            )
        elif self.disks.state == disks.MEMBER and (disputing_peers := self.disks.disputing_peers):
            who = " and ".join(disputing_peers)
            why = f"{who} saw another disk under its name: data that only that disk had is lost"
            self.say("this node lost its data", self.name, why)
        for peer in self.disks.mismatched:
            self.say(
                "a peer lost its disk",
                peer,
                "its votes do not count: mount its old disk, or start it with --refetch",
            )

    def join(self) -> bool:
        """Make this node a member, durably.  False: the disk has failed."""
        try:
            self.disks.admit()
        except (OSError, RingleaderError) as error:
            self.is_over = True
            self._on_failure(StorageError(f"{self.directory}: {error}"))
        return not self.is_over

    @property
    def _shares_a_group(self) -> bool:
        return any(len(spec.replicas) > 1 for spec in self.config.groups_of(self.name))

    def _may_join(self) -> bool:
        if self._groups.wal.failed is not None:
            return False
        is_new = self.disks.state == disks.NEW
        if self._earlier and (is_new or not self.config.epoch):
            return False
        if self._shares_a_group:
            return is_new and not self._doubts()
        if is_new and self._listens:
            return False
        # No other replica counts on its votes, unless a map says otherwise than the cluster file.
        knows = self.level.active < level.MAPPED or self.config.epoch > 0
        return self.has_tried_all and (is_new or knows)

    @property
    def _listens(self) -> bool:
        """Whether a node of an earlier cluster may yet call.  Peers that answer would know one."""
        is_answered = any(self._peers.abouts().values())
        is_meant = self.disks.is_new or self.disks.restored
        return not (is_answered or is_meant) and time.monotonic() < self._listens_until_s

    def say(self, event: str, who: str, why: str) -> None:
        """Log an error, once."""
        if (said := f"{event} {who}") not in self._said:
            self._said.add(said)
            self.logger.error(event, who=who, why=why)

    def _doubts(self) -> list[str]:
        return self.disks.vote_blockers(self._peers.abouts(), self._peers.tried)

    @property
    def waiting(self) -> str | None:
        """Why this node does not take part in all its shards, and what to do; None if it does."""
        if self._earlier and not (self.disks.state == disks.LOST and self.config.epoch):
            return prior_cluster.explain(self.name, self._earlier)
        if self.disks.state == disks.MEMBER:
            return None
        if self.disks.state == disks.NEW and not self._shares_a_group:
            return "its directory is new, and it listens for nodes of an earlier cluster"
        why = self.disks.explain(self._doubts(), self.cure())
        if self._is_paused:
            return f"{why}; that waits for `ringleader cluster resume`"
        fetched = [self._groups.spec(number) for number in self.refetch.shards]
        lacks = rejoin.groups_without_quorum(self.name, fetched, self._peers.has_data)
        return f"{why}; {rejoin.describe(lacks)}" if lacks else why

    def _take_part(self, specs: Iterable[ShardLayout]) -> None:
        """Start these replicas, or fetch them from the others."""
        if (
            self.has_adopted_map
            or self.disks.is_resuming
            or self.disks.state in (disks.NEW, disks.LOST)
        ):
            return
        logged = set(self._groups.wal.groups)
        for spec in specs:
            if spec.number == CELL_GROUP and not self.lock_membership.is_bootstrapped:
                continue
            if spec.number not in self.refetch.shards:
                self._groups.begin(spec.number, spec.replicas)
            elif len(spec.replicas) == 2:
                self._rejoin_pair(spec, has_begun=spec.number in logged)
            elif spec.number in logged:
                self._groups.begin(spec.number, ())
                self._rejoin(spec, rejoin.JOIN)
            else:
                self._rejoin(spec, rejoin.LEAVE)

    @property
    def _has_outgrown_file(self) -> bool:
        written, now = ({node.name for node in it.nodes} for it in (self.written, self.config))
        return self.written.is_local or written != now

    def wanted_cell(self) -> tuple[str, ...] | None:
        """For a map without a lock service: `Describe.cell`."""
        if self.lock_membership.is_bootstrapped:
            return self.cell.replicas if self.cell else tuple(self.lock_membership.replicas)
        if self.written.locks is None or not self._has_outgrown_file:
            return None
        return () if all(it and not it.has_cell for it in self._peers.abouts().values()) else None

    def still_fetches(self, left: set[int], *, is_paused: bool) -> None:
        """With a map: these groups are not back yet."""
        self._is_paused = is_paused
        self.refetch.shards |= left
        for number in sorted(self.refetch.shards - left):
            self._on_joined(number)

    def _found_cell(self) -> None:
        if self._has_outgrown_file:
            return
        try:
            is_new = self._groups.locks.bootstrap(self.refetch)
        except (OSError, RingleaderError) as error:
            self.say("cannot record the lock service", self.name, str(error))
            return
        if is_new and CELL_GROUP in self.specs:
            self._take_part([self.specs[CELL_GROUP]])

    def _rejoin(self, spec: ShardLayout, action: bytes) -> None:
        self._rejoining.append(
            QuorumRejoin(
                spec.number,
                action,
                [name for name in spec.replicas if name != self.name],
                self._peers.call,
                self._peers.connected,
                self._on_left,
                self._on_joined,
            )
        )

    def _on_left(self, number: int) -> None:
        self._groups.begin(number, ())
        self.logger.info("rebuilding shard from other replicas", shard=number)

    def _on_joined(self, number: int) -> None:
        try:
            self.refetch.end(number)
        except StorageError as error:  # after a restart, the shard is fetched again
            self.logger.error("cannot record that the shard was rebuilt", error=str(error))
        self._rejoining = [each for each in self._rejoining if not each.is_done]
        if number != MAP_GROUP:
            self.logger.info("rebuilt shard from other replicas", shard=number)
        self._peers.announce()

    def _rejoin_pair(self, spec: ShardLayout, *, has_begun: bool) -> None:
        def begin(number: int) -> Replica:
            return self._groups.begin(spec.number, spec.replicas)

        is_whole = self._peers.has_data
        (other,) = (name for name in spec.replicas if name != self.name)
        replica = begin(spec.number) if has_begun else None
        self._rejoining.append(
            TwoReplicaRejoin(
                spec.number, replica, other, self._peers.call, is_whole, begin, self._on_joined
            )
        )
