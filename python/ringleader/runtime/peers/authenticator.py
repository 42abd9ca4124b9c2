"""Runs the handshake of `auth.py` on a node's connections, and decides when it is mandatory."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Any, Final

from ringleader._internal import features
from ringleader.errors import FormatError
from ringleader.runtime.datadir.level import FIRST, Level
from ringleader.runtime.peers import auth
from ringleader.runtime.peers import codec as c
from ringleader.runtime.peers.dial import Dialer
from ringleader.runtime.peers.link import Link
from ringleader.runtime.peers.peer import Peer
from ringleader.runtime.peers.rpc import PeerCheck

#: A release that cannot authenticate answers a challenge with this.
_OF_OLDER_RELEASE: Final = c.Bye("format", f"unknown frame kind {c.CHALLENGE}")
_OTHER_PASSWORD: Final = (
    "give the peer this node's password. Until then, a peer without a password accepts "
    "unauthenticated nodes, and the peer cannot return if the admin key changes while it is down"
)


class Authenticator:
    """Authenticates a node's peer connections by password or admin key, where that is required.

    Args:
        send_hello: sends the frame that identifies this node (HELLO) on a connection that it has
            dialled.
    """

    def __init__(
        self,
        dialer: Dialer,
        credentials: auth.Credentials,
        level: Level,
        send_hello: Callable[[Peer, Link[Peer]], None],
    ) -> None:
        self.credentials = credentials
        self._name = dialer.name
        self._level = level
        self._dialer = dialer
        self._refuse = dialer.refuse
        self._send_hello = send_hello
        #: Challenges that wait for their answer; oldest first.
        self._challenges: deque[tuple[Link[Peer], c.Challenge]] = deque()
        #: Peers whose address was last answered by a release that cannot authenticate.
        self._older: set[str] = set()
        #: Peers that have refused this node because it did not authenticate.
        self._insisting: set[str] = set()

    @property
    def needs_proof(self) -> bool:
        """True if this node refuses every connection that has not authenticated.

        Below the level of `features.PEER_AUTHENTICATION`, peers may run a release that cannot
        authenticate. But a node with a new data directory does not take an unauthenticated caller's
        word for that. It needs a peer that has authenticated to say so. With --refetch, it is also
        enough that older releases answer at the addresses of most of its peers.
        """
        credentials, level = self.credentials, self._level
        if not credentials.is_required:
            return False
        if level.active >= features.PEER_AUTHENTICATION:
            return True
        if not credentials.is_new or level.active > FIRST or level.is_old:
            return False
        if credentials.refetches and 2 * len(self._older) > len(self._dialer.peers):
            return False
        heard = [peer.about for peer in self._dialer.peers.values() if peer.incarnation >= 0]
        return not any(
            it.old or (it.made_at < features.PEER_AUTHENTICATION and not it.refetched)
            for it in heard
        )

    def _begins_with_challenge(self, name: str) -> bool:
        """Return whether a connection to the named peer must authenticate before its HELLO.

        A node without a password still authenticates, with the admin key, because its peer may have
        a password.

        A node also authenticates to a peer that has refused it for not doing so. The node may have
        missed the rise of the feature level that requires this. It can learn of that rise only on a
        connection that it has dialled, because it dials every caller back.
        """
        is_expected = self._level.active >= features.PEER_AUTHENTICATION or name in self._insisting
        return (is_expected and bool(self.credentials.generators)) or self.needs_proof

    def trusts(self, link: Link[Peer]) -> bool:
        """Return whether a connection has authenticated, or does not need to."""
        return link.is_authenticated or not self.needs_proof

    def peer_check(self, name: str) -> PeerCheck:
        """Return the check of the named peer's identity with which an RPC to that peer begins."""
        challenges = self._begins_with_challenge(name)
        handshake = auth.Handshake(self.credentials, name) if challenges else None
        return PeerCheck(name, handshake, self.needs_proof)

    def level_blockers(self, level: int) -> list[str]:
        """Return a message for each connected peer that activating this feature level would shut
        out.

        These are the peers that have not authenticated. Each message names the remedy.
        """
        if level < features.PEER_AUTHENTICATION or not self.credentials.passwords_count:
            return []
        return [
            f"{peer.name} has not proved the password of {self._name}: give both the same password"
            for peer in self._dialer.peers.values()
            if peer.out is not None and not peer.out.is_authenticated
        ]

    def on_dialled(self, peer: Peer, link: Link[Peer]) -> None:
        """Send the first frame on a connection that this node has dialled.

        That is a CHALLENGE if the nodes must authenticate first, and otherwise the HELLO that
        identifies this node.
        """
        if not link.route and self._begins_with_challenge(peer.name):
            self._challenge(peer, link)
        else:
            self._send_hello(peer, link)

    def on_ready(self, peer: Peer, link: Link[Peer]) -> None:
        """Authenticate an outgoing connection whose ends are identified, unless that was done.

        The connection then stays open when a higher feature level makes authentication mandatory.
        """
        can_answer = peer.about.knows >= features.PEER_AUTHENTICATION and not link.route
        if link.handshake is None and can_answer and self.credentials.generators:
            self._challenge(peer, link)

    def on_tick(self, peer: Peer, link: Link[Peer]) -> None:
        """Authenticate an outgoing connection that began before the cluster had any secret, once
        that is mandatory. Otherwise no detour could pass it."""
        if link.handshake is None and peer.about.map and self.needs_proof:
            self.on_ready(peer, link)

    def on_bye(self, link: Link[Peer], bye: c.Bye) -> c.Bye:
        """Learn from a peer's BYE frame whether it demands authentication or does not support it.

        Returns the BYE to report, with a clearer text if the peer runs an older release.
        """
        if bye.reason == "password" and link.peer is not None:
            self._insisting.add(link.peer.name)
        if bye != _OF_OLDER_RELEASE or link.peer is None:
            return bye
        self._insisting.discard(link.peer.name)
        self._older.add(link.peer.name)
        return c.Bye("password", auth.OLDER_RELEASE)

    def on_frame(self, link: Link[Peer], kind: int, value: Any) -> None:
        """Handle an authentication frame (CHALLENGE or PROOF), before or after the HELLOs."""
        is_opening = kind == c.CHALLENGE and not link.dialled
        if link.handshake is not None and not is_opening:
            self._continue(link, kind, value)
        elif link.handshake is None and is_opening:
            link.handshake = auth.Handshake(self.credentials, self._name)
            self._challenges.append((link, value))
            if len(self._challenges) == 1:
                link.loop.call_soon(self._answer_next)
        else:
            self._refuse(link, "format", f"a frame of kind {kind} is not due")

    def _challenge(self, peer: Peer, link: Link[Peer]) -> None:
        """Begin to authenticate on a connection that this node has dialled."""
        link.handshake = auth.Handshake(self.credentials, peer.name)
        link.write([link.handshake.challenge()], peer)

    def _answer_next(self) -> None:
        """Answer the next queued request of a caller to authenticate.

        Only one is answered in each iteration of the event loop, so that a flood cannot stall the
        node.
        """
        while self._challenges:
            link, challenge = self._challenges.popleft()
            if not link.is_closing:
                if self._challenges:
                    link.loop.call_soon(self._answer_next)
                self._continue(link, c.CHALLENGE, challenge)
                return

    def _continue(self, link: Link[Peer], kind: int, value: Any) -> None:
        """Process the next frame of a connection's authentication, and send the answer.

        When the authentication ends, the connection is refused if it failed. Otherwise a node that
        has dialled goes on to identify itself with its HELLO frame.
        """
        handshake, peer = link.handshake, link.peer
        assert handshake is not None
        try:
            answer = handshake.receive(kind, value)
        except FormatError as error:
            self._refuse(link, "format", str(error))
            return
        if answer:
            link.write([answer], peer)
        if not handshake.is_over:
            return
        if handshake.lacks_password and peer is not None:
            event = "a peer has another password, or none"
            self._dialer.log.warning(event, peer=peer.name, advice=_OTHER_PASSWORD)
        if not self.trusts(link):
            self._refuse(link, "password", auth.NOT_SHARED)
        elif link.dialled and not link.ready:
            assert peer is not None
            self._older.discard(peer.name)
            self._send_hello(peer, link)
