"""The web console: a read-only page at `/` of each node's HTTP port.

    site        routes the HTTP paths; `static/` is what the browser runs
    interfaces  what the console uses of its node
    access      decides who may see keys and locks
    gather      collects the status of each node
    overview    sums those up for the page
    keys, locks, moves    the other three views
    tasks       runs long work in short steps, and shares its results between viewers

A browser talks only to the node that served the page. While no browser asks, nothing runs.
"""
