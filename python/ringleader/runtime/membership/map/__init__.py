"""The replicated cluster map: its nodes, its policy, and the place of every replica."""
