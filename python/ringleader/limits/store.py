"""The limits of the store: its clients, commands, pub/sub and scripts."""

from __future__ import annotations

TYPE_CHECKING = False  # `typing` is slow to import
if TYPE_CHECKING:
    from typing import Final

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
#: Clients that have left, and whose connections are closed in one turn. A port accepts as many.
CLIENTS_CLOSED_PER_TURN: Final = 2**6
#: A port accepts nobody while this part of its limit of clients are senders that have closed, and
#: whose commands have yet to end.
CLIENTS_ENDED_PART: Final = 0.125
#: Connections that an overloaded port refuses in one turn. More would leave no time for the others.
CLIENTS_REFUSED_PER_TURN: Final = 2**9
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
#: Clients that have not authenticated, or finished their TLS handshake. This bounds their memory.
#: For a new one, an old one is closed.
CLIENT_UNAUTHENTICATED_MAX: Final = 2**12
#: If this many commands or bytes are unanswered, the node stops reading from the connection.
CLIENT_UNANSWERED_MAX: Final = 2**13
CLIENT_UNANSWERED_BYTES_MAX: Final = 2**25
#: A pipeline of writes counts as long above this size.
CLIENT_LONG_BYTES: Final = 2**16
#: Each command in flight also counts as a share of its shard's limit, so that at most so many fit.
#: Fewer would slow down a bulk load to a distant majority, and more would prolong a peak.
CLIENTS_FLIGHT_COMMANDS: Final = 2**15
#: The bytes that a command reserves for a reply of unknown size: at first, and at least.
CLIENT_REPLY_BYTES_FIRST: Final = 2**18
CLIENT_REPLY_BYTES_MIN: Final = 2**12
#: The bytes that one connection may reserve in any case, and at most. What all connections reserve
#: beyond their own part has a limit too.
CLIENT_READS_OWN_BYTES: Final = 2**18
CLIENT_READS_BYTES_TARGET: Final = 2**23
CLIENTS_READS_BYTES_TARGET: Final = 2**25
#: A pipeline of such commands keeps about this much work queued, beyond a round trip that counts
#: for at most CLIENT_ROUND_SECONDS_MAX.
CLIENT_QUEUE_SECONDS: Final = 0.2
CLIENT_ROUND_SECONDS_MAX: Final = 0.6
#: A client that closes its connection after it has waited this long for a reply may have given up.
#: Timeouts begin at a second, of which a busy node sees only this much.
CLIENT_GIVE_UP_SECONDS: Final = 0.8
#: A client whose commands wait is read until so many bytes are buffered, to notice its end.
CLIENT_READ_AHEAD_BYTES: Final = 2**20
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
#: Clients with at most this many buffered bytes continue before others, and need no admission.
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
#: From this part of a memory limit on, the rest is a reserve for workers (`runtime.memory`).
MEMORY_PUSHES_PART: Final = 0.9
#: While no user has the right `reserve`, the hosts of workers may push up to this part of a limit.
MEMORY_WORKERS_PART: Final = 0.95
#: Within this many bytes of that part, a node measures its data in every turn of the event loop.
MEMORY_NEAR_BYTES: Final = 2**26
#: The memory of a node without data and clients, with a reserve.
MEMORY_BASE_BYTES: Final = 96 * 2**20
#: The memory that a byte of data may take: with the allocator's waste, the log since the last
#: snapshot, and the old values that are kept while a snapshot is written or received.
MEMORY_DATA_FACTOR: Final = 2.5
#: Of that, the data and the logs that are kept for lagging replicas may take this much.
MEMORY_WITH_LOGS_FACTOR: Final = 1.75
#: A node warns if its cgroup allows less memory than this.
MEMORY_NODE_BYTES_MIN: Final = 2**28
#: The keys of one blocking command, and their bytes.
BLOCKING_KEYS_MAX: Final = 2**10
BLOCKING_KEYS_BYTES_MAX: Final = 2**18
#: The longest time for which a leader holds a wait for keys, or reserves an element.
BLOCKING_WAIT_SECONDS: Final = 1.0
#: Period in which WAITs are checked even if no replica has advanced: their client may have gone.
WAITS_PERIOD_S: Final = 1.0
#: A wait that no leader has answered is repeated after this time.
BLOCKING_RETRY_SECONDS: Final = 0.05
#: The memory of all waits at one node. A wait and each of its keys have this overhead.
BLOCKING_WAITS_BYTES_MAX: Final = 2**27
BLOCKING_KEY_OVERHEAD_BYTES: Final = 2**9
#: Wake-ups, timeouts and keys of new waits that are handled without a pause.
BLOCKING_STEP_ITEMS: Final = 2**8
#: A blocked connection is read until it has sent this much more, so that its end is noticed.
BLOCKING_INPUT_BYTES_MAX: Final = 2**16
#: A popped element returns to its queue after this time if its node has gone, or if its client's
#: machine acknowledges nothing.
REDELIVERY_MS: Final = 10_000
#: The times after a reply by which a node confirms its delivery to a client that sends no further
#: pop (`redis/redelivery.py`). It sends its confirmations every CONFIRM_PERIOD_S.
CONFIRM_AFTER_S: Final = 0.5
CONFIRM_DOUBT_S: Final = 6.0
CONFIRM_PERIOD_S: Final = 0.1
#: The period while memory is nearly full. A recorded job counts twice until it is confirmed.
CONFIRM_NEARLY_FULL_PERIOD_S: Final = 0.02
#: A move gets this much more than the first of those times.
CONFIRM_MOVE_EXTRA_S: Final = 2.5
#: A reset within this time of the reply to a pop counts as the acknowledgement of that reply.
CONFIRM_RESET_S_MAX: Final = 2.0
#: A node may hear of a client's failed command this much later than it sees that client close.
CONFIRM_NOTICE_S: Final = 0.25
#: A node that stops serves on for this long after its last blocking pop, so that the worker can
#: record the job. A move gets CONFIRM_MOVE_EXTRA_S more. The second time bounds the whole wait.
POPS_DRAIN_S: Final = 1.0
POPS_DRAIN_S_MAX: Final = 5.0
#: Commands and bytes that a transaction may queue.
TRANSACTION_COMMANDS_MAX: Final = 2**18
TRANSACTION_BYTES_MAX: Final = 2**25
#: A transaction with more commands that touch no data, such as INFO, runs them in steps.
TRANSACTION_LOCAL_COMMANDS: Final = 4
#: The PUBLISH commands of one transaction, which cannot wait for slow subscribers.
TRANSACTION_MESSAGES_MAX: Final = 2**12
#: An MSET with more keys than this, or more than TRANSACTION_BYTES_MAX, is atomic only by shard.
MSET_ATOMIC_KEYS_MAX: Final = 2**16
#: The keys of an MSETNX across shards. Each shard checks its own in one step.
MSETNX_KEYS_MAX: Final = 2**14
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
#: Connections that wait to be accepted. The kernel drops further ones silently, so that their
#: clients wait for a timeout.
CLIENT_BACKLOG_MAX: Final = 4096
#: TCP probes a client that is silent for this time, up to three times.
CLIENT_KEEPALIVE_SECONDS: Final = 300
#: Shortest time between two warnings that a client was closed for the same reason.
CLIENT_WARNING_SECONDS: Final = 60
#: Shortest time for which a peer must not answer before Sentinel's subscribers are told.
SENTINEL_DOWN_S_MIN: Final = 1.0
#: A connection counts as that of a client of Sentinel if its host was sent here this recently.
SENTINEL_CONNECT_S_MAX: Final = 3.0
#: The hosts of which a node remembers that they use Sentinel.
SENTINEL_HOSTS_MAX: Final = 2**14
#: A stopping node accepts connections for this long after the last sentinel has ceased to name it.
SENTINEL_STOP_S: Final = 0.2
#: Clients move back to their datacenter when it has served for this time, and within so many
#: further seconds. That number is a prime, because it divides the connections by their ids.
FAILBACK_DELAY_S: Final = 5.0
FAILBACK_SPREAD_S: Final = 11
#: A client that was closed for that is referred to its datacenter if it asks within this time.
FAILBACK_REFERRAL_S: Final = 30.0
#: The last reply of a connection waits this long for more of a pipeline, which Nagle's algorithm
#: can delay by 40 ms and a round trip. If more comes to a node that is not stopping, no reply waits
#: for FAILBACK_RETRY_S.
CLOSE_HOLD_S: Final = 0.25
FAILBACK_RETRY_S: Final = 30.0
#: A client that goes on sending gets the end of the stream this long after its last replies, and
#: then CLOSE_LINGER_S_MAX to read them and to close.
CLOSE_LINGER_S: Final = 0.1
CLOSE_LINGER_S_MAX: Final = 2.0
#: A stopping node closes a connection that has been idle for CLOSE_IDLE_S, and all after
#: CLOSE_WAIT_S_MAX, which outlasts one blocking pop of Sidekiq. It looks at them every
#: CLOSE_POLL_S.
CLOSE_IDLE_S: Final = 0.5
CLOSE_WAIT_S_MAX: Final = 2.5
CLOSE_POLL_S: Final = 0.02
#: Time that a client has for a TLS handshake.
CLIENT_TLS_SECONDS: Final = 10
#: The CPU time for which a port answers TLS hellos in one turn of the event loop. The other work
#: of a busy turn takes about as long, so neither starves the other.
TLS_TURN_SECONDS: Final = 0.02
#: If only a part of a client's TLS hello has arrived, the node tries again after this time.
TLS_HELLO_RETRY_SECONDS: Final = 0.01
#: If accepting a connection fails (no file descriptors left) or must wait, the node tries again
#: after this time.
ACCEPT_RETRY_SECONDS: Final = 0.1
#: A stopping node goes on with its received commands for at most this time. It then drops those
#: that have not begun, and waits at most CLIENT_DRAIN_REPLY_SECONDS for the replies to the others.
CLIENT_DRAIN_SECONDS: Final = 10
CLIENT_DRAIN_REPLY_SECONDS: Final = 2

