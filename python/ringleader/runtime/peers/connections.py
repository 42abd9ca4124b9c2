"""Checks who is at the other end of each connection between nodes, by an exchange of HELLO frames.

A node that has a password and no TLS first authenticates the other side (`authenticator.py`).

Both sides then send a `codec.Hello`. A peer is refused if it has another cluster name, protocol,
consensus or shard layout, is not in the cluster, claims this node's name, is a second process under
a connected name, does not know the active feature level, or has a certificate for another name. A
caller must also answer at the address of its node (`dial_back.py`).

With a cluster map, `Connections.use` changes the peers. Two nodes whose maps differ may refuse each
other, or know no address of each other. `on_map_mismatch` reports that, so that the nodes can
exchange their maps by an RPC (`rpc.py`).
"""

from __future__ import annotations

import asyncio
import socket
import ssl
from abc import abstractmethod
from collections.abc import Callable, Collection, Mapping
from typing import Any

from ringleader.errors import (
    FormatError,
    RingleaderError,
)
from ringleader.limits import (
    CLIENT_DRAIN_SECONDS,
)
from ringleader.runtime.base.clock import NodeClock
from ringleader.runtime.datadir.about import About
from ringleader.runtime.datadir.disks import OF_ANOTHER_CLUSTER, UNKNOWN, Disks
from ringleader.runtime.datadir.identity import describe_service, service_of
from ringleader.runtime.datadir.level import FIRST, NEWEST, Level
from ringleader.runtime.host import Host
from ringleader.runtime.net.handshake import (
    certificate_names,
)
from ringleader.runtime.peers import auth
from ringleader.runtime.peers import codec as c
from ringleader.runtime.peers.authenticator import Authenticator
from ringleader.runtime.peers.dial import LASTING_REASONS, Dialer, PeerConfig
from ringleader.runtime.peers.link import Link
from ringleader.runtime.peers.peer import Peer, PeerNode
from ringleader.runtime.peers.rpc import RpcCall, RpcHandler
from ringleader.runtime.peers.seal import label

#: Reasons for refusal that may come from an old map, on either side.
_MAP_REASONS = frozenset({"disk", "removed", "unknown"})


