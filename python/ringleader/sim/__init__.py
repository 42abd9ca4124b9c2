"""A deterministic simulator: a group of nodes in virtual time, with injected faults.

    clock, network, disk    virtual time, links, disks, and their faults
    profiles                named latencies and sets of faults
    processes               wall clocks that jump, and processes that pause
    world                   the nodes, and the state that faults and clients act on
    wrappers, paced         a node's storage, transport and machine, with checks and crashes
    family                  the parts that differ between Raft and Multi-Paxos
    groups, envelope        nodes that run several groups in a `RaftGroups`
    nemesis, rollback       the faults of a run, as a list that can be shrunk
    workload, commands      a key-value machine, its clients and their commands
    cluster                 assembles these parts, and runs the phases of a simulation
    invariants              what must hold at every step; `paxos_invariants` for Multi-Paxos
    checker, raft_*, paxos_*    check those invariants
    trace                   formats the last events before a violation
    linearizability         what must hold of the clients' history
    user                    your own state machine instead of the key-value one
    hash_seeds              compares processes that have different hash seeds
    replay, pickling        what those processes do with your state machine, and how they get it
    runner                  runs seeds and shrinks failures

The same seed gives exactly the same run. Each random component has its own `random.Random`, made
from the seed and a name. The seed also draws the settings: often tiny blocks, windows and segments,
leases and pre-vote on or off, and for Multi-Paxos the quorums. Each client has one operation in
progress at a time.

Tests show that each invariant fires, and give the linearizability checker wrong histories.
`tests/sim/scenarios/store/shard_mutants.py` injects bugs into shards and stores.
`tests/transcripts/` holds exact message orders for special cases.
"""
