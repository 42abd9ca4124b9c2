"""The store's replicated state machine: keys with their values, and the commands on them."""
