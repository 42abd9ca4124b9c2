"""Tables of rings in either implementation. `module` is that implementation's kernel `ring`."""

import importlib
from types import ModuleType
from typing import Any


def _placers(module: ModuleType) -> ModuleType:
    return importlib.import_module(module.__name__.removesuffix("ring") + "placer")


def ring_table(
    module: ModuleType, kind: int, seed: int, seed_hi: int, nodes: Any, *points: Any
) -> Any:
    """`points` are the counts, and perhaps the tokens."""
    state = module.State(kind, seed, seed_hi, tuple(node.name for node in nodes), *points)
    return _placers(module).Placer(state, tuple(nodes))


def changing_ring(module: ModuleType) -> Any:
    """The kernel's base class of locators, with a method for each change of a ring."""
    placers = _placers(module)

    class Ring(placers.PlacerBase):
        def build(self, *arguments: Any) -> None:
            self._publish(ring_table(module, *arguments))

        def add(self, position: int, node: Any, count: int) -> None:
            self._splice(position, position, (node,), count)

        def drop(self, position: int) -> None:
            self._splice(position, position + 1, (), 0)

        def set(self, position: int, node: Any, count: int) -> None:
            self._splice(position, position + 1, (node,), count)

        def _splice(self, lo: int, hi: int, new: Any, count: int) -> None:
            nodes = self.table.nodes[:lo] + new + self.table.nodes[hi:]
            change = lo, len(new) - (hi - lo), count
            state = self.table.state.with_counts(tuple(node.name for node in nodes), [change])
            self._publish(placers.Placer(state, nodes))

        def patch(self, nodes: Any, *edits: Any) -> bool:
            state = self.table.state.with_edits(tuple(node.name for node in nodes), *edits)
            if state is not None:
                self._publish(placers.Placer(state, nodes))
            return state is not None

    return Ring()
