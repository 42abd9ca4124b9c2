"""Which servers of other projects are installed, and in which versions."""

import re
import shutil
import subprocess
from functools import cache
from pathlib import Path

ZOOKEEPER_JAR = Path("/usr/share/java/zookeeper.jar")
#: By the name of a server: the command that prints its version.
_COMMANDS = {
    "Valkey": ["valkey-server", "--version"],
    "Redis": ["redis-server", "--version"],
    "etcd": ["etcd", "--version"],
    "ZooKeeper": [
        *("java", "-cp", str(ZOOKEEPER_JAR), "org.apache.zookeeper.version.VersionInfoMain")
    ],
    "Java": ["java", "-version"],
}


def needs(program: str, package: str) -> str | None:
    """Return how to install a program, if it is not on the PATH."""
    if shutil.which(program) is None:
        return f"{program} is not installed (Debian: apt-get install {package})"
    return None


@cache
def version(name: str) -> str:
    """Return the version of a server, or "" if it is not installed."""
    try:
        done = subprocess.run(_COMMANDS[name], capture_output=True, encoding="utf-8", check=True)
    except OSError, subprocess.CalledProcessError:
        return ""
    found = re.search(r"\d+(\.\d+)+", done.stdout + done.stderr)
    return found[0] if found else "unknown"


def absent() -> list[str]:
    return [name for name in _COMMANDS if not version(name)]


def versions() -> dict[str, str]:
    return {name: version(name) for name in _COMMANDS if version(name)}
