"""The lock service under the simulator: `ringleader simulate --machine cell`.

    mirror      a simple reference implementation of the tree and its sessions
    oracle      checks each applied command; `RULES` lists all that is checked
    expiry      checks how long a silent session lives, given the outages
    replica     the real lock service on a simulated node, and its sockets
    wire        encodes requests in ZooKeeper's protocol
    session     a model client's connection, pings, watches and cache; checks every reply
    clients     what model clients do: lock, write, read, check sequencers, hang and die
    library     clients that run the real protocol code of `ringleader.locks`
    scenario    `CellScenario`, and the faults that it adds

The lock service's own messages share the links of the consensus group, with all their faults. ACLs,
quotas, bounds and read-only mode are not simulated.
"""
