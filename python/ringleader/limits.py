"""Every limit in ringleader, with its unit in the name, and the relations between limits.

Each `assert` is a relation that the code relies on. It runs at import.
"""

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
#: How long a fork waits for the changes of locators in other threads.
FORK_WAIT_S_MAX: Final = 10

# --- rings ----------------------------------------------------------------------------------
#: Positions are uint32, and 2**32-1 stands for "no node".
NODES_MAX: Final = 2**32 - 1
#: Points (virtual nodes) of one ring. A ring of this size takes 2.3 GB: 3.5 GB while it is built,
#: 4.6 GB after a change.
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
#: Table of the successors of all points of a ring, for one policy. If it would be larger, the ring
#: is walked for every key.
SUCCESSORS_BYTES_MAX: Final = 2**28
#: Without a policy, long columns of keys use that table for 2 to this many replicas.
WALK_ROWS_MAX: Final = 8

#: Highest load of a node under bounded loads, as a multiple of its fair share.
BOUND_MAX: Final = 2**20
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
#: Log kept for a member that catches up, or twice the snapshot if that is more. Beyond that, a
#: newer snapshot is the shorter way.
CATCH_UP_BYTES: Final = 2**26

# --- between nodes --------------------------------------------------------------------------
#: Bytes of one frame: a block with the largest payload, and 16 MiB for everything else.
PEER_FRAME_BYTES_MAX: Final = PAYLOAD_BYTES_MAX + 2**24
#: A frame of this size is closed. Later messages go into the next frame.
PEER_FRAME_BYTES: Final = 2**22
#: A larger frame holds one large command, and delays the heartbeats behind it. For
#: PEER_BULK_SECONDS, election timeouts are extended by the time that the frame takes at
#: PEER_BULK_BYTES_PER_MS.
PEER_BULK_BYTES: Final = PEER_FRAME_BYTES + 2**19
PEER_BULK_BYTES_PER_MS: Final = 2**14
PEER_BULK_SECONDS: Final = 2.0
#: Bytes of a HELLO frame, and of any frame from a peer that has not sent its HELLO.
PEER_HELLO_BYTES_MAX: Final = 4096
#: Bytes of the control part of a frame of consensus messages. It is decoded integer by integer.
PEER_CONTROL_BYTES_MAX: Final = 2**22
#: Receive buffer of a connection. A longer frame gets its own buffer.
PEER_READ_BYTES: Final = 2**18
#: Requests or responses in one frame.
PEER_REQUESTS_MAX: Final = 2**16
#: Writes in one forwarded pipeline.
PEER_PIPELINE_COMMANDS_MAX: Final = 2**8
REQUEST_ARGS_MAX: Final = 2**20
#: Requests to one peer that wait for a response.
PEER_CALLS_MAX: Final = 2**16
#: Bytes queued for one peer. If there are more, messages are dropped.
PEER_QUEUE_BYTES_MAX: Final = 2**26
#: Bytes of responses queued for one peer. If there are more, its requests are refused before they
#: are executed. Otherwise a peer that reads slowly would fill the memory of both nodes.
PEER_RESPONSE_BYTES_MAX: Final = 2**24
#: If more bytes of responses are queued, responses longer than PEER_LONG_REPLY_BYTES are dropped.
#: Their outcome is then unknown.
PEER_UNREAD_BYTES_MAX: Final = 2**26
PEER_LONG_REPLY_BYTES: Final = 2**12
#: Requests executed between two checks of PEER_RESPONSE_BYTES_MAX.
PEER_STEP_REQUESTS: Final = 16
#: Accepted connections that have not yet sent their HELLO.
PEER_UNAUTHENTICATED_MAX: Final = 64
#: Secrets that a node offers to authenticate with: the admin key and two passwords.
PEER_SECRETS_MAX: Final = 3
#: A connection that sends no HELLO within this time is closed.
PEER_HANDSHAKE_SECONDS: Final = 5.0
#: A caller must answer at its node's address within this time. It is below `PEER_SILENT_SECONDS`,
#: so that the caller still reads why it is refused.
PEER_DIAL_BACK_SECONDS: Final = 2.5
#: How long an RPC client that has proved its key may stay, and the bytes of a request or reply.
PEER_RPC_SECONDS: Final = 30.0
PEER_RPC_BYTES_MAX: Final = 2**25
#: Bytes of snapshots that a node sends in one turn of the event loop to move replicas.
MOVE_BURST_BYTES: Final = 2**20
#: When commands are slow, the snapshot throttle lowers the rate to no less than this, in bytes per
#: second.
MOVE_RATE_MIN: Final = 10**6
PEER_PING_SECONDS: Final = 0.25
#: How long the announcement of a commit waits for another frame to the same peer. The timers of
#: uvloop count whole milliseconds, so they may fire up to one millisecond early.
PEER_PIGGYBACK_SECONDS: Final = 0.002
#: How long entries are collected for a follower that was not needed for the last commit.
PEER_LAGGING_SECONDS: Final = 0.01
#: Messages that are not urgent stop waiting once this many bytes are queued for their peer.
PEER_WAITING_BYTES_MAX: Final = 2**17
#: After this many pings without any data back, a peer counts as silent.
PEER_QUIET_TICKS: Final = 3
#: A connection that receives nothing for this time is closed.
PEER_SILENT_SECONDS: Final = 3.0
#: Time between two attempts to connect to a peer: at first, at most, and after either side refused
#: the other.
PEER_RETRY_SECONDS_MIN: Final = 0.01
PEER_RETRY_SECONDS_MAX: Final = 1.0
PEER_REFUSED_SECONDS: Final = 5.0
#: If the clocks of two nodes differ by more, the node logs a warning. A clock that differs by
#: more from the median of all is not used.
CLOCK_SKEW_MS_MAX: Final = 500
#: How long a reading of a peer's clock counts, and how long a node that starts waits for more.
CLOCK_READING_S: Final = 3.0
CLOCK_WAIT_S: Final = 2.0

