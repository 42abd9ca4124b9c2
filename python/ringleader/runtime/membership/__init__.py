"""Changes a running cluster: keeps the cluster map, admits nodes, and moves replicas."""
