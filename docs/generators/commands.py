"""Writes the tables of the Redis commands that the store has and lacks, from the store's own."""

from collections.abc import Callable, Iterable

from generators.markup import table
from ringleader.services.store.machine.categories import CATEGORIES
from ringleader.services.store.machine.missing import MISSING, SEE_MANUAL
from ringleader.services.store.redis.commands.table import TABLE

#: The rows of the table, by the category of ACL that their commands have.
FAMILIES = {
    "keyspace": "Keys and expiry",
    "string": "Strings",
    "bitmap": "Bits",
    "hash": "Hashes",
    "list": "Lists",
    "set": "Sets",
    "sortedset": "Sorted sets",
    "stream": "Streams",
    "hyperloglog": "HyperLogLogs",
    "transaction": "Transactions",
    "scripting": "Scripts",
    "pubsub": "Pub/sub",
    "connection": "Connections",
}
#: The subcommands that exist only to answer with an error.
REFUSED = {"config|rewrite", "object|freq", "object|idletime"}


def _names(names: Iterable[str]) -> str:
    return " ".join(f"`{name.upper().replace('|', ' ')}`" for name in names)


def _subcommands(name: str) -> list[str]:
    return [it for it in CATEGORIES if it.startswith(f"{name}|") and it not in REFUSED]


def supported() -> str:
    families: dict[str, list[str]] = {title: [] for title in (*FAMILIES.values(), "The server")}
    for name in sorted({name.decode().lower() for name in TABLE}):
        kinds = CATEGORIES[name].union(*(CATEGORIES[it] for it in _subcommands(name)))
        title = next((FAMILIES[kind] for kind in FAMILIES if kind in kinds), "The server")
        families[title].append(name)
    return table(("family", "commands"), ((it, _names(names)) for it, names in families.items()))


def subcommands() -> str:
    found = {name: [it.partition("|")[2] for it in _subcommands(name)] for name in CATEGORIES}
    rows = ((_names([name]), _names(each)) for name, each in found.items() if each)
    return table(("command", "subcommands"), rows)


def missing() -> str:
    rows = (
        (_names(names.split()), "" if advice == SEE_MANUAL else f"{advice[0].upper()}{advice[1:]}.")
        for advice, names in MISSING.items()
    )
    return table(("commands", "advice"), rows)


PARTS: dict[str, Callable[[], str]] = {
    "supported": supported,
    "subcommands": subcommands,
    "missing": missing,
}