# --- storage --------------------------------------------------------------------------------
#: Payload of a record: an 8-byte number and a block.
RECORD_BYTES_MAX: Final = BLOCK_BYTES_MAX + 8
#: When a segment of the record log is longer than this, the next segment begins.
SEGMENT_BYTES: Final = 2**26
#: The same for a node's log. Its segments are filled with zeros before they are used.
WAL_SEGMENT_BYTES: Final = 2**24
#: Size of a segment's file. The batch that fills a segment may exceed WAL_SEGMENT_BYTES by 1 MiB.
WAL_FILE_BYTES: Final = WAL_SEGMENT_BYTES + 2**20
#: If a group's entries are in a segment older than the last N, the group must take a snapshot.
WAL_SEGMENTS_MAX: Final = 8
#: Obsolete segments that are kept for reuse.
WAL_RECYCLED_MAX: Final = 8
#: Segments are kept for reuse only while the file system has free space for this many more.
WAL_RECYCLE_FREE_SEGMENTS: Final = 64
#: Highest number of a group in a node's log. A record has 24 bits for it.
WAL_GROUP_MAX: Final = 2**24 - 1
#: Snapshots that a node takes and writes to one disk at a time. Further ones wait.
SNAPSHOTS_SAVED_MAX: Final = 2
#: A snapshot is written and synced in pieces of this size, so that the disk's queue stays short.
SNAPSHOT_PIECE_BYTES: Final = 2**22
#: A deleted file of this size is closed by another thread, because that frees all its blocks.
FILE_LARGE_BYTES: Final = 2**22
#: The records of a batch are joined into one buffer only up to this size.
WAL_JOIN_BYTES_MAX: Final = 2**20
#: Time in each turn for all replicas to apply entries, and to send and restore snapshots.
REPLICAS_TURN_S: Final = 0.005
#: The least time that deferred work of replicas gets in a turn that has little else to do.
REPLICAS_WAITING_S_MIN: Final = 0.0003
#: One slice of a backlog of committed entries. A single entry may be larger.
APPLY_SLICE_BYTES: Final = 2**16
APPLY_SLICE_ENTRIES: Final = 16
#: Beyond this backlog a replica applies as much as it takes in, even if the turn has no time left.
APPLY_BACKLOG_BYTES_MAX: Final = 2**26
#: A snapshot file has one checksum per page of this size.
SNAPSHOT_PAGE_BYTES: Final = 2**16
CLUSTER_NAME_BYTES_MAX: Final = 255
#: Hash of a cluster's name and layout, which peers compare when they connect.
CLUSTER_ID_BYTES: Final = 16
DISK_ID_BYTES: Final = 16
LAYOUT_BYTES_MAX: Final = 4096

