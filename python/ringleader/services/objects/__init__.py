"""Replicates the instances of a user's class. The modules of this folder do no I/O.

decorators    `@command` and `@query`
context       `now()`, `random()` and `object_name()` inside a method
alarms        `set_alarm()`, `get_alarm()` and the like inside a method
declarations  the fields, methods and versions that a class declares
hints         the evaluated annotations of a class, and advice if they cannot be evaluated
constants     the class attributes that no command may change
signatures    the signatures of methods, and their packed calls
results       return values and exceptions as bytes
entries       the commands in the log, and their replies
caller        the caller's side of a session
machine       the state machine
snapshots     the formats of snapshots
checksums     the vote on the replicas' checksums

The leader runs the methods, and the log holds what they have changed:

codec         checks values and encodes them, with `records` for classes that have fields
simple        the short way for records of scalars
shapes        whether one version of a type can read what another has stored
methods       the arguments and results of methods
models        a member's classes, and which of them fit a shard
rows          the stored objects
pages, keys   the pages of a container's items, their directory, and the index of their keys
hashes        the hashes of keys, and all that those depend on
containers    `Table`, `TableSet` and `TableQueue`, which load their items one by one
tables        what a call has read and changed of those
buffers       the items that a batch has written, until it encodes their pages
kept          the decoded values of plain types and their changes, with `inner` for their tables
layouts       where the values of each class have their parts
cache         lends the kept values to calls, and limits what `memory` counts for them
savepoints    undoes an atomic command that another method has called
tracker       finds the changes since a savepoint, which `restoring` undoes in place
watched       spares savepoints the comparison of a plain dict that is used by keys
fields        loads the fields that a call uses, and finds their changes
copies        runs a method on a live copy of an object
readers       runs queries on the committed rows
repeats       whether a call with an idempotency key repeats the first one
jobs          the work that runs on other threads, under the deadlines of `guard`
bounded       the methods that need no other thread, and the queries that only read
leader        the replica that runs jobs, and proposes their changes

Under replay, every replica runs the commands:

replay        the instances of a shard, and their conversion to rows
values        the types that replay supports
schema        the encoding and the fingerprints of a replayed class
"""
