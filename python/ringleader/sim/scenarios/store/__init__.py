"""The node's own shards under the simulator: `ringleader simulate --machine store`.

    mirror      a second, simple implementation of the commands
    scenario    `StoreScenario`: a `sim.workload.Scenario`
                with a `runtime.groups.replica.Replica` on every
    node
    clients     the clients' commands, and the checks of their replies

This package joins `ringleader.sim` and `ringleader.node`, which do not import each other. The real
shard code runs unchanged. Its driver adds a name to each batch, and the machine removes it. The
name reveals a batch that is applied twice, or after it was refused.

Each store must equal the mirror after every entry. Commands of a connection take effect in order,
stale reads keep their bound, and a transaction takes effect exactly if no watched key changed.
"""
