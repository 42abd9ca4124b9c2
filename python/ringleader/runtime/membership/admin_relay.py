"""Operators' requests.  Any node takes them; the coordinator answers them."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Final

import msgspec
from msgspec.msgpack import encode
from msgspec.structs import replace

from ringleader.runtime.base.scheduler import Steps
from ringleader.runtime.membership import report
from ringleader.runtime.membership.map.cluster_map import ClusterMap
from ringleader.runtime.membership.map.editor import SLICES_PER_TURN, map_of
from ringleader.runtime.membership.moves.coordinator import Coordinator
from ringleader.runtime.membership.moves.gossip import MapGossip
from ringleader.runtime.membership.moves.leader import confirm
from ringleader.runtime.membership.moves.liveness import NodeLiveness
from ringleader.runtime.membership.moves.messages import AdminAnswer, AdminCall, Send
from ringleader.runtime.membership.planner import decide
from ringleader.runtime.membership.planner.requests import AdminEnvelope, AdminReply, Drain

Respond = Callable[[bytes], None]

CALL_AGAIN_S: Final = 0.5
#: How long a node waits for the coordinator.  Then it tells the status itself, or says "later".
STATUS_TIMEOUT_S: Final = 1.5
CHANGE_TIMEOUT_S: Final = 8.0
#: Calls that wait on one node, and answers that a coordinator keeps for repeated calls.
CALLS_MAX: Final = 256


@dataclass(slots=True)
class _Waiting:
    call: AdminCall
    is_change: bool
    respond: Respond
    until_s: float
    again_s: float


class AdminRelay:
    """Both ends of a `AdminCall`."""

    def __init__(self, gossip: MapGossip, liveness: NodeLiveness, boot: int, send: Send) -> None:
        self._gossip = gossip
        self._liveness = liveness
        self._boot = boot
        self._send = send
        self._count = 0
        self._waiting: dict[int, _Waiting] = {}
        #: By the coordinator's term, and the call's node, boot and id.  Empty while in work.
        self._answers: dict[tuple[int, str, int, int], bytes] = {}
        self._statuses: deque[tuple[Steps[report.ClusterStatus], Respond]] = deque()

    @property
    def has_work(self) -> bool:
        """Whether a status is half made."""
        return bool(self._statuses)

    def submit(self, data: bytes, respond: Respond) -> None:
        """Get an encoded `AdminEnvelope` answered, exactly once."""
        if (envelope := _decoded(data, respond)) is None:
            return
        is_change, now_s = envelope.request is not None, self._liveness.host.now_s()
        patience_s = CHANGE_TIMEOUT_S if is_change else STATUS_TIMEOUT_S
        until_s = now_s + patience_s * (len(self._waiting) < CALLS_MAX)
        self._count += 1
        call = AdminCall(self._boot, self._count, data)
        self._waiting[call.id] = _Waiting(call, is_change, respond, until_s, now_s)

    def on_answer(self, answer: AdminAnswer) -> None:
        """Pass on the coordinator's answer."""
        if answer.boot == self._boot and answer.id in self._waiting:
            self._waiting.pop(answer.id).respond(answer.reply)

    def run(self) -> None:
        """Send the calls that are due, end those that are late, and work for one turn."""
        for waiting in list(self._waiting.values()):
            now_s = self._liveness.host.now_s()
            if now_s >= waiting.until_s:
                del self._waiting[waiting.call.id]
                self._give_up(waiting)
            elif now_s >= waiting.again_s and (node := self._liveness.coordinator()):
                waiting.again_s = now_s + CALL_AGAIN_S
                self._send(node, waiting.call)
        for _ in range(SLICES_PER_TURN // 2):
            if not self._statuses:
                return
            slices, respond = self._statuses.popleft()
            try:
                next(slices)
            except StopIteration as stop:
                respond(encode(stop.value))
            else:
                self._statuses.appendleft((slices, respond))

    def serve(self, node: str, call: AdminCall, coordinator: Coordinator) -> None:
        """Answer a call, once a quorum has confirmed the coordinator."""
        key = (coordinator.term, node, call.boot, call.id)

        def respond(reply: bytes) -> None:
            self._answers[key] = reply
            self._send(node, AdminAnswer(call.boot, call.id, reply))

        def confirmed() -> None:
            map = map_of(coordinator.driver)
            if key in self._answers or not map.epoch:
                return
            self._answers[key] = b""
            while len(self._answers) > CALLS_MAX:
                del self._answers[next(iter(self._answers))]
            envelope = _decoded(call.request, respond)
            if envelope and envelope.request:
                forget = partial(self._answers.pop, key, b"")
                _decide(coordinator, self._liveness, envelope, respond, forget)
            elif envelope:
                slices = report.status(
                    map, self._liveness, coordinator.progress, coordinator.postponed
                )
                self._statuses.append((slices, respond))

        if reply := self._answers.get(key):
            respond(reply)
        else:
            confirm(coordinator.driver, confirmed)

    def _give_up(self, waiting: _Waiting) -> None:
        map = self._gossip.map
        if not waiting.is_change:
            self._statuses.append((report.status(map, self._liveness), waiting.respond))
            return
        why = "no coordinator has answered" if map else "the cluster has no map yet"
        if map and (down := self._liveness.down(map)):
            why += f" (down: {', '.join(sorted(down))})"
        waiting.respond(encode(AdminReply("later", why)))


def _decoded(data: bytes, respond: Respond) -> AdminEnvelope | None:
    try:
        return msgspec.msgpack.decode(data, type=AdminEnvelope)
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        respond(
            encode(AdminReply("refused", f"this release does not understand the request: {error}"))
        )
        return None


def _decide(
    coordinator: Coordinator,
    liveness: NodeLiveness,
    envelope: AdminEnvelope,
    respond: Respond,
    forget: Callable[[], object],
) -> None:
    reply = AdminReply("later")

    def edit(map: ClusterMap) -> Steps[ClusterMap]:
        nonlocal reply
        assert envelope.request is not None
        if envelope.rotations not in (None, map.head.rotations):
            reply = AdminReply("later", "the admin key has changed meanwhile")
            return map
        try:
            decision = yield from decide.decide(map, envelope.request, coordinator.observed(map))
        except decide.AdminRequestRefused as error:
            kind = str(envelope.request.__struct_config__.tag).lower()
            coordinator.host.log("refused a request", request=kind, why=str(error))
            reply = AdminReply("refused", str(error), map.epoch)
            return map
        new = map if envelope.dry_run else decision.map
        plan = decision.plan
        if isinstance(envelope.request, Drain) and envelope.request.seconds:
            # A dry run shows these notes, and the command of an older release decides by them.
            health = yield from report.assess(map, liveness, 0)
            plan = replace(plan, notes=(*plan.notes, *health.stop_risks(envelope.request.name)))
        reply = AdminReply("done", "", map.epoch + (new != map), plan)
        return new

    def done(is_done: bool) -> None:
        if is_done:
            respond(encode(reply))
        else:
            forget()  # the call comes again

    coordinator.editor.add(edit, done)