# --- shards and commands --------------------------------------------------------------------
#: Shards of a cluster: each is a range of Redis' 16384 slots, and a consensus group.
SHARDS_MAX: Final = 4096
#: What everybody is told who chooses more than one.
COSTS_OF_SHARDS: Final = (
    "with several shards, MGET is not atomic, a pipeline is not ordered, and no pop is redelivered "
    "in database 0"
)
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
#: Commands of one batch, which is one log entry, and of each list of commands in it.
BATCH_COMMANDS_MAX: Final = 2**18
#: The writes and messages of a script that one log entry holds.
SCRIPT_ENTRY_WRITES_MAX: Final = 2**16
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
#: Bytes of a pattern of KEYS or SCAN, and compiled patterns that are cached.
PATTERN_BYTES_MAX: Final = 4096
PATTERNS_CACHED_MAX: Final = 256
#: Keys that one SCAN examines, even if COUNT is higher.
SCAN_COUNT_MAX: Final = 2**12
#: One step of a long read, or of freeing memory. A read does not copy a longer string at once.
STORE_STEP_ITEMS: Final = 2**10
STORE_STEP_BYTES: Final = 2**18
STORE_STEP_PAGES: Final = 16
#: Up to this size, a shard checks whether its part of a transaction has only plain SETs.
TRANSACTION_PLAIN_BYTES_MAX: Final = 2**12
#: A command with more arguments than this is applied in steps.
STORE_FEW_ARGS: Final = 16
#: The keys that SUNION, PFCOUNT, XREAD and similar commands read, and the fields of one XADD.
STORE_COMBINED_KEYS_MAX: Final = 2**12
STORE_ENTRY_FIELDS_MAX: Final = 2**12
#: The integers of one BITFIELD_RO, which reads them without a pause.
STORE_READ_INTEGERS_MAX: Final = 2**10
#: The name of a consumer group or a consumer, which each of its pending entries repeats.
STORE_NAME_BYTES_MAX: Final = 2**10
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

