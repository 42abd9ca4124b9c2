"""Which cases the full tables show, in which section, and which of their rows are headlines.

To add a row, add the name of its case here; `python -m bench --list` prints the names. To add a
section, also give bench/RESULTS.md a heading and the two markers of the section's name.
"""

from __future__ import annotations

from dataclasses import dataclass

PLOT_SUITE = "curve"


@dataclass(frozen=True)
class Section:
    """A part of the full tables.

    Attributes:
        title: the heading, which is also the name in the markers.
        cases: each names one case, all cases of a test, or a whole suite.
        lists_all: whether its table lists all contestants, and not only the best peer.
    """

    title: str
    cases: tuple[str, ...]
    lists_all: bool = False


SECTIONS = (
    Section(
        "Lookups",
        (
            "scalar/subscript[arriving]",
            "bulk_u64/bulk_u64",
            "bulk_u64/small_column[10]",
            "strings/arrow_strings",
            "strings/list_of_str",
            "strings/numpy_s16",
            "strings/numpy_string_dtype",
            "requests/lookup_names[ring-10]",
            "requests/lookup_names[ring-1000]",
            "requests/group_keys[ring-10]",
            "requests/group_keys[ring-1000]",
            "routing/group_keys[strings]",
            "routing/nulls[strings]",
            "routing/exclude_one_key[ring]",
            "routing/exclude_array[ring-1]",
            "replicas/get_nodes",
            "replicas/lookup_replicas",
            "policy/get_nodes",
            "compiled/one_key",
            "compiled/second_thread",
            "engines/polars",
            "engines/duckdb",
            "imports/adapter",
        ),
    ),
    Section(
        "Changing a ring",
        (
            "change/build",
            "change/change_one_node",
            "mapped/open",
            "movement/diff",
            "balance/build[160]",
            "balance/change_one_node",
            "growth/plan",
            "growth/diff",
            "growth/memory_of_diff",
        ),
    ),
    Section(
        "Other algorithms",
        (
            "formats/ketama_scalar",
            "formats/ketama_bulk",
            "formats/slots_scalar",
            "formats/slots_bulk",
            "formats/tokens_scalar",
            "formats/tokens_bulk",
            "tables/jump_one_by_one",
            "tables/jump_text",
            "tables/jump",
            "requests/get_nodes",
            "tables/maglev[xxh3-small]",
            "tables/multiprobe",
            "placers/single_keys",
            "placers/column[rendezvous-100]",
            "placers/column[rendezvous-weighted]",
            "placers/column[anchor-tight]",
            "placers/column[memento]",
            "routing/subsets",
            "routing/keys_of_tenants",
            "partitions/build",
            "partitions/lookup",
            "bounded/assign_bounded[1.25]",
        ),
    ),
    Section("Inside other clients", ("clients", "dropins"), lists_all=True),
    Section(
        "Consensus in one process",
        (
            "raft/propose_to_applied[3-1]",
            "raft/propose_to_applied[3-1024]",
            "raft/many_voters",
            "paxos/beside_raft[1-3]",
            "decree/one_decree[3]",
            "wal/durable[1]",
            "wal/restart[100]",
            "sim/messages[none-lan-3]",
        ),
    ),
    Section("Whole clusters", ("cluster",), lists_all=True),
    Section(
        "The lock service",
        (
            "locks/set_data[1]",
            "locks/set_data[32]",
            "locks/lock[32]",
            "locks/lock[contended]",
            "locks/idle_sessions",
        ),
        lists_all=True,
    ),
    Section("Replicated objects", ("objects",), lists_all=True),
    Section("Datacenters apart", ("wan/latency", "wan/cut_off[80]"), lists_all=True),
    Section("Transactions across shards", ("transactions",)),
    Section("Importing from Redis", ("transfer",)),
)

#: Other forms of ours that get a row of their own, by the case.
VARIANTS = {
    "compiled/second_thread": ("ringleader, with `ring[key]` instead of a snapshot",),
    "balance/change_one_node[add]": ("ringleader, first change after loading",),
    "placers/column[rendezvous-weighted]": ("ringleader, without SIMD",),
    "tables/multiprobe": ("ringleader, without SIMD",),
    "bulk_u64/bulk_u64[medium]": ("ringleader, without SIMD",),
    "engines/duckdb": ("ringleader, as a SQL function",),
    "imports/adapter": ("ringleader, its own `HashRing`",),
    "raft/propose_to_applied[3-1]": ("ringleader, with `Driver`",),
    "raft/propose_to_applied[3-1024]": (
        "ringleader, with `Driver`",
        "ringleader, applying each command as a `bytes` object",
    ),
}

#: The rows of docs/performance.md: a case, and the key of one of its results.
HEADLINE_ROWS = (
    ("scalar/subscript[arriving]", "paired"),
    ("bulk_u64/bulk_u64[medium]", "paired"),
    ("strings/arrow_strings", "paired"),
    ("change/build", "paired"),
    ("raft/propose_to_applied[3-1024]", "paired"),
    ("cluster/load[set-1]", "load"),
    ("cluster/load[set-32]", "load"),
    ("cluster/load[set-pipelined]", "load"),
    ("cluster/load[get-32]", "load"),
    ("cluster/leader_killed", "times at equal timeouts"),
    ("objects/counter", "times of serial"),
    ("locks/lock[32]", "load"),
)

#: All that a run for the page has to measure.
NEEDED = (*(name for section in SECTIONS for name in section.cases), PLOT_SUITE)


def suite_of(name: str) -> str:
    return name.partition("/")[0]


def rank(suite: str) -> int:
    """Return a suite's place in a run for the page, in which those with headlines come first."""
    first = [suite_of(case) for case, _ in HEADLINE_ROWS]
    return first.index(suite) if suite in first else len(first)


def covers(name: str, case: str) -> bool:
    """Return whether `name` is this case, its test or its suite."""
    return case == name or case.startswith((f"{name}/", f"{name}["))


def is_needed(case: str) -> bool:
    return any(covers(name, case) for name in NEEDED)


def is_shown(case: str, contestant: str) -> bool:
    """Return whether the page shows this form of ours, which is not the first of its case."""
    return contestant in VARIANTS.get(case, ())
