"""How `make docs` builds the pages."""

import re
import tomllib
from pathlib import Path

ROOT = Path(__file__).parents[1]

project = "ringleader"
release = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]["version"]
html_title = f"ringleader {release}"
author = "the ringleader developers"
extensions = ["myst_parser"]
html_theme = "furo"
html_static_path, html_css_files = ["static"], ["phones.css"]
myst_heading_anchors = 4  # methods and subcommands have headings of the fourth level


def add_toctrees(app, name, source):
    """Make the sidebar from the links of the indexes, which also read well on GitHub."""
    if name == "index":
        for section in re.split(r"\n(?=###? )", source[0])[1:]:
            marks, _, caption = section.partition("\n")[0].partition(" ")
            if marks == "##":
                half = caption
            else:
                caption = f"{half} · {caption}"
            pages = "\n".join(re.findall(r"^- \[.*?\]\((\S+)\.md\)", section, re.MULTILINE))
            if pages:
                source[0] += f"\n```{{toctree}}\n:hidden:\n:caption: {caption}\n{pages}\n```\n"
    elif name == "reference/api":
        pages = "\n".join(re.findall(r"^\| \[.*?\]\((\S+)\.md\)", source[0], re.MULTILINE))
        source[0] += f"\n```{{toctree}}\n:hidden:\n{pages}\n```\n"
    elif name == "reference/api/placement":
        source[0] += "\n```{toctree}\n:hidden:\n:glob:\nplacement-*\n```\n"


def add_changelog(app, name, source):
    """Show the repository's changelog. Its links to files outside the manual become plain text."""
    if name == "changelog":
        app.env.note_dependency(ROOT / "CHANGELOG.md")
        text = (ROOT / "CHANGELOG.md").read_text(encoding="utf-8")
        text = re.sub(r"\[([^]]*)\]\((?!docs/\S*\.md|https:|#)[^)]*\)", r"\1", text)
        source[0] = text.replace("](docs/", "](")


def setup(app):
    app.connect("source-read", add_changelog)
    app.connect("source-read", add_toctrees)
