"""Raft cores with a bug, for the tests of how the simulator reports and shrinks a failure."""

from typing import Any

from support.injection import changes_in, file_of, load
from support.mutants import Mutant

from ringleader.consensus import core
from ringleader.consensus.driver import Recovered
from ringleader.consensus.membership import Membership, NodeId
from ringleader.consensus.raft import core as raft
from ringleader.consensus.raft.config import Config

MUTANTS = {
    "votes for anyone": Mutant(changes_in(file_of(raft), ("if free and up_to_date:", "if free:"))),
    "never wins": Mutant(
        changes_in(file_of(raft), ('if outcome == "won":', 'if outcome == "never":'))
    ),
}
#: Only Raft and its base class are copied, so its messages are those that the simulator knows.
_COPIED = (core.__name__, raft.__name__)


class Broken:
    """A `CoreFactory` whose cores have one of the bugs in `MUTANTS`."""

    def __init__(self, name: str) -> None:
        self.raft = load(raft, MUTANTS[name].changes, _COPIED).Raft

    def __call__(
        self, node: NodeId, voters: Membership, recovered: Recovered, config: Config, seed: int
    ) -> Any:
        return self.raft(
            node,
            voters,
            log=recovered.log,
            config=config,
            seed=seed,
            hard_state=recovered.hard_state,
            snapshot=recovered.snapshot,
            partial=recovered.partial,
        )
