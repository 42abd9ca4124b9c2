"""Runs replicated objects in the simulator, for `ringleader simulate --machine objects`.

    group       the real machine and replica on each node, and the callers' way to them
    threads     runs the leader's jobs
    journal     the class that the scenario replicates, in two versions
    oracle      a model of that class and of the rules of sessions
    scenario    `ObjectScenario`: the callers, and the operator who upgrades and makes checkpoints
    user        runs a user's class instead, for `ringleader.replicated.testing.check`
    replay      applies the log of a user's class again in other processes

`ObjectMachine`, `Replica` and the caller's `ClientSession` run unchanged. The router and the
sockets are replaced by links that delay, reorder and lose requests and replies. The scenario
`members` runs whole members instead.
"""
