"""The cluster file: its settings, its parser, and the initial placement of shards on nodes."""
