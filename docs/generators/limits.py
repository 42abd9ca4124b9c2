"""Writes the page of the limits that users can meet, with the values of `ringleader.limits`."""

import re

from generators.markup import table
from ringleader import limits

HEAD = """\
# Fixed limits

<!-- Written by docs/generate.py; do not edit. -->

This page lists the limits that no setting changes. The [cluster file](cluster-file.md#limits) has
the others, and placement has [its own](placement.md#fixed-limits). `ringleader.limits` defines
these values, and also the bounds of internal queues.
"""

#: A text and the rows of a table. A name in braces stands for that limit.
Section = tuple[str, dict[str, str]]

PLACEMENT: Section = (
    "A call that would exceed a limit raises an error, and leaves the locator unchanged.",
    {
        "the points of a ring": "{POINTS_MAX}",
        "the points for a weight of 1": "{VNODES_MAX}",
        "a node's name": "{NODE_NAME_BYTES_MAX}",
        "the replicas of a key under a policy": "{REPLICAS_MAX}",
        "the buckets of `JumpHash`": "{JUMP_BUCKETS_MAX}",
        "the buckets of `AnchorHash` and `MementoHash`": "{BUCKETS_MAX}",
        "the slots of a Maglev table": "{MAGLEV_SLOTS_MAX}",
        "the probes of `MultiProbe`": "{PROBES_MAX}",
        "a table of partitions": "2^{PARTITION_POWER_MAX} partitions, "
        "{PARTITION_REPLICAS_MAX} replicas, and {PARTITION_CELLS_MAX} for their product",
        "a saved ring": "{SAVED_RING_BYTES_MAX}",
        "a live ring": "{LIVE_POINTS_MAX} points, and {LIVE_ENTRY_BYTES_MAX} for each member",
        "the partitions of exclusive owners": "{LIVE_PARTITIONS_MAX}",
        "a line in a file of keys": "{FILE_LINE_BYTES_MAX}",
        "a list of nodes for `--nodes-file`": "{NODES_FILE_BYTES_MAX}",
        "a ring file in TOML": "{RING_FILE_BYTES_MAX}",
        "the datacenters in a model of availability": "{AVAILABILITY_DATACENTERS_MAX}",
    },
)
SECTIONS: dict[str, Section] = {
    "## A cluster": (
        "A cluster file or a command that exceeds a limit is refused.",
        {
            "nodes": "{CLUSTER_NODES_MAX}",
            "shards": "{SHARDS_MAX}",
            "databases": "{DATABASES}",
            "users": "{USERS_MAX}",
            "the rules of one user": "{USER_RULES_MAX}, or {USER_BYTES_MAX}",
            "a password": "{PASSWORD_BYTES_MAX}",
        },
    ),
    "## The store": (
        "A command that would exceed a limit gets an error, and changes nothing.",
        {
            "a key": "{STORE_KEY_BYTES_MAX}",
            "a value that `APPEND` or `SETRANGE` builds, and the highest "
            "`limits.value_bytes_max`": "{STORE_VALUE_BYTES_MAX}",
            "the highest `limits.command_bytes_max`": "{COMMAND_BYTES_MAX}",
            "a pattern of `KEYS` or `SCAN`": "{PATTERN_BYTES_MAX}",
            "the keys of `SUNION`, `SINTER`, `SDIFF`, their `STORE` forms, `PFCOUNT`, `PFMERGE`, "
            "`XREAD` and `XREADGROUP`": "{STORE_COMBINED_KEYS_MAX}",
            "the keys of a blocking command": "{BLOCKING_KEYS_MAX}, or {BLOCKING_KEYS_BYTES_MAX}",
            "the integers of `BITFIELD_RO`": "{STORE_READ_INTEGERS_MAX}",
            "the fields of a stream's entry": "{STORE_ENTRY_FIELDS_MAX}",
            "the name of a consumer or its group": "{STORE_NAME_BYTES_MAX}",
            "a channel's name": "{PUBSUB_CHANNEL_BYTES_MAX}",
            "a pattern of channels": "{PUBSUB_PATTERN_BYTES_MAX}",
            "the different patterns of channels on one node": "{PUBSUB_PATTERNS_MAX}",
            "the subscriptions of one connection": "{PUBSUB_SUBSCRIPTIONS_MAX}",
            "the keys that one connection watches": "{CLIENT_WATCHED_KEYS_MAX}",
            "a transaction": "{TRANSACTION_COMMANDS_MAX} commands, {TRANSACTION_BYTES_MAX}, or "
            "{TRANSACTION_MESSAGES_MAX} published messages",
            "an `MSETNX` across shards": "{MSETNX_KEYS_MAX} keys, or {TRANSACTION_BYTES_MAX}",
        },
    ),
    "### Transactions in progress": (
        "Beyond these limits, further commands get `-TRYAGAIN`.",
        {
            "the unfinished transactions across shards of one node's clients": "{COORDINATED_MAX}, "
            "or {COORDINATED_BYTES_MAX}",
            "the transactions that hold locks in one shard": "{PREPARED_MAX}, "
            "{PREPARED_BYTES_MAX}, or {PREPARED_KEYS_MAX} keys",
            "the commits of one shard that others have yet to confirm": "{UNREPORTED_COMMITS_MAX}",
            "the commands that wait for locks in one shard": "{SHARD_HELD_COMMANDS_MAX}",
        },
    ),
    "### Scripts": (
        "A script that exceeds a limit is stopped, and has changed nothing. `pcall` cannot catch "
        "that. A string that is too long for a function can still be passed to Redis, and "
        "returned. A script's CPU time is the setting `limits.script_ms_max`.",
        {
            "its text": "{LUA_TEXT_BYTES_MAX}",
            "its memory": "{LUA_MEMORY_BYTES_MAX}",
            "its writes, and again the data that it adds": "{SCRIPT_BYTES_MAX}",
            "its writes in a transaction across shards": "{SCRIPT_ENTRY_WRITES_MAX} commands, or "
            "{TRANSACTION_BYTES_MAX}",
            "the reply to one of its calls": "{LUA_REPLY_ITEMS_MAX} elements",
            "its calls of `PUBLISH`": "{SCRIPT_MESSAGES_MAX}",
            "its reply": "{LUA_REPLY_BYTES_MAX}, {LUA_REPLY_ITEMS_MAX} elements, 14 levels, or "
            "{LUA_REPLY_MAPPED_ITEMS_MAX} elements in maps and sets",
            "a new string, or one growth of a table": "{LUA_STEP_BYTES_MAX}, which allows "
            "2,097,152 elements in an array, and 262,144 other keys",
            "the different strings that it holds, with its garbage": "about 2 million",
            "the elements that `table.insert` or `table.remove` moves": "262,144",
            "a pattern": "{LUA_PATTERN_BYTES_MAX}",
            "a string in `rep`, `format`, `upper`, `lower`, `reverse` and the pattern "
            "functions": "{LUA_STRING_BYTES_MAX}",
            "a string in `table.concat`, `redis.sha1hex`, `cjson`, `cmsgpack` and "
            "`struct`": "{LUA_CODEC_BYTES_MAX}",
        },
    ),
    "### Connections": (
        "A node closes a connection that exceeds a limit. It also closes one that sends a line "
        "which begins with `POST` or `Host:`, so that web pages cannot write to it. A client "
        "that merely sends faster than it can be served is slowed down.",
        {
            "the time to authenticate": "{CLIENT_HANDSHAKE_SECONDS}",
            "a command before authentication": "{CLIENT_PREAUTH_ARGUMENTS_MAX} arguments, of "
            "{CLIENT_PREAUTH_BULK_BYTES_MAX} each",
            "the connections that have not authenticated, or finished their TLS "
            "handshake": "{CLIENT_UNAUTHENTICATED_MAX}, beyond which an old one is closed",
            "the first TLS message, and again the rest of the handshake": "{CLIENT_TLS_SECONDS}",
            "the time to send one command": "{CLIENT_PARTIAL_SECONDS}, plus a second for each "
            "{CLIENT_PARTIAL_BYTES_PER_SECOND}",
            "the time for which a client reads none of its replies": "{CLIENT_STALLED_SECONDS}",
            "the silence before TCP probes a client's machine": "{CLIENT_KEEPALIVE_SECONDS}",
            "commands that wait behind unread replies": "an eighth of `limits.clients_bytes_max`",
            "the unread messages of a subscriber": "{PUBSUB_UNREAD_BYTES_MAX}",
        },
    ),
    "## The lock service": (
        "The cell closes the connection if a request is too large, and otherwise answers "
        "`BadArguments`. `ringleader.locks` checks data, paths and requests before it sends them, "
        "and raises `LimitError`.",
        {
            "the data of a znode": "{CELL_DATA_BYTES_MAX}",
            "a request": "{CELL_REQUEST_BYTES_MAX}",
            "a path": "{CELL_PATH_BYTES_MAX}",
            "a transaction, which ZooKeeper calls `multi`": "{CELL_MULTI_MAX} operations, "
            "{CELL_SEQUENCERS_MAX} sequencers, {CELL_MULTI_ACL_BYTES_MAX} of ACLs, one new quota",
            "the levels of a path with a quota": "{CELL_QUOTA_DEPTH_MAX}",
            "a lock-delay": "{CELL_DELAY_MS_MAX}",
            "the slots that `once` and `--once` remember for a lock": "{ONCE_SLOTS_MAX}",
            "the name of such a slot": "{ONCE_SLOT_BYTES_MAX}",
        },
    ),
    "## Replicated objects": (
        "Arguments and results count in their encoded size.",
        {
            "an object's name": "{OBJECT_NAME_BYTES_MAX}",
            "the arguments of a call": "{OBJECT_ARGUMENTS_BYTES_MAX}",
            "the result of a call": "{OBJECT_RESULT_BYTES_MAX}",
            "what one command changes": "{OBJECT_CHANGE_BYTES_MAX}",
            "the containers within each other in a value of `Any`": "{OBJECT_NESTING_MAX}",
            "an idempotency key": "{OBJECT_KEY_BYTES_MAX}, and it is kept for {OBJECT_KEY_MS}",
            "the key of an alarm": "{OBJECT_KEY_BYTES_MAX}",
            "the deadline of a method": "{OBJECT_DEADLINE_S_MAX}",
            "the clients of one member": "{OBJECT_CLIENTS_MAX}",
        },
    ),
}
Units = tuple[tuple[str, int], ...]
SIZES: Units = (("GiB", 2**30), ("MiB", 2**20), ("KiB", 2**10), ("bytes", 1))
TIMES: Units = (("hours", 3_600_000), ("s", 1000), ("ms", 1))


def shown(name: str) -> str:
    """A limit's value, in the largest unit that divides it. Its name says what it measures."""
    value, words = getattr(limits, name), set(name.split("_"))
    if "BYTES" in words:
        units = SIZES
    elif words & {"MS", "S", "SECONDS"}:
        units, value = TIMES, round(value if "MS" in words else value * 1000)
    else:
        return f"{value:,}"
    return next(f"{value // size:,} {unit}" for unit, size in units if value % size == 0)


def section(text: str, rows: dict[str, str]) -> str:
    written = f"{text}\n\n{table(('what', 'limit'), rows.items())}"
    return re.sub(r"\{(\w+)\}", lambda found: shown(found[1]), written)


def page() -> str:
    return HEAD + "".join(f"\n{heading}\n\n{section(*it)}\n" for heading, it in SECTIONS.items())
