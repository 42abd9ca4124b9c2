"""Which cases the full tables show, in which section, and which of their rows are headlines.

To add a row, add the name of its case here; `python -m bench --list` prints the names. To add a
section, also give bench/RESULTS.md a heading and the two markers of the section's name.
"""

from dataclasses import dataclass

#: The files that are written from a run.
WRITTEN = PATHS_PAGE, TABLES, README, CLUSTERS_PAGE, PLOT, CHART = (
    "docs/performance.md",
    "bench/RESULTS.md",
    "README.md",
    "docs/cluster-performance.md",
    "bench/lookups.svg",
    "docs/hot-paths.svg",
)
PLOT_SUITE = "curve"
#: What the page of the clusters shows in tables of their own.
JOBS_SUITE, PAUSES_SUITE, LATENCY_CASE = "jobs", "failover", "databases/latency[raft]"
#: Contestants that the pages pick by their names.
REFERENCE = "ringleader's Python reference"
RAFT_BROKER, TUNED_BROKER = "ringleader with Raft", "The same with `min-replicas-to-write 1`"
WITH_DRIVER, WITH_KAZOO = "ringleader, with `Driver`", "ringleader, with kazoo"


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


#: Their page, the full tables and the README show these in blocks of their own.
HOT_PATHS = Section(
    "Hot paths",
    (
        "scalar/subscript[arriving]",
        "text/list",
        "text/new_strings",
        "text/column",
        "text/views",
        "text/names",
        "custom/list[md5]",
        "lookup/array",
        "lookup/in_numba",
        "engines/polars",
        "vnodes/build",
        "vnodes/build_weighted",
        "vnodes/load[10000]",
        "vnodes/set_nodes",
        "log/append",
        "log/append_uneven",
        "log/append_array",
        "log/append_to_new",
        "log/append_durably",
        "log/append_in_threads",
        "log/try_append[block-1024]",
        "log/try_append[bytes-1024]",
        "log/match",
        "log/recover[file-100]",
        "log/recover[segments-100]",
        "down/node[100]",
        "down/datacenter",
        "down/column[100]",
        "down/group_keys[100]",
        "down/handoffs[100]",
    ),
    lists_all=True,
)
#: The page's tables of them, each with its suites.
PATHS_ON_PAGE = {
    "Text keys": ("scalar", "text", "custom"),
    "The ring": ("lookup", "engines", "vnodes"),
    "The log": ("log",),
    "While nodes are down": ("down",),
}
#: The README's words for some of them. A plain `make bench` measures these, and those of the chart.
PATHS_IN_README = {
    "scalar/subscript[arriving]": "Look up one text key, 100 nodes",
    "text/list[users]": "Look up a list of `user:N`, 100 nodes",
    "lookup/array[1000]": "Look up an array of integers, 1,000 nodes",
    "down/datacenter[100]": "Find replicas while a datacenter is down",
    "log/append_array[rows]": "Append an array to the Raft log",
}
#: The titles of the panels of the README's chart, and the libraries that it shows in each.
PATHS_IN_CHART = {
    "scalar/subscript[arriving]": "Look up one key",
    "text/column[users]": "Look up a column of text keys",
    "vnodes/build[1000]": "Place the virtual nodes of 1,000 nodes",
    "down/datacenter[100]": "Find replicas while a datacenter is down",
    "log/append_array[rows]": "Append to the Raft log",
    "log/try_append[bytes-1024]": "Check, match and append a received block",
}
KNOWN_LIBRARIES = ("fastring", "uhashring", "cassandra-driver")

#: The page of the clusters shows the rows of this section that have a peer.
RESERVATIONS = Section("Reservations and batches", ("inventory",))