# --- a node's shards ------------------------------------------------------------------------
#: Commands of one batch. Fewer if they exceed `BATCH_BYTES`.
SHARD_BATCH_COMMANDS_MAX: Final = 4096
#: Undecided slots of a shard's Multi-Paxos. A membership change takes effect this many slots later.
#: Never change this number: all nodes, of all versions, must agree on it.
PAXOS_WINDOW: Final = 1024
#: Bytes sent to one replica and not acknowledged. A replica that catches up gets this much in a
#: single turn. Between datacenters, the window must also fill a long round trip.
SHARD_INFLIGHT_BYTES_MAX: Final = 2**21
SHARD_WAN_INFLIGHT_BYTES_MAX: Final = 2**23
#: Proposed batches of a shard that are not yet applied.
SHARD_BATCHES_MAX: Final = 256
#: While a batch is pending, the next batch gathers commands for at most this time.
SHARD_GATHER_S: Final = 0.003
#: Commands that wait for a batch. Further commands are refused.
SHARD_QUEUE_COMMANDS_MAX: Final = 2**17
#: A shard takes a snapshot when its log has at least this many bytes, and at least 1/DIVISOR of the
#: store's bytes. So snapshots write about DIVISOR times the bytes of the log.
SHARD_SNAPSHOT_BYTES_MIN: Final = 2**22
SHARD_SNAPSHOT_DIVISOR: Final = 4
#: Time after a shard has moved during which Redis Cluster clients are redirected.
MOVED_SECONDS: Final = 600.0
#: Backups that a node serves at a time, and how long it keeps one that is not read.
BACKUPS_MAX: Final = 4
BACKUP_IDLE_S: Final = 60.0
BACKUP_PIECE_BYTES: Final = 2**20
BACKUP_MANIFEST_BYTES_MAX: Final = 2**24
#: How far the token of a restore may be behind the clock, and ahead of it.
RESTORE_AGE_S_MAX: Final = 86_400
RESTORE_SKEW_S_MAX: Final = 60
#: Entries (batches) that stay in the log after a snapshot, so that replicas that lag by less need
#: no snapshot. Fewer if they exceed SHARD_KEEP_BYTES.
SHARD_KEEP_ENTRIES: Final = 1024
SHARD_KEEP_BYTES: Final = 2**21
#: Period in which a shard looks for expired keys, and a node announces the shards that it leads.
POLL_PERIOD_S: Final = 0.1
#: A node that has had no work for IDLE_AFTER_S does most periodic work only this often.
IDLE_POLL_PERIOD_S: Final = 0.5
IDLE_AFTER_S: Final = 1.0
CLAIM_PERIOD_S: Final = 0.25
#: A group quiesces after this many election timeouts without a write. At each heartbeat, a node
#: checks at most QUIESCE_CHECKS_MAX groups for that.
QUIESCE_TIMEOUTS: Final = 4
QUIESCE_CHECKS_MAX: Final = 256
#: If the disk finishes nothing for this time and for an election timeout, the node reports that the
#: disk hangs, and transfers its leaderships.
DISK_SILENT_S: Final = 1.0
#: A disk that gets more than this in `DISK_SILENT_S` is busy: it may be silent that much longer.
DISK_BUSY_BYTES: Final = 2**20
#: Period in which a node adapts its election timeouts to the measured round trips.
ROUND_TRIP_PERIOD_S: Final = 2.0
#: A node's clock corrects its difference from the system's clock by at most this fraction of the
#: elapsed time. If the difference is at least CLOCK_JUMP_MS, it reports a jump.
CLOCK_SLEW: Final = 0.05
CLOCK_JUMP_MS: Final = 500.0
#: Time in which a stopping node tries to transfer its leaderships.
DRAIN_SECONDS_MAX: Final = 3.0
#: Time for a shard's reads in each turn, even if the replicas have used up REPLICAS_TURN_S.
SHARD_READS_TURN_S: Final = 0.0005
#: Reading one string of at most this size is never timed.
SHARD_QUICK_READ_BYTES: Final = 2**14
#: If a replica asks the leader how far it lags and gets no answer within this time, it asks again.
SHARD_PROBE_S: Final = 0.25
#: `runtime.groups.freshness` and `runtime.groups.nearest` use these limits of READONLY reads.
READONLY_READERS_S: Final = 600.0  # a follower stays fresh for this long after a read
READONLY_REFRESH_PERIOD_S: Final = 0.5  # its node checks its age this often
READONLY_REFRESH_AGE_S: Final = 1.0  # and asks the leader at this age, at the latest
READONLY_REFRESH_SHARDS_MAX: Final = 256  # one such request names at most this many shards
READONLY_CHOICE_S: Final = 0.25  # the nearest replica is chosen again after this time
READONLY_FALLBACK_S: Final = 0.5  # after it has failed a read, the leader is asked for this long
#: Commands of a node's clients that wait for a leader. Further commands are refused.
PENDING_COMMANDS_MAX: Final = 2**17
#: Writes that share one request id, and their bytes. Held commands that leave in one turn.
REQUEST_SHARED_COMMANDS_MAX: Final = 2**8
REQUEST_SHARED_BYTES_MAX: Final = 2**18
REQUESTS_TURN_COMMANDS: Final = 2**10
#: Time for all of a node's long jobs in one turn, and the keys or values in one of their steps.
SCHEDULER_TURN_SECONDS: Final = 0.004
SCHEDULER_STEP_ITEMS: Final = 2**11
#: Jobs in one serial queue of the scheduler, such as frames of requests or of responses.
SCHEDULER_LANE_JOBS_MAX: Final = 2**8
#: Arguments of one long command that are sent to shards before it waits for their replies.
FAN_OUT_ARGS_MAX: Final = 2**13
#: A long reply travels in pieces of about this size.
STREAM_PIECE_BYTES: Final = 2**17
#: Pieces that a node asks of one peer in advance, and the steps or time until each is answered.
STREAM_PULLS_AHEAD: Final = 16
STREAM_PULL_STEPS: Final = 2**7
STREAM_PULL_SECONDS: Final = 1
#: Long replies that a node keeps for other nodes to read, and how long it keeps an unread one.
STREAMS_SERVED_MAX: Final = 2**14
STREAM_IDLE_SECONDS: Final = 10
#: A longer value goes to another node as a stream, as long as the values kept for streams total
#: less than STREAM_VALUES_BYTES_MAX.
STREAM_VALUE_BYTES: Final = 2**20
STREAM_VALUES_BYTES_MAX: Final = 2**26
#: An array with more items than this, at all depths, travels to another node as a stream.
STREAM_ARRAY_ITEMS: Final = 2**13
#: A batch that may remove this many expired keys runs alone. One shard gets at most
#: EXPIRY_BATCHES_IN_A_ROW such batches before the next shard gets any.
EXPIRY_KEYS_MANY: Final = 2**7
EXPIRY_BATCHES_IN_A_ROW: Final = 2**6
#: SLOWLOG has the defaults of Redis.
SLOWLOG_SECONDS: Final = 0.01
SLOWLOG_ENTRIES: Final = 128
SLOWLOG_ARGUMENTS: Final = 32
SLOWLOG_ARGUMENT_BYTES: Final = 128
#: Period in which WAITs are checked even if no replica has advanced: their client may have gone.
WAITS_PERIOD_S: Final = 1.0

