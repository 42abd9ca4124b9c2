"""Simulates transactions across shards: `ringleader simulate --machine transactions`.

    serializability: the search for anomalies in a history of reads and appends
    calls: what clients ask, and how their replies become such a history
    clients: their connections, and their random commands
    process: a node of `scenarios.frontend` that counts the events of the protocol
    faults: the fault set `failovers`, aimed at coordinators and participants
    scenario: one run

The search for anomalies sees only the clients' commands and replies.
"""
