"""Opens the connections between nodes: listening, dialling, HELLO and refusal.

A node that has a password and no TLS first authenticates the other side (`authenticator.py`).

Both sides first send a `codec.Hello`.  A peer is refused if it has another cluster name, protocol,
consensus or shard layout, is not in the cluster file, claims this node's name, is a second process
under a connected name, does not know the level in force, or has a certificate for another name.
The refusal is sent as a `codec.Bye` with the reason, logged and counted.  Such a peer is retried
slowly.  A caller must also answer at the address of its node (`callback.py`).

With a cluster map, `use` changes the peers.  Two nodes whose maps differ may refuse each other, or
know no address of each other.  `on_map_mismatch` reports that, and a visit (`rpc.py`) mends it.
"""

from __future__ import annotations

import asyncio
import random
import socket
import ssl
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from typing import Any, Protocol

import structlog

from ringleader.consensus.paxos.wire import CODEC as PAXOS
from ringleader.consensus.raft.wire import CODEC as RAFT
from ringleader.errors import (
    FormatError,
    NodeNotFound,
    RingleaderError,
    SettingError,
    VersionError,
)
from ringleader.limits import (
    CLIENT_DRAIN_SECONDS,
    PEER_HANDSHAKE_SECONDS,
    PEER_REFUSED_SECONDS,
    PEER_RETRY_SECONDS_MAX,
    PEER_RETRY_SECONDS_MIN,
    PEER_UNAUTHENTICATED_MAX,
)
from ringleader.runtime.base.clock import NodeClock
from ringleader.runtime.datadir.about import About
from ringleader.runtime.datadir.disks import OF_ANOTHER_CLUSTER, UNKNOWN, Disks
from ringleader.runtime.datadir.identity import Identity
from ringleader.runtime.datadir.level import FIRST, NEWEST, Level
from ringleader.runtime.net.handshake import (
    certificate_names,
    describe_failure,
    original_tls_errors,
)
from ringleader.runtime.net.listener import TlsListener
from ringleader.runtime.peers import auth
from ringleader.runtime.peers import codec as c
from ringleader.runtime.peers.authenticator import Authenticator
from ringleader.runtime.peers.dial_back import DialBack
from ringleader.runtime.peers.link import Link
from ringleader.runtime.peers.peer import Peer, PeerNode
from ringleader.runtime.peers.rpc import RpcCall, RpcHandler
from ringleader.runtime.peers.seal import label
from ringleader.services.locks.hosting.membership import LockMembership

CODECS = {"raft": RAFT, "paxos": PAXOS}

#: How long a closing node waits for its last bytes to leave.
_STOP_SECONDS = 1.0
_STRANGERS = "too many connections without a HELLO"
#: Turns of the event loop until an accepted connection has become a link.
_ACCEPT_TURNS = 5
#: Reasons for refusal that an immediate retry would meet again.
_LASTING = frozenset(
    {
        "address",
        *("certificate", "cluster", "consensus", "disk", "layout", "misdirected"),
        *("record", "removed", "self", "unknown", "version"),
    }
)
#: Reasons for refusal that may come from an old map, on either side.
_OF_THE_MAP = frozenset({"disk", "removed", "unknown"})
#: The interval at which the same problem with the same peer is logged.
_REPEAT_SECONDS = 60.0


class PeerConfig(Protocol):
    """The part of `config.ClusterConfig` that connections need."""

    @property
    def name(self) -> str: ...
    @property
    def consensus(self) -> str: ...
    @property
    def nodes(self) -> Sequence[PeerNode]: ...
    @property
    def wan(self) -> Mapping[frozenset[str], float]: ...
    def identity(self) -> Identity: ...


