"""Serves a node's visitors: operators, newcomers (`joining`), and nodes with another map.

Maps usually spread over the connections between peers.  But a node that was away may know none of
today's nodes or addresses, and a removed one is nobody's peer.  Then the side that can reach the
other one visits it with the admin key, and both end up with the newer map.

The admin key never changes, because a node that was away has nothing else to get back in with.  So
it is its certificate that takes the power from a removed machine: it may look, but change nothing.
"""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from collections.abc import Callable
from typing import Final

from msgspec import Struct
from msgspec.msgpack import encode

from ringleader.errors import FormatError, RefusedError, UnreachableError
from ringleader.node.cluster.config import ClusterConfig
from ringleader.node.elastic import joining
from ringleader.node.elastic import map as maps
from ringleader.node.elastic.agent import Agent
from ringleader.node.elastic.joining import Application, Denial, Terms, Welcome, decoded
from ringleader.node.elastic.refusals import PORTS
from ringleader.node.elastic.requests import Join, Reply, Request
from ringleader.node.peers import admin
from ringleader.node.peers.peer import PeerNode
from ringleader.node.peers.peers import Peers
from ringleader.node.peers.seal import Seal
from ringleader.node.peers.visit import Office, Visit, visit

_MAP: Final = "map"
#: The pause between two visits to the same node.
_SWAP_AGAIN_S: Final = 2.0
_WRONG_KEY: Final = "the admin key is not this cluster's: use a directory of one of its nodes"
_WRONG_SECRET: Final = (
    "the secret is wrong, has expired, or is another cluster's: get a new one with "
    "`ringleader cluster add`"
)


class _Swap(Struct):
    """The sender's epoch, and its map if it knows that the receiver's is older."""

    epoch: int
    map: bytes = b""


class Door:
    """See the module's docstring.  It is shut until `use`.

    Args:
        context: for TLS to other nodes.
        settings: gives `Welcome.settings`.
        enter: is called before each call of the agent.
    """

    def __init__(
        self,
        peers: Peers,
        agent: Agent,
        context: ssl.SSLContext | None,
        settings: Callable[[], bytes],
        enter: Callable[[], None],
    ) -> None:
        self._peers = peers
        self._agent = agent
        self._context = context
        self._settings = settings
        self._enter = enter
        self._swaps: dict[str, asyncio.Task[None]] = {}
        Seal(_MAP, b"")  # the first one loads a library: that must not hold up a turn

    def use(self, map: maps.Map, config: ClusterConfig) -> None:
        """Admit the holders of this map's keys."""
        self._map, self._config = map, config
        self._invited = {each.secret: name for name, each in map.invitations.items()}
        keys = [map.head.admin_key] if map.head.admin_key else []
        self._peers.on_estranged = self._on_estranged
        self._peers.offices = {_MAP: Office(keys, self._serve_map, _WRONG_KEY, is_for_peers=True)}
        if self._peers.name in map.nodes:  # or the visitor should ask another node
            self._peers.offices |= {
                admin.PURPOSE: Office(keys, self._serve_admin, _WRONG_KEY),
                joining.PURPOSE: Office(self._invited, self._serve_join, _WRONG_SECRET),
            }

    def close(self) -> None:
        """End this node's own visits.  Call it after the peers have stopped."""
        for task in self._swaps.values():
            task.cancel()

    def _serve_admin(self, visit: Visit, request: bytes) -> None:
        if (name := self._removed(visit)) and decoded(request, Request).wish:
            why = f"{name} was removed, and its certificate changes nothing: use another node"
            self._agent.host.log("refused a request", host=visit.host, why=why)
            visit.reply(encode(Reply("refused", why, self._map.epoch)))
        else:
            self._enter()
            self._agent.admin(request, visit.reply)

    def _removed(self, visit: Visit) -> str:
        """The removed node that the visitor's certificate is for, or ""."""
        if not visit.names or not visit.names.isdisjoint(self._map.nodes):
            return ""
        return min(visit.names.intersection(self._map.removed), default="")

    # --- newcomers ------------------------------------------------------------------------------

    def _serve_join(self, visit: Visit, request: bytes) -> None:
        name = self._invited.get(visit.key)
        if name is None:  # withdrawn since the knock
            self._deny(visit, _WRONG_SECRET)
        elif visit.names is not None and name not in visit.names:
            self._deny(visit, f"the secret is for {name}: its certificate must have DNS:{name}")
        elif request:
            self._admit(visit, name, decoded(request, Application))
        else:
            config = self._config
            own = config.node(self._peers.name)
            ports = {kind: port for kind in config.port_kinds if (port := getattr(own, kind))}
            visit.reply(encode(Terms(name, visit.host, ports, config.tls.clients)))

    def _admit(self, visit: Visit, name: str, asked: Application) -> None:
        def done(reply: Reply) -> None:
            if reply.outcome == "refused":
                self._deny(visit, reply.reason)
            elif reply.outcome == "later" or self._map.epoch < reply.epoch:
                visit.reply(encode(Denial(reply.reason or "its map is behind", may_pass=True)))
            else:
                visit.reply(encode(Welcome(maps.encode(self._map), self._settings())))

        disk = joining.disk_of(asked.token, visit.key).hex()
        ports = {kind: asked.ports.get(kind, 0) for kind in PORTS}
        self._enter()
        self._agent.wish(Join(name, visit.key, disk, asked.host, knows=asked.knows, **ports), done)

    def _deny(self, visit: Visit, why: str) -> None:
        self._agent.host.log("refused a join", host=visit.host, why=why)
        visit.reply(encode(Denial(why)))

    # --- nodes with another map -----------------------------------------------------------------

    async def ask_around(self) -> None:
        """Swap maps with all nodes that answer.  It needs no port of this node."""
        if self._peers.offices:
            others = [node for node in self._config.nodes if node.name != self._peers.name]
            await asyncio.gather(*(self._swap(node, pause_s=0) for node in others))

    def _on_estranged(self, node: PeerNode) -> None:
        if node.name not in self._swaps:
            task = self._swaps[node.name] = self._peers.loop.create_task(self._swap(node))
            task.add_done_callback(lambda _: self._swaps.pop(node.name))

    async def _swap(self, node: PeerNode, pause_s: float = _SWAP_AGAIN_S) -> None:
        async def offer(own: _Swap) -> _Swap:
            address, key = (node.host, node.peer_port), self._map.head.admin_key
            peer = self._peers.auth.peer_check(node.name)
            reply = await visit(address, self._context, _MAP, key, encode(own), peer=peer)
            return self._answer(reply)

        # The peers have logged the trouble, and report it again while it lasts.
        with contextlib.suppress(RefusedError, UnreachableError, FormatError):
            answer = await offer(_Swap(self._map.epoch))
            if answer.map:
                await offer(answer)
        await asyncio.sleep(pause_s)

    def _serve_map(self, visit: Visit, request: bytes) -> None:
        if self._removed(visit):  # it only learns that it is out
            request = encode(_Swap(decoded(request, _Swap).epoch))
        visit.reply(encode(self._answer(request)))

    def _answer(self, data: bytes) -> _Swap:
        other = decoded(data, _Swap)
        if other.map:
            self._enter()
            self._agent.adopt(maps.decode(other.map))
        own = self._map
        return _Swap(own.epoch, maps.encode(own) if own.epoch > other.epoch else b"")
