"""A node's replicas of consensus groups, and their interfaces to machines and to clients."""
