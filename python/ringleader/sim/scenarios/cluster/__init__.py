"""Simulates a cluster that grows, shrinks and splits: `ringleader simulate --machine cluster`.

    checker: the invariants, and what is committed in each group
    computer: a node's disk and clock, which outlive its processes
    wire: the connections of one process
    process: a running node, with the real agent, router, replicas, stores, cores and log
    clients: their commands, and the check of their history
    operator: random admin requests, new machines, and remedies for lost disks
    databases: first uses of databases, and changes of their policies
    faults: the faults of `sim.nemesis`, and faults aimed at one step of a move
    rollback: the fault that restores a node's disk from an older image
    copies: copies of data directories that start at other addresses
    health: the check of the coordinator's status against the real state
    ending: what must hold at the end of a run
    scenario: one run

Handshakes and secrets, the cluster file, the lock service and the Redis protocol are not simulated.
"""
