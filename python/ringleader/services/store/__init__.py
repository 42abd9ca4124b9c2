"""The key-value service: its state machine, its Redis protocol and its splits."""
