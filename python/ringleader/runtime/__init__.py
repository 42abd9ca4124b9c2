"""The runtime: it runs consensus groups on real disks and sockets, and imports no service.

    service         the interface that a service implements
    runtime         one node: its log, peers, replicas and router, and the turn that drives them
    lifecycle       the description of a node, and the one sequence that starts and stops it
    admission       whether the node may vote, given the history of its data directory
    registry        the replicas that run on the node
    premap          starts and refetches replicas until the node has adopted the cluster map
    agent_host      runs the membership agent, which starts and drops replicas from then on

The subfolders hold the parts that these modules assemble: see docs/internals/architecture.md.
"""
