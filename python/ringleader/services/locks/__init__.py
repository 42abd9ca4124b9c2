"""The lock service: a ZooKeeper tree on one consensus group, without I/O or a clock of its own.

    client ─► speaker ─► courier ─► the leader's log ─► machine ─► tree
                 ▲                                         │
                 └──── replies, watches, caches ◄──────────┘   on every replica

`service.Cell` connects the parts.  They keep these rules, which `cellsim` checks:

S1  Attach.  One connection speaks for a session: its *attachment*.  A connection is answered once
    its `Open` or `Attach` is applied on its node.  From then on, writes of older ones are void.
S2  Once, in order.  A write has a number in its attachment, and runs only if that number is next.
    So a node may send it again at any time.  The reply comes from the node's own replica.
S3  Alive.  Nodes tell the leader whom they have heard.  It confirms only while it certainly leads.
    A ping is answered once it is confirmed, and the replica has all that the leader had then.
S4  Expire.  Only the leader expires a session, after a whole timeout without news.  The command is
    void after a newer attachment or leader.  Stalls and elections do not count towards the timeout,
    and do not start it again: `deadlines.py`.
S5  Let go.  A node closes a connection before its session can expire: two thirds of the timeout
    after its last confirmed news, or up to nine tenths if the client was silent (`pings.py`).  So a
    client knows that it is in doubt before another one can get its locks.
S6  Order of sight.  A session's requests take effect in order, and what it sees never goes back.
    An event comes before any reply that shows its change.  No reply overtakes that to a ping.
S7  Sync.  `sync` waits until the replica has all that the leader had after the request arrived.
S8  Waits end.  A connection's oldest request is answered, or the connection is closed: a greeting
    within `CELL_HANDSHAKE_S`, a write within the patience plus `cache_ms`, all else by S5.
"""