# --- clients --------------------------------------------------------------------------------
#: Client connections of a node, unless its configuration sets another limit.
CLIENTS_MAX: Final = 10_000
#: Bytes buffered for all clients, unless the configuration sets another limit. Checked after every
#: 1/16 of it that was sent or received, and every CLIENTS_OVER_LIMIT_CHECK_SECONDS while it is
#: exceeded.
CLIENTS_BYTES_MAX: Final = 2**30
CLIENTS_OVER_LIMIT_CHECK_SECONDS: Final = 0.05
#: Clients checked in one turn of the event loop, to find those that must be closed.
CLIENTS_CHECKED_PER_TURN: Final = 2**8
#: Arguments of one command, including its name. The same as in Redis.
CLIENT_ARGUMENTS_MAX: Final = 2**20
CLIENT_BULK_BYTES_MAX: Final = 2**25
#: A whole command: its arguments and the protocol's bytes between them.
CLIENT_COMMAND_BYTES_MAX: Final = 2**26
#: A command above these limits is skipped. A count or a size above this one is a protocol error.
CLIENT_LENGTH_MAX: Final = 2**31 - 1
#: A line: an inline command, or the head of an array or a bulk string.
CLIENT_INLINE_BYTES_MAX: Final = 2**16
#: Limits of a client that has not authenticated, as in Redis.
CLIENT_PREAUTH_ARGUMENTS_MAX: Final = 10
CLIENT_PREAUTH_BULK_BYTES_MAX: Final = 2**14
#: Bytes read at a time from a client that has not authenticated.
CLIENT_PREAUTH_READ_BYTES: Final = 2**12
#: Clients that have not authenticated. For a new one, the oldest is closed.
CLIENT_UNAUTHENTICATED_MAX: Final = 2**10
#: If this many commands or bytes are unanswered, the node stops reading from the connection.
CLIENT_UNANSWERED_MAX: Final = 2**13
CLIENT_UNANSWERED_BYTES_MAX: Final = 2**25
#: Pending reads of one connection: at first, at most, at least. The limit grows by one with each
#: short reply.
CLIENT_READS_FIRST: Final = 2**8
CLIENT_READS_MAX: Final = 2**11
CLIENT_READS_MIN: Final = 2**3
#: The limit of pending reads shrinks so that the replies to all of them stay below this size.
CLIENT_READS_BYTES_TARGET: Final = 2**23
#: Commands of one connection that are parsed and started at a time. Then other clients may get
#: their turn.
CLIENT_STEP_COMMANDS: Final = 2**6
#: Time of all clients together in one turn of the event loop, and of each client. A client that has
#: not authenticated gets a shorter slice, and a turn has only 10 of these.
CLIENTS_TURN_SECONDS: Final = 0.008
CLIENT_SLICE_SECONDS: Final = 0.001
CLIENT_PREAUTH_SLICE_SECONDS: Final = 0.0001
CLIENT_PREAUTH_TURN_SLICES: Final = 10
#: Bytes of all clients together that are processed in one turn.
CLIENTS_TURN_BYTES: Final = 2**20
#: Clients with at most this many buffered bytes continue before others.
CLIENT_SHORT_BYTES: Final = 2**12
#: Part of a turn that is reserved for new commands. Clients that continue from the last turn cannot
#: use it.
CLIENTS_FRESH_SECONDS: Final = 0.002
#: If clients send at most this much in a turn, the turn is not timed.
CLIENTS_UNTIMED_BYTES: Final = 2**14
#: Bytes of replies that are encoded before they are written to the socket.
CLIENT_OUTPUT_TURN_BYTES: Final = 2**20
#: If this many bytes of replies wait for the socket, the connection's commands wait.
CLIENT_OUTPUT_PAUSE_BYTES: Final = 2**20
#: Bytes of one reply, unless the configuration sets another limit. A reply that is larger by more
#: than CLIENT_OUTPUT_PAUSE_BYTES is replaced by an error.
CLIENT_OUTPUT_BYTES_MAX: Final = 2**28
#: From this part of a memory limit on, pushes to lists are refused.
MEMORY_PUSHES_PART: Final = 0.9
#: Within this many bytes of that part, a node measures its data in every turn of the event loop.
MEMORY_NEAR_BYTES: Final = 2**26
#: The keys of one blocking command, and their bytes.
BLOCKING_KEYS_MAX: Final = 2**10
BLOCKING_KEYS_BYTES_MAX: Final = 2**18
#: The longest time for which a leader holds a wait for keys, or reserves an element.
BLOCKING_WAIT_SECONDS: Final = 1.0
#: A wait that no leader has answered is repeated after this time.
BLOCKING_RETRY_SECONDS: Final = 0.05
#: The memory of all waits at one node. A wait and each of its keys have this overhead.
BLOCKING_WAITS_BYTES_MAX: Final = 2**27
BLOCKING_KEY_OVERHEAD_BYTES: Final = 2**9
#: Wake-ups, timeouts and keys of new waits that are handled without a pause.
BLOCKING_STEP_ITEMS: Final = 2**8
#: A blocked connection is read until it has sent this much more, so that its end is noticed.
BLOCKING_INPUT_BYTES_MAX: Final = 2**16
#: Commands and bytes that a transaction may queue.
TRANSACTION_COMMANDS_MAX: Final = 2**16
TRANSACTION_BYTES_MAX: Final = 2**25
#: A transaction with more commands that touch no data, such as INFO, runs them in steps.
TRANSACTION_LOCAL_COMMANDS: Final = 4
#: Keys that one connection may watch.
CLIENT_WATCHED_KEYS_MAX: Final = 2**12
CLIENT_NAME_BYTES_MAX: Final = 2**10
#: Time from the first to the last byte of a command, and time to authenticate.
CLIENT_PARTIAL_SECONDS: Final = 30
CLIENT_HANDSHAKE_SECONDS: Final = 10
#: A client that reads none of its waiting replies for this time is closed.
CLIENT_STALLED_SECONDS: Final = 60
#: A command that arrives at this rate or faster gets more time.
CLIENT_PARTIAL_BYTES_PER_SECOND: Final = 2**16
#: Period in which the node looks for clients that have run out of time.
CLIENT_SWEEP_SECONDS: Final = 1.0
#: Connections that wait to be accepted.
CLIENT_BACKLOG_MAX: Final = 1024
#: TCP probes a client that is silent for this time, up to three times.
CLIENT_KEEPALIVE_SECONDS: Final = 300
#: Shortest time between two warnings that a client was closed for the same reason.
CLIENT_WARNING_SECONDS: Final = 60
#: Time that a client has for a TLS handshake.
CLIENT_TLS_SECONDS: Final = 10
#: TLS handshakes that begin in one turn of the event loop (each takes 1 ms or more), and handshakes
#: that are unfinished. For a new one, those that have taken longer than TLS_HANDSHAKE_GRACE_SECONDS
#: are closed.
TLS_HANDSHAKES_TURN: Final = 2
TLS_HANDSHAKES_MAX: Final = 64
TLS_HANDSHAKE_GRACE_SECONDS: Final = 1.0
#: If only a part of a client's TLS hello has arrived, the node tries again after this time.
TLS_HELLO_RETRY_SECONDS: Final = 0.01
#: If accepting a connection fails (no file descriptors left), the node tries again after this time.
ACCEPT_RETRY_SECONDS: Final = 0.1
#: A stopping node waits at most this time for its pending commands.
CLIENT_DRAIN_SECONDS: Final = 10
# --- the node -------------------------------------------------------------------------------
#: Shards of a cluster: each is a range of Redis' 16384 slots, and a consensus group.
SHARDS_MAX: Final = 4096
#: The number of Redis databases. Each but database 0 is one consensus group.
DATABASES: Final = 16
#: The highest memory limit that a database may be given.
DATABASE_MEMORY_BYTES_MAX: Final = 2**60
#: Time for which a command waits until the database that it is the first to use is open.
DATABASE_OPEN_SECONDS: Final = 15.0
#: Bytes of a key.
STORE_KEY_BYTES_MAX: Final = 2**16
#: Bytes of a value or of a field of a hash, also after APPEND or SETRANGE. Redis allows 512 MiB;
#: here a value must fit in one log entry.
STORE_VALUE_BYTES_MAX: Final = 2**26
#: Bytes of all arguments of one command, or of all commands of one transaction.
COMMAND_BYTES_MAX: Final = 2**27
COMMAND_ARGS_MAX: Final = 2**20
#: Commands of one batch. A batch is one log entry.
BATCH_COMMANDS_MAX: Final = 2**16
#: A batch of this size takes no more commands.
BATCH_BYTES: Final = 2**22
#: Nesting depth of a reply.
REPLY_DEPTH_MAX: Final = 16
#: Keys watched at a time in one shard, and how long after their last WATCH.
WATCHED_KEYS_MAX: Final = 2**17
WATCH_MS: Final = 60_000
#: Latest time of a leader's clock, in milliseconds since 1970: the year 10889.
CLOCK_MS_MAX: Final = 2**48 - 1
#: Expired keys that one batch removes. All replicas must agree on it.
EXPIRED_KEYS_MAX: Final = 5000
#: Cached spellings of command names.
COMMAND_SPELLINGS_MAX: Final = 4096
#: Bytes of a pattern of KEYS or SCAN, and compiled patterns that are cached.
PATTERN_BYTES_MAX: Final = 4096
PATTERNS_CACHED_MAX: Final = 256
#: Keys that one SCAN examines, even if COUNT is higher.
SCAN_COUNT_MAX: Final = 2**12
#: One step of a long read, or of freeing memory.
STORE_STEP_ITEMS: Final = 2**10
STORE_STEP_BYTES: Final = 2**18
STORE_STEP_PAGES: Final = 16
#: A command with more arguments than this is applied in steps.
STORE_FEW_ARGS: Final = 16
#: The keys that SUNION, PFCOUNT, XREAD and similar commands read, and the fields of one XADD.
STORE_COMBINED_KEYS_MAX: Final = 2**12
STORE_ENTRY_FIELDS_MAX: Final = 2**12
#: Once the replies of one entry have this many items, further lists of more than
#: STORE_PACKED_ITEMS_MIN strings are kept as one object each.
STORE_UNPACKED_ITEMS_MAX: Final = 2**15
STORE_PACKED_ITEMS_MIN: Final = 2**6
#: A command costs as much as this many items, besides its arguments.
STORE_COMMAND_ITEMS: Final = 4
#: A piece of a store's snapshot as it is written, and what one step restores.
STORE_PIECE_BYTES: Final = 2**21
STORE_RESTORE_BYTES: Final = 2**14
#: Due keys that COUNTKEYSINSLOT examines. Further ones count until they are removed.
SLOT_DUE_KEYS_MAX: Final = 2**15

