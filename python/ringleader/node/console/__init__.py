"""The web console: a read-only page at `/` of each node's HTTP port.

    service     runs the console on a node of the store, or on a member
    site        routes the HTTP paths; `static/` is what the browser runs
    data        adds the store's views of keys and locks
    interfaces  what those use of their node
    access      decides who may see keys and locks
    gather      collects the status of each node
    overview, figures     sum those up for the page
    history, events       keep each node's last hour and its events, and merge them
    keys, locks, moves    the other three views
    tasks       runs long work in short steps, and shares its results between viewers

A browser talks only to the node that served the page. While no browser asks, a node only
records its own history, and asks no other node.
"""
