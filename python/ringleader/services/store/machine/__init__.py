"""The replicated state machine: keys with their values, and the commands that work on them."""
