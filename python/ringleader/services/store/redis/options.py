# cython: auto_pickle=False
"""What a Redis client has set on its connection, and the keys that it watches."""

from __future__ import annotations


class ClientOptions:
    """Holds what HELLO and CLIENT set.

    Attributes:
        protocol: the version of RESP, 2 or 3.
        replying: False after CLIENT REPLY OFF.
        skips_next: True if the next reply is left out, after CLIENT REPLY SKIP.
        evictable, touches: False after CLIENT NO-EVICT ON, and after CLIENT NO-TOUCH ON.
    """

    __slots__ = (
        "evictable",
        "library",
        "library_version",
        "name",
        "protocol",
        "replying",
        "skips_next",
        "touches",
    )

    def __init__(self) -> None:
        self.library = self.library_version = b""
        self.reset()

    def reset(self) -> None:
        """Return to the options of a new connection, but keep the library, as RESET does."""
        self.name, self.protocol, self.skips_next = b"", 2, False
        self.replying = self.evictable = self.touches = True

    def is_answered(self) -> bool:
        """Return whether the next command gets a reply."""
        return self.replying and not self.skips_next


class Watches:
    """Holds the state of WATCH (`commands/watches.py`).

    Attributes:
        versions: the watched keys of `database`, each with the version that its WATCH returned.
        in_flight_count: the number of WATCH commands that are not answered yet.
        has_refusal: True if a WATCH has got an error, so that EXEC must fail.
    """

    __slots__ = ("database", "has_refusal", "in_flight_count", "versions")

    def __init__(self) -> None:
        self.database = self.in_flight_count = 0
        self.forget()

    def forget(self) -> None:
        """End all watches, the refused ones too. An EXEC in flight keeps the former `versions`."""
        self.versions: dict[bytes, int] = {}
        self.has_refusal = False