class Connections(Dialer):
    """Keeps a connection to and from every other node, and verifies each by its HELLO frame.

    HELLO is the frame in which a node identifies itself. The subclass `Peers` handles the traffic
    on the connections, and documents the arguments.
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
        host: Host,
    ) -> None:
        super().__init__(
            config,
            name,
            loop,
            server_ssl=server_ssl,
            client_ssl=client_ssl,
            verify_names=verify_names,
            listen=listen,
            host=host,
        )
        self.level = Level() if level is None else level
        self.disks = disks
        secrets, peers = credentials or auth.Credentials(config.name), lambda: self._peers.values()
        self.auth = Authenticator(name, secrets, self.level, peers, self._refuse, self._send_hello)
        #: Identifies the restore that the cluster began with, as in `About.restored`.
        self.restored: bytes | None = disks.restored if disks is not None else b""
        #: The clock that estimates the cluster's time. The node sets it before `start`.
        self.clock: NodeClock | None = None
        #: Returns the fields that the node's services add to its `About`.
        self.service_fields: Callable[[], dict[str, Any]] = dict
        #: The longest lease in ms that this node protects. `on_lease` gets that of each HELLO.
        self.lease_ms = 0
        self.on_lease: Callable[[str, int], None] = lambda peer, lease_ms: None
        self.incarnation = self._wall_ms() if incarnation is None else incarnation
        #: Whether this node's disk is nearly full or has failed. Call `announce` after a change.
        self.no_room = False
        self.memory = 0
        #: The handlers of RPCs, by purpose.
        self.rpc_handlers: dict[str, RpcHandler] = {}
        #: Is called, repeatedly, with a node that is reachable but may have another cluster map.
        self.on_map_mismatch: Callable[[PeerNode], None] = lambda node: None
        #: Is called with evidence of a prior cluster (`runtime.datadir.prior_cluster`), and with
        #: whether a peer gave it. It returns True if this node stops, and so must not connect.
        self.on_prior_cluster: Callable[[str, bool], bool] = lambda evidence, is_peer: False
        #: Whether a caller must answer at the address of its node. Set it before `start`.
        self.dials_back = False
        self._map_label = b""
        self._removed: Collection[str] = ()
        self._rpc_calls: dict[Link[Peer], RpcCall] = {}

    def _wall_ms(self) -> int:
        return int(self.host.wall_s() * 1000)

    # --- implemented by `Peers` ------------------------------------------------------------------

    @abstractmethod
    def _on_incarnation(self, peer: Peer) -> None:
        """Handle a new process that has connected under the name of this peer."""

    @abstractmethod
    def _on_connect(self, peer: Peer, link: Link[Peer]) -> None:
        """Handle an outgoing connection to a peer that has been verified, and is now in use."""

    # --- changes of membership -------------------------------------------------------------------

    def use(
        self,
        config: PeerConfig,
        *,
        epoch: int,
        disks: Mapping[str, bytes],
        removed: Collection[str] = (),
        admin_key: bytes = b"",
    ) -> None:
        """Replace the set of peers with the nodes of a new cluster map.

        Pending requests to nodes that have left the cluster end with the status "lost" (possibly
        executed) or "unsent".

        If the map gives a peer a new address, a working connection to the old address stays open,
        because the peer may not have moved yet. This node listens on a new address of its own only
        after a restart.

        A removed node still answers its clients before it stops, and must forward their commands to
        do so. So its connection to this node stays open for `CLIENT_DRAIN_SECONDS`. Forwarded
        commands are served on it, but consensus messages are ignored.

        Args:
            config: the settings with the map's nodes. If this node is not among them, it has no
                peers.
            epoch: the version of the cluster map.
            disks: the random id of each node's data directory, by the node's name, where the map
                has one.
            removed: the names of removed nodes. If one connects, the refusal says that it was
                removed.
            admin_key: the cluster's first admin key, which identifies the cluster. A peer whose map
                has a different first key is refused.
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
        self._add_peers(nodes.values())
        for peer in gone:
            bye = c.Bye(*self._non_member_refusal(peer.name)) if nodes else c.Bye("drain")
            self._drop(peer, bye, but=peer.incoming if bye.reason == "removed" else None)
            self.loop.call_later(CLIENT_DRAIN_SECONDS, self._drop, peer, bye)
        if admin_key and not self._map_label:
            self._map_label = label(admin_key)
            self.announce()
        self._dial_all()

    def client_host(self, node: PeerNode) -> str:
        """Return the host at which clients reach a node: the one that it last reported, if any."""
        peer = self._peers.get(node.name)
        has_reported = peer is not None and peer.incarnation >= 0
        return (peer.about.client_host if peer and has_reported else node.client_host) or node.host

    def _non_member_refusal(self, name: str) -> tuple[str, str]:
        """Return the reason and text with which to refuse a node that is not in the cluster."""
        if name in self._removed:
            return "removed", f"{name!r} was removed from the cluster"
        source = f"map of epoch {self.epoch}" if self.epoch else "file"
        return "unknown", f"{name!r} is not in the cluster {source}"

    # --- called by `Dialer` and by links ---------------------------------------------------------

    def _on_dialled(self, peer: Peer, link: Link[Peer]) -> None:
        self.auth.on_dialled(peer, link)

    def on_link_lost(self, link: Link[Peer], error: Exception | None) -> None:
        """Forget a closed connection, and the RPC that it carried, if any."""
        self._rpc_calls.pop(link, None)
        super().on_link_lost(link, error)

    # --- HELLO and BYE --------------------------------------------------------------------------

    def _about(self, peer: Peer) -> About:
        """Return the feature level, disk id and other state that this node reports to `peer`."""
        level, disks = self.level, self.disks
        more = {} if disks is None else disks.about(peer.name)
        more |= {"no_room": self.no_room, "second_port": self._own.second_port}
        more["map"], more["client_host"] = self._map_label, self._own.client_host
        more |= self.service_fields()
        more["lease_ms"], more["memory"] = self.lease_ms, self.memory
        if self.clock is not None:
            more["ahead_ms"] = self.clock.advertised_ahead_ms()
        return About(
            level.active, NEWEST, level.made_at, level.is_old, restored=self.restored, **more
        )

    def _send_hello(self, peer: Peer, link: Link[Peer]) -> None:
        """Send the HELLO frame that identifies this node, and remember which state it reported."""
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
        """Tell the connected peers of a change in this node's state, such as its feature level.

        Each peer that has not seen the current state gets a new HELLO, the frame in which this node
        describes itself.

        The HELLO precedes all messages that are still queued. Peers that run a release without
        feature levels get none, because they refuse a second HELLO.
        """
        for peer in self._peers.values():
            if peer.about.knows == FIRST:
                continue
            for link in (peer.out, peer.incoming):
                if link is not None and link.told != self._about(peer):
                    self._send_hello(peer, link)

    def _on_first_frame(self, link: Link[Peer], kind: int, value: Any) -> None:
        """Handle a frame on a connection that is not verified yet: RPC, authentication or HELLO."""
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
        """Open or continue an RPC, or refuse a client that has no valid key.

        Until it closes, the connection counts towards the limit of connections that have not
        identified themselves. That bounds the number of concurrent RPCs.
        """
        if link in self._rpc_calls:
            self._rpc_calls[link].receive(kind, value)
        elif (handler := self.rpc_handlers.get(value.purpose)) is None:
            self._refuse(link, "early", "this node has no cluster map in use")
        elif handler.is_for_peers and not self.auth.trusts(link):
            self._refuse(link, "password", auth.NOT_OFFERED)
        elif (key := handler.key_for(value)) is None:
            self._refuse(link, "secret", handler.wrong_key)
        else:
            self._rpc_calls[link] = RpcCall(link, value, handler, key)

    def _on_hello(self, link: Link[Peer], hello: c.Hello) -> None:
        """Check a connection's first HELLO, and then refuse the connection or attach it to its
        peer.
        """
        peer = self._peers.get(hello.name)
        reason, text = self._check_hello(link, hello, peer)
        if reason in ("", "unknown") and self._finds_prior_cluster(link, hello):
            reason, text = "disk", f"{hello.name!r} {OF_ANOTHER_CLUSTER}"
        if not reason:
            assert peer is not None
            if self.dials_back and self._dial_back.holds(link, peer, hello):
                self._send_hello(peer, link)  # the caller may be waiting to check this node
                return
            reason, text = self._record_about(peer, hello.about)
        if not reason and not self.auth.trusts(link):  # the level has risen meanwhile
            reason, text = "password", auth.NOT_OFFERED
        if reason:
            self._refuse(link, reason, text)
            return
        assert peer is not None
        if hello.incarnation != peer.incarnation:
            peer.incarnation = hello.incarnation
            self._on_incarnation(peer)
        self._unidentified.pop(link, None)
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
            if peer.name not in self._cannot_dial_back:
                self._log.info("connected", peer=peer.name, clock_ms=clock_ms)
            self._on_connect(peer, link)
            return
        if peer.incoming is not None:  # half open: the peer gave it up
            old, peer.incoming = peer.incoming, None
            old.abort()
            self._end(old, "was dialled again")
        peer.incoming = link
        if peer.name in self._cannot_dial_back:
            self._cannot_dial_back.remove(peer.name)
            if peer.out is not None:
                self._log.info("connected", peer=peer.name)
        if link.told is None:
            self._send_hello(peer, link)
        self.announce()
        if peer.out is None:
            peer.wake.set()

    def _on_later_hello(self, link: Link[Peer], peer: Peer, hello: c.Hello) -> None:
        """Check and record a further HELLO, with which a connected peer reports a changed state."""
        reason, text = self._check_hello(link, hello, peer)
        if not reason and hello.incarnation != peer.incarnation:
            reason, text = "format", "a second HELLO, from another process"
        if not reason and self._finds_prior_cluster(link, hello):
            reason, text = "disk", f"{hello.name!r} {OF_ANOTHER_CLUSTER}"
        if not reason:
            reason, text = self._record_about(peer, hello.about)
        if reason:
            self._refuse(link, reason, text)
        else:
            self.announce()

    def _finds_prior_cluster(self, link: Link[Peer], hello: c.Hello) -> bool:
        """Return whether this node must stop because it lost its disk and began a second cluster.

        The evidence is that the sender of `hello` has another cluster map, and knows another data
        directory under this node's name.
        """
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
        evidence = f"{c.printable(hello.name)} saw another disk under its name"
        is_peer = hello.name in self._peers and about.restored == self.restored
        return self.on_prior_cluster(evidence, is_peer)

    def _record_about(self, peer: Peer, about: About) -> tuple[str, str]:
        """Durably record the feature level and the data directory's id that a peer reports, before
        any further frame of that peer is read.

        If the peer must be refused, return a one-word reason and a sentence for the operator.
        Otherwise return two empty strings.
        """
        if self.restored is None:
            self.restored = about.restored
        if about.restored not in (None, self.restored):
            remedy = (
                "stop any members of the old cluster, and give all new ones an empty directory and "
                "the same file as restore="
                if self.config.is_embedded
                else "restore all nodes from one backup with one token, or start the node that "
                "differs with --refetch on an empty directory"
            )
            return "cluster", (
                f"{peer.name!r} and {self.name!r} are not of the same restore: {remedy}"
            )
        if self._map_label and about.map not in (b"", self._map_label):
            return "disk", f"{peer.name!r} {OF_ANOTHER_CLUSTER}"
        peer.about = about
        self.on_lease(peer.name, about.lease_ms)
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
        """Activate a higher feature level, and tell all connected peers before anything else is
        sent.

        From now on, peers that do not know this level are refused.

        Raises:
            RingleaderError, OSError: the level could not be made durable; nothing has changed.
        """
        if not self.level.raise_to(to):
            return
        self._log.info("a higher feature level is active", in_force=to)
        for peer in self._peers.values():
            for link in (peer.out, peer.incoming):
                if link is not None and peer.about.knows < to:
                    self._refuse(link, "version", self._outdated_text(peer.name, peer.about))
                elif link is not None and not self.auth.trusts(link):
                    self._refuse(link, "password", auth.NOT_OFFERED)
        self.announce()

    def _outdated_text(self, name: str, about: About) -> str:
        """Return the text that refuses a peer whose release lacks the active feature level."""
        level = self.level.active
        return f"{name!r} knows levels up to {about.knows}, and {level} is active: upgrade it"

    def _check_hello(self, link: Link[Peer], hello: c.Hello, peer: Peer | None) -> tuple[str, str]:
        """Return the reason and text for refusing the node that this HELLO frame identifies.

        Both are empty if the node is acceptable.
        """
        config = self.config
        if hello.protocol != c.PROTOCOL:
            return "version", f"speaks protocol {hello.protocol}, not {c.PROTOCOL}"
        if (theirs := service_of(hello.cluster)) != (ours := service_of(config.name)):
            return "cluster", f"runs {describe_service(theirs)}, not {describe_service(ours)}"
        if hello.cluster != config.name:
            return "cluster", f"belongs to the cluster {hello.cluster!r}, not {config.name!r}"
        if hello.consensus != config.consensus:
            return "consensus", f"runs {hello.consensus}, not {config.consensus}"
        if hello.cluster_id != config.identity().cluster_id:
            if config.is_embedded:
                return "layout", f"{hello.name!r} began with other members, shards or replicas"
            return "layout", f"{hello.name!r} has a cluster file that puts shards elsewhere"
        if hello.name == self.name:
            return "self", f"claims to be {self.name!r}, which is this node"
        if peer is None:
            return self._non_member_refusal(hello.name)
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
            return "version", self._outdated_text(hello.name, hello.about)
        if hello.about.level > NEWEST:
            known = f"this node knows levels up to {NEWEST}: upgrade it"
            return "version", f"level {hello.about.level} is active, and {known}"
        return "", ""

    def _on_bye(self, link: Link[Peer], bye: c.Bye) -> None:
        """Close a connection whose other end has sent a BYE, and act on the reason that it
        gives.
        """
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
            link.slow = is_trusted and reason in LASTING_REASONS
            if link.dialled and peer is not None:
                self.refused["by peer"] += 1
                if reason == "address":
                    self._cannot_dial_back.add(peer.name)
                self._log_refusal(peer.name, f"by peer: {reason}", text)
                if is_trusted and reason == "removed" and not (self.epoch or self.restored):
                    self.on_prior_cluster(f"{peer.name} says that it was removed", False)
            if is_trusted and peer is not None and reason in _MAP_REASONS:
                self.on_map_mismatch(peer.node)
        link.close()
        self._end(link, why)
