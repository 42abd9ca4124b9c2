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
    runner                  runs seeds and shrinks failures

The same seed gives exactly the same run. Each random component has its own `random.Random`, made
from the seed and a name.
"""
