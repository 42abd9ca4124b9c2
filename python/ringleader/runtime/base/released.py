"""Reads the meaning of a reply from its words, where a released node sends no code.

These words are copies of what released nodes write, so they never change. Two of them serve as
codes, because an error reply has nothing but its text.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

#: The code that begins each error reply to a command that has taken effect.
EXECUTED: Final = "UNCERTAIN the command was executed"
#: The code within each error that replaces too large a reply. It decides what a replica records,
#: so replicas of all releases must look for these very bytes.
TOO_LARGE: Final = "limits.client_output_bytes_max"
_ADMIN_CODES: Final = {
    "users need feature level": "needs_level",
    "clients of the lock service may still rely on their locks": "sessions_may_last",
    "this release does not understand": "not_understood",
}
_MAP_PROBLEMS: Final = ("the cluster has no map yet", "a move stands still", "moves wait for room")
_REMEDIES: Final = ("lost disks may have had", "a survivor restarted", "one of two replicas")


def admin_code(reason: str) -> str:
    """Return the `AdminReply.code` of a reason, or "" if it has none."""
    return next((code for words, code in _ADMIN_CODES.items() if reason.startswith(words)), "")


def findings(problems: Sequence[str]) -> tuple[list[str], list[str], bool]:
    """Return the `map_problems`, `remedies` and `lacks_leader` of a `ClusterStatus`."""
    own = [it for it in problems if it.startswith(_MAP_PROBLEMS) or "a new address: restart" in it]
    remedies = [it[min(at) :] for it in problems if (at := {*map(it.find, _REMEDIES)} - {-1})]
    return own, remedies, any("no leader for" in it for it in problems)


def lacks_subcommand(error: str) -> bool:
    """Return whether an error reply comes from a release without the requested subcommand."""
    return error.startswith("ERR unknown subcommand")
