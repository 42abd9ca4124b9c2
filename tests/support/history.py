"""Asks git about the project, which may also be an sdist without any history."""

import shutil
import subprocess
from pathlib import Path


def git(root: Path, *arguments: str) -> str:
    """Return the output of git in a clone, or "" if `root` is none or the command fails."""
    if not (root / ".git").exists() or not shutil.which("git"):
        return ""
    done = subprocess.run(["git", *arguments], cwd=root, capture_output=True, encoding="utf-8")
    return done.stdout.strip() if done.returncode == 0 else ""
