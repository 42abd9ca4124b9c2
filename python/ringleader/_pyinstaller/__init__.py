"""The hooks with which PyInstaller freezes ringleader. It finds them by an entry point."""

import os


def hook_folders() -> list[str]:
    """The folders that have the hooks."""
    return [os.path.dirname(__file__)]