# --- the coordinator of transactions across shards, and their recovery ----------------------
#: The unfinished transactions that one node coordinates, and the bytes of their commands.
COORDINATED_MAX: Final = 2**14
COORDINATED_BYTES_MAX: Final = 2**28
#: A transaction that meets a lock is retried this often at once. Then it waits, twice as long each
#: time, from the first of these times up to the second.
COORDINATOR_QUICK_RETRIES: Final = 2
COORDINATOR_BACKOFF_S_MIN: Final = 0.004
COORDINATOR_BACKOFF_S_MAX: Final = 0.05
#: Of the transactions that wait on their node for an older one, this many go on when that ends. The
#: others then wait for the last of these.
COORDINATOR_WOKEN_MAX: Final = 2**8
#: At its timeout, a transaction gets this much more time to find out its outcome. With the
#: default of `limits.patience_ms`, its error must still come before redis-py's timeout of 5 s.
COORDINATOR_GRACE_S: Final = 0.25
#: A commit waits at most this long for the next command of a client, to share its log entry.
COORDINATOR_DEFER_S: Final = 0.002
#: A shard gets the report of finished transactions when there are this many, or at the next poll.
COORDINATOR_REPORT_IDS: Final = 2**8
#: A stopping node waits at most this long for its commits and reports.
COORDINATOR_DRAIN_S: Final = 1.0
#: A leader queries the other participants when a transaction has been prepared for this long, and
#: when a commit has waited this long for its report.
RECOVERY_PREPARED_MS: Final = 2_000
RECOVERY_COMMITTED_MS: Final = 60_000
#: It repeats unanswered queries after this time, and sends about this many commands in one turn.
RECOVERY_REPEAT_S: Final = 0.5
RECOVERY_TURN_COMMANDS: Final = 2**9
#: A transaction that stays prepared for this long is a problem of the cluster's health.
RECOVERY_OVERDUE_MS: Final = 5_000

