"""The limits of the log, the consensus cores, storage and the simulator."""

from __future__ import annotations

TYPE_CHECKING = False  # `typing` is slow to import
if TYPE_CHECKING:
    from typing import Final

# --- the replicated log ---------------------------------------------------------------------
#: The sum of two terms or indices fits in 64 bits. In a column of terms, bit 63 marks a control
#: entry (csrc/log.h has the same numbers).
TERM_MAX: Final = 2**62 - 1
INDEX_MAX: Final = 2**62 - 1
PAYLOAD_BYTES_MAX: Final = 2**28
#: Entries and bytes of one block, header included.
BLOCK_ENTRIES_MAX: Final = 2**20
BLOCK_BYTES_MAX: Final = 2**30

# --- consensus ------------------------------------------------------------------------------
#: Voters of one configuration. Quorums are computed in buffers of fixed size.
VOTERS_MAX: Final = 127
#: Quorums enumerated to prove that the quorums of two different systems always intersect.
QUORUMS_CHECKED_MAX: Final = 2**16
MEMBERS_MAX: Final = 1024
NODE_ID_BYTES_MAX: Final = 255
#: Reads and forwarded proposals that wait for an answer on one node.
DRIVER_PENDING_MAX: Final = 2**16
GROUPS_MAX: Final = 2**24
#: Highest number of a group. A group has the same number on all nodes.
GROUP_ID_MAX: Final = 2**32 - 1
#: Rows of each table in an envelope between two nodes. Each group takes a few rows.
ENVELOPE_ROWS_MAX: Final = 2**26
#: Process starts of one node.
INCARNATION_MAX: Final = 2**62 - 1
#: Highest possible feature level (`runtime.datadir.level`).
LEVEL_MAX: Final = 2**31 - 1
#: Longest timer, in ticks.
TIMER_TICKS_MAX: Final = 2**15 - 1
#: Longest slack of a timeout, in ticks. It keeps deadlines far from overflow.
SLACK_TICKS_MAX: Final = 2**40
#: Log kept for a member that catches up, or twice the snapshot if that is more. Beyond that, a
#: newer snapshot is the shorter way.
CATCH_UP_BYTES: Final = 2**26

# --- storage --------------------------------------------------------------------------------
#: Payload of a record: an 8-byte number and a block.
RECORD_BYTES_MAX: Final = BLOCK_BYTES_MAX + 8
#: When a segment of the record log is longer than this, the next segment begins.
SEGMENT_BYTES: Final = 2**26
#: The same for a node's log. Its segments are filled with zeros before they are used.
WAL_SEGMENT_BYTES: Final = 2**24
#: Size of a segment's file. The batch that fills a segment may exceed WAL_SEGMENT_BYTES by 1 MiB.
WAL_FILE_BYTES: Final = WAL_SEGMENT_BYTES + 2**20
#: If a group's entries are in a segment older than the last N, the group is asked for a snapshot.
WAL_SEGMENTS_MAX: Final = 8
#: It may decline until the log is this many times its size (`runtime.snapshot_policy`).
WAL_GROUP_FACTOR: Final = 16
#: The log's watermark is synced in the background after at most this many batches.
WAL_WATERMARK_BATCHES: Final = 256
#: Obsolete segments that are kept for reuse, or this part of the free space if that is more.
WAL_RECYCLED_MAX: Final = 8
WAL_RECYCLED_FREE_PART: Final = 1 / 16
#: Segments are kept for reuse only while the file system has free space for this many more.
WAL_RECYCLE_FREE_SEGMENTS: Final = 64
#: Highest number of a group in a node's log. A record has 24 bits for it.
WAL_GROUP_MAX: Final = 2**24 - 1
#: Snapshots that a node takes and writes to one disk at a time. Further ones wait.
SNAPSHOTS_SAVED_MAX: Final = 2
#: The most bytes of a snapshot that wait for the disk at a time.
SNAPSHOT_PIECE_BYTES: Final = 2**22
#: A local snapshot is synced after this many bytes, because a sync of the log waits for them too.
SNAPSHOT_SYNC_BYTES: Final = 2**18
#: A deleted file of this size is freed by another thread, in steps of twice this size. A sync of
#: the log waits for the step in progress.
FILE_LARGE_BYTES: Final = 2**19
#: The records of a batch are joined into one buffer only up to this size. The allocator returns
#: larger copies to the system, so each would pay for new pages.
WAL_JOIN_BYTES_MAX: Final = 2**18
#: A `DurableLog` writes and syncs a large append in blocks of this size. An entry may be larger.
DURABLE_LOG_BLOCK_BYTES: Final = 2**22
#: Damage costs a whole block. So those of a copy are small, and even a small copy has several.
DURABLE_LOG_COPY_BLOCK_BYTES: Final = 2**16
DURABLE_LOG_COPY_BLOCKS_MIN: Final = 16
#: Its appends leave this much of a segment's file to truncations and compactions on a full disk.
DURABLE_LOG_HEADROOM_BYTES: Final = 2**17
#: For an append below this size, it writes zeros ahead, and uses no other thread. Both would only
#: slow a larger one down.
DURABLE_LOG_SMALL_BYTES: Final = 2**18
#: The most zeros by which its segment grows beyond what an append needs.
DURABLE_LOG_AHEAD_BYTES: Final = 2**20
#: It gives back memory above this size, if that is also so many times what its entries need. A log
#: that is compacted all the time stays below that, and so is never copied.
DURABLE_LOG_KEPT_BYTES: Final = 2**26
DURABLE_LOG_KEPT_FACTOR: Final = 8
#: Obsolete segments that it keeps for reuse, beside the spare.
DURABLE_LOG_RECYCLED_MAX: Final = 2
#: It has room for at least this many segments on its disk, because it frees only whole ones.
DURABLE_LOG_DISK_SEGMENTS_MIN: Final = 8
#: Attempts to read a folder that another process changes meanwhile.
DURABLE_LOG_READS_MAX: Final = 20
#: Time in each turn for all replicas to apply entries, and to send and restore snapshots.
REPLICAS_TURN_S: Final = 0.005
#: The least time that deferred work of replicas gets in a turn that has little else to do.
REPLICAS_WAITING_S_MIN: Final = 0.0003
#: The most that it gets in a node's turn. A pause of the process looks like other work.
REPLICAS_WAITING_S_MAX: Final = 0.25
#: One slice of a backlog of committed entries. A single entry may be larger.
APPLY_SLICE_BYTES: Final = 2**16
APPLY_SLICE_ENTRIES: Final = 16
#: On `AsyncDriver`, slices grow by at most this factor at a time, until one takes this long.
APPLY_SLICE_GROWTH: Final = 32
APPLY_SLICE_S: Final = 0.001
#: Beyond this backlog a replica applies as much as it takes in, even if the turn has no time left.
APPLY_BACKLOG_BYTES_MAX: Final = 2**26
#: A snapshot file has one checksum per page of this size.
SNAPSHOT_PAGE_BYTES: Final = 2**16
CLUSTER_NAME_BYTES_MAX: Final = 255
#: Hash of a cluster's name and layout, which peers compare when they connect.
CLUSTER_ID_BYTES: Final = 16
DISK_ID_BYTES: Final = 16
LAYOUT_BYTES_MAX: Final = 4096

# --- simulation -----------------------------------------------------------------------------
#: Steps of the linearizability checker on one key. Then it gives up.
LINEARIZABILITY_STEPS_MAX: Final = 2**21
