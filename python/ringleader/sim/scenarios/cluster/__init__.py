"""Simulates a cluster that grows, shrinks and splits: `ringleader simulate --machine cluster`.

    checker: the invariants, and what is committed in each group
    computer: a node's disk and clock, which outlive its processes
    process: the real node on a simulated host, and what it shows to the checker
    clients: their commands, and the check of their history
    locks: clients of the lock service, and the check of their tickets
    operator: random admin requests, new machines, and remedies for lost disks
    databases: first uses of databases, and changes of their policies
    faults: the faults of `sim.nemesis`, and faults aimed at one step of a move
    rollback: the fault that restores a node's disk from an older image
    copies: copies of data directories that start at other addresses
    health: the check of the coordinator's status against the real state
    ending: what must hold at the end of a run
    scenario: one run

TLS, host names and the threads that watch a real machine are not simulated.
"""
