"""Names the feature level from which nodes may use each feature: `level >= features.USERS`.

`runtime.datadir.level` tracks the active level. docs/formats/log.md, "Levels", has the formats, and
the table of the store's commands has the level of each command.
"""

from typing import Final

#: Nodes send long replies as streams.
STREAMS: Final = 3
#: A cursor of SCAN names a slot, and no longer a shard.
SLOT_CURSORS: Final = 3
#: Known scripts run as INCRBY.EXISTING, LOCK.SHORTEN and LOCK.OWNED.
KNOWN_SCRIPTS: Final = 3
#: The store writes version 2 of its snapshot.
STORE_SNAPSHOT_2: Final = 3

#: A cluster has a map (`runtime.membership`).
MAPPED: Final = 4
#: Shards can be split.
SPLITS: Final = 4

#: The map may have databases, and places the lock service by datacenter.
DATABASES: Final = 5
#: Nodes send each other the messages of PUBLISH.
PUBSUB: Final = 5
#: A transaction may have keys in several shards.
TRANSACTIONS: Final = 5
#: Nodes send long arrays as streams.
ARRAY_STREAMS: Final = 5
#: Nodes forward a pipeline of writes as one request.
PIPELINES: Final = 5
#: Forwarded writes have request ids.
REQUEST_IDS: Final = 5
#: Nodes send the requests for READONLY reads, and for the freshness of a replica.
STALE_READS: Final = 5
#: Leaders link each batch of the store to the one before it.
LINKED_BATCHES: Final = 5
#: The store writes version 3 of its snapshot.
STORE_SNAPSHOT_3: Final = 5
#: A node that has a password refuses peers that do not authenticate.
PEER_AUTHENTICATION: Final = 5
#: The admin key can change.
KEY_ROTATION: Final = 5
#: The map validates disk ids. Older releases accept any, and all replicas must accept the same.
CHECKED_DISK_IDS: Final = 5
#: The leader of the lock service records deadlines in its log.
CHECKPOINTS: Final = 5

#: A backup freezes all groups, and so is of one moment.
FREEZES: Final = 6
#: All shards run a transaction or a script at the same time of their logs.
ONE_TIME: Final = 6
#: The map may have users.
USERS: Final = 6
#: A group that has lost its majority can go on from one survivor.
RECOVERY: Final = 6
#: Nodes forward the GETs of several clients as one request.
SHARED_GETS: Final = 6
#: The log of replicated objects holds the changes of rows, and no longer the commands.
OBJECT_CHANGES: Final = 6

#: The map records the epoch of the last change of users.
USERS_EPOCH: Final = 7
#: Nodes take detours around broken links, and send long frames in fragments.
LINKS: Final = 7
#: A client can raise the sequence number of a znode.
ADVANCE: Final = 7
#: The tables of an object may have directories and indexes, and snapshots have version 3.
OBJECT_INDEXES: Final = 7
#: A container in a field of an object may have a table of its own.
NESTED_TABLES: Final = 7
#: An item at the front of a table may have a negative position.
NEGATIVE_POSITIONS: Final = 7
#: A table that is replaced may give the numbers of its former items to others.
REUSED_NUMBERS: Final = 7
#: An object may have alarms.
ALARMS: Final = 7
#: An object may store integers of more than 64 bits.
LARGE_INTEGERS: Final = 7
#: A new version of a class may remove a field, or widen a type.
REMOVED_FIELDS: Final = 7
#: The row of an idempotency key has a digest of its call.
CALL_DIGESTS: Final = 7

#: Nodes tell each other of their Redis clients, and whether they are ready.
PRESENCE: Final = 8
#: A database may return popped elements whose delivery is not confirmed.
REDELIVERY: Final = 8
#: A script may write several log entries, outlast timeouts, and be killed.
LONG_SCRIPTS: Final = 8
#: A transaction may have more than `RELEASED_COMMANDS_MAX` commands.
LONG_TRANSACTIONS: Final = 8
#: The names of a znode's children may take more than `CELL_LISTING_BYTES_MAX`.
LONG_LISTINGS: Final = 8

#: Nodes send each other the messages of SPUBLISH.
SHARD_CHANNELS: Final = 9
#: The map's policy has the settings for Redis clients, and database 0 may act as a single Redis.
STORE_POLICY: Final = 9
#: A node tells a leader when the client of a forwarded command has given up.
ABANDONING: Final = 9
#: Nodes tell each other which databases their clients use, and when a command of theirs has failed.
CLIENT_FAILURES: Final = 9

#: A request id may name the request that must precede it, or say that connections share it.
REQUEST_SERIES: Final = 10
#: A user may have the right to the last part of a memory limit.
RESERVE: Final = 10
