"""The store, the lock service and a whole cluster under the simulator."""
