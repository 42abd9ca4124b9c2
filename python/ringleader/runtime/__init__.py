"""The runtime: it runs consensus groups on real disks and sockets, and imports no service.

Each of these folders imports only those above it:

    base        the clock, the scheduler of long jobs, replies, streams and the rights of users
    datadir     a data directory's identity, disk id and feature level
    config      the cluster file, the environment variables, and the first layout of shards
    net         listeners, name lookups and TLS
    monitor     the HTTP port, health, metrics and logs
    peers       connections and RPCs between nodes
    groups      replicas, their proposals and reads, and the table of client sessions
    routing     the way of a command to its leader, with retries and request ids
    membership  the cluster map, the planner, moves, joins and admin requests
    backup      the backup file, the transfer of snapshots for it, and restores

These modules assemble them:

    service     the interfaces that a service implements
    host        the node's only way to clocks, randomness, files, threads and sockets
    runtime     one node: its log, peers, replicas and router
    turn        the work of each wake-up of the event loop
    lifecycle   the description of a node, and the one sequence that starts and stops it
    admission   whether the node may vote, given the history of its data directory
    copies      doubts the vote of a node whose directory may be an older copy
    registry    the replicas that run on the node
    founding    the first map of a cluster, and the replicas with which a node begins
    agent_host  runs the membership agent, which starts and drops all replicas
    memory      which writes the leaders refuse because memory is short
    users       who may log in
    user_sync   makes the node catch up with a change of users before it serves them
    observer    logs changes of leaders, faults of replicas and shortages

docs/internals/node.md explains how they work together.
"""
