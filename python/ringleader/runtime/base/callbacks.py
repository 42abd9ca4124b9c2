"""The callback for an outcome that nobody needs."""

from __future__ import annotations


def ignore(*_: object) -> None:
    """Do nothing."""