# --- pub/sub --------------------------------------------------------------------------------
#: A channel's name and a pattern. Matching takes time in proportion to their product.
PUBSUB_CHANNEL_BYTES_MAX: Final = 2**10
PUBSUB_PATTERN_BYTES_MAX: Final = 2**8
#: The different patterns on one node. Each message is matched against all of them.
PUBSUB_PATTERNS_MAX: Final = 2**10
#: The subscriptions of one connection. A command with more names than a step's runs in steps.
PUBSUB_SUBSCRIPTIONS_MAX: Final = 2**16
PUBSUB_STEP_NAMES: Final = 8
#: A subscriber with more unread messages than this is closed at the next one.
PUBSUB_UNREAD_BYTES_MAX: Final = 2**24
#: Messages that wait for their turn on a node. With more, its subscribers are closed.
PUBSUB_BACKLOG_BYTES_MAX: Final = 2**26
#: While this much waits to be sent to a node, messages for it are dropped.
PUBSUB_PEER_BYTES_MAX: Final = 2**24
#: Deliveries in one turn. The first one to each subscriber counts more, for its write.
PUBSUB_TURN_WORK: Final = 2**12
PUBSUB_WAKE_WORK: Final = 2**4

# --- Lua scripts ----------------------------------------------------------------------------
#: The text of a script, which is compiled in one turn, and all texts that stay compiled.
LUA_TEXT_BYTES_MAX: Final = 2**16
LUA_COMPILED_BYTES_MAX: Final = 2**21
#: What a script may use between two calls of Redis, where it cannot be paused.
LUA_STRETCH_INSTRUCTIONS_MAX: Final = 10**6
LUA_STRETCH_SECONDS_MAX: Final = 0.01
LUA_STRETCH_BYTES_MAX: Final = 2**24
#: What a script may use in all. Each call counts as LUA_CALL_SECONDS more than Lua needed.
LUA_SECONDS_MAX: Final = 1.0
LUA_CALL_SECONDS: Final = 2e-6
LUA_MEMORY_BYTES_MAX: Final = 2**26
#: A script offers its caller a pause after this time.
LUA_PAUSE_SECONDS: Final = 0.002
#: A pattern, and a string that a function of the string library goes through byte by byte.
LUA_PATTERN_BYTES_MAX: Final = 256
LUA_STRING_BYTES_MAX: Final = 2**20
#: A search whose worst case has more steps runs in Lua, where it can be stopped.
LUA_MATCH_STEPS_MAX: Final = 2**18
#: A script's reply, and one status or error in it.
LUA_REPLY_ITEMS_MAX: Final = 2**20
LUA_REPLY_BYTES_MAX: Final = 2**25
LUA_LINE_BYTES_MAX: Final = 2**12
#: Values that pass between Python and Lua at once.
LUA_PIECE_ITEMS: Final = 2**10
#: Named parameters of a function that also takes `...`. With more, Lua 5.1 overruns its stack.
LUA_VARARG_PARAMETERS_MAX: Final = 4
#: A script is stopped when the other writes of its shard have waited for this long.
SCRIPT_SECONDS_MAX: Final = 2.0
#: The messages that a script publishes, which are all sent in one turn.
SCRIPT_MESSAGES_MAX: Final = 2**12
#: A batch whose scripts have run for this long takes no more commands.
SCRIPT_BATCH_SECONDS: Final = 0.01
#: A leader renews its trial copy after this time. It copies this many watches, and shares more.
TRIAL_COPY_SECONDS: Final = 1.0
TRIAL_COPIED_WATCHES_MAX: Final = 2**8
#: The scripts that a node keeps for its own clients, and again for other nodes.
ATTACHMENTS_MAX: Final = 2**12
ATTACHMENTS_BYTES_MAX: Final = 2**25
#: Lines that scripts may write to a node's log in one second.
LUA_LOG_LINES_MAX: Final = 10

