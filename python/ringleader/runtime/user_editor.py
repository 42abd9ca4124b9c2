"""Has the coordinator change users for a node's client, and waits until the nodes follow."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

from ringleader.limits import USER_CHANGE_S_MAX, USER_SPREAD_S_MAX
from ringleader.runtime.agent_host import AgentHost
from ringleader.runtime.datadir import level
from ringleader.runtime.membership.planner.requests import AdminReply, DeleteUsers, SetUser
from ringleader.runtime.membership.planner.users import NEEDS_LEVEL

_POLL_S: Final = 0.02
_RETRY_S: Final = 0.25


class UserEditor:
    """Submits changes of users to the coordinator, the leader of the cluster map's group."""

    def __init__(self, host: AgentHost, own: level.Level, loop: asyncio.AbstractEventLoop) -> None:
        self._host = host
        self._level = own
        self._loop = loop

    def submit(self, request: SetUser | DeleteUsers, done: Callable[[AdminReply], None]) -> None:
        """Have a change made, and call `done` once, later.

        After the outcome "done", the nodes that are up have the change, unless one has taken longer
        than `USER_SPREAD_S_MAX`. After "later", the change may still take effect.
        """
        self._loop.call_soon(self._ask, request, done, self._loop.time() + USER_CHANGE_S_MAX)

    def _ask(
        self, request: SetUser | DeleteUsers, done: Callable[[AdminReply], None], until_s: float
    ) -> None:
        """Send the request, and again while the cluster is about to be able to decide on it."""

        def on_reply(reply: AdminReply) -> None:
            is_early = reply.outcome == "later" or reply.reason == NEEDS_LEVEL
            if is_early and self._loop.time() < until_s:
                self._loop.call_later(_RETRY_S, self._ask, request, done, until_s)
            else:
                self._loop.call_soon(self._wait, reply, done, self._loop.time() + USER_SPREAD_S_MAX)

        if self._level.active < level.USERS and not self._level.is_starting_at(level.USERS):
            done(AdminReply("refused", NEEDS_LEVEL))
        else:
            self._host.enter()
            self._host.agent.submit(request, on_reply)

    def _wait(self, reply: AdminReply, done: Callable[[AdminReply], None], until_s: float) -> None:
        """Pass on the reply once all nodes that are up have reported a map with the change."""
        agent = self._host.agent
        others = (it.epoch for name, it in agent.liveness.up().items() if name != self._host.name)
        is_behind = min((agent.gossip.epoch, *others)) < reply.epoch
        if reply.outcome == "done" and is_behind and self._loop.time() < until_s:
            self._loop.call_later(_POLL_S, self._wait, reply, done, until_s)
        else:
            done(reply)
