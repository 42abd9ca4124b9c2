"""`ringleader init` and `ringleader install`, which put a cluster on machines with systemd.

`init` keeps a cluster's sources in the *operator's folder*, and derives a *machine's folder* for
each machine from them. `install` puts such a folder in place, and starts its nodes.
"""
