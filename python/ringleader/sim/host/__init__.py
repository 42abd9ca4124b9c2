"""The simulated machine on which a real node runs: the counterpart of `runtime.host`.

loop: an event loop of asyncio on virtual time
files: the small files of a data directory, in memory
sockets: TCP connections over `sim.network`
machine: the `Host` that joins these with a simulated disk and clock
"""
