"""Replicates the instances of a user's class. The modules of this folder do no I/O.

decorators    `@command` and `@query`
context       `now()` and `random()` inside a command
values        the types that can be replicated
results       return values and exceptions as bytes
schema        a class's fields, methods, versions and fingerprints
entries       the commands in the log, and their replies
snapshots     the format of snapshots
checksums     the vote on the replicas' checksums
machine       the state machine
caller        the caller's side of a session
"""
