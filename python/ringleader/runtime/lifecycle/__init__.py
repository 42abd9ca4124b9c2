"""The one way to start a node: a `NodeSpec` describes it, and a `Runner` takes it from there."""
