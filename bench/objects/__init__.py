"""The suite of replicated objects."""
