"""Writes the opening of index.md from that of the README, so that the two cannot drift apart."""

import re
import tomllib

from generators.source import ROOT

#: The README's heading at which its opening ends.
END = "\n## Consistent hashing and the Raft log"


def opening() -> str:
    readme = (ROOT / "README.md").read_text(encoding="utf-8")
    text = readme[readme.index("\n") : readme.index(END)]
    # Sphinx copies only the pictures that Markdown names.
    text = re.sub(r'<img src="(.*?)".*? alt="(.*?)">', r"![\2](\1)", text)
    version = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]["version"]
    release = (
        f"This is the manual of release {version}. The [changelog](changelog.md) says what is new."
    )
    return text.replace("](docs/", "](").replace("\n## ", f"\n{release}\n\n## ", 1)
