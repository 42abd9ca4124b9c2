"""The limits of the lock service."""

from __future__ import annotations

TYPE_CHECKING = False  # `typing` is slow to import
if TYPE_CHECKING:
    from typing import Final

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
#: Bytes of the names of one znode's children that a Java client reads in one reply.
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
#: A container that has had a second child stays longer, until the cell, a znode above it or a quota
#: has used this share of its limit. That is below CELL_PRUNE_SHARE, so that the containers which
#: stay never shorten the time of the others.
CELL_KEEP_SHARE: Final = 0.4
#: How long an empty container stays once the cell, or a znode above the container, has used
#: CELL_PRUNE_SHARE of its limit.
CELL_PRUNE_MS: Final = 1_000
CELL_PRUNE_SHARE: Final = 0.5
#: The same share for a container with a lock-delay, because deleting it loses the delay.
CELL_PRUNE_DELAY_SHARE: Final = 0.9
#: Subtrees that a session caches, and paths in one invalidation.
CELL_CACHES_MAX: Final = 256
#: A client runs so many callbacks of a session's watches at once, or handlers of an owner.
CELL_CALLBACK_THREADS_MAX: Final = 16
CELL_INVALIDATED_MAX: Final = 64
#: Connections without a session or without the password; the size of their frames; and how long a
#: connection may take to get a session.
CELL_UNAUTHENTICATED_MAX: Final = 2_000
CELL_HANDSHAKE_BYTES_MAX: Final = 2**13
CELL_HANDSHAKE_S: Final = 10.0
#: The CPU time for which the port answers TLS hellos in one turn of the event loop. They come all
#: at once after a node's death, when one late follower is enough to cost the cell its leader.
CELL_TLS_TURN_S: Final = 0.004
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
#: How often leaders record deadlines in the log while there are any, and how many deadlines one
#: checkpoint adds or removes.
CELL_CHECKPOINT_S: Final = 0.2
CELL_CHECKPOINT_ITEMS: Final = 4_000
#: A stopping node waits for so many steps until a client pauses for a whole one, and for as many
#: again until the client's started requests are answered.
CELL_DRAIN_STEPS: Final = 40
CELL_DRAIN_STEP_S: Final = 0.025
#: The slots that `once` remembers for one lock, and the length of one.
ONCE_SLOTS_MAX: Final = 1_000
ONCE_SLOT_BYTES_MAX: Final = 64
