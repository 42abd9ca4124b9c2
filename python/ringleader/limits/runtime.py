"""The limits of a node's peers, replicas, client sessions, configuration and monitoring."""

from __future__ import annotations

from ringleader.limits.consensus import PAYLOAD_BYTES_MAX

TYPE_CHECKING = False  # `typing` is slow to import
if TYPE_CHECKING:
    from typing import Final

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
#: That time for the largest frame.
PEER_BULK_SLACK_S_MAX: Final = PEER_FRAME_BYTES_MAX / PEER_BULK_BYTES_PER_MS / 1000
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
#: Their outcome is then unknown. Neither limit counts the responses that wait for a link that
#: works, up to the peer's share of one queue.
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
#: If a name has several addresses, the next one is dialled after this time without an answer.
CONNECT_NEXT_ADDRESS_SECONDS: Final = 1.0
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
#: Bytes on their way to a peer that it has not acknowledged: at least in another datacenter, at
#: least in the same one, and at most. In between, the window lets a queue of PEER_QUEUE_SECONDS
#: form on the link.
PEER_FAR_WINDOW_BYTES_MIN: Final = 2**17
PEER_WINDOW_BYTES_MIN: Final = 2**21
PEER_WINDOW_BYTES_MAX: Final = 2**23
PEER_QUEUE_SECONDS: Final = 0.05
#: Bytes of one fragment of a long frame, and the frames that may be in fragments at once.
PEER_FRAGMENT_BYTES_MAX: Final = 2**17
PEER_FRAGMENTED_MAX: Final = 32
#: Bytes of one detour that may wait in a node. If there are more, the detour is closed.
PEER_RELAY_BYTES_MAX: Final = 2**24
#: Nodes that a detour passes between its ends.
PEER_RELAYS_MAX: Final = 8
#: Connections to one peer that are being tried beside the one in use.
PEER_SPARES_MAX: Final = 8
#: For how long a direct link that has failed must be steady before it replaces a detour: at first,
#: and at most if it fails again and again.
PEER_STEADY_SECONDS_MIN: Final = 1.0
PEER_STEADY_SECONDS_MAX: Final = 60.0
#: If the clocks of two nodes differ by more, the node logs a warning. A clock that differs by
#: more from the median of all is not used.
CLOCK_SKEW_MS_MAX: Final = 500
#: How long a reading of a peer's clock counts, and how long a node that starts waits for more.
CLOCK_READING_S: Final = 3.0
CLOCK_WAIT_S: Final = 2.0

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
#: The next batches of a node wait for returning callers only if they would have at most this many
#: commands. In larger ones, the cost of a sync and a round trip hardly counts.
COMMIT_DELAY_COMMANDS_MAX: Final = 256
#: After useless waits, at most this many rounds of batches pass before the next attempt.
COMMIT_DELAY_SKIPS_MAX: Final = 255
#: Commands that wait for a batch. Further commands are refused.
SHARD_QUEUE_COMMANDS_MAX: Final = 2**17
#: A shard is overloaded if commands have waited for longer than the target during a whole interval,
#: in which so many times more have arrived than were executed (`groups/overload.py`).
OVERLOAD_TARGET_S: Final = 0.5
OVERLOAD_INTERVAL_S: Final = 1.0
OVERLOAD_RATIO: Final = 1.1
#: An overloaded node refuses connections once so many clients have given up within an interval.
OVERLOAD_DEPARTURES: Final = 16
#: It does so only while a request takes so many times as long as the quickest refusal.
OVERLOAD_REFUSAL_GAIN: Final = 8
#: A shard's progress restarts the timeout of its commands once this part of it has passed. So a
#: shard that keeps up costs no notices (`routing/busy_notices.py`).
TIMEOUT_RESTART_PART: Final = 0.2
#: So many bytes in flight are never a shard's load, however long their commit takes.
SHARD_LIGHT_BYTES: Final = 2**18
#: The status names a shard for this long after an overload, and once a script has run this long.
OVERLOAD_REPORT_S: Final = 5.0
HELD_REPORT_S: Final = 1.0
#: The scripts of which a leader remembers that they take long.
SHARD_LONG_SCRIPTS_MAX: Final = 2**6
#: The connections that have given up, which a leader remembers while commands wait for locks.
SHARD_GONE_CONNECTIONS_MAX: Final = 2**15
#: Commands that wait for locked slots of one shard. Further ones that would wait are refused.
SHARD_HELD_COMMANDS_MAX: Final = 2**15
#: A leader checks the locks of this many commands between two looks at the clock.
SHARD_HOLD_STEP_COMMANDS: Final = 256
#: Held commands of one shard that time out in one turn. Further ones do so at the next poll.
SHARD_HOLD_TIMEOUTS_MAX: Final = 2**13
#: A forwarded command stops waiting for a lock this long before its sender would give it up.
SHARD_HOLD_MARGIN_S: Final = 0.5
#: A shard takes a snapshot when its log has at least this many bytes, and at least 1/DIVISOR of the
#: store's bytes. So snapshots write about DIVISOR times the bytes of the log.
SHARD_SNAPSHOT_BYTES_MIN: Final = 2**22
SHARD_SNAPSHOT_DIVISOR: Final = 4
#: The replicas of a large shard spread their limits evenly over a range of this relative width.
SHARD_SNAPSHOT_SPREAD: Final = 0.25
#: A node takes snapshots when replaying its log would take more CPU than this, and also more than
#: FACTOR times as much as loading fresh snapshots.
REPLAY_S_MIN: Final = 1.0
REPLAY_FACTOR: Final = 1.5
#: A snapshot is assumed to load no faster than this.
SNAPSHOT_BYTES_PER_S_MAX: Final = 10**9
#: The pause after a snapshot has failed, and how long a requested one may fail to begin.
SNAPSHOT_RETRY_S: Final = 2.0
SNAPSHOT_REQUEST_S_MAX: Final = 30.0
#: A stopping node spends at most this long on snapshots, and takes none to spare a shorter replay.
STOP_SNAPSHOTS_S_MAX: Final = 5.0
STOP_REPLAY_S_MIN: Final = 0.05
#: Time after a shard has moved during which Redis Cluster clients are redirected.
MOVED_SECONDS: Final = 600.0
#: The nodes that `ringleader init` puts on one machine.
MACHINE_NODES_MAX: Final = 25
#: For how long `ringleader init` makes or extends a certificate authority.
AUTHORITY_DAYS: Final = 3650
#: Backups that a node serves at a time, and how long it keeps one that is not read.
BACKUPS_MAX: Final = 4
BACKUP_IDLE_S: Final = 60.0
#: How long a node waits for the shards in each step of a backup's pause, and the size of its id.
BACKUP_STEP_S: Final = 2.0
BACKUP_PAUSE_ID_BYTES: Final = 16
#: No split or backup pauses a shard that has an older lock, because recovery has failed to end it.
LOCK_STUCK_MS: Final = 3000
BACKUP_PIECE_BYTES: Final = 2**20
BACKUP_MANIFEST_BYTES_MAX: Final = 2**24
#: The pause before a scheduled backup that has failed is tried again, and the length of its error.
BACKUP_RETRY_S: Final = 300.0
BACKUP_ERROR_CHARS_MAX: Final = 500
#: A scheduled backup fails if it takes longer than its interval, and also longer than this.
BACKUP_TIMEOUT_S_MIN: Final = 6 * 3600.0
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
#: While a node's log grows, its counters for its peers rise this often. It pauses between two
#: writes of their file, so that the counters of many peers share one.
COUNTER_PERIOD_S: Final = 1.0
COUNTER_SAVE_PAUSE_S: Final = 0.2
#: The periods between two doubts of which a node remembers its last vote.
FORK_PERIODS_MAX: Final = 8
#: With more shards awake, a node takes every tick. A sleeping node examines them after each input.
SLEEP_AWAKE_SHARDS_MAX: Final = 16
CLAIM_PERIOD_S: Final = 0.25
#: A node is cut off if it has heard no majority for an election timeout and for this time, or has
#: reached no leader for this many election timeouts.
CUT_OFF_S_MIN: Final = 1.0
CUT_OFF_TIMEOUTS: Final = 6
#: A group quiesces after this many election timeouts without a write. At each heartbeat, a node
#: checks at most QUIESCE_CHECKS_MAX groups for that.
QUIESCE_TIMEOUTS: Final = 4
QUIESCE_CHECKS_MAX: Final = 256
#: If the disk finishes nothing for this time and for an election timeout, the node reports that the
#: disk hangs, and transfers its leaderships.
DISK_SILENT_S: Final = 1.0
#: A disk that gets more than this in `DISK_SILENT_S` is busy: it may be silent that much longer.
DISK_BUSY_BYTES: Final = 2**20
#: Period in which a node adapts its election timeouts to the measured round trips, and the most
#: that it adds to them.
ROUND_TRIP_PERIOD_S: Final = 2.0
ROUND_TRIP_SLACK_S_MAX: Final = 15.0
#: For the console, a node keeps an hour of samples of its figures, and so many events of each kind.
CONSOLE_SAMPLE_PERIOD_S: Final = 10
CONSOLE_SAMPLES_MAX: Final = 360
CONSOLE_EVENTS_MAX: Final = 128
#: The console does not count the commands of clients with this name as requests.
PROBE_CLIENT_NAME: Final = b"ringleader-probe"
#: From this part of its memory limit on, a node's data gets a warning.
MEMORY_WARNING_PART: Final = 0.8
#: From this part of its cgroup's memory limit on, a node's process gets a warning.
PROCESS_MEMORY_WARNING_PART: Final = 0.9
#: From this part on, the node refuses writes that add data.
PROCESS_MEMORY_FULL_PART: Final = 0.95
#: Shortest time between two log lines about slow turns of the event loop.
SLOW_TURN_LOG_PERIOD_S: Final = 5.0
#: Time in which a node's `host` must accept or refuse a command's connection, before the command
#: tries the `client_host`.
HOST_PROBE_SECONDS: Final = 2.0
#: A node's clock corrects its difference from the system's clock by at most this fraction of the
#: elapsed time. If the difference is at least CLOCK_JUMP_MS, it reports a jump.
CLOCK_SLEW: Final = 0.05
CLOCK_JUMP_MS: Final = 500.0
#: Time that a node gets to stop before it is killed. The files for deployments allow as much.
STOP_SECONDS_MAX: Final = 30.0
#: Time in which a stopping node tries to transfer its leaderships.
DRAIN_SECONDS_MAX: Final = 3.0
#: Time for which it then answers the peers that have yet to hear of that, and its steps.
DRAIN_REQUESTS_S_MAX: Final = 2.0
DRAIN_POLL_S: Final = 0.02
#: Time for a shard's reads in each turn, even if the replicas have used up REPLICAS_TURN_S.
SHARD_READS_TURN_S: Final = 0.0005
#: Reading one string of at most this size is never timed.
SHARD_QUICK_READ_BYTES: Final = 2**14
#: If a replica asks the leader how far it lags and gets no answer within this time, it asks again.
SHARD_PROBE_S: Final = 0.25
#: `runtime.routing.freshness` and `runtime.routing.nearest` use these limits of READONLY reads.
READONLY_READERS_S: Final = 600.0  # a follower stays fresh for this long after a read
READONLY_REFRESH_PERIOD_S: Final = 0.5  # its node checks its age this often
READONLY_REFRESH_AGE_S: Final = 1.0  # and asks the leader at this age, at the latest
READONLY_REFRESH_SHARDS_MAX: Final = 256  # one such request names at most this many shards
READONLY_CHOICE_S: Final = 0.25  # the nearest replica is chosen again after this time
READONLY_FALLBACK_S: Final = 0.5  # after it has failed a read, the leader is asked for this long
#: The most GETs that share a request, and the longest round trip to a leader that gets such ones.
SHARED_GETS_MAX: Final = 128
SHARED_GETS_ROUND_TRIP_MS_MAX: Final = 10
#: The values in one response have at most this many bytes together.
SHARED_GETS_BYTES_MAX: Final = 2**18
#: Shared GETs that have no response after this time are forwarded one by one.
SHARED_GETS_TIMEOUT_MS: Final = 250
#: After a leader has left out most of them, its shard's GETs are not shared for this long.
SHARED_GETS_FALLBACK_S: Final = 0.5
#: Commands of a node's clients that wait for a leader. Further commands are refused.
PENDING_COMMANDS_MAX: Final = 2**17
#: When a shard has a leader again, each tick reduces the commands that wait for it by this many.
PARKED_STEP_COMMANDS: Final = 1024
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

