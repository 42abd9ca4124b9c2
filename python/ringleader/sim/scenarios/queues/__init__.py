"""Simulates task queues in a whole cluster: `ringleader simulate --machine queues`.

    calls: what clients ask, and the Python scripts that stand in for Lua
    history: every change of every queue, and the check of the clients' replies against it
    redelivery: the check of a queue whose elements return unless their delivery is confirmed
    process: a node of `scenarios.frontend` that reports the changes of its queues
    clients: their connections, and their random commands
    faults: the fault set `failovers`, aimed at the queues
    scenario: one run

The checks see only the queues' elements and the clients' replies. They read no id of a batch or a
request, and no record of a reply.
"""
