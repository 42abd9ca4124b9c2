"""Rewords the remedies in the runtime's messages for a node that runs inside a program.

The runtime names the flags of `ringleader serve` and the cluster file. A program has the arguments
of `replicate` instead.
"""

from __future__ import annotations

from typing import Final

#: Each phrase with its replacement. A longer phrase comes before one that it contains.
PHRASES: Final = (
    ("If it never held data, and those peers cannot be started: start it with --new",
     "If it never held data, start those peers"),
    ("start this node once with --new",
     'delete their directories and the files beside them that end in ".grown"'),
    ("run `ringleader cluster replace` on another node",
     "start a member with a new name, join=True and replaces="),
    ("use `ringleader cluster replace`", "start a member with a new name, join=True and replaces="),
    ("and run `ringleader cluster add` on a node of the cluster",
     "and start it with a new name and join=True"),
    ("start this node with `ringleader serve --dir` alone, because with this file",
     "pass join=True and another member's address from now on, because with these arguments"),
    ("restore all nodes from one backup with one token, or start the node that differs with "
     "--refetch on an empty directory",
     "stop any members of the old cluster, and give all new ones an empty directory and the same "
     "file as restore="),
    ("--config and --refetch", "--refetch"),
    ("`serve --refetch`", "--refetch"),
    ("without --refetch", "without refetch="),
    ("with --refetch again", 'with refetch="a new label"'),
    ("--refetch has", "the refetch has"),
    ("--refetch", 'refetch="a new label"'),
    ("its certificate is not accepted", "it has another secret, or a certificate that is refused"),
    ("where the cluster file or map says", "at its address"),
    ("set bind to", "pass bind= with"),
    ("has a cluster file that puts shards elsewhere",
     "began with other members, shards or replicas"),
    ("Restore the cluster file", "Pass the members that the cluster began with"),
    ("the cluster file", "the configuration"),
)  # fmt: skip


def for_program(text: str) -> str:
    """Return a message of the runtime with the arguments of `replicate` in place of flags."""
    for phrase, replacement in PHRASES:
        text = text.replace(phrase, replacement)
    return text
