"""Serves a node's visitors: operators, newcomers (`joining`), and nodes with another map.

Maps usually spread over the connections between peers.  But a node that was away may know none of
today's nodes or addresses, and a removed one is nobody's peer.  Then the side that can reach the
other one visits it, and both end up with the newer map.  Such a visit uses the cluster's first key,
which a node that was away still has, and both sides authenticate as peers do.

A removed node gets the map without its secrets (`keys`), and its own map is ignored.  With TLS, its
certificate changes nothing either, whichever key comes with it.
"""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from collections.abc import Callable
from typing import Final

from msgspec import Struct
from msgspec.msgpack import encode
from msgspec.structs import replace

from ringleader.errors import FormatError, RefusedError, UnreachableError
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.membership import joining
from ringleader.runtime.membership.agent import Agent
from ringleader.runtime.membership.joining import (
    JoinAccepted,
    JoinApplication,
    JoinDenied,
    JoinTerms,
    decoded,
)
from ringleader.runtime.membership.map import cluster_map, relocation
from ringleader.runtime.membership.map.cluster_map import PORTS
from ringleader.runtime.membership.planner import admin_key
from ringleader.runtime.membership.planner.requests import AdminEnvelope, AdminReply, Join
from ringleader.runtime.peers import admin
from ringleader.runtime.peers.peer import PeerNode
from ringleader.runtime.peers.peers import Peers
from ringleader.runtime.peers.rpc import RpcCall, RpcHandler, rpc_call
from ringleader.runtime.peers.seal import RpcCipher

_MAP: Final = "map"
#: The pause between two visits to the same node.
_SWAP_AGAIN_S: Final = 2.0
#: For this long, a command that was watching a job when the key changed still gets the status.
_WATCH_S: Final = 60.0
_WRONG_KEY: Final = (
    "the admin key is not this cluster's, or is out of date: it changes with `rotate-key`, and "
    "when a node is removed.  Use the directory of a running node, or copy its admin.key again"
)
_WRONG_SECRET: Final = (
    "the secret is wrong, has expired, or is another cluster's: get a new one with "
    "`ringleader cluster add`"
)


class _MapExchange(Struct):
    """The sender's epoch, and its map if it knows that the receiver's is older.

    `name` and `disk` are the sender's.  Releases before level 5 leave them out.
    """

    epoch: int
    map: bytes = b""
    name: str = ""
    disk: str = ""