# --- a cluster's file and layout ---------------------------------------------------------------
CLUSTER_NODES_MAX: Final = 127
#: An encoded cluster map, or a change of it.
MAP_BYTES_MAX: Final = 2**24
CLUSTER_FILE_BYTES_MAX: Final = 2**20
#: Errors of one file that are reported at a time.
CLUSTER_FILE_ERRORS_MAX: Final = 20
PASSWORD_BYTES_MAX: Final = 1024
#: The users of a cluster; and the passwords, patterns and other rules of one, and their bytes.
USERS_MAX: Final = 1000
USER_RULES_MAX: Final = 256
USER_BYTES_MAX: Final = 4096
#: How long a change of users is repeated, and how long its reply waits for all nodes to have it.
USER_CHANGE_S_MAX: Final = 7.0
USER_SPREAD_S_MAX: Final = 5.0
#: A node that has stood still for longer may have missed a change of users. It then makes clients
#: wait, as after a start, for at most `USER_CHECK_S_MAX` if its peers do not answer.
USER_PAUSE_S_MAX: Final = 2.5
USER_CHECK_S_MAX: Final = 2.0
#: The refusals that ACL LOG keeps; and the lines that they may add to the log in one period.
DENIALS_KEPT_MAX: Final = 128
DENIAL_LINES_MAX: Final = 100
DENIALS_PERIOD_S: Final = 60.0

# --- watching a node ------------------------------------------------------------------------
#: Connections to the port of metrics and health. Further ones are closed immediately.
HTTP_CONNECTIONS_MAX: Final = 64
#: The request line and the headers, which include the cookies of other programs on the same host.
HTTP_REQUEST_BYTES_MAX: Final = 2**15
HTTP_HEADERS_MAX: Final = 128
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
