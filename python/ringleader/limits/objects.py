"""The limits of replicated objects, their members and their clients."""

from __future__ import annotations

TYPE_CHECKING = False  # `typing` is slow to import
if TYPE_CHECKING:
    from typing import Final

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
#: An exception's attribute with a longer encoding is left out.
OBJECT_ATTRIBUTE_BYTES_MAX: Final = 2**14
#: Encoded state that one step of a snapshot, a restore or a checkpoint handles.
OBJECT_SLICE_BYTES: Final = 2**15
#: The leader logs a checkpoint this often, if anything has changed.
OBJECT_CHECKPOINT_S: Final = 60.0
#: A caller's pause after a failed request, and how often it doubles while failures continue.
OBJECT_RETRY_S: Final = 0.005
OBJECT_RETRY_DOUBLINGS_MAX: Final = 4

# --- replicated changes ---------------------------------------------------------------------

#: A page of a list, set or dict has at most this many items, and several only up to this size.
OBJECT_PAGE_ITEMS: Final = 32
OBJECT_PAGE_BYTES: Final = 2**11
#: A block of a directory has the pages whose ids differ in these bits. It is a part of the format.
OBJECT_BLOCK_BITS: Final = 12
#: An index grows so that a bucket has this many keys on average.
OBJECT_BUCKET_KEYS: Final = 24
#: A deque, set or dict within a value gets a table of its own once it has more items than this.
OBJECT_INLINE_ITEMS: Final = 64
#: The items that one step adds to a large container, during which no other thread can run.
OBJECT_COPIED_ITEMS: Final = 2**14
#: The status names a plain field whose stored form has this size.
OBJECT_COSTLY_BYTES: Final = 2**18
#: The containers within each other in a value of the type `Any`.
OBJECT_NESTING_MAX: Final = 50
#: The rows that one command changes.
OBJECT_CHANGE_BYTES_MAX: Final = 2**26
#: The leader proposes the commands that it has run once they have this size, or took this long.
OBJECT_BATCH_BYTES: Final = 2**21
OBJECT_BATCH_S: Final = 0.1
#: A batch buffers up to this many writes of one command to a table, if each item fits a page. Other
#: writes become rows at once, so that they count in full towards the limit of a command.
OBJECT_BUFFERED_ITEMS: Final = 32
#: The indexes of a large object that has none yet are logged in batches of this size.
OBJECT_INDEX_BATCH_BYTES: Final = 2**18
#: A method is stopped after this time, unless it has a deadline of its own.
OBJECT_DEADLINE_S: Final = 5.0
#: A longer deadline is cut to this, which is a day.
OBJECT_DEADLINE_S_MAX: Final = 86_400.0
#: The deadline for the conversion of one object in an upgrade, for loading or saving a field, and
#: for all savepoints of a run.
OBJECT_CONVERSION_S: Final = 600.0
#: A run without savepoints is abandoned once this many inner calls have raised. It may be in a loop
#: that only the changes of those calls keep from ending.
OBJECT_INNER_FAILURES_MAX: Final = 10_000
#: Savepoints stop comparing the unused items of tables whenever this many values have been added.
OBJECT_TRACKED_VALUES: Final = 256
#: A run with savepoints watches this many uses of a plain dict's keys instead of comparing it. Each
#: savepoint allows one more for so many items, whose comparison would cost about as much.
OBJECT_WATCHED_USES: Final = 10_000
OBJECT_COMPARED_ITEMS_PER_USE: Final = 64
#: A member that has stood still during a method adds this multiple of that time to its election
#: timeouts, up to a limit. It keeps that for a multiple of the method's time, again up to a limit.
OBJECT_STALL_SLACK_FACTOR: Final = 1.5
OBJECT_STALL_SLACK_S_MAX: Final = 60.0
OBJECT_STALL_KEPT_FACTOR: Final = 10
OBJECT_STALL_KEPT_S_MAX: Final = 600.0
#: A leader whose job has run for this long lets it end before it yields to a preferred member.
OBJECT_LONG_JOB_S: Final = 0.5
#: The event loop waits this long for a thread's methods, before it turns to other work.
OBJECT_INLINE_S: Final = 0.002
#: A method that can neither wait nor loop runs on the event loop, if its object and its arguments
#: have at most these rows and bytes, and its batch has at most these calls.
OBJECT_QUICK_ROWS: Final = 32
OBJECT_QUICK_BYTES: Final = 2**12
OBJECT_QUICK_CALLS: Final = 4
#: The threads that run a member's queries. Further queries wait.
OBJECT_QUERY_THREADS_MAX: Final = 32
#: The default for the memory of a member's decoded values, and what an entry takes without any.
OBJECT_CACHE_BYTES: Final = 2**30
OBJECT_CACHE_ENTRY_BYTES: Final = 2**11
#: An entry of this size takes about a second to decode. One of them may stay above the limit.
OBJECT_CACHE_OVERSIZED_BYTES: Final = 2**27
#: A call takes an entry with at most this much memory without waiting for its turn.
OBJECT_CACHE_SMALL_BYTES: Final = 2**16
#: A method loses its turn once it has run for as long as its entries take to decode, at this much
#: memory a second. Those that wait for it look at this interval.
OBJECT_DECODED_BYTES_PER_S: Final = 2**26
OBJECT_SLOW_METHOD_S: Final = 0.025
#: The damaged tables that a member's status names.
OBJECT_DAMAGED_TABLES_MAX: Final = 100
#: With more rows than this, an object is large: each of its tables gets a directory.
OBJECT_SMALL_ROWS_MAX: Final = 64
#: An alarm that has had no effect runs again after this time, which doubles up to the second.
OBJECT_ALARM_RETRY_MS: Final = 1000
OBJECT_ALARM_RETRY_MS_MAX: Final = 600_000
#: After the longest pause, it runs at a multiple of this time, so that many share one batch.
OBJECT_ALARM_RETRY_STEP_MS: Final = 10_000
#: An alarm counts as failed once so many attempts have had no effect, which is after 27 minutes.
OBJECT_ALARM_ATTEMPTS: Final = 12
#: An alarm that is this late counts as overdue.
OBJECT_ALARM_OVERDUE_MS: Final = 60_000
#: The earlier signatures of one method that a leader recognizes.
OBJECT_EARLIER_FORMS_MAX: Final = 32
#: An idempotency key or that of an alarm, and how long the result of the former is kept.
#: The time is a part of the format.
OBJECT_KEY_BYTES_MAX: Final = 256
OBJECT_KEY_MS: Final = 24 * 3600 * 1000
#: The names in one reply of a listing.
OBJECT_NAMES_MAX: Final = 4096
#: A replayed shard goes on with replay if an object has more bytes than this in fields that a
#: cheap call may have to encode. It is a part of the format.
OBJECT_COMPARED_BYTES_MAX: Final = 2**18
#: After a leader has not known a method's newer form, a caller uses the older one for this long.
OBJECT_FALLBACK_S: Final = 1.0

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
#: A member collects pieces up to this size for one reply to the maker of a backup.
OBJECT_BACKUP_REPLY_BYTES: Final = 2**21
#: How long a backup retries a shard, and how much longer than a replica it waits for a leader.
OBJECT_BACKUP_TIMEOUT_S: Final = 30.0
OBJECT_BACKUP_SLACK_S: Final = 5.0

# --- the client port of replicated objects ------------------------------------------------------
#: Connections to one member.
OBJECT_CLIENTS_MAX: Final = 4096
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
