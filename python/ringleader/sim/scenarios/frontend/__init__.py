"""Runs the real Redis front end in a simulated cluster, for `queues` and `transactions`.

process: a node of `scenarios.cluster` that serves Redis clients
clients: the clients' calls and connections
faults: the fault set `failovers`
scenario: the course of a run
"""
