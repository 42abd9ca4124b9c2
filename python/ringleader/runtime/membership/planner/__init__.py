"""Pure functions that decide where replicas go."""
