"""The limits of keys, placement, saved rings and the files of the command line."""

from __future__ import annotations

TYPE_CHECKING = False  # `typing` is slow to import
if TYPE_CHECKING:
    from typing import Final

# --- keys -----------------------------------------------------------------------------------
KEY_INT_MIN: Final = -(2**63)
KEY_INT_MAX: Final = 2**64 - 1
#: Keys that the kernels decode at a time (the same number as in csrc/keys.h).
BLOCK_KEYS: Final = 1024
#: Keys read from an iterator at a time. Bounds the memory of `lookup(iterator)`.
ITERATOR_CHUNK_KEYS: Final = 65_536
#: Keys per kernel call. Python handles Ctrl-C between two calls.
KERNEL_RUN_KEYS: Final = 2**20
#: Keys per thread. With fewer, starting the thread costs more than it saves.
THREAD_KEYS_MIN: Final = 131_072
THREADS_MAX: Final = 1024
#: With more nodes, a column of their names lists only those that occur in it.
CATEGORIES_MAX: Final = 2**20
#: The rows that `ringleader.duckdb.with_owner` reads and looks up at once.
DUCKDB_BATCH_ROWS: Final = 2**17
#: How long a fork waits for the changes of locators in other threads, and for their imports.
FORK_WAIT_S_MAX: Final = 10

# --- rings ----------------------------------------------------------------------------------
#: Positions are uint32, and 2**32-1 stands for "no node".
NODES_MAX: Final = 2**32 - 1
#: Points (virtual nodes) of one ring. A ring of this size takes 2.3 GB, and up to 4.6 GB after a
#: change.
POINTS_MAX: Final = 2**26
#: Virtual nodes of a node with weight 1.
VNODES_MAX: Final = 2**20
NODE_NAME_BYTES_MAX: Final = 65_535
NODE_FIELD_BYTES_MAX: Final = 65_535
NODE_TAGS_MAX: Final = 65_535

#: Buckets of AnchorHash and MementoHash. Each takes 12 bytes, and 24 during a change.
BUCKETS_MAX: Final = 2**26

#: Children per inner node, and clusters, in the tree of a rendezvous hash.
FANOUT_MAX: Final = 1024
CLUSTERS_MAX: Final = 2**30
#: Buckets of jump hash. The paper uses an int32.
JUMP_BUCKETS_MAX: Final = 2**31 - 1
#: Slots of a Maglev table: 256 MiB.
MAGLEV_SLOTS_MAX: Final = 2**26
#: Probes per key in multi-probe hashing.
PROBES_MAX: Final = 1024

#: Replicas per key under a policy.
REPLICAS_MAX: Final = 255
#: Policies whose precomputed tables a locator caches. The oldest is dropped for a new one.
POLICIES_CACHED_MAX: Final = 8
#: Other answers that a locator caches because they read all its nodes, such as the categories of
#: `lookup_names`. All are dropped for a further one.
DERIVED_CACHED_MAX: Final = 32
#: Sets of excluded nodes whose prepared tables a locator caches, and as many that are not prepared
#: yet. The oldest is dropped for a new one. An `Exclusion` keeps its own table besides.
EXCLUSIONS_CACHED_MAX: Final = 8
#: The prepared tables of plain sets, unless the algorithm needs them for its answers. Each counts
#: as much as the locator's own table, so a larger locator prepares tables only for an `Exclusion`.
#: Their tables of successors come on top of that.
EXCLUSIONS_BYTES_MAX: Final = 2**27
#: A ring treats a list or a tuple of so few keys like single keys. It skips the excluded nodes for
#: them, and prepares no table.
EXCLUSIONS_FEW_KEYS: Final = 32
#: Subsets of tenants that a `ShuffleShards` caches.
SUBSETS_CACHED_MAX: Final = 4096
#: Table of the successors of all points of a ring, for one policy. If it would be larger, the ring
#: is walked for every key.
SUCCESSORS_BYTES_MAX: Final = 2**28
#: Without a policy, long columns of keys use that table for 2 to this many replicas.
WALK_ROWS_MAX: Final = 8

