"""A bug that would break an invariant stops its replica, and leaves the replica's data as it was.

The bugs are put into the source of the cores, so this file runs itself with RINGLEADER_PURE=cores.
It does that with `python -O`, where no assertion works.
"""

import json
import os
import subprocess
import sys
from contextlib import suppress
from functools import partial
from operator import attrgetter
from pathlib import Path

import pytest
from consensus.test_repair import ELECTION, Group
from support.injection import changes_in, patched

from ringleader.consensus import paxos, raft
from ringleader.errors import CoreInvariantError

HEARD = "self.timers.hear_leader(self.now)"
#: For a part of each error: the algorithm, the method, and its old and new texts.
BUGS = {
    "lower the commit index": (
        raft,
        "_become_leader",
        ("self.leader = self.id", "self._commit_to(0)"),
    ),
    "commit entry": (raft, "_on_append_entries", ("min(message.commit, matched)", "matched + 1")),
    "of a log that ends": (
        paxos,
        "_advance_commit",
        ("_commit_to(index)", "_commit_to(index + 1)"),
    ),
    "beyond the commit index": (
        raft,
        "ready",
        ("ceiling = min(pointers.commit, ", "ceiling = ("),
    ),
    "again after entry": (raft, "ready", ("applying_to(ready.applies)", "applying_to(1)")),
    "move the applied index": (raft, "applied", ("applied_to(index)", "applied_to(index + 1)")),
    "store entries up to": (raft, "ready", ("hand_over_to(last,", "hand_over_to(last + 1,")),
    "move the stable index": (
        raft,
        "_on_durable",
        ("stable_to(ready.last)", "stable_to(ready.last + 1)"),
    ),
    "truncate the log": (raft, "_hear_leader", (HEARD, "self._truncated_after(0)")),
    "below the commit index": (
        paxos,
        "_write",
        ("replaces = first <= self._last", "replaces, first = True, first - 1"),
    ),
    "install a snapshot": (raft, "_hear_leader", (HEARD, "self._restore(1, 1, self.membership)")),
    "go from term": (
        raft,
        "_step",
        ("if message.term > self.term:", "if message.term != self.term:"),
    ),
    "to term": (
        paxos,
        "_on_accept",
        ("if ballot < self.term:", "if False:"),
        ("ballot > self.term", "ballot != self.term"),
    ),
    "vote for": (raft, "_on_request_vote", ("self.vote is None", "True")),
    "end a repair": (raft, "_hear_leader", (HEARD, "self._stop_abstaining(sender)")),
}
#: Bugs that each message or each timer meets: the algorithm, the method, the node, and a statement.
LASTING_BUGS = {
    "raft message": (raft, "_hear_leader", "b", HEARD),
    "paxos message": (paxos, "_hear_leader", "b", HEARD),
    "timer": (raft, "_on_leader_deadline", "a", "config = self.config"),
}


def disturb(group: Group) -> None:
    """Write, let two nodes campaign at once while the leader is cut off, and let it return."""
    group.write("a", b"new")
    group.cuts = {"a"}
    for name in "bc":
        group[name].campaign()
    for name in "bc":
        group.drivers[name].pump()
    group.deliver()
    group.run_until(group.leaders, only="bc")
    group.cuts = set()
    group.run(2, only="a")
    group.run(ELECTION)


def outcome(family, method: str, *replacements: tuple[str, str]) -> dict:
    """Run a group with a bug until a replica stops, and then restart all without it."""
    group = Group(family, pre_vote=False, check_quorum=False)
    with patched(changes_in(attrgetter(method)(type(group["a"])), *replacements)):
        try:
            disturb(group)
        except CoreInvariantError as raised:
            error = raised
        else:
            return {"error": ""}
    (name,) = [it for it in group.names if group[it]._pointers.failure is error]
    image, sent_count, driver = group.image(name), len(group.sent), group.drivers[name]
    for _ in range(3 * ELECTION):
        with suppress(CoreInvariantError):
            driver.tick()
    found = {
        "error": str(error),
        "has failed": driver.failed is error,
        "is silent": (group.image(name), len(group.sent)) == (image, sent_count),
    }
    group.cuts = set()
    group.wire.clear()
    for each in group.names:
        group.start(each)
    group.run_until(lambda: all(b"old" in group.commands(it) for it in group.names))
    return found


def errors_of_a_lasting_bug(family, method: str, name: str, old: str) -> int:
    """Count the calls of one replica's driver that raise, if each call of `method` meets a bug."""
    group = Group(family)
    driver, count = group.drivers[name], 0
    heartbeat = next(it for it in reversed(group.sent) if it.to == name)
    bug = (old, f"{old}; self._commit_to(0)")
    with patched(changes_in(attrgetter(method)(type(group[name])), bug)):
        for _ in range(ELECTION):
            for call in (driver.tick, partial(driver.receive, heartbeat)):
                try:
                    call()
                except CoreInvariantError:
                    count += 1
    return count


@pytest.fixture(scope="module")
def outcomes() -> dict:
    env = os.environ | {"RINGLEADER_PURE": "cores", "PYTHONPATH": str(Path(__file__).parents[1])}
    return json.loads(subprocess.check_output([sys.executable, "-O", __file__], env=env))


@pytest.mark.ci
@pytest.mark.parametrize("said", BUGS)
def test_the_bug_stops_its_replica(outcomes, said):
    found = outcomes[said]
    assert said in found.pop("error")
    assert found == {"has failed": True, "is silent": True}


@pytest.mark.ci
@pytest.mark.parametrize("name", LASTING_BUGS)
def test_a_stopped_replica_does_not_go_on_raising(outcomes, name):
    """Each error ends the connection or the round of ticks that the other groups share."""
    assert outcomes[name] == 2  # from the broken step, and from the `ready()` that stops the driver


@pytest.mark.parametrize("family", [raft, paxos], ids=["raft", "paxos"])
def test_the_same_run_passes_without_a_bug(family):
    group = Group(family, pre_vote=False, check_quorum=False)
    disturb(group)
    assert [group.commands(name) for name in group.names] == [[b"old", b"new"]] * 3


if __name__ == "__main__":
    found = {said: outcome(*bug) for said, bug in BUGS.items()}
    found |= {name: errors_of_a_lasting_bug(*bug) for name, bug in LASTING_BUGS.items()}
    print(json.dumps(found))
