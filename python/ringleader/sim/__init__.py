"""A deterministic simulator: a group of nodes in virtual time, with injected faults.

    clock, network, disk    virtual time, links, disks, and their faults
    profiles                named latencies and sets of faults
    cluster                 the nodes, and the phases of a run
    nemesis                 the faults of a run, as a list that can be shrunk
    workload                a key-value machine and its clients
    invariants              what must hold at every step
    linearizability         what must hold of the clients' history
    transcript              small scenarios as text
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
`tests/transcripts/` holds exact
message orders for special cases.
"""
