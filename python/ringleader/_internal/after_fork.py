"""Callbacks for a fork, also for uWSGI's, which bypasses Python's hooks.

All fork hooks of the package are registered here. `import ringleader` imports this module, so it
imports nothing slow.
"""

from __future__ import annotations

import os
import sys

TYPE_CHECKING = False  # `typing` is slow to import
if TYPE_CHECKING:
    from collections.abc import Callable

_callbacks: list[Callable[[], object]] = []
_uwsgi_hook: Callable[[], None] | None = None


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
    _callbacks.append(call_once)
    if hasattr(sys.modules.get("uwsgi"), "masterpid"):
        _hook_into_uwsgi()


def call_around_fork(
    before: Callable[[], object], in_parent: Callable[[], object], in_child: Callable[[], object]
) -> None:
    """Call `before` ahead of each fork and of those that were given earlier, and the others after.

    uWSGI calls only `in_child`, which therefore must not rely on `before`.
    """
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(before=before, after_in_parent=in_parent)
    call_in_child(in_child)


def _hook_into_uwsgi() -> None:
    """Set uWSGI's only hook, unless it is still ours, and keep what the application has set."""
    global _uwsgi_hook
    from contextlib import suppress

    attributes = vars(sys.modules["uwsgi"])
    if _uwsgi_hook and attributes.get("post_fork_hook") is _uwsgi_hook:
        return
    before = dict(attributes)
    # Its first import replaces the hook, so that must not come later. It fails without a master.
    with suppress(Exception):
        __import__("uwsgidecorators")
    hooks = dict.fromkeys([before.get("post_fork_hook"), attributes.get("post_fork_hook")])

    def call_all() -> None:
        # Ours come first, because the application's hook may use what they repair.
        for hook in [*_callbacks, *filter(None, hooks)]:
            hook()

    _uwsgi_hook = call_all
    attributes.update(before, post_fork_hook=call_all)
