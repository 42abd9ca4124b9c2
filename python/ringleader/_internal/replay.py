"""Whether the running code must give the same results on every replica and in every release."""

import sys


def in_command() -> bool:
    """Whether this thread runs a command of a replicated object. It imports nothing to find out."""
    context = sys.modules.get("ringleader.services.objects.context")
    return hasattr(context, "in_command") and bool(context.in_command())  # type: ignore[union-attr]
