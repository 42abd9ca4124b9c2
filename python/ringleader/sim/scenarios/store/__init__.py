"""Runs the store's real replicas in the simulator, for `ringleader simulate --machine store`.

    model       a simple reference implementation of the commands
    replica     the replica with the simulator's checks, and the expected states
    clients     the clients' commands, and the checks of their replies
    scenario    `StoreScenario`, which puts these together

The real `runtime.groups.replica.Replica` runs unchanged. Its driver adds a name to each batch, and
the machine removes it. The name reveals a batch that is applied twice, or after it was refused.

Each store must equal the model after every entry. The commands of a connection must take effect in
order, stale reads must keep their bound, and a transaction must take effect exactly if no watched
key changed.
"""
