"""A cluster that grows, shrinks and splits, simulated: `ringleader simulate --machine cluster`.

    truth       the invariants, and what is committed in each group
    computer    a node's disk and clock, which outlive its processes
    wire        the connections of one process
    process     a running node: the real agent, router, shards, stores, cores and log
    clients     their commands, and the check of their history
    operator    random wishes, new machines, lost disks
    faults      the faults of `sim.nemesis`, and those aimed at one step of a move
    copies      copies of node directories, started at other addresses
    ending      what must hold when all is over
    scenario    one run

Left out: handshakes and secrets, the cluster file, the lock service, and the Redis protocol.
"""