class AdminServer:
    """See the module's docstring.  It is shut until `use`.

    Args:
        context: for TLS to other nodes.
        settings: gives `JoinAccepted.settings`.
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
        #: The admin key in force, after those that it has replaced within `_WATCH_S`.
        self._recent_keys: list[bytes] = []
        RpcCipher(_MAP, b"")  # the first one loads a library: that must not hold up a turn

    def use(self, map: cluster_map.ClusterMap, config: ClusterConfig) -> None:
        """Admit the holders of this map's keys."""
        self._map, self._config = map, config
        self._invited = {each.secret: name for name, each in map.invitations.items()}
        first, current = ([key] if key else [] for key in (map.head.admin_key, map.head.key))
        if self._recent_keys[-1:] != current:
            if self._recent_keys:
                self._peers.loop.call_later(_WATCH_S, self._recent_keys.pop, 0)
            self._recent_keys += current
        self._peers.on_map_mismatch = self._on_map_mismatch
        self._peers.rpc_handlers = {
            _MAP: RpcHandler(first, self._serve_map, _WRONG_KEY, is_for_peers=True)
        }
        if self._peers.name in map.nodes:  # or the visitor should ask another node
            self._peers.rpc_handlers |= {
                admin.PURPOSE: RpcHandler(current, self._serve_admin, _WRONG_KEY),
                admin.WATCH: RpcHandler(self._recent_keys, self._serve_watch, _WRONG_KEY),
                joining.PURPOSE: RpcHandler(self._invited, self._serve_join, _WRONG_SECRET),
            }

    def close(self) -> None:
        """End this node's own visits.  Call it after the peers have stopped."""
        for task in self._swaps.values():
            task.cancel()

    def _serve_admin(self, call: RpcCall, request: bytes) -> None:
        if (name := self._removed(call)) and decoded(request, AdminEnvelope).request:
            why = f"{name} was removed, and its certificate changes nothing: use another node"
            self._agent.host.log("refused a request", host=call.host, why=why)
            call.reply(encode(AdminReply("refused", why, self._map.epoch)))
        else:
            self._enter()
            self._agent.admin(self._with_rotations(request, call.key), call.reply)

    def _with_rotations(self, request: bytes, key: bytes) -> bytes:
        """Tell the coordinator which key was proved.  It may have changed since the knock."""
        head = self._map.head
        try:
            asked = decoded(request, AdminEnvelope)
        except FormatError:
            return request  # the agent refuses it, and says why
        return encode(replace(asked, rotations=head.rotations if key == head.key else -1))

    def _serve_watch(self, call: RpcCall, request: bytes) -> None:
        self._enter()
        self._agent.admin(encode(AdminEnvelope()), call.reply)

    def _removed(self, call: RpcCall) -> str:
        """The removed node that the visitor's certificate is for, or ""."""
        if not call.names or not call.names.isdisjoint(self._map.nodes):
            return ""
        return min(call.names.intersection(self._map.removed), default="")

    # --- newcomers ------------------------------------------------------------------------------

    def _serve_join(self, call: RpcCall, request: bytes) -> None:
        name = self._invited.get(call.key)
        if name is None:  # withdrawn since the knock
            self._deny(call, _WRONG_SECRET)
        elif call.names is not None and name not in call.names:
            self._deny(call, f"the secret is for {name}: its certificate must have DNS:{name}")
        elif request:
            self._admit(call, name, decoded(request, JoinApplication))
        else:
            config = self._config
            own = config.node(self._peers.name)
            ports = {kind: port for kind in config.port_kinds if (port := getattr(own, kind))}
            call.reply(encode(JoinTerms(name, call.host, ports, config.tls.clients)))

    def _admit(self, call: RpcCall, name: str, asked: JoinApplication) -> None:
        def done(reply: AdminReply) -> None:
            if reply.outcome == "refused":
                self._deny(call, reply.reason)
            elif reply.outcome == "later" or self._map.epoch < reply.epoch:
                call.reply(
                    encode(JoinDenied(reply.reason or "its map is behind", is_transient=True))
                )
            else:
                call.reply(encode(JoinAccepted(cluster_map.encode(self._map), self._settings())))

        disk = joining.disk_of(asked.token, call.key).hex()
        ports = {kind: asked.ports.get(kind, 0) for kind in PORTS}
        self._enter()
        self._agent.submit(Join(name, call.key, disk, asked.host, knows=asked.knows, **ports), done)

    def _deny(self, call: RpcCall, why: str) -> None:
        self._agent.host.log("refused a join", host=call.host, why=why)
        call.reply(encode(JoinDenied(why)))

    # --- nodes with another map -----------------------------------------------------------------

    async def exchange_maps(self) -> None:
        """Swap maps with all nodes that answer.  It needs no port of this node."""
        if self._peers.rpc_handlers:
            others = [node for node in self._config.nodes if node.name != self._peers.name]
            await asyncio.gather(*(self._swap(node, pause_s=0) for node in others))

    def _on_map_mismatch(self, node: PeerNode) -> None:
        if node.name not in self._swaps:
            task = self._swaps[node.name] = self._peers.loop.create_task(self._swap(node))
            task.add_done_callback(lambda _: self._swaps.pop(node.name))

    async def _swap(self, node: PeerNode, pause_s: float = _SWAP_AGAIN_S) -> None:
        async def offer(own: _MapExchange) -> _MapExchange:
            address, key = (node.host, node.peer_port), self._map.head.admin_key
            peer = self._peers.auth.peer_check(node.name)
            reply = await rpc_call(address, self._context, _MAP, key, encode(own), peer=peer)
            return self._answer(reply)

        # The peers have logged the trouble, and report it again while it lasts.
        with contextlib.suppress(RefusedError, UnreachableError, FormatError):
            answer = await offer(self._own_swap())
            if answer.map:
                await offer(answer)
        await asyncio.sleep(pause_s)

    def _serve_map(self, call: RpcCall, request: bytes) -> None:
        other = decoded(request, _MapExchange)
        if self._removed(call):  # it only learns that it is out
            request = encode(_MapExchange(other.epoch))
        elif other.name and call.names is not None and other.name not in call.names:
            raise FormatError(f"its certificate is not for {other.name!r}")
        elif other.map and self._may_be_of_a_copy(other.name, cluster_map.decode(other.map)):
            request = encode(replace(other, map=b""))
        call.reply(encode(self._answer(request)))

    def _may_be_of_a_copy(self, visitor: str, offered: cluster_map.ClusterMap) -> bool:
        """A visitor is not called back, so its map counts only for a node that has no other source.

        The coordinator has the newest map, and a connected peer sends its own over the connection.
        """
        now, is_up = relocation.addresses_of(self._config.nodes), self._peers.connected
        coordinator = self._agent.liveness.coordinator() or ""
        if coordinator == self._peers.name or is_up(coordinator) or is_up(visitor):
            return True
        return bool(relocation.conflicting_peers(offered, self._map, now, is_up))

    def _answer(self, data: bytes) -> _MapExchange:
        other = decoded(data, _MapExchange)
        if other.map and not self._is_removed(other):
            offered, this = cluster_map.decode(other.map), self._own_swap()
            if admin_key.has_secrets(offered) or not offered.has(this.name, this.disk):
                self._enter()
                self._agent.adopt(offered)
        own = self._map
        if own.epoch <= other.epoch:
            return self._own_swap()
        shown = own if own.has(other.name, other.disk) else admin_key.without_secrets(own)
        return self._own_swap(cluster_map.encode(shown))

    def _is_removed(self, other: _MapExchange) -> bool:
        """A sender that this node does not know may have joined while this node was away."""
        if not other.name:
            return self._map.head.level >= admin_key.LEVEL
        return self._map.removed.get(other.name) in (other.disk, "")

    def _own_swap(self, map: bytes = b"") -> _MapExchange:
        disks = self._peers.disks
        return _MapExchange(self._map.epoch, map, self._peers.name, disks.id.hex() if disks else "")
