"""Puts the events of a run's trace into words."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from ringleader.consensus.paxos.ballot import describe as describe_ballot
from ringleader.consensus.paxos.ballot import round_of
from ringleader.consensus.raft.groups import Envelope


def event_text(
    event: tuple[Any, ...],
    messages_of: Callable[[Envelope], Sequence[Any]],
    describe: Callable[[bytes], str],
) -> str:
    """An event in words. `messages_of` opens an envelope, and `describe` shows a command."""
    now_us, kind, node, what = event
    time = f"{now_us / 1e6:12.6f}"
    if kind == "fault":
        return f"{time}  --- {what}"
    if kind == "heal":
        return f"{time}  --- all is healed"
    if isinstance(what, Envelope):
        texts = [_describe_message(message, describe) for message in messages_of(what)]
        said = ", ".join(texts) or "nothing for this group"
        return f"{time}  {node} <- {what.sender}: {said}"
    if kind == "receive":
        return f"{time}  {node} <- {_describe_message(what, describe)}"
    return f"{time}  {node} {kind} {what}"


def _describe_message(message: Any, describe: Callable[[bytes], str]) -> str:
    """Like `repr`, but shows the length of long bytes, and commands as text."""
    fields = []
    for name in message.FIELDS:
        value = getattr(message, name)
        if name == "payloads":
            text = ", ".join(map(describe, value))
        elif isinstance(value, bytes) and len(value) > 8:
            text = f"<{len(value)} bytes>"
        elif name in ("term", "ballot") and round_of(value):
            text = describe_ballot(value)
        else:
            text = repr(value)
        fields.append(f"{name}={text}")
    return f"{type(message).__name__}({', '.join(fields)})"
