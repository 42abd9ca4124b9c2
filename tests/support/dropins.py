"""What the tests of the drop-ins for uhashring, hashring and tooz share."""

import copy
import importlib
import inspect
import json
import pickle
import sys
import threading
import warnings
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from support.needs import give_up

VECTORS = json.loads((Path(__file__).parents[1] / "vectors" / "dropins.json").read_text("utf-8"))
#: Among them are other alphabets, a zero byte, and sizes around those of MD5's blocks.
TEXTS = [
    *(f"user:{number}" for number in range(200)),
    *("", "a\0b", "naïve", "ключ", "鍵", "🔑"),
    *("k" * size for size in (55, 56, 63, 64, 65, 119, 120, 1000)),
]
#: Keys that some of the libraries refuse.
ODD_KEYS = [b"user:1", b"\xff", bytearray(b"k"), 0, -7, 2**70, 1.5, None, True, (1, "a"), "\ud800"]


def library(name: str) -> Any:
    """Import the library that a drop-in replaces, or skip the test."""
    try:
        # Some dependencies of tooz warn when they are imported.
        with warnings.catch_warnings(action="ignore"):
            return importlib.import_module(name)
    except ModuleNotFoundError:
        give_up(f"The comparison needs {name}, from the group `test`, or for tooz `engines`.")


def outcome(function: Callable[..., Any], *arguments: Any, **options: Any) -> Any:
    """Return what a call returns or yields, or the class of what it raises."""
    try:
        result = function(*arguments, **options)
        return list(result) if inspect.isgenerator(result) else result
    except Exception as error:
        return type(error)


def assert_same_interface(ours: Any, theirs: Any) -> None:
    """Our ring has each public name of theirs, and its methods have the same arguments."""
    for name in dir(theirs):
        if name.startswith("_"):
            continue
        own, other = getattr(ours, name), getattr(theirs, name)
        if inspect.ismethod(other):
            wanted = inspect.signature(other).parameters.values()
            found = inspect.signature(own).parameters.values()
            assert [(it.name, it.default) for it in found] == [
                (it.name, it.default) for it in wanted
            ], name


def copies(ring: Any) -> Iterator[Any]:
    yield from (pickle.loads(pickle.dumps(ring, protocol)) for protocol in (0, 5))
    yield from (copy.copy(ring), copy.deepcopy(ring))


def read_during_changes(read: Callable[[], object], *changes: Callable[[], object]) -> None:
    """Call `read` until each change, in a thread of its own, has run 40 times."""

    def repeat(change: Callable[[], object]) -> None:
        for _ in range(40):
            change()

    threads = [threading.Thread(target=repeat, args=(change,)) for change in changes]
    interval = sys.getswitchinterval()
    sys.setswitchinterval(1e-5)
    try:
        for thread in threads:
            thread.start()
        while any(thread.is_alive() for thread in threads):
            read()
    finally:
        sys.setswitchinterval(interval)
        for thread in threads:
            thread.join()


def assert_golden(name: str, lookup: Callable[[str], str]) -> None:
    """The lookup gives the answers that tests/vectors/dropins.json has from the library."""
    nodes = list(VECTORS["weights"])
    wanted = [nodes[int(digit)] for digit in VECTORS["owners"][name]]
    assert [lookup(f"user:{number}") for number in range(200)] == wanted
