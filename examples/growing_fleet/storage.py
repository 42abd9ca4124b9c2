"""A storage node: a process that keeps versioned values, and knows nothing of rings."""

import threading
from multiprocessing.managers import BaseManager

#: A version and a value. The value of a deleted key is None, so that a late copy cannot revive it.
Entry = tuple[int, str | None]


class OutdatedError(Exception):
    """The request belongs to an earlier announcement."""


class Storage:
    """Each request carries a fencing token, which is checked under the same lock as its work."""

    def __init__(self) -> None:
        self._entries: dict[str, Entry] = {}
        self._lowest_token = 0
        self._lock = threading.Lock()  # each client has a thread of its own

    def _check(self, token: int) -> None:
        if token < self._lowest_token:
            raise OutdatedError(f"token {token} is below {self._lowest_token}")

    def refuse_below(self, token: int) -> None:
        with self._lock:
            self._check(token)
            self._lowest_token = token

    def merge(self, token: int, entries: dict[str, Entry]) -> None:
        """Apply writes, deletions or copies. The higher version wins, in any order of arrival."""
        with self._lock:
            self._check(token)
            for key, entry in entries.items():
                if key not in self._entries or entry[0] > self._entries[key][0]:
                    self._entries[key] = entry

    def read(self, token: int, keys: list[str]) -> dict[str, Entry]:
        with self._lock:
            self._check(token)
            return {key: self._entries[key] for key in keys if key in self._entries}

    def list_keys(self) -> list[str]:
        with self._lock:
            return list(self._entries)

    def drop(self, token: int, keys: list[str]) -> None:
        with self._lock:
            self._check(token)
            for key in keys:
                self._entries.pop(key, None)


class StorageProcess(BaseManager):
    """Serves a `Storage` to other processes."""


StorageProcess.register("Storage", Storage)