# --- a cluster's file and layout ---------------------------------------------------------------
CLUSTER_NODES_MAX: Final = 127
#: An encoded cluster map, or a change of it.
MAP_BYTES_MAX: Final = 2**24
CLUSTER_FILE_BYTES_MAX: Final = 2**20
#: Errors of one file that are reported at a time.
CLUSTER_FILE_ERRORS_MAX: Final = 20
PASSWORD_BYTES_MAX: Final = 1024

# --- watching a node ------------------------------------------------------------------------
#: Connections to the port of metrics and health. Further ones are closed immediately.
HTTP_CONNECTIONS_MAX: Final = 64
HTTP_REQUEST_BYTES_MAX: Final = 2**13
#: Time for a request to arrive and its response to be read.
HTTP_SECONDS_MAX: Final = 5.0
#: Metrics are rendered at most once in this time. Sooner requests get the same text again.
METRICS_SECONDS_MIN: Final = 0.5
#: Bytes of a response that `ringleader status` reads from a node.
STATUS_BYTES_MAX: Final = 2**24
#: Distinct reasons in the metric of refused input. Further ones count as "other".
REASONS_MAX: Final = 64
#: Characters of one value in a log message.
LOG_VALUE_CHARACTERS_MAX: Final = 2_000

# --- the lock service -----------------------------------------------------------------------
#: The number of the lock service's consensus group, which is above those of all shards.
CELL_GROUP: Final = 2**16
CELL_DATA_BYTES_MAX: Final = 2**20
CELL_REQUEST_BYTES_MAX: Final = CELL_DATA_BYTES_MAX + 2**10
CELL_PATH_BYTES_MAX: Final = 4096
CELL_ACL_BYTES_MAX: Final = 2**14
#: Operations of a multi, and of all commands that a leader has in flight: one turn applies them.
CELL_MULTI_MAX: Final = 1_000
CELL_INFLIGHT_OPERATIONS: Final = 1_000
#: One slice of long work, such as a snapshot.
CELL_PIECE_ITEMS: Final = 256
CELL_PIECE_BYTES: Final = 2**17
#: Sequencers in one multi, and the bytes of its different ACLs. Both take long to check.
CELL_SEQUENCERS_MAX: Final = 8
CELL_MULTI_ACL_BYTES_MAX: Final = 2**16
#: Bytes of the names of one znode's children. A Java client reads no more in one reply.
CELL_LISTING_BYTES_MAX: Final = 1_000_000
#: Bytes of the reply to multiRead and getEphemerals.
CELL_REPLY_BYTES_MAX: Final = 2**21
#: Bytes of a setWatches request, and so of the watched paths of a connection.
CELL_WATCH_BYTES_MAX: Final = 2**24
#: Bytes of all identities of a connection. Each of its writes carries them.
CELL_IDENTITY_BYTES_MAX: Final = 2**11
#: Levels of a path with a quota. A write pays for each quota above it.
CELL_QUOTA_DEPTH_MAX: Final = 8
CELL_DELAY_MS_MAX: Final = 60_000
#: How long an empty container znode stays before it is deleted.
CELL_CONTAINER_MS: Final = 60_000
#: How long an empty container stays once the cell, or a znode above the container, has used
#: CELL_PRUNE_SHARE of its limit.
CELL_PRUNE_MS: Final = 1_000
CELL_PRUNE_SHARE: Final = 0.5
#: The same share for a container with a lock-delay, because deleting it loses the delay.
CELL_PRUNE_DELAY_SHARE: Final = 0.9
#: Subtrees that a session caches, and paths in one invalidation.
CELL_CACHES_MAX: Final = 256
CELL_INVALIDATED_MAX: Final = 64
#: Connections without a session or without the password; the size of their frames; and how long a
#: connection may take to get a session.
CELL_UNAUTHENTICATED_MAX: Final = 2_000
CELL_HANDSHAKE_BYTES_MAX: Final = 2**13
CELL_HANDSHAKE_S: Final = 10.0
#: Once this share of `sessions_max` is taken, a new session has only CELL_LOGIN_S to authenticate.
CELL_SESSIONS_SHARE: Final = 0.9
CELL_LOGIN_S: Final = 1.0
#: Unanswered requests of a connection. Beyond these, it is not read.
CELL_PENDING_MAX: Final = 1_000
CELL_PENDING_BYTES_MAX: Final = 2**21
#: Reads between a connection's writes. They are answered even if the client does not read.
CELL_STARTED_READS_MAX: Final = 16
#: Unread replies at which a connection's requests wait, and at which it is closed.
CELL_BACKLOG_BYTES: Final = 2**20
CELL_OUTPUT_BYTES_MAX: Final = 2**26
#: One turn takes this many requests of a connection, and starts none after CELL_TURN_S.
CELL_TURN_REQUESTS: Final = 128
CELL_TURN_S: Final = 0.005
#: A setWatches up to this size is answered in one turn, and so from one state.
CELL_TURN_WATCH_BYTES: Final = 2**12
#: How often nodes send session heartbeats, and the leader looks for what has expired. One sweep
#: examines CELL_SWEEP_ZNODES containers and TTL znodes, and removes about CELL_REMOVALS_MAX at
#: most.
CELL_HEARTBEAT_S: Final = 0.1
CELL_SWEEP_ZNODES: Final = 2_000
CELL_REMOVALS_MAX: Final = 1_000
#: Watches of closed connections that one turn removes.
CELL_SWEEP_WATCHES: Final = 4_000
#: If a leader confirms no session heartbeats for longer, that time does not count against sessions.
CELL_STALL_S: Final = 0.5
#: The level from which leaders record deadlines in the log; how often they do so while there are
#: any; and how many deadlines one checkpoint adds or removes.
CELL_CHECKPOINT_LEVEL: Final = 5
CELL_CHECKPOINT_S: Final = 0.2
CELL_CHECKPOINT_ITEMS: Final = 4_000

