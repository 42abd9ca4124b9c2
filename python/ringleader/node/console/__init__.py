"""The console: a page for people, at `/` of each node's HTTP port.  It only reads.

    site       the paths; `static/` is what the browser runs
    access     who may see keys and locks
    gather     the status of each node
    overview   what the page shows of it
    keys, locks, moves    the other three views
    pace       keeps all this cheap

A browser talks only to the node that served the page.  Nothing runs while nobody asks.
"""
