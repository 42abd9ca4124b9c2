# cython: auto_pickle=False
"""The caller's side of a client session, as a state machine without I/O or a clock.

Members, clients and the simulator share it. It numbers the commands, sends them in runs, repeats
them until they are answered, and keeps rules 4 and 5 of `runtime/groups/sessions.py`.

Its owner sends what `take` returns, and reports one outcome for each request. The transport may
lose, delay and reorder requests, but it must execute each of them at most once.

After a failure, no command is sent until all runs in flight have an outcome. Then all unanswered
commands are sent again, in order. So a command is never in two requests at once.

A query takes the first answer to any of its requests, even to one that was reported as lost. Each
answer is linearizable, and a query that stalls its leader may never get one that is on time.
But a late `DeadlineExceeded` does not count, because a pause of that leader may have caused it.

A shard that replays its commands does not know their coded form (`methods.py`). Until a result has
shown that it does, the commands after a coded one wait. If that is refused, its fast form takes
its place, so the order holds.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable
from typing import Any

from ringleader.errors import MisuseError, OutcomeUnknown, Unavailable
from ringleader.limits import (
    OBJECT_FALLBACK_S,
    OBJECT_RETRY_DOUBLINGS_MAX,
    OBJECT_RETRY_S,
    OBJECT_RUN_BYTES,
    OBJECT_RUN_CALLS_MAX,
    SESSION_RESULTS_MAX,
)
from ringleader.runtime.groups.sessions import SessionId
from ringleader.services.objects import entries
from ringleader.services.objects.entries import OMITTED, Args, RunCall, Verb
from ringleader.services.objects.results import NO_METHOD, was_stopped
from ringleader.services.objects.signatures import Signature
from ringleader.services.objects.values import DECODE_ERRORS


class Call:
    """One call of a command or of a linearizable query, from its submission to its outcome.

    Args:
        name: the object.
        arguments: what `method.pack` returned.
        deadline_s: when the call fails, on the clock that the session is given.
        done: is called with the call when it has an outcome. It must not raise.
        claim: the generation that must be the newest for a command to apply, or 0.

    Attributes:
        reply: the encoded result, once the call is answered.
        error: `Unavailable` or `OutcomeUnknown`, if the call ended without an answer.
        index: a log index at which the answered command is applied.
        waiter: is free for the owner's use.
        number: the command's number in its session, or 0 until it is sent.
        may_have_applied: whether an earlier attempt had an unknown outcome.
    """

    __slots__ = (
        "arguments",
        "claim",
        "deadline_s",
        "done",
        "error",
        "index",
        "is_ended",
        "is_in_flight",
        "may_have_applied",
        "method",
        "name",
        "number",
        "reply",
        "waiter",
    )

    def __init__(
        self,
        method: Signature,
        name: str,
        arguments: bytes,
        deadline_s: float,
        done: Callable[[Call], None],
        claim: int = 0,
    ) -> None:
        self.method = method
        self.name = name
        self.arguments = arguments
        self.deadline_s = deadline_s
        self.done = done
        self.claim = claim
        self.reply: bytes | None = None
        self.error: Exception | None = None
        self.waiter: Any = None
        self.index = self.number = 0
        self.is_ended = self.is_in_flight = self.may_have_applied = False

    def result(self) -> Any:
        """Return a copy of the method's result, or raise its exception or the call's error."""
        if self.reply is None:
            raise self.error or MisuseError("the call has no outcome: wait until it is done")
        return self.method.unpack(self.reply)


def _fall_back(call: Call) -> bool:
    """Give a call the fast form of its method, and return whether its arguments allow that."""
    method, fast = call.method, call.method.fallback
    assert fast is not None
    try:
        call.arguments = fast.pack_all(tuple(method.arguments(call.arguments)))
    except Exception:
        return False
    call.method = fast
    return True


class Request:
    """One attempt to execute a routed command on the shard's leader."""

    __slots__ = ("args", "calls", "command", "is_write", "sent_s")

    def __init__(self, command: Verb, args: Args, calls: list[Call], sent_s: float) -> None:
        self.command = command
        self.is_write = command.is_write
        self.args = args
        self.calls = calls
        self.sent_s = sent_s


