"""An operator who runs the command that each refusal names gets rid of a dead node."""

import re

import pytest
from runtime.membership.test_databases_plan import Regions

from ringleader.runtime.membership.planner import requests as ask
from ringleader.runtime.membership.planner.decide import AdminRequestRefused


def request_of(command):
    match command.split():
        case ["remove", name, *gone]:
            return ask.Remove(name, gone == ["--gone"])
        case ["set", "replicas", value]:
            return ask.SetPolicy(replicas=replicas_of(value))
        case ["set", "lock-replicas", value]:
            return ask.SetPolicy(cell_replicas=replicas_of(value))
        case ["set", "--db", number, "replicas", value]:
            return ask.SetDatabase(int(number), replicas_of(value))
    raise AssertionError(f"the advice is no whole command: {command}")


def replicas_of(value):
    by_dc = {dc: int(count) for dc, count in re.findall(r"(\w+)=(\d+)", value)}
    return by_dc or int(value)


def follow_advice(cluster, command):
    """Return the commands that were accepted, until this one was."""
    accepted, refused = [], []
    while True:
        assert command not in refused, f"the advice goes in a circle: {refused}"
        try:
            cluster.submit(request_of(command))
        except AdminRequestRefused as refusal:
            refused.append(command)
            command, *_ = re.findall("`ringleader cluster (.*?)`", str(refusal))
            continue
        cluster.run()
        accepted.append(command)
        if command.startswith("remove"):
            return accepted
        command, refused = refused[0], []


@pytest.mark.parametrize("dead", ["eu-1", "eu-2"])
@pytest.mark.parametrize(
    ("nodes", "settings", "steps"),
    [
        ({"eu": 3}, [], ["set replicas 2", "remove DEAD"]),
        ({"eu": 3, "us": 1}, ["replicas eu=3"], ["set replicas eu=2", "remove DEAD"]),
        ({"eu": 2, "us": 1}, ["replicas eu=2,us=1"], ["set replicas eu=1,us=1", "remove DEAD"]),
        ({"eu": 2, "us": 2}, ["replicas eu=2"], ["remove DEAD --gone"]),
        (
            {"eu": 3},
            ["--db 1 replicas 3", "lock-replicas 3"],
            ["set replicas 2", "set --db 1 replicas 2", "set lock-replicas 2", "remove DEAD"],
        ),
        ({"eu": 3}, ["--db 1 replicas 2", "--db 2 replicas 2"], None),
        ({"eu": 3}, ["replicas 2", "--db 1 replicas 3", "lock-replicas 3"], None),
    ],
)
def test_the_advice_ends_with_the_removal(nodes, settings, steps, dead):
    cluster = Regions(**nodes)
    for words in settings:
        cluster.submit(request_of(f"set {words}"))
        cluster.run()
    cluster.down[dead] = 6000
    accepted = follow_advice(cluster, f"remove {dead}")
    assert steps is None or accepted == [step.replace("DEAD", dead) for step in steps]
    assert not [group for group in cluster.map.groups.values() if dead in group.nodes]
