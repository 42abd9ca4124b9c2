"""Writes saved rings and a member's log on one platform, and opens them on another.

Usage: interchange.py write FOLDER, or interchange.py read FOLDER...
"""

import shutil
import sys
import sysconfig
import tempfile
from dataclasses import dataclass, field
from pathlib import Path

from ringleader import HashRing, open_mapped, placement, save_mapped
from ringleader.replicated import command, query, replicate

NAMES = [f"10.0.0.{number}:11211" for number in range(1, 24)]
KEYS = [f"clé:{number}" for number in range(500)]
#: A platform that took the log for text would change these.
ENTRIES = [b"\r\n\n\x1a\0" * number for number in (1, 1000, 20_000)]


@dataclass
class Journal:
    entries: list[bytes] = field(default_factory=list)

    @command
    def add(self, entry: bytes) -> None:
        self.entries.append(entry)

    @query
    def read(self) -> list[bytes]:
        return self.entries


def locators() -> dict[str, placement.Locator]:
    kinds = {name: getattr(placement, name) for name in placement.__all__ if name != "Locator"}
    points = {2**26 * at: name for at, name in enumerate(NAMES)}
    makers = {
        "Partitions": lambda names: placement.Partitions(10, 3, names),
        "KetamaRing": lambda names: placement.KetamaRing(names, flavor="libketama"),
        "CustomRing": lambda _: placement.CustomRing(
            points, hash=placement.Digest("md5", 4, "big"), search=">"
        ),
    }
    return {
        name: makers.get(name, kind)(NAMES)
        for name, kind in kinds.items()
        if hasattr(kind, "lookup_replicas") and hasattr(kind, "from_bytes")
    }


def write(folder: Path) -> None:
    folder.mkdir(parents=True)
    for name, locator in locators().items():
        (folder / name).write_bytes(locator.to_bytes())
    save_mapped(HashRing(NAMES), folder / "mapped")
    with replicate(Journal, directory=folder / "member") as member:
        for entry in ENTRIES:
            member.get(timeout=300).add(entry)


def read(folder: Path) -> None:
    for name, own in locators().items():
        loaded = type(own).from_bytes((folder / name).read_bytes())
        assert loaded.lookup(KEYS).tolist() == own.lookup(KEYS).tolist(), name
    mapped, own = open_mapped(folder / "mapped"), HashRing(NAMES)
    assert [mapped[key] for key in KEYS] == [own[key] for key in KEYS]
    with tempfile.TemporaryDirectory() as scratch:
        ignored = shutil.ignore_patterns("spare")
        copy = shutil.copytree(folder / "member", Path(scratch, "member"), ignore=ignored)
        with replicate(Journal, directory=copy) as member:
            journal = member.get(timeout=300)
            journal.add(b"more")
            assert journal.read() == [*ENTRIES, b"more"]


if __name__ == "__main__":
    for each in sys.argv[2:]:
        {"write": write, "read": read}[sys.argv[1]](Path(each))
    if sysconfig.get_config_var("Py_GIL_DISABLED"):
        assert not sys._is_gil_enabled(), "placement or replicate has turned the GIL on"
