"""Who gets the leads of a node that is stopped."""

from types import SimpleNamespace
from typing import Any

import pytest

from ringleader.consensus.membership import Membership
from ringleader.consensus.paxos.progress import Progress as PaxosProgress
from ringleader.consensus.raft.progress import Progress as RaftProgress
from ringleader.runtime.groups.replica import Replica
from ringleader.runtime.peers.peers import Peers
from ringleader.runtime.registry import ReplicaRegistry
from ringleader.services.store.machine.store import Store


def transferee_of(progress: dict[str, Any], commit: int = 10, **peers: str) -> str | None:
    """The transferee of "a" among replicas a, b, c, d, by what their leader knows of them."""
    core = SimpleNamespace(
        id="a", progress=progress, commit=commit, membership=Membership(["a", *progress])
    )
    driver: Any = SimpleNamespace(core=core, receive_all=None)
    clock: Any = None
    ignore: Any = None
    replica = Replica(
        0, driver, Store(), clock, on_dirty=ignore, on_refused=ignore, on_unknown=ignore
    )
    groups: Any = ReplicaRegistry.__new__(ReplicaRegistry)
    groups.diverged = dict
    groups.spec = lambda number: SimpleNamespace(replicas=("a", "b", "c", "d"))
    groups.peers = Peers.__new__(Peers)
    groups.peers.connected = lambda name: peers.get(name) != "gone"
    groups.peers.silent = lambda name: peers.get(name) == "silent"
    groups.peers.draining = lambda name: peers.get(name) == "draining"
    return ReplicaRegistry._transferee(groups, replica)


def transferee(held: dict[str, int], **peers: str) -> str | None:
    """The transferee, when these hold so much."""
    progress = {name: RaftProgress(name, match + 1, witness=False) for name, match in held.items()}
    for name, match in held.items():
        progress[name].match = match
        progress[name].active = peers.get(name) != "mute"
    return transferee_of(progress, **peers)


@pytest.mark.parametrize("state", ["gone", "silent", "draining", "mute"])
def test_who_cannot_lead_for_long_is_no_transferee(state: str) -> None:
    everything = dict.fromkeys("bcd", 12)
    assert transferee(everything) == "b"
    assert transferee(everything, b=state) == "c"
    assert transferee(everything, b=state, c=state, d=state) is None


def test_the_most_preferred_of_those_that_are_up_to_date() -> None:
    assert transferee({"b": 9, "c": 10, "d": 12}) == "c"
    assert transferee({"b": 3, "c": 7, "d": 5}) == "c"
    assert transferee({"c": 12, "d": 12}) == "c"  # b is no member now
    assert transferee({"b#7": 12, "c": 12}) == "b"
    assert transferee({"b": 3, "e#2": 12}) == "e"  # the map has yet to hear of e


def test_of_multi_paxos_what_it_held_before_counts() -> None:
    """`match` begins at the leader's commit index, whatever a member has."""
    progress = {"b": PaxosProgress("b", 10), "c": PaxosProgress("c", 10)}
    progress["c"].known = 10
    assert transferee_of(progress) == "c"
