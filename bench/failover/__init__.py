"""Real clients while their node fails. `python -m bench.failover --help` has the options."""
