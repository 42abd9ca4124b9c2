"""The Redis protocol server: client connections, their commands and their replies.

The modules import each other in this order: `dispatch`, `state`, `client_state`, `reply_queue`,
`session`, `commands`, `server`. Each imports only earlier ones.
"""
