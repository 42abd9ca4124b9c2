"""A survivor that takes its group over keeps all that it has accepted, and commits alone."""

from typing import Any

import pytest
from consensus.test_repair import Group

from ringleader.consensus import paxos, raft
from ringleader.consensus.log import Log
from ringleader.consensus.ready import Ready
from ringleader.runtime.groups import takeover
from ringleader.storage.record import LogIdentity
from ringleader.storage.wal import GroupStorage

HEIR = "b#101"


def take_over(group: Group) -> None:
    """Let b continue its log as `HEIR`, write a command, and start again from the disk."""

    def load() -> tuple[Any, Any, Any]:
        storage = GroupStorage(group.disks["b"], LogIdentity("test", "b"))
        found = storage.load()
        state = {"log": found.log, "hard_state": found.hard_state}
        if group.family is paxos:
            state["aside"] = found.aside
        make = raft.Raft if group.family is raft else paxos.MultiPaxos
        return make(HEIR, [], config=group.config, **state), found, storage

    core, found, storage = load()
    assert takeover.is_due(core)
    takeover.write(core, found, storage, [b"after the loss"])
    core, _, storage = load()
    assert not takeover.is_due(core)
    old = group.drivers["b"]
    group.drivers = {HEIR: type(old)(core, storage, old.transport, type(old.machine)())}
    group.run_until(lambda: group[HEIR].role == "leader", only=[HEIR])
    group.drivers[HEIR].propose([b"alone"], lambda outcome: None)
    group.run(2, only=[HEIR])


@pytest.mark.parametrize("family", [raft, paxos], ids=["raft", "paxos"])
def test_entries_that_it_does_not_know_to_be_committed_stay(family: Any) -> None:
    group = Group(family)
    group.drops = lambda message: message.to == "a"
    assert group.write("a", b"unconfirmed") == []
    take_over(group)
    assert group.commands(HEIR) == [b"old", b"unconfirmed", b"after the loss", b"alone"]


def test_entries_beside_a_paxos_log_stay_in_their_highest_ballot() -> None:
    group = Group(paxos)
    last, ballot = group["b"].log.last, group["b"].term
    storage = GroupStorage(group.disks["b"], LogIdentity("test", "b"))
    storage.load()
    for term, commands in ((ballot, [b"one"]), (ballot - 1, [b"outvoted", b"two"])):
        log, ready = Log(last, 1), Ready(1)
        log.append(term, commands)
        ready.aside = [log.block(last + 1, log.last + 1)]
        storage.write(ready, lambda ready: None)
    take_over(group)
    assert group.commands(HEIR) == [b"old", b"one", b"two", b"after the loss", b"alone"]
