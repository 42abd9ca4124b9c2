"""Simulates a cluster of replicated objects: `ringleader simulate --machine members`.

    bell: the replicated class, which notes what should not have happened to it
    history: the outcomes of all calls, and their checks
    program: the tasks that use the handles of one member
    process: a real runtime with the service of objects, on a computer of `scenarios.cluster`
    scenario: one run

Only the threads are left out: the program shares the event loop of its member.
"""
