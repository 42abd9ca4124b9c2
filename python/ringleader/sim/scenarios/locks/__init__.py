"""The lock service under the simulator: `ringleader simulate --machine cell`.

    mirror      a second, plain tree with sessions
    truth       what the log says has happened; `RULES` lists all that is checked
    expiry      how long a silent session must and may live, given the outages
    replica     the real `Replica`, `CellGroup` and `Cell` on a simulated node, and their sockets
    wire        requests as ZooKeeper's bytes
    session     a client's connection, pings, watches and cache; it checks every reply
    clients     what clients do: lock, write, read, check sequencers, hang and die
    library     clients that run the real rules of `ringleader.locks`
    scenario    `Cells`, and the faults that it adds

The cell's own messages share the links of the consensus group, with all their faults.  ACLs,
quotas, bounds and read-only mode are not simulated.
"""
