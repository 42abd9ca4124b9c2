"""The server process of the store and the lock service, and the tools around it.

node        registers the services with a `Runtime`
serve       runs a node as a process: signals, logging and the garbage collector
reload      applies new certificates, passwords and the log level on SIGHUP
check       finds what would make a node refuse its data directory
backup/     writes, checks and restores backups
console/    the web console
local       runs a cluster of child processes on one machine
"""