# --- client sessions ------------------------------------------------------------------------
# Replicas with other values would disagree: these are part of the format.
#: A session expires when it was not used for this long, in log time.
SESSION_IDLE_MS: Final = 3_600_000
#: Sessions of one shard. Opening another one ends the least recently used.
SESSIONS_MAX: Final = 2**16
#: Stored results of one session, and so its commands in flight.
SESSION_RESULTS_MAX: Final = 4096
#: Sessions of one shard of the store. Each start of a node opens one.
STORE_SESSIONS_MAX: Final = 2**10
#: The store records a reply with more bytes or items only as done.
REPLY_RECORD_BYTES_MAX: Final = 2**20
REPLY_RECORD_ITEMS_MAX: Final = 2**15

# --- the machine of replicated objects ------------------------------------------------------
# Replicas with other values of the first four would disagree: these are part of the format.
OBJECT_NAME_BYTES_MAX: Final = 1024
#: The encoded result of one call.
OBJECT_RESULT_BYTES_MAX: Final = 2**23
#: Calls that one routed command carries, and that are applied in one step.
OBJECT_RUN_CALLS_MAX: Final = 512
#: A longer list or dict in a field is encoded in pieces of this many items.
OBJECT_PIECE_ITEMS: Final = 512
#: The encoded arguments of one call.
OBJECT_ARGUMENTS_BYTES_MAX: Final = 2**22
#: A run ends with the call at which its arguments reach this size.
OBJECT_RUN_BYTES: Final = 2**18
#: The longest that a thread's command waits to share a log entry with the next commands of other
#: threads. It is a little longer than a commit and the waking of 32 threads take on a fast disk.
OBJECT_GATHER_S: Final = 0.004
#: The results in the reply to one run. The caller asks again for the others.
OBJECT_REPLY_BYTES_MAX: Final = OBJECT_RESULT_BYTES_MAX
#: The description of a class's fields, defaults and commands.
OBJECT_DESCRIPTION_BYTES_MAX: Final = 2**20
#: The message and the traceback of an exception are cut to these lengths.
OBJECT_ERROR_CHARACTERS_MAX: Final = 4096
OBJECT_TRACEBACK_FRAMES_MAX: Final = 8
#: Encoded state that one step of a snapshot, a restore or a checkpoint handles.
OBJECT_SLICE_BYTES: Final = 2**15
#: The leader logs a checkpoint this often, if anything has changed.
OBJECT_CHECKPOINT_S: Final = 60.0
#: A caller's pause after a failed request, and how often it doubles while failures continue.
OBJECT_RETRY_S: Final = 0.005
OBJECT_RETRY_DOUBLINGS_MAX: Final = 4

# --- simulation -----------------------------------------------------------------------------
#: Steps of the linearizability checker on one key. Then it gives up.
LINEARIZABILITY_STEPS_MAX: Final = 2**21

# --- live rings -----------------------------------------------------------------------------
# Followers with other values would disagree: these are part of the format.
#: Bytes of a member's entry, including the name of its znode or field.
LIVE_ENTRY_BYTES_MAX: Final = 4096
LIVE_ENTRY_BRACKETS_MAX: Final = 32
#: Points of a live ring: about 150 MB, or 26,000 members of 160 points.
LIVE_POINTS_MAX: Final = 2**22

# --- availability ---------------------------------------------------------------------------
#: Datacenters of one model. The model enumerates which of them are lost.
AVAILABILITY_DATACENTERS_MAX: Final = 16
#: Bits of a probability's denominator. Any float fits.
PROBABILITY_BITS_MAX: Final = 1100
#: Bits of all denominators of a model together: the exact answer has as many.
AVAILABILITY_BITS_MAX: Final = 2**16
#: Placements that one comparison evaluates.
PLACEMENTS_COMPARED_MAX: Final = 20_000

# --- calls of replicated objects, and their hosting ---------------------------------------------

#: A call waits this long for a majority, unless its handle has another timeout.
OBJECT_CALL_TIMEOUT_S: Final = 10.0
#: A longer timeout is cut to this, which is about three years.
OBJECT_TIMEOUT_S_MAX: Final = 1e8
#: A caller gives up this long after its timeout, if the member's thread hangs.
OBJECT_CALL_GRACE_S: Final = 0.5
#: The pending calls of one event loop. Further tasks wait in line.
OBJECT_PENDING_CALLS_MAX: Final = 4096
#: After a member's start, calls without a timeout wait this long for its first majority.
OBJECT_START_WAIT_S: Final = 600.0
#: That wait is logged once it has lasted this long, and then once a period.
OBJECT_WAITING_QUIET_S: Final = 2.0
OBJECT_WAITING_LOG_PERIOD_S: Final = 30.0
#: A member has this long for its first calls, and for its last ones when it stops.
OBJECT_FIRST_CALLS_S: Final = 0.5
#: At the end of its `with` block, a member waits at most this long for the first calls of peers.
OBJECT_LINGER_S_MAX: Final = 5.0
#: Members repeat the information about themselves, and a checksum without a verdict, this often.
OBJECT_INFO_PERIOD_S: Final = 1.0
OBJECT_REPORT_PERIOD_S: Final = 0.5
#: One such message.
OBJECT_MESSAGE_BYTES_MAX: Final = 4096
#: A command that has run for this long is reported as hanging.
OBJECT_HANG_S: Final = 5.0
#: A leader's task that has raised starts again after this pause.
OBJECT_TASK_RESTART_S: Final = 1.0
#: Each step of `upgrade` and `accept` waits this long for a shard.
OBJECT_OPERATION_TIMEOUT_S: Final = 60.0
#: A piece of a backup between members. It is small, because heartbeats share its connection.
OBJECT_BACKUP_PIECE_BYTES: Final = 2**18
#: How long a backup retries a shard, and how much longer than a replica it waits for a leader.
OBJECT_BACKUP_TIMEOUT_S: Final = 30.0
OBJECT_BACKUP_SLACK_S: Final = 5.0

