"""Reads the files of deploy/."""

import json
import re
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml
from markdown_it import MarkdownIt

FOLDER = Path(__file__).resolve().parents[2] / "deploy"
#: The folder with the systemd unit and the alert rules.
PACKAGED = FOLDER.parent / "python/ringleader/cli/deploy/files"
#: The versions of Kubernetes whose schemas the objects must fit.
OLDEST, NEWEST = "1.30", "1.37"


@dataclass(frozen=True)
class Image:
    """What the last stage of the Dockerfile says about running a container."""

    entry_point: list[str]
    command: list[str]
    health_check: list[str]
    environment: dict[str, str]
    user: str
    volume: str
    workdir: str


def image() -> Image:
    """Return the settings of the image. Commands must have the exec form, which is JSON."""
    text = (FOLDER / "Dockerfile").read_text(encoding="utf-8").replace("\\\n", "")
    lines = re.findall(r"^([A-Z]+) (.*)", text.rpartition("\nFROM ")[2], re.MULTILINE)
    last = dict(lines)
    return Image(
        entry_point=json.loads(last["ENTRYPOINT"]),
        command=json.loads(last["CMD"]),
        health_check=json.loads(last["HEALTHCHECK"].partition(" CMD ")[2]),
        environment=dict(rest.split("=", 1) for word, rest in lines if word == "ENV"),
        user=last["USER"],
        volume=last["VOLUME"],
        workdir=last["WORKDIR"],
    )


def block(words: str) -> str:
    """Return the first block of code in README.md that has these words."""
    tokens = MarkdownIt().parse((FOLDER / "README.md").read_text(encoding="utf-8"))
    return next(it.content for it in tokens if it.type == "fence" and words in it.content)


def compose() -> dict[str, Any]:
    """Return the content of compose.yaml."""
    return yaml.safe_load((FOLDER / "compose.yaml").read_text(encoding="utf-8"))


def by_name(text: str) -> dict[str, dict[str, Any]]:
    """Return the Kubernetes objects in a text, by names such as "Service/ringleader"."""
    return {f"{it['kind']}/{it['metadata']['name']}": it for it in yaml.safe_load_all(text)}


def manifests() -> dict[str, dict[str, Any]]:
    """Return the objects of kubernetes.yaml."""
    return by_name((FOLDER / "kubernetes.yaml").read_text(encoding="utf-8"))
