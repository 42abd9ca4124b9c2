"""Reads the clients' settings from the manual, so that the page is their only source."""

import re
from collections.abc import Sequence
from pathlib import Path

PAGE = Path(__file__).resolve().parents[2] / "docs/howto/failover.md"
#: What the page's examples take for granted.
CLUSTER, SERVICE, USER, PASSWORD_VARIABLE = "orders", "orders-eu", "shop", "STORE_PASSWORD"
HOSTS = "10.0.1.1", "10.0.2.1", "10.0.3.1"
PORT, HTTP_PORT, LOCKS_PORT, OBJECTS_PORT = 6379, 26379, 2181, 7601

_FILE = re.compile(r"^```\w+\n((?:#|//) (\w+\.\w+)\n.*?)^```$", re.MULTILINE | re.DOTALL)


def files(hosts: Sequence[str] = HOSTS) -> dict[str, str]:
    """Return each example by the name in its first line, with these hosts in place of its own."""
    text = PAGE.read_text("utf-8")
    for shown, host in zip(HOSTS, hosts, strict=True):
        text = text.replace(shown, host)
    return {name: source for source, name in _FILE.findall(text)}


def rules() -> list[str]:
    """Return the rules with which the page creates its user."""
    (words,) = re.findall(r"^    -- (on .*)", PAGE.read_text("utf-8"), re.MULTILINE)
    return words.split()


def worker(program: str) -> str:
    """Return the command with which the page starts a worker."""
    (command,) = re.findall(rf"Start the worker with `({program} .*?)`", PAGE.read_text("utf-8"))
    return command