SECTIONS = (
    Section(
        "Lookups",
        (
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
            "replicas/group_keys",
            "policy/get_nodes",
            "compiled/one_key",
            "compiled/second_thread",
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
            "custom/one_key",
            "custom/list[crc32]",
            "custom/list[sha256]",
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
    Section("The cost of security and of scripts", ("production",)),
    Section("The cost of shards and of snapshots", ("writes",)),
    Section("Replicated objects", ("objects/counter",), lists_all=True),
    RESERVATIONS,
    Section("Datacenters apart", ("wan/latency", "wan/cut_off[80]"), lists_all=True),
)

#: The sections of the full tables that are each measured by a run of their own, by their suites.
SEPARATE = {
    "driver": "A service on AsyncDriver",
    "sizes": "Large objects",
    "plain": "Plain types",
    "cache": "The cache and sweeps",
    "transactions": "Transactions across shards",
    "transfer": "Importing from Redis",
}

#: Other forms of ours that get a row of their own, by the case.
VARIANTS = {
    "compiled/second_thread": ("ringleader, with `ring[key]` instead of a snapshot",),
    "balance/change_one_node[add]": ("ringleader, first change after loading",),
    "placers/column[rendezvous-weighted]": ("ringleader, without SIMD",),
    "tables/multiprobe": ("ringleader, without SIMD",),
    "bulk_u64/bulk_u64[medium]": ("ringleader, without SIMD",),
    "engines/duckdb": ("ringleader, as a SQL function",),
    "imports/adapter": ("ringleader, its own `HashRing`",),
    "raft/propose_to_applied[3-1]": (WITH_DRIVER,),
    "raft/propose_to_applied[3-1024]": (
        WITH_DRIVER,
        "ringleader, applying each command as a `bytes` object",
    ),
    "locks/lock[32]": (WITH_KAZOO,),
}
#: The only peer of such a form, which has the same client. Other forms meet all peers.
ONLY_PEER = {WITH_KAZOO: "ZooKeeper"}
#: A form whose name ends so meets only the peers whose names do.
WITHOUT_SIMD = ", without SIMD"


@dataclass(frozen=True)
class Headline:
    """A row of docs/cluster-performance.md, which has the best peer and those of `peers`.

    Attributes:
        key: that of one of the case's results, or one of its `VARIANTS`.
        peers: how the names of further peers begin.
        is_close: whether this load on a cluster needs many rounds for a verdict.
    """

    case: str
    key: str
    peers: tuple[str, ...] = ()
    is_close: bool = False


HEADLINE_ROWS = (
    Headline("raft/propose_to_applied[3-1024]", WITH_DRIVER),
    Headline("cluster/load[set-1]", "load"),
    Headline("cluster/load[set-32]", "load", ("Valkey", "etcd"), is_close=True),
    Headline("cluster/load[set-pipelined]", "load"),
    Headline("cluster/load[get-32]", "load", ("Valkey", "etcd")),
    Headline("production/bullmq", "times"),
    Headline("locks/set_data[1]", "load", ("ZooKeeper",)),
    Headline("locks/set_data[32]", "load"),
    Headline("locks/lock[32]", "load", ("ZooKeeper, with our",), is_close=True),
    Headline("locks/lock[32]", WITH_KAZOO, is_close=True),
    Headline("objects/counter", "times of serial"),
)


@dataclass(frozen=True)
class Contest:
    """A cell of the comparison with each peer: short words for the work, and its row."""

    work: str
    case: str
    key: str


#: For each peer, the work in which ringleader has its main win, and that of its main loss.
#: None stands for the jobs that are lost when a datacenter fails.
MAIN_CONTESTS = {
    "Valkey": (
        Contest("`SET` in pipelines", "cluster/load[set-pipelined]", "load"),
        Contest("Memory of an idle node", "cluster/idle_memory", "times"),
    ),
    "Redis": (None, Contest("BullMQ's Lua scripts", "production/bullmq", "times")),
    "etcd": (
        Contest("`SET` with 32 clients", "cluster/load[set-32]", "load"),
        Contest("CPU of an idle node", "cluster/idle", "times"),
    ),
    "ZooKeeper": (
        Contest("CPU with 10,000 idle sessions", "locks/idle_sessions", "times"),
        Contest("CPU of an idle node", "cluster/idle", "times"),
    ),
    "PySyncObj": (
        Contest("A counter with 1,000 pending commands", "objects/counter", "times of pending"),
        Contest("A single caller", "objects/counter", "times of serial"),
    ),
    "libraft": (
        Contest("Batches of 1,024 proposals", "raft/propose_to_applied[3-1024]", WITH_DRIVER),
        Contest("Single proposals", "raft/propose_to_applied[3-1]", WITH_DRIVER),
    ),
}

#: All that a run for the page has to measure.
NEEDED = (
    *(name for section in (HOT_PATHS, *SECTIONS) for name in section.cases),
    *(PLOT_SUITE, JOBS_SUITE, PAUSES_SUITE, LATENCY_CASE),
)
#: These suites have no peers, so the performance page shows nothing of them.
ONLY_IN_TABLES = ("routing", "mapped", "balance", "growth", "paxos", "sim", PLOT_SUITE)


def suite_of(name: str) -> str:
    return name.partition("/")[0]


def rank(suite: str) -> int:
    """Return a suite's place in a run for the page: first the headlines and the page's own tables,
    and last what the page does not show."""
    first = [suite_of(row.case) for row in HEADLINE_ROWS]
    first += map(suite_of, HOT_PATHS.cases)
    first += [PAUSES_SUITE, JOBS_SUITE, suite_of(LATENCY_CASE), *RESERVATIONS.cases]
    return first.index(suite) if suite in first else len(first) + (suite in ONLY_IN_TABLES)


def covers(name: str, case: str) -> bool:
    """Return whether `name` is this case, its test or its suite."""
    return case == name or case.startswith((f"{name}/", f"{name}["))


def is_needed(case: str) -> bool:
    return any(covers(name, case) for name in NEEDED)


def is_shown(case: str, contestant: str) -> bool:
    """Return whether the page shows this form of ours, which is not the first of its case."""
    return contestant in VARIANTS.get(case, ())