# --- refused commands -----------------------------------------------------------------------
#: A refused command is logged at most once in this time, and named in the status for this time.
MISFIT_LOG_S: Final = 60.0
MISFIT_WARNING_S: Final = 600.0
#: So many commands of modules get a label of their own. The commands of Redis always do.
MISFIT_MODULE_NAMES_MAX: Final = 32

# --- pub/sub --------------------------------------------------------------------------------
#: A channel's name and a pattern. Matching takes time in proportion to their product.
PUBSUB_CHANNEL_BYTES_MAX: Final = 2**10
PUBSUB_PATTERN_BYTES_MAX: Final = 2**8
#: The different patterns on one node. Each message is matched against all of them.
PUBSUB_PATTERNS_MAX: Final = 2**10
#: The subscriptions of one connection. A command with more names than a step's runs in steps.
PUBSUB_SUBSCRIPTIONS_MAX: Final = 2**18
PUBSUB_STEP_NAMES: Final = 8
#: The keyspace events that travel between nodes as one message, and the bytes of their keys.
KEYSPACE_BATCH_EVENTS: Final = 2**9
KEYSPACE_BATCH_BYTES: Final = 2**15
#: A new leader keeps its events for this long, so that the subscribers that it closes can return.
KEYSPACE_RETURN_S: Final = 1.0
#: A subscriber with more unread messages than this is closed at the next one.
PUBSUB_UNREAD_BYTES_MAX: Final = 2**24
#: One that has sent more commands than this may have as many bytes of unread replies too.
PUBSUB_BUSY_COMMANDS: Final = 2**9
#: Messages that wait for their turn on a node. With more, its subscribers are closed.
PUBSUB_BACKLOG_BYTES_MAX: Final = 2**26
#: While this much waits to be sent to a node, messages for it are dropped.
PUBSUB_PEER_BYTES_MAX: Final = 2**24
#: If a node is lost while more than this waits to be sent to another, that one closes all its
#: subscribers.
PUBSUB_BEHIND_BYTES: Final = 2**18
#: The channels of which a node remembers its last message. If more have lost a message on one link,
#: the receiver closes all its subscribers.
PUBSUB_SUMMARY_CHANNELS_MAX: Final = 2**12
#: The scripts of which a node remembers whether they name PUBLISH.
SCRIPT_VERDICTS_MAX: Final = 2**12
#: The counts of subscribers and clients that a node sends to another in one turn.
PRESENCE_STEP_COUNTS: Final = 2**9
#: PUBSUB and CLIENT LIST leave out a connected node that has not answered within this time.
PRESENCE_QUERY_S_MAX: Final = 5.0
#: Deliveries in one turn. The first one to each subscriber counts more, for its write.
PUBSUB_TURN_WORK: Final = 2**12
PUBSUB_WAKE_WORK: Final = 2**4