#: Highest load of a node under bounded loads, as a multiple of its fair share.
BOUND_MAX: Final = 2**20
#: The margin and the limit of a node's load.
LOAD_MAX: Final = 2**62

# --- tables of partitions (csrc/rebalance.h has the first two) ---------------------------------
#: A table has 2**power partitions.
PARTITION_POWER_MAX: Final = 24
PARTITION_REPLICAS_MAX: Final = 32
#: Partitions times replicas. Rebalancing a table of this size takes 1 GB.
PARTITION_CELLS_MAX: Final = 2**26
PARTITION_NODES_MAX: Final = 2**20
#: Time of a move, in seconds since 1970, stored as uint32.
PARTITION_SECONDS_MAX: Final = 2**32 - 1

#: Bytes stored in the key space that a movement is planned for.
PLAN_BYTES_MAX: Final = 2**80

# --- saved rings ----------------------------------------------------------------------------
SAVED_RING_BYTES_MAX: Final = 2**31

# --- files that the command line reads and writes -------------------------------------------
#: Bytes of a text or CSV file read at a time.
FILE_BLOCK_BYTES: Final = 2**21
#: Keys of a Parquet or Arrow file read at a time. Fewer if they exceed FILE_BATCH_BYTES_MAX.
FILE_BATCH_KEYS: Final = 2**18
FILE_BATCH_BYTES_MAX: Final = 2**25
#: If a line is longer, the file is rejected: it is probably not a list of keys.
FILE_LINE_BYTES_MAX: Final = 2**26
#: A file for `--nodes-file`.
NODES_FILE_BYTES_MAX: Final = 2**23
#: A ring file in TOML.
RING_FILE_BYTES_MAX: Final = 2**26
#: Rows per written row group or record batch. Fewer if they exceed FILE_GROUP_BYTES_MAX.
FILE_GROUP_ROWS: Final = 2**18
FILE_GROUP_BYTES_MAX: Final = 2**26
#: The start of a file, by which its format, encoding and separator are recognised.
FILE_HEAD_BYTES: Final = 2**16
#: Rows of JSON or of a sheet that are Python objects at a time.
FILE_BATCH_RECORDS: Final = 2**13
#: The largest sheet and cell that Excel opens.
SHEET_ROWS_MAX: Final = 2**20
SHEET_COLUMNS_MAX: Final = 2**14
SHEET_CELL_CHARACTERS_MAX: Final = 2**15 - 1
#: Excel keeps this many digits of a number.
SHEET_DIGITS: Final = 15
#: A workbook with a longer number format is rejected. Excel allows 255 characters.
SHEET_FORMAT_CHARACTERS_MAX: Final = 2**10
#: The XML of a workbook's shared strings, which are all held in memory.
SHEET_STRINGS_BYTES_MAX: Final = 2**30
#: Bytes of a workbook's XML parsed at a time.
SHEET_BLOCK_BYTES: Final = 2**14

# --- live rings -----------------------------------------------------------------------------
# Followers with other values would disagree: these are part of the format.
#: Bytes of a member's entry, including the name of its znode or field.
LIVE_ENTRY_BYTES_MAX: Final = 4096
LIVE_ENTRY_BRACKETS_MAX: Final = 32
#: Points of a live ring: about 150 MB, or 26,000 members of 160 points.
LIVE_POINTS_MAX: Final = 2**22
#: Partitions of exclusive owners. One session may have to hold all their locks, and the default of
#: `locks.ephemerals_max` must allow that.
LIVE_PARTITIONS_MAX: Final = 1024

# --- availability ---------------------------------------------------------------------------
#: Datacenters of one model. The model enumerates which of them are lost.
AVAILABILITY_DATACENTERS_MAX: Final = 16
#: Bits of a probability's denominator. Any float fits.
PROBABILITY_BITS_MAX: Final = 1100
#: Bits of all denominators of a model together: the exact answer has as many.
AVAILABILITY_BITS_MAX: Final = 2**16
#: Placements that one comparison evaluates.
PLACEMENTS_COMPARED_MAX: Final = 20_000