class ClientSession:
    """Makes each command of one process apply at most once in one shard, however often it is sent.

    Commands apply in the order of their submission. Queries need no session and have no order. The
    class is not thread-safe.

    Args:
        nonce: returns 64 random bits.
        retry_s: the pause after a failure. It doubles a few times while failures continue.
        attempt_timeout_s: `expire` treats a request as lost that has no outcome after this time.

    Attributes:
        id: the session's id, or None until it is open.
        pending: the number of calls without an outcome.
        index: the highest log index at which an answered command is known to be applied.
        retries: the number of requests that failed wholly or in part.
    """

    def __init__(
        self,
        nonce: Callable[[], int],
        *,
        retry_s: float = OBJECT_RETRY_S,
        attempt_timeout_s: float = math.inf,
    ) -> None:
        self.id: SessionId | None = None
        self.pending = 0
        self.index = 0
        self.retries = 0
        self._nonce = nonce
        self._retry_s = retry_s
        self._attempt_timeout_s = attempt_timeout_s
        #: The commands without a number, and the queries that are not in flight.
        self._queue: deque[Call] = deque()
        self._queries: list[Call] = []
        #: The commands that have a number and no outcome, in order.
        self._numbered: dict[int, Call] = {}
        self._watermark = self._next_number = 1
        #: The requests without an outcome, in order, and how many of them are writes.
        self._in_flight: dict[Request, None] = {}
        self._writes = 0
        self._must_resend = False
        self._has_expired = False
        self._paused_until_s = -math.inf
        self._failures = 0
        self._reason = ""
        #: Whether the shard knows the coded form, until when it is taken not to, and the command
        #: that will show it.
        self._knows_coded = False
        self._replays_until_s = -math.inf
        self._probe: Call | None = None

    # --- calls ---------------------------------------------------------------------------------

    def submit(self, call: Call) -> None:
        """Accept a call. The next `take` may send it."""
        self.pending += 1
        if call.method.is_command:
            self._queue.append(call)
        else:
            self._queries.append(call)

    def cancel(self, call: Call) -> None:
        """Give up a submitted call without calling `done`. A command may still apply, once."""
        if not call.is_ended:
            call.is_ended = True
            self.pending -= 1
            self._numbered.pop(call.number, None)

    def expire(self, now_s: float) -> None:
        """Fail the calls whose deadline has passed, and give up on requests that take too long."""
        for request in [*self._in_flight]:
            if now_s - request.sent_s > self._attempt_timeout_s:
                self.lost(request, now_s, "the leader did not answer")
        for call in self._calls():
            if call.deadline_s <= now_s:
                self._fail(call, f"it timed out ({self._reason or 'no leader answered'})")
        self._queue = deque(call for call in self._queue if not call.is_ended)
        self._queries = [call for call in self._queries if not call.is_ended]

    def close(self, reason: str) -> Request | None:
        """Fail all calls, and return the request that ends the session in the shard, if it is open.

        That request needs no outcome. A later call opens a new session.
        """
        id, self.id = self.id, None
        calls = self._calls()
        self._in_flight.clear()
        self._queue.clear()
        self._queries.clear()
        self._writes = 0
        self._watermark = self._next_number = 1
        self._must_resend = self._has_expired = False
        for call in calls:
            self._fail(call, reason)
        return None if id is None else Request(entries.CLOSE, entries.close_args(id), [], 0.0)

    def _calls(self) -> list[Call]:
        """Return all calls without an outcome, and maybe some that were cancelled."""
        asked = [request.calls[0] for request in self._in_flight if not request.is_write]
        return [*self._numbered.values(), *self._queue, *asked, *self._queries]

    def _fail(self, call: Call, reason: str) -> None:
        """End a call without an answer, with an error that says whether it may have applied."""
        if call.is_ended:
            return
        name = call.method.name
        if not call.method.is_command:
            call.error = Unavailable(f"the query `{name}` got no answer, because {reason}")
        elif call.may_have_applied or call.is_in_flight:
            call.error = OutcomeUnknown(
                f"the command `{name}` got no answer, because {reason}. It may have been applied, "
                "or may yet be, at most once. Repeat it only if that does no harm, or if this "
                "call had an idempotency key from `with_key`"
            )
        else:
            call.error = Unavailable(
                f"the command `{name}` was not applied and never will be, because {reason}. "
                "It is safe to repeat it"
            )
        self.cancel(call)
        call.done(call)

    # --- sending -------------------------------------------------------------------------------

    @property
    def retry_at_s(self) -> float | None:
        """Return when the pause after a failure ends, or None if no call waits for that."""
        is_paused = self.pending and self._paused_until_s > -math.inf
        return self._paused_until_s if is_paused else None

    def take(self, now_s: float) -> list[Request]:
        """Return the requests to send now, in order.

        Call this after submissions, after outcomes, and at `retry_at_s`.
        """
        if now_s < self._paused_until_s:
            return []
        self._paused_until_s = -math.inf
        requests = self._take_writes(now_s) if self._queue or self._must_resend else []
        self._writes += len(requests)
        if self._queries:
            queries, self._queries = self._queries, []
            for call in queries:
                if not call.is_ended:
                    args = entries.query_args(call.method.fingerprint, call.name, call.arguments)
                    requests.append(Request(entries.QUERY, args, [call], now_s))
        for request in requests:
            self._in_flight[request] = None
        return requests

    def _take_writes(self, now_s: float) -> list[Request]:
        """Return the request that opens the session, or the runs of commands that are due."""
        calls: list[Call] = []
        if self._must_resend:
            if self._writes:
                return []
            if self._has_expired:
                self._reopen()
            self._must_resend = False
            calls += self._numbered.values()
        queue, numbered = self._queue, self._numbered
        if self.id is None:
            if self._writes or not queue:
                return []
            return [Request(entries.OPEN, entries.open_args(self._nonce()), [], now_s)]
        watermark, number = self._watermark, self._next_number
        if not numbered:
            watermark = number
        while watermark < number and watermark not in numbered:
            watermark += 1
        while queue and number < watermark + SESSION_RESULTS_MAX:
            if (probe := self._probe) is not None and probe.number and not probe.is_ended:
                break
            call = queue.popleft()
            if not call.is_ended:
                is_doubtful = not self._knows_coded and call.method.fallback is not None
                if is_doubtful and not (now_s < self._replays_until_s and _fall_back(call)):
                    self._probe = call
                call.number = number
                numbered[number] = call
                calls.append(call)
                number += 1
        self._watermark, self._next_number = watermark, number
        requests = []
        run: list[RunCall] = []
        first = size = 0
        for end, call in enumerate(calls, 1):
            call.is_in_flight = True
            arguments = call.arguments
            run.append((call.number, call.name, call.method.fingerprint, call.claim, arguments))
            size += len(arguments)
            if end == len(calls) or size >= OBJECT_RUN_BYTES or end - first >= OBJECT_RUN_CALLS_MAX:
                args = entries.call_args(self.id, watermark, run)
                requests.append(Request(entries.CALL, args, calls[first:end], now_s))
                run, first, size = [], end, 0
        return requests

    def _reopen(self) -> None:
        """Leave a session that has expired. Only commands that cannot have applied move on."""
        for call in [*self._numbered.values()]:
            if call.may_have_applied:
                self._fail(call, "its session expired")
        for call in reversed(self._numbered.values()):
            call.number = 0
            self._queue.appendleft(call)
        self._numbered.clear()
        self.id = None
        self._watermark = self._next_number = 1
        self._has_expired = False

    # --- outcomes ------------------------------------------------------------------------------

    def answered(self, request: Request, reply: bytes, now_s: float) -> None:
        """Handle the machine's reply to a request."""
        if request not in self._in_flight:
            if reply and not request.is_write and not was_stopped(reply):
                self._end_query(request, reply)
        elif request.command is entries.CALL:
            self._on_results(request, reply, now_s)
        elif request.command is entries.OPEN:
            try:
                self.id = entries.decode_session(reply)
            except DECODE_ERRORS:
                self.lost(request, now_s, "the leader's reply was malformed")
            else:
                self._settle(request)
        elif not reply:
            self.refused(request, now_s, "the leader's replica has diverged")
        else:
            self._settle(request)
            self._failures, self._reason = 0, ""
            self._end_query(request, reply)

    def _end_query(self, request: Request, reply: bytes) -> None:
        [call] = request.calls
        if not call.is_ended:
            call.reply = reply
            self.cancel(call)
            call.done(call)

    def _on_results(self, request: Request, reply: bytes, now_s: float) -> None:
        try:
            index, results = entries.decode_run_reply(reply)
        except DECODE_ERRORS:
            index, results = 0, []
        if results is None:
            self._has_expired = True
            self.refused(request, now_s, "its session expired")
            return
        if len(results) != len(request.calls):
            self.lost(request, now_s, "the leader's reply was malformed")
            return
        self._settle(request)
        self.index = max(self.index, index)
        numbered = self._numbered
        answered = []
        has_gap = False
        for call, result in zip(request.calls, results, strict=True):
            call.is_in_flight = False
            if call.is_ended:
                continue
            if not result:
                has_gap = True
            elif result == OMITTED:
                call.may_have_applied = self._must_resend = True
            elif call is self._probe and self._repeats_probe(call, result, now_s):
                continue
            else:
                call.reply = result
                call.index = index
                call.is_ended = True
                del numbered[call.number]
                answered.append(call)
        self.pending -= len(answered)
        if answered:
            self._failures, self._reason = 0, ""
        if has_gap:
            self._must_resend = True
            self._pause(now_s, "")
        for call in answered:
            call.done(call)

    def _repeats_probe(self, call: Call, result: bytes, now_s: float) -> bool:
        """Learn the shard's mode from a result of the probe. Return whether it is sent again."""
        if result != NO_METHOD and call.method.fallback is None:
            self._replays_until_s = now_s + OBJECT_FALLBACK_S  # only the fast form has worked
        elif result != NO_METHOD:
            self._knows_coded = True
        if result != NO_METHOD or call.method.fallback is None or not _fall_back(call):
            self._probe = None
            return False
        del self._numbered[call.number]
        call.number, call.may_have_applied = 0, False
        self._queue.appendleft(call)
        return True

    def refused(self, request: Request, now_s: float, reason: str = "") -> None:
        """Note that a request was not executed and never will be. Its calls are sent again."""
        if request not in self._in_flight:
            return
        self._settle(request)
        if request.is_write:
            self._must_resend = True
            for call in request.calls:
                call.is_in_flight = False
        else:
            self._queries += request.calls
        self._pause(now_s, reason)

    def lost(self, request: Request, now_s: float, reason: str = "") -> None:
        """Note that a request may have been executed, or may yet be. Its calls are sent again."""
        if request in self._in_flight:
            for call in request.calls:
                call.may_have_applied = True
            self.refused(request, now_s, reason)

    def _settle(self, request: Request) -> None:
        del self._in_flight[request]
        self._writes -= request.is_write

    def _pause(self, now_s: float, reason: str) -> None:
        """Send nothing for a while. The failures of one pause count as one."""
        self.retries += 1
        self._reason = reason or self._reason
        if now_s >= self._paused_until_s:
            doublings = min(self._failures, OBJECT_RETRY_DOUBLINGS_MAX)
            self._paused_until_s = now_s + self._retry_s * 2**doublings
            self._failures += 1
