"""Measures Raft and Multi-Paxos in the same way, for `ringleader compare consensus`.

    algorithms      the algorithms, geometries and quorums to compare
    group           a group in virtual time: the simulator's clock, network and disks, counted
    loop            a group in one process and in real time, with nothing around the cores
    lines           lines of code, counted in the sources that are installed
    measures        the measurements and their results
    verdicts        conclusions from the results

Both cores use the same driver, disks, links and seeds, so all differences come from the cores.
Correctness is checked elsewhere, by `ringleader.sim.cluster`.
"""
