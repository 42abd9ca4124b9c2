"""Keeps the texts of the scripts that a node's clients have loaded, for EVALSHA."""

from __future__ import annotations

from typing import final

from ringleader.runtime.base.replies import CommandError
from ringleader.runtime.groups.attachments import TextCache
from ringleader.services.store.lua.sandbox import Sandbox, script_sha


@final
class ScriptCache:
    """Holds the most recently used scripts of one node's clients. All of them compile.

    Attributes:
        sandbox: the node's Lua runtime.
        texts: the scripts by their SHA1.
    """

    def __init__(self, sandbox: Sandbox) -> None:
        self.sandbox = sandbox
        self.texts = TextCache()

    def load(self, text: bytes) -> bytes:
        """Keep a script, and return its SHA1.

        Raises:
            CommandError: it does not compile.
        """
        sha = script_sha(text)
        if self.texts.get(sha) is None:
            if error := self.sandbox.check(text):
                raise CommandError(error.text)
            self.texts.put(sha, text)
        return sha

    def clear(self) -> None:
        """Forget all scripts."""
        self.texts = TextCache()