class Connections(ABC):
    """Keeps a checked connection to and from every other node.

    Its subclass `Peers` handles the traffic on them, and documents the arguments.
    """

    def __init__(
        self,
        config: PeerConfig,
        name: str,
        loop: asyncio.AbstractEventLoop,
        *,
        level: Level | None,
        disks: Disks | None,
        credentials: auth.Credentials | None,
        incarnation: int | None,
        server_ssl: ssl.SSLContext | None,
        client_ssl: ssl.SSLContext | None,
        verify_names: bool,
        listen: socket.socket | None,
        wall_ms: Callable[[], int],
    ) -> None:
        if config.consensus not in CODECS:
            raise SettingError(f"unknown consensus {config.consensus!r}: use raft or paxos")
        if (server_ssl is None) != (client_ssl is None):
            raise SettingError("TLS between nodes needs two contexts: server_ssl and client_ssl")
        own = next((node for node in config.nodes if node.name == name), None)
        if own is None:
            raise NodeNotFound(f"the cluster {config.name!r} has no node {name!r}")
        self.config = config
        self.name = name
        self.loop = loop
        self.level = Level() if level is None else level
        self.disks = disks
        secrets, peers = credentials or auth.Credentials(config.name), lambda: self._peers.values()
        self.auth = Authenticator(name, secrets, self.level, peers, self._refuse, self._say_hello)
        #: See `About.restored`.
        self.restored: bytes | None = disks.restored if disks is not None else b""
        #: The node sets them before `start`.
        self.lock_membership: LockMembership | None = None
        self.clock: NodeClock | None = None
        self.incarnation = wall_ms() if incarnation is None else incarnation
        #: For `About`.  Call `announce` after a change.
        self.no_room = False
        #: Connections refused, by reason.
        self.refused: Counter[str] = Counter()
        #: The epoch of the cluster map in use; 0: the cluster file rules.
        self.epoch = 0
        #: Who serves visits, by purpose.
        self.rpc_handlers: dict[str, RpcHandler] = {}
        #: Called, again and again, with a node that listens but may have another map.
        self.on_map_mismatch: Callable[[PeerNode], None] = lambda node: None
        #: Called with a sign of an earlier cluster (`runtime.datadir.prior_cluster`), and whether a
        #: peer
        #: gave it.  True: this node stops, so it must not connect.
        self.on_prior_cluster: Callable[[str, bool], bool] = lambda sign, is_peer: False
        #: Whether a caller must answer at the address of its node.  Set it before `start`.
        self.dials_back = False
        #: Whether this node dials a peer only to call it back.  Set it before `start`.
        self.only_dials_back = False
        self._dial_back = DialBack(lambda link, text: self._refuse(link, "address", text))
        self._map_label = b""
        self._removed: Collection[str] = ()
        self._rpc_calls: dict[Link[Peer], RpcCall] = {}
        self._own = own
        self._codec = CODECS[config.consensus]
        self._server_ssl = server_ssl
        self._client_ssl = client_ssl
        self._verify_names = verify_names and server_ssl is not None
        self._listen = listen
        self._wall_ms = wall_ms
        self._peers: dict[object, Peer] = {}
        self._meet(config.nodes)
        self._links: set[Link[Peer]] = set()
        #: Accepted links without a HELLO; oldest first.
        self._strangers: dict[Link[Peer], None] = {}
        self._server: asyncio.AbstractServer | TlsListener | None = None
        self._dialling: dict[Peer, asyncio.Task[None]] = {}
        self._is_stopping = False
        self._random = random.Random()
        self._log = structlog.get_logger("ringleader.peers").bind(node=name)
        self._logged: dict[tuple[str, str], float] = {}

    # --- implemented by `Peers` ------------------------------------------------------------------

    @abstractmethod
    def on_frame(self, link: Link[Peer], kind: int, value: Any) -> None:
        """A frame has arrived.  Unless the link is ready, pass it to `_on_first_frame`."""

    @abstractmethod
    def _on_incarnation(self, peer: Peer) -> None:
        """A new process has connected under the name of this peer."""

    @abstractmethod
    def _on_connect(self, peer: Peer, link: Link[Peer]) -> None:
        """`link` is ready, and has become `peer.out`."""

    @abstractmethod
    def _on_disconnect(self, peer: Peer) -> None:
        """`peer.out` has ended, and is None now."""

    # --- start and stop --------------------------------------------------------------------------

    async def start(self) -> None:
        """Listens, and begins to dial the others; does not wait for them.

        Raises:
            OSError: the address cannot be listened on.
        """
        accept = partial(Link, self, self._codec, None)
        host, port = self._own.listen, self._own.peer_port
        if self._server_ssl is not None:
            self._server = listener = TlsListener(
                accept,
                self._server_ssl,
                seconds=PEER_HANDSHAKE_SECONDS,
                admits=self._admits,
                failed=self._on_no_handshake,
            )
            if self._listen is not None:
                listener.listen_on(self._listen)
            else:
                await listener.listen(host, port, PEER_UNAUTHENTICATED_MAX)
        elif self._listen is not None:
            self._server = await self.loop.create_server(accept, sock=self._listen)
        else:
            self._server = await self.loop.create_server(accept, host, port)
        self._dial_all()

    async def stop(self) -> None:
        """Stops listening and dialling, and closes all links with a BYE."""
        self._is_stopping = True
        if self._server is not None:
            self._server.close()
        for task in self._dialling.values():
            task.cancel()
        await asyncio.gather(*self._dialling.values(), return_exceptions=True)
        for _ in range(_ACCEPT_TURNS):
            await asyncio.sleep(0)
        bye = c.frame(c.BYE, c.Bye("drain"))
        links = list(self._links)
        for link in links:
            link.close(*([bye] if link.ready else []))
        if links:
            await asyncio.wait([link.done for link in links], timeout=_STOP_SECONDS)
        rest = list(self._links)
        for link in rest:
            link.abort()
        if rest:
            await asyncio.wait([link.done for link in rest], timeout=_STOP_SECONDS)
        if self._server is not None:
            await self._server.wait_closed()

    # --- peers come and go -----------------------------------------------------------------------

    def use(
        self,
        config: PeerConfig,
        *,
        epoch: int,
        disks: Mapping[str, bytes],
        removed: Collection[str] = (),
        admin_key: bytes = b"",
    ) -> None:
        """Follow a cluster map.  Calls to nodes that have left it end as "lost" or "unsent".

        A connection that works stays if its node gets another address: the node has yet to hear
        of that.  This node's own port changes at its next start.

        A removed node may have clients, whose commands it answers before it stops.  So the
        connection that it has dialled stays for a while, but only for requests.

        Args:
            config: has the map's nodes.  If this node is not among them, it has no peers.
            disks: the disk of each node, as far as the map knows.
            removed: nodes that are told so when they dial.
            admin_key: peers whose map has another one are refused.
        """
        self.config, self.epoch, self._removed = config, epoch, removed
        nodes = {node.name: node for node in config.nodes}
        if self.name not in nodes:
            nodes = {}
        self._own = nodes.get(self.name, self._own)
        if self.disks is not None:
            self.disks.use_map({name: disks.get(name, b"") for name in nodes if name != self.name})
        gone = [peer for peer in self._peers.values() if peer.name not in nodes]
        # A new table, since the caller may be inside a loop over the old one.
        self._peers = {name: peer for name, peer in self._peers.items() if name in nodes}
        self._meet(nodes.values())
        for peer in gone:
            bye = c.Bye(*self._stranger(peer.name)) if nodes else c.Bye("drain")
            self._drop(peer, bye, but=peer.incoming if bye.reason == "removed" else None)
            self.loop.call_later(CLIENT_DRAIN_SECONDS, self._drop, peer, bye)
        if admin_key and not self._map_label:
            self._map_label = label(admin_key)
            self.announce()
        self._dial_all()

    def _meet(self, nodes: Collection[PeerNode]) -> None:
        dc = self._own.dc
        for node in nodes:
            if node.name == self.name:
                continue
            peer = self._peers.get(node.name)
            if peer is None:
                peer = self._peers[node.name] = Peer(node, 0.0, c.MessagesWriter(self._codec))
            elif (peer.node.host, peer.node.peer_port) != (node.host, node.peer_port):
                peer.wake.set()
            peer.node = node
            round_trip_ms = self.config.wan.get(frozenset((dc, node.dc)), 0.0)
            peer.delay_seconds = round_trip_ms / 2000 if node.dc != dc else 0.0

    def _drop(self, peer: Peer, bye: c.Bye, but: Link[Peer] | None = None) -> None:
        if (task := self._dialling.pop(peer, None)) is not None:
            task.cancel()
        for link in [link for link in self._links if link.peer is peer and link is not but]:
            link.close(c.frame(c.BYE, bye))
            self._end(link, "is no peer any more")

    def _stranger(self, name: str) -> tuple[str, str]:
        """Why this node is no peer, like `_problem`."""
        if name in self._removed:
            return "removed", f"{name!r} was removed from the cluster"
        source = f"map of epoch {self.epoch}" if self.epoch else "file"
        return "unknown", f"{name!r} is not in the cluster {source}"

    # --- dialling -------------------------------------------------------------------------------

    def _dial_all(self) -> None:
        if self._server is None or self._is_stopping:
            return
        for peer in self._peers.values():
            if peer not in self._dialling:
                task = self.loop.create_task(self._dial(peer), name=f"dial {peer.name}")
                task.add_done_callback(self._on_dial_end)
                self._dialling[peer] = task

    async def _dial(self, peer: Peer) -> None:
        """Keeps one connection to `peer` open, until cancelled."""
        wait_seconds = PEER_RETRY_SECONDS_MIN
        while True:
            if self.only_dials_back:
                await peer.wake.wait()
            peer.wake.clear()
            link = await self._connect(peer)
            began = self.loop.time()
            await asyncio.wait([link.done])
            if link.was_ready and self.loop.time() - began > PEER_RETRY_SECONDS_MAX:
                wait_seconds = PEER_RETRY_SECONDS_MIN
            pause = PEER_REFUSED_SECONDS if link.slow else wait_seconds
            wait_seconds = min(2 * wait_seconds, PEER_RETRY_SECONDS_MAX)
            try:
                async with asyncio.timeout(pause * self._random.uniform(0.5, 1.0)):
                    await peer.wake.wait()
            except TimeoutError:
                pass

    def _on_dial_end(self, task: asyncio.Task[None]) -> None:
        error = None if task.cancelled() else task.exception()
        if error is not None:  # the peer is never dialled again, so report it
            self.loop.call_exception_handler(
                {"message": f"{task.get_name()} ended", "exception": error, "task": task}
            )

    async def _connect(self, peer: Peer) -> Link[Peer]:
        """Dials once.  If that fails, the returned link is already closed."""
        tls: dict[str, Any] = {}
        if self._client_ssl is not None:
            name = peer.name if self._verify_names else peer.node.host
            tls = {
                "ssl": self._client_ssl,
                "server_hostname": name,
                "ssl_handshake_timeout": PEER_HANDSHAKE_SECONDS,
            }
        link = Link(self, self._codec, peer)
        try:
            with original_tls_errors():
                async with asyncio.timeout(PEER_HANDSHAKE_SECONDS):
                    await self.loop.create_connection(
                        lambda: link, peer.node.host, peer.node.peer_port, **tls
                    )
        except asyncio.CancelledError:
            link.abort()
            link.connection_lost(None)  # uvloop may not call it
            raise
        except Exception as error:  # an invalid host name does not raise OSError
            peer.counters.failures += 1
            link.abort()
            link.connection_lost(error if str(error) else OSError("connection timed out"))
        return link

    # --- called by links ------------------------------------------------------------------------

    def on_link(self, link: Link[Peer]) -> None:
        """A connection is open.  Its other end is not identified yet."""
        self._links.add(link)
        if not link.dialled:
            self._strangers[link] = None
        if self._is_stopping:
            link.abort()
            return
        link.deadline = self.loop.call_later(PEER_HANDSHAKE_SECONDS, self._on_deadline, link)
        if link.dialled:
            assert link.peer is not None
            self.auth.on_dialled(link.peer, link)
            return
        if len(self._strangers) > PEER_UNAUTHENTICATED_MAX:
            link = next(iter(self._strangers))  # silent connections must not keep peers out
            self._refuse(link, "strangers", _STRANGERS)

    def _admits(self, handshakes_count: int) -> bool:
        """Whether one more unidentified connection is allowed."""
        if len(self._strangers) + handshakes_count < PEER_UNAUTHENTICATED_MAX:
            return True
        self.refused["strangers"] += 1
        self._complain("the port", "strangers", _STRANGERS)
        return False

    def on_link_lost(self, link: Link[Peer], error: Exception | None) -> None:
        """A connection is gone."""
        self._links.discard(link)
        self._rpc_calls.pop(link, None)
        why = str(error) if error is not None else "closed by the other side"
        peer = link.peer
        if link.dialled and peer is not None and not (link.was_ready or link.ended):
            reason, text = self._judge(peer.name, error)
            if reason:
                link.slow = reason.endswith("certificate")
                why = peer.trouble = f"{reason}: {text}"
        self._end(link, why)

    def _on_no_handshake(self, address: Any, error: Exception) -> None:
        """The TLS handshake of an accepted connection has failed."""
        self._judge(f"{address[0]} port {address[1]}", error)

    def _judge(self, where: str, error: Exception | None) -> tuple[str, str]:
        """Returns `describe_failure(error)`, and counts and logs it as a refusal."""
        reason, text = describe_failure(error)
        if reason:
            self.refused["by peer" if reason.startswith("by peer") else reason] += 1
            self._complain(where, reason, text)
        return reason, text

    def _end(self, link: Link[Peer], why: str) -> None:
        """Handles the end of a link, only once."""
        if link.ended:
            return
        link.ended = True
        peer = link.peer
        self._strangers.pop(link, None)
        self._dial_back.forget(link)
        if peer is None:
            return
        if peer.answering is link:
            peer.forget_answers()
        if peer.incoming is link:
            peer.incoming = None
        if peer.out is link:
            peer.out = None
            self._trouble(peer, why)
            self._on_disconnect(peer)
        elif link.dialled:
            self._trouble(peer, why)

    def on_bulk(self, source: Link[Peer] | None, size: int) -> None:
        """A very large frame is arriving on `source`; None: one is being sent."""
        raise NotImplementedError

    def on_bytes(self, link: Link[Peer], count: int) -> None:
        """Counts received bytes."""
        if link.peer is not None:
            link.peer.counters.bytes_in += count

    def on_bad_bytes(self, link: Link[Peer], error: FormatError) -> None:
        """Refuses a link that sent an invalid frame, or one of a newer version."""
        self._refuse(link, "version" if isinstance(error, VersionError) else "format", str(error))

    def _on_deadline(self, link: Link[Peer]) -> None:
        link.deadline = None
        self._refuse(link, "timeout", "sent no HELLO in time")

    # --- HELLO and BYE --------------------------------------------------------------------------

    def _about(self, peer: Peer) -> About:
        """This node's `About` for a peer."""
        level, disks = self.level, self.disks
        more = {} if disks is None else disks.about(peer.name)
        more |= {"no_room": self.no_room, "second_port": self._own.second_port}
        more["map"] = self._map_label
        if self.lock_membership is not None:
            more |= {
                "cell": self.lock_membership.id,
                "has_cell": self.lock_membership.is_bootstrapped,
            }
        if self.clock is not None:
            more["ahead_ms"] = self.clock.advertised_ahead_ms()
        return About(
            level.active, NEWEST, level.made_at, level.is_old, restored=self.restored, **more
        )

    def _say_hello(self, peer: Peer, link: Link[Peer]) -> None:
        link.told = self._about(peer)
        hello = c.Hello(
            protocol=c.PROTOCOL,
            cluster=self.config.name,
            consensus=self.config.consensus,
            name=self.name,
            to=peer.name,
            incarnation=self.incarnation,
            wall_ms=self._wall_ms(),
            cluster_id=self.config.identity().cluster_id,
            about=link.told,
        )
        link.write([c.frame(c.HELLO, hello)], peer.delay_seconds)

    def announce(self) -> None:
        """If this node's `About` has changed, send it to all connected peers before anything else.
        Releases without levels are skipped: they refuse a second HELLO."""
        for peer in self._peers.values():
            if peer.about.knows == FIRST:
                continue
            for link in (peer.out, peer.incoming):
                if link is not None and link.told != self._about(peer):
                    self._say_hello(peer, link)

    def _on_first_frame(self, link: Link[Peer], kind: int, value: Any) -> None:
        if link in self._rpc_calls or (kind == c.KNOCK and not link.dialled):
            try:
                self._on_rpc_frame(link, kind, value)
            except FormatError as error:
                self.on_bad_bytes(link, error)
        elif kind in (c.CHALLENGE, c.PROOF):
            self.auth.on_frame(link, kind, value)
        elif kind == c.HELLO and not self.auth.trusts(link):
            self._refuse(link, "password", auth.NOT_OFFERED)
        elif kind == c.HELLO:
            released = self._dial_back.released(link, value)
            for each, hello in [(link, value), *released]:
                self._on_hello(each, hello)
        elif kind == c.BYE and (link.dialled or link.handshake is not None):
            self._on_bye(link, value)
        else:
            self._refuse(link, "format", f"the first frame is of kind {kind}, not a HELLO")

    def _on_rpc_frame(self, link: Link[Peer], kind: int, value: Any) -> None:
        """A visitor counts as a stranger to the end, so their number is bounded."""
        if link in self._rpc_calls:
            self._rpc_calls[link].receive(kind, value)
        elif (office := self.rpc_handlers.get(value.purpose)) is None:
            self._refuse(link, "early", "this node has no cluster map in use")
        elif office.is_for_peers and not self.auth.trusts(link):
            self._refuse(link, "password", auth.NOT_OFFERED)
        elif (key := office.key_for(value)) is None:
            self._refuse(link, "secret", office.wrong_key)
        else:
            self._rpc_calls[link] = RpcCall(link, value, office, key)

    def _on_hello(self, link: Link[Peer], hello: c.Hello) -> None:
        peer = self._peers.get(hello.name)
        reason, text = self._problem(link, hello, peer)
        if reason in ("", "unknown") and self._is_outlived(link, hello):
            reason, text = "disk", f"{hello.name!r} {OF_ANOTHER_CLUSTER}"
        if not reason:
            assert peer is not None
            if self.dials_back and self._dial_back.holds(link, peer, hello):
                self._say_hello(peer, link)  # the caller may be waiting to check this node
                return
            reason, text = self._heed(peer, hello.about)
        if not reason and not self.auth.trusts(link):  # the level has risen meanwhile
            reason, text = "password", auth.NOT_OFFERED
        if reason:
            self._refuse(link, reason, text)
            return
        assert peer is not None
        if hello.incarnation != peer.incarnation:
            peer.incarnation = hello.incarnation
            self._on_incarnation(peer)
        self._strangers.pop(link, None)
        link.was_ready = True
        link.introduce(peer, peer.name)
        peer.is_draining = False
        if link.dialled:
            peer.forget_answers()
            peer.out = link
            peer.counters.connects += 1
            peer.trouble = ""
            self.announce()  # changes since our HELLO
            self.auth.on_ready(peer, link)
            clock_ms = hello.wall_ms - self._wall_ms()
            self._log.info("connected", peer=peer.name, clock_ms=clock_ms)
            self._on_connect(peer, link)
            return
        if peer.incoming is not None:  # half open: the peer gave it up
            old, peer.incoming = peer.incoming, None
            old.abort()
            self._end(old, "was dialled again")
        peer.incoming = link
        if link.told is None:
            self._say_hello(peer, link)
        self.announce()
        if peer.out is None:
            peer.wake.set()

    def _on_news(self, link: Link[Peer], peer: Peer, hello: c.Hello) -> None:
        """Handles a further HELLO on a ready link."""
        reason, text = self._problem(link, hello, peer)
        if not reason and hello.incarnation != peer.incarnation:
            reason, text = "format", "a second HELLO, from another process"
        if not reason and self._is_outlived(link, hello):
            reason, text = "disk", f"{hello.name!r} {OF_ANOTHER_CLUSTER}"
        if not reason:
            reason, text = self._heed(peer, hello.about)
        if reason:
            self._refuse(link, reason, text)
        else:
            self.announce()

    def _is_outlived(self, link: Link[Peer], hello: c.Hello) -> bool:
        """Whether this node stops, because the sender's map has another disk under its name."""
        about = hello.about
        if self.disks is None or hello.to != self.name or about.map in (b"", self._map_label):
            return False
        if about.your_disk in (b"", UNKNOWN, self.disks.id):
            return False
        if self.restored and about.restored != self.restored:
            return False  # a restore is meant to replace the earlier cluster
        names = certificate_names(link.transport.get_extra_info("peercert"))
        if self._verify_names and hello.name not in names:
            return False
        sign = f"{c.printable(hello.name)} saw another disk under its name"
        is_peer = hello.name in self._peers and about.restored == self.restored
        return self.on_prior_cluster(sign, is_peer)

    def _heed(self, peer: Peer, about: About) -> tuple[str, str]:
        """Record a peer's `About` durably, before anything else is read from it.  Returns a reason
        for refusal, like `_problem`."""
        if self.restored is None:
            self.restored = about.restored
        if about.restored not in (None, self.restored):
            return "cluster", (
                f"{peer.name!r} and {self.name!r} are not of the same restore: restore all nodes "
                "from one backup with one token, or --refetch the odd one into an empty directory"
            )
        if self._map_label and about.map not in (b"", self._map_label):
            return "disk", f"{peer.name!r} {OF_ANOTHER_CLUSTER}"
        peer.about = about
        try:
            problem = self.disks.record_hello(peer.name, about) if self.disks is not None else ""
            if not problem:  # a level is for good, so a node of another cluster must not raise it
                self.raise_level(about.level)
        except (OSError, RingleaderError) as error:
            return "record", f"cannot record the HELLO of {peer.name!r}: {error}"
        if problem:
            return "disk", f"{peer.name!r} {problem}"
        return "", ""

    def raise_level(self, to: int) -> None:
        """Raise the level here, and tell all connected peers before anything else is sent to them.
        From now on, peers that do not know this level are refused.

        Raises:
            RingleaderError, OSError: it could not be made durable; nothing has changed.
        """
        if not self.level.raise_to(to):
            return
        self._log.info("a higher level is in force", in_force=to)
        for peer in self._peers.values():
            for link in (peer.out, peer.incoming):
                if link is not None and peer.about.knows < to:
                    self._refuse(link, "version", self._outdated(peer.name, peer.about))
                elif link is not None and not self.auth.trusts(link):
                    self._refuse(link, "password", auth.NOT_OFFERED)
        self.announce()

    def _outdated(self, name: str, about: About) -> str:
        level = self.level.active
        return f"{name!r} knows levels up to {about.knows}, and {level} is in force: upgrade it"

    def _problem(self, link: Link[Peer], hello: c.Hello, peer: Peer | None) -> tuple[str, str]:
        """Why to refuse this connection: a word and a sentence.  Both are empty if it is fine."""
        config = self.config
        if hello.protocol != c.PROTOCOL:
            return "version", f"speaks protocol {hello.protocol}, not {c.PROTOCOL}"
        if hello.cluster != config.name:
            return "cluster", f"belongs to the cluster {hello.cluster!r}, not {config.name!r}"
        if hello.consensus != config.consensus:
            return "consensus", f"runs {hello.consensus}, not {config.consensus}"
        if hello.cluster_id != config.identity().cluster_id:
            return "layout", f"{hello.name!r} has a cluster file that puts shards elsewhere"
        if hello.name == self.name:
            return "self", f"claims to be {self.name!r}, which is this node"
        if peer is None:
            return self._stranger(hello.name)
        if link.peer is not None and link.peer is not peer:
            return "misdirected", f"{hello.name!r} answers at the address of {link.peer.name!r}"
        if hello.to != self.name:
            return "misdirected", f"expects {hello.to!r} at this address"
        if self._verify_names:
            names = certificate_names(link.transport.get_extra_info("peercert"))
            if hello.name not in names:
                listed = ", ".join(sorted(names)) or "no name"
                return "certificate", f"{hello.name!r} has a certificate for {listed}"
        alive = peer.incoming or peer.out
        if alive is not None and not link.ready and hello.incarnation != peer.incarnation:
            return "duplicate", f"another process is still connected as {hello.name!r}"
        if hello.about.knows < self.level.active:
            return "version", self._outdated(hello.name, hello.about)
        if hello.about.level > NEWEST:
            known = f"this node knows levels up to {NEWEST}: upgrade it"
            return "version", f"level {hello.about.level} is in force, and {known}"
        return "", ""

    def _refuse(self, link: Link[Peer], reason: str, text: str) -> None:
        self.refused[reason] += 1
        link.slow = reason in _LASTING
        peer = link.peer
        where = peer.name if peer is not None else _address(link)
        self._complain(where, reason, text)
        if peer is not None:
            peer.trouble = f"refused by us ({reason}): {text}"
        if reason == "strangers":
            link.abort()
        else:
            link.close(c.frame(c.BYE, c.Bye(reason, c.printable(text))))
        self._end(link, f"refused by us ({reason}): {text}")

    def _on_bye(self, link: Link[Peer], bye: c.Bye) -> None:
        bye = self.auth.on_bye(link, bye)
        reason, text = c.printable(bye.reason), c.printable(bye.text)
        peer = link.peer
        is_trusted = self.auth.trusts(link)  # otherwise its reason is only logged
        if reason == "drain" and is_trusted:
            if peer is not None:
                peer.is_draining = True
            why = "is being stopped"
        else:
            why = f"refused us ({reason}): {text}"
            link.slow = is_trusted and reason in _LASTING
            if link.dialled and peer is not None:
                self.refused["by peer"] += 1
                self._complain(peer.name, f"by peer: {reason}", text)
                if is_trusted and reason == "removed" and not (self.epoch or self.restored):
                    self.on_prior_cluster(f"{peer.name} says that it was removed", False)
            if is_trusted and peer is not None and reason in _OF_THE_MAP:
                self.on_map_mismatch(peer.node)
        link.close()
        self._end(link, why)

    # --- the log --------------------------------------------------------------------------------

    def _trouble(self, peer: Peer, why: str) -> None:
        """Logs that a peer is unreachable: when the reason changes, or after a minute."""
        if self._is_stopping or peer.name not in self._peers:
            return
        now = self.loop.time()
        if why != peer.trouble or now - peer.trouble_at > _REPEAT_SECONDS:
            peer.trouble_at = now
            self._log.warning("not connected", peer=peer.name, why=why)
        peer.trouble = why

    def _complain(self, where: str, reason: str, text: str, event: str = "peer refused") -> None:
        """Logs an error, but the same one at most once a minute."""
        now = self.loop.time()
        key = (where.partition(" port ")[0], reason)
        last = self._logged.get(key)
        if last is not None and now - last < _REPEAT_SECONDS:
            return
        if len(self._logged) >= 1000:
            self._logged.clear()
        self._logged[key] = now
        # A map reaches the nodes one by one: that is part of each join and removal.
        is_usual = self.epoch and reason.removeprefix("by peer: ") in ("removed", "unknown")
        log = self._log.info if is_usual and last is None else self._log.error
        log(event, peer=where, reason=reason, why=c.printable(text))


def _address(link: Link[Peer]) -> str:
    found = link.transport.get_extra_info("peername")
    return f"{found[0]} port {found[1]}" if isinstance(found, tuple) else "an unknown address"
