"""The three hot paths in CPU time, each beside its peers, our reference and a baseline."""
