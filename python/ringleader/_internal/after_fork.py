"""Callbacks for the child of a fork, also of uWSGI's, which bypasses Python's hooks."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from contextlib import suppress
from importlib import import_module

_callbacks: list[Callable[[], object]] = []


def call_in_child(callback: Callable[[], object]) -> None:
    """Call `callback` once in each child of a fork, after those that were given earlier."""
    pid = os.getpid()

    def call_once() -> None:
        nonlocal pid
        if pid != os.getpid():
            pid = os.getpid()
            callback()

    if hasattr(os, "register_at_fork"):
        os.register_at_fork(after_in_child=call_once)
    if not _callbacks and hasattr(sys.modules.get("uwsgi"), "masterpid"):
        _hook_into_uwsgi()
    _callbacks.append(call_once)


def _hook_into_uwsgi() -> None:
    """Set uWSGI's only hook, and keep what the application has put there."""
    attributes = vars(sys.modules["uwsgi"])
    before = dict(attributes)
    # Its first import replaces the hook, so that must not come later. It fails without a master.
    with suppress(Exception):
        import_module("uwsgidecorators")
    hooks = dict.fromkeys([before.get("post_fork_hook"), attributes.get("post_fork_hook")])

    def call_all() -> None:
        # Ours come first, because the application's hook may use what they repair.
        for hook in [*_callbacks, *filter(None, hooks)]:
            hook()

    attributes.update(before, post_fork_hook=call_all)
