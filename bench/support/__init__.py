"""What all suites share: the measuring harness, the inputs, the peers and the report."""
