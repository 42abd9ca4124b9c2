"""Task queues while a datacenter fails. `python -m bench.queues --help` has the options."""