# --- the client port of replicated objects ------------------------------------------------------
#: Connections to one member, and its unfinished TLS handshakes.
OBJECT_CLIENTS_MAX: Final = 4096
OBJECT_HANDSHAKES_MAX: Final = 256
#: A client's first message, its later ones, and a member's messages.
OBJECT_HELLO_BYTES_MAX: Final = 256
OBJECT_REQUEST_FRAME_BYTES_MAX: Final = OBJECT_ARGUMENTS_BYTES_MAX + 2**20
OBJECT_REPLY_FRAME_BYTES_MAX: Final = OBJECT_REPLY_BYTES_MAX + OBJECT_RESULT_BYTES_MAX + 2**20
#: The unanswered requests of one connection. Further ones wait.
OBJECT_CLIENT_UNANSWERED_MAX: Final = 256
#: The bytes of those requests, and again the unsent replies, beyond which results are left out.
OBJECT_CLIENT_BYTES_MAX: Final = 2**24
#: The input, requests and output of all connections. Beyond it, the largest one is closed.
OBJECT_CLIENTS_BYTES_MAX: Final = 2**28
#: The objects that one connection watches. A client polls further ones.
OBJECT_CLIENT_WATCHES_MAX: Final = 4096
#: The output that a member passes to a connection's transport at once.
OBJECT_WRITE_BYTES: Final = 2**16
#: A client may take this long to send one frame, or leave its replies unread for this long.
OBJECT_CLIENT_STALLED_S: Final = 30.0
#: A client pings a member that has been quiet for this long, while calls wait and otherwise.
OBJECT_PING_S: Final = 0.3
OBJECT_IDLE_PING_S: Final = 5.0
#: Without an answer it turns to other members, and later closes the connection.
OBJECT_SILENT_S: Final = 1.0
OBJECT_DEAD_S: Final = 10.0
#: One attempt to connect, and the first and the longest pause before the next one.
OBJECT_CONNECT_S: Final = 5.0
OBJECT_RECONNECT_S: Final = 0.05
OBJECT_RECONNECT_S_MAX: Final = 1.0
#: Closing a client waits this long for its connections to end.
OBJECT_CLIENT_CLOSE_S: Final = 1.0

# --- members inside a program -------------------------------------------------------------------

#: The default election timeout of a member, which shares the GIL with its application.
MEMBER_ELECTION_MS: Final = 500
#: By default, each initial member holds a replica, up to this many.
MEMBER_REPLICAS_MAX: Final = 5
#: By default, members that join raise the number of replicas up to this many.
MEMBER_JOINED_REPLICAS_MAX: Final = 3
#: The secrets that are valid at a time: one, and another one during a rotation.
SECRETS_MAX: Final = 2
REFETCH_LABEL_CHARACTERS_MAX: Final = 200

assert SHARDS_MAX <= CELL_GROUP <= GROUP_ID_MAX
assert PASSWORD_BYTES_MAX + 64 < CELL_HANDSHAKE_BYTES_MAX
assert SHARD_BATCHES_MAX <= PAXOS_WINDOW
assert SHARD_BATCH_COMMANDS_MAX <= BATCH_COMMANDS_MAX
assert PAYLOAD_BYTES_MAX < BLOCK_BYTES_MAX
assert PAYLOAD_BYTES_MAX + PEER_CONTROL_BYTES_MAX < PEER_FRAME_BYTES_MAX < 2**32
assert 4 * PEER_PING_SECONDS < PEER_SILENT_SECONDS < PEER_HANDSHAKE_SECONDS
assert PEER_FRAME_BYTES <= PEER_RESPONSE_BYTES_MAX < PEER_UNREAD_BYTES_MAX
assert PEER_FRAME_BYTES <= PEER_RESPONSE_BYTES_MAX < PEER_QUEUE_BYTES_MAX
assert (PEER_QUIET_TICKS + 1) * PEER_PING_SECONDS < PEER_SILENT_SECONDS < PEER_HANDSHAKE_SECONDS
assert PEER_HELLO_BYTES_MAX < PEER_READ_BYTES <= PEER_FRAME_BYTES < PEER_QUEUE_BYTES_MAX
assert BLOCK_BYTES_MAX <= RECORD_BYTES_MAX < 2**32
assert SNAPSHOT_PIECE_BYTES % SNAPSHOT_PAGE_BYTES == 0
assert WAL_SEGMENT_BYTES < WAL_FILE_BYTES
assert WAL_RECYCLED_MAX < WAL_RECYCLE_FREE_SEGMENTS
assert WAL_GROUP_MAX <= GROUP_ID_MAX
assert VOTERS_MAX <= MEMBERS_MAX
assert CLIENT_BULK_BYTES_MAX < CLIENT_COMMAND_BYTES_MAX < PAYLOAD_BYTES_MAX
assert REPLY_RECORD_BYTES_MAX <= CLIENT_OUTPUT_PAUSE_BYTES < CLIENT_OUTPUT_BYTES_MAX
assert GROUPS_MAX <= GROUP_ID_MAX
assert GROUPS_MAX <= ENVELOPE_ROWS_MAX

assert COMMAND_ARGS_MAX <= REQUEST_ARGS_MAX
assert COMMAND_BYTES_MAX + 5 * REQUEST_ARGS_MAX < PEER_FRAME_BYTES_MAX
assert CLIENT_ARGUMENTS_MAX <= COMMAND_ARGS_MAX
assert CLIENT_BULK_BYTES_MAX <= STORE_VALUE_BYTES_MAX
assert CLIENT_COMMAND_BYTES_MAX <= COMMAND_BYTES_MAX
assert TRANSACTION_BYTES_MAX <= COMMAND_BYTES_MAX

assert BATCH_BYTES + COMMAND_BYTES_MAX + 9 * COMMAND_ARGS_MAX < PAYLOAD_BYTES_MAX
assert STORE_KEY_BYTES_MAX < STORE_VALUE_BYTES_MAX < COMMAND_BYTES_MAX

assert FILE_BLOCK_BYTES <= FILE_LINE_BYTES_MAX
assert BLOCK_KEYS <= ITERATOR_CHUNK_KEYS
assert VNODES_MAX <= POINTS_MAX < NODES_MAX
assert JUMP_BUCKETS_MAX < NODES_MAX
assert 6 * PARTITION_CELLS_MAX < SAVED_RING_BYTES_MAX < 2**32
assert PARTITION_NODES_MAX < PARTITION_CELLS_MAX < NODES_MAX
