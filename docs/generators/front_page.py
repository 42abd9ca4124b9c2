"""Writes the opening of index.md from that of the README, so that the two cannot drift apart."""

import tomllib

from generators.source import ROOT


def opening() -> str:
    """The README's text between its title and its first picture, and the release."""
    readme = (ROOT / "README.md").read_text(encoding="utf-8")
    text = readme[readme.index("\n") : readme.index("<img")]
    version = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]["version"]
    return f"{text}This is the manual of release {version}.\n"
