"""The lock service: a ZooKeeper tree on one consensus group, without I/O or a clock of its own.

    client ─► connection ─► forwarder ─► the leader's log ─► machine ─► tree
                  ▲                                             │
                  └────── replies, watches, caches ◄────────────┘   on every replica

A *cell* is Chubby's word for the replicas of one lock service, which ZooKeeper calls an ensemble.
`cell.Cell` connects the parts of one replica. They keep these rules, which `sim.scenarios.locks`
checks:

S1  Attach. A session has one connection at a time, its *attachment*. A connect request is answered
    once its `Open` or `Attach` is applied on the client's node. From then on, writes of older
    connections of that session are ignored.
S2  Once, in order. The writes of an attachment are numbered, and a write runs only if its number is
    the next one. So a node may send a write again at any time. The reply comes from the node's own
    replica.
S3  Alive. Nodes send the leader heartbeats that name the sessions from which they have heard. The
    leader confirms a heartbeat only while it certainly leads. A ping is answered once its heartbeat
    is confirmed, and the replica has applied all that the leader had then.
S4  Expire. Only the leader expires a session, after a whole timeout without a heartbeat. The
    `Expire` command is ignored after a newer attachment or leader. Stalls and elections do not
    count towards the timeout, and do not restart it; see `deadlines.py`.
S5  Disconnect first. A node closes a connection before its session can expire: two thirds of the
    timeout after its last confirmed heartbeat, or up to nine tenths if the client was silent; see
    `pings.py`. So a client knows that its session is in doubt before another client can get its
    locks.
S6  Order. A session's requests take effect in order, and the state that it sees never goes back. A
    watch event comes before any reply that shows its change. No reply overtakes the answer to an
    earlier ping.
S7  Sync. `sync` waits until the replica has all that the leader had after the request arrived.
S8  Waits end. A connection's oldest request is answered in time, or the connection is closed. The
    limit is `CELL_HANDSHAKE_S` for a connect request, and `limits.patience_ms` plus `cache_ms` for
    a write. Rule S5 bounds all other waits.
"""