# --- Lua scripts ----------------------------------------------------------------------------
#: The text of a script, which is compiled in one turn, and all texts that a Lua state keeps.
LUA_TEXT_BYTES_MAX: Final = 2**16
LUA_COMPILED_BYTES_MAX: Final = 2**21
#: What a string or a table may grow by at once, which cannot pause. It admits an array of 2**21
#: elements, and a table of 2**18 other keys.
LUA_STEP_BYTES_MAX: Final = 2**24
#: The Lua states that a node keeps for later scripts, and the garbage that each may keep.
LUA_IDLE_STATES_MAX: Final = 16
LUA_GARBAGE_BYTES_MAX: Final = 2**22
#: The scripts across shards that run on one node at once, each in a Lua state. Further ones wait.
SCRIPTS_ACROSS_SHARDS_MAX: Final = 256
#: The memory of a script, with its garbage.
LUA_MEMORY_BYTES_MAX: Final = 2**29
#: A script offers its caller a pause after this time.
LUA_PAUSE_SECONDS: Final = 0.002
#: A pattern, and a string that a function of the string library goes through byte by byte.
LUA_PATTERN_BYTES_MAX: Final = 256
LUA_STRING_BYTES_MAX: Final = 2**20
#: The text that cjson, cmsgpack and struct read or write.
LUA_CODEC_BYTES_MAX: Final = 2**22
#: A search whose worst case has more steps runs in Lua, where it can be stopped.
LUA_MATCH_STEPS_MAX: Final = 2**18
#: A script's reply, and one status or error in it.
LUA_REPLY_ITEMS_MAX: Final = 2**20
LUA_REPLY_BYTES_MAX: Final = 2**25
LUA_LINE_BYTES_MAX: Final = 2**12
#: The items in the maps and sets of a reply, which are encoded without a pause.
LUA_REPLY_MAPPED_ITEMS_MAX: Final = 2**14
#: Values of a reply that pass from Lua to Python at once.
LUA_PIECE_ITEMS: Final = 2**10
#: Named parameters of a function that also takes `...`. With more, Lua 5.1 overruns its stack.
LUA_VARARG_PARAMETERS_MAX: Final = 4
#: SCRIPT KILL spares the scripts that have used less CPU time.
SCRIPT_KILL_SECONDS: Final = 0.1
#: The encoded writes of a script, and again the data that it adds.
SCRIPT_BYTES_MAX: Final = 2**29
#: More writes than these, or than BATCH_BYTES, are logged in pieces. Reads wait for one piece.
SCRIPT_PIECE_WRITES: Final = 2**12
#: The messages that a script publishes, which are all sent in one turn.
SCRIPT_MESSAGES_MAX: Final = 2**12
#: The steps of one dry run for a script across shards, which all take place in one turn.
SCRIPT_TRY_STEPS_MAX: Final = 16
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

# --- transactions across shards ----------------------------------------------------------------

#: The prepared transactions of one shard, and their keys and bytes together. The largest MSET or
#: MULTI fits. All replicas must agree on these limits, and on the following ones.
PREPARED_MAX: Final = 2**12
PREPARED_KEYS_MAX: Final = 2**23
PREPARED_BYTES_MAX: Final = 2**28
#: The transactions of one shard that other participants may still ask about.
UNREPORTED_COMMITS_MAX: Final = 2**16
#: The commits that one report frees.
TRANSACTIONS_REPORTED_MAX: Final = 2**10
#: A pause of new transactions ends after this much log time. A shard has at most so many at once.
TRANSACTION_PAUSE_MS: Final = 5000
TRANSACTION_PAUSES_MAX: Final = 64
#: Bytes of a transaction's age, and of the id of a pause.
TRANSACTION_NAME_BYTES_MAX: Final = 2**9

# --- import and export -------------------------------------------------------------------------

#: Batches of keys that are under way at once. Each has so many keys, and about this size.
TRANSFER_BATCHES: Final = 8
TRANSFER_BATCH_KEYS: Final = 2**11
TRANSFER_BATCH_BYTES: Final = 2**22
#: Items of a collection that one command reads or writes.
TRANSFER_PAGE_ITEMS: Final = 2**10
#: Znodes that are read or written at a time.
TRANSFER_BATCH_ZNODES: Final = 2**7
#: ZooKeeper's default for jute.maxbuffer. It closes a connection that sends a larger request.
TRANSFER_REQUEST_BYTES_MAX: Final = 2**20 - 1
#: The databases of a Redis that are tried one by one, if its user may not run INFO.
TRANSFER_DATABASES_MAX: Final = 2**10
#: The default for the most children that are created to advance the sequence number of one znode.
TRANSFER_SEQUENCE_MAX: Final = 10**6
#: A silent connection is replaced after this time, and an outage ends the transfer after this time.
TRANSFER_SILENCE_SECONDS: Final = 15.0
TRANSFER_OUTAGE_SECONDS: Final = 60.0
#: If the clocks of the two sides differ by more than this, the command warns.
TRANSFER_CLOCK_MS_MAX: Final = 2000
