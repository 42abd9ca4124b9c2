"""The Redis protocol server: client connections, their commands and their replies.

The modules import each other in this order: `dispatch`, `state`, `session`, `commands`, `server`.
Each imports only earlier ones.
"""
