"""The client's rules, without sockets, threads or a clock of their own.

The threaded client, the asyncio client and the simulator all run this code.  Each of them supplies
a `session.Transport`, and a way to run `steps.Steps`.

    steps      operations that wait, written as generators
    calls      requests, and the errors that their replies mean
    session    the order of calls, pings, and for how long the session is certainly alive
    znodes     reads and writes
    lock       the lock recipe
    watch      watches and listeners
    cache      invalidating caches
    election   a candidate that outlives its sessions
"""
