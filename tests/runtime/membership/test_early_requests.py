"""Admin requests that arrive before the coordinator knows enough to decide on them."""

import pytest
from msgspec.structs import replace
from runtime.membership.agents import World

from ringleader.runtime.membership.agent import PERIOD_S, REPORT_PERIOD_S, REPORTS_MISSED
from ringleader.runtime.membership.map.cluster_map import MAP_GROUP
from ringleader.runtime.membership.moves import messages
from ringleader.runtime.membership.planner import requests

SILENT_S = REPORTS_MISSED * REPORT_PERIOD_S


@pytest.fixture
def world():
    return World("raft")


def delay_first_report(world, seconds):
    """Have the coordinator forget a node, miss its reports for a time, and return its name."""
    coordinator = world.leader(MAP_GROUP)
    late = max(world.up.keys() - {coordinator.name})
    liveness = coordinator.agent.liveness
    others = {name: node for name, node in world.map.nodes.items() if name != late}
    liveness.use(replace(world.map, nodes=others))
    liveness.use(world.map)
    until = world.ticks + seconds / PERIOD_S
    record = liveness.record

    def record_unless_late(node, report):
        if node != late or world.ticks >= until:
            record(node, report)
        else:
            world.up[late].agent._note_change()  # it then reports again in its next tick

    liveness.record = record_unless_late
    world.up[late].agent._note_change()
    return late


def test_a_node_that_has_yet_to_report_is_not_removed_as_gone(world):
    world.join("d")
    world.settle()
    late = delay_first_report(world, 1)
    reply = world.ask(requests.Remove(late, is_gone=True))
    assert (reply.outcome, f"{late} is up" in reply.reason) == ("refused", True), reply


def test_the_status_does_not_call_that_node_down(world):
    delay_first_report(world, 0.7)
    status = world.ask()
    assert (bool(status.coordinator), [node.state for node in status.nodes]) == (True, ["up"] * 3)


def test_a_node_that_never_reports_delays_a_request_only_briefly(world):
    delay_first_report(world, 1000)
    began = world.ticks
    world.submit(requests.Pause())
    assert SILENT_S <= (world.ticks - began) * PERIOD_S < SILENT_S + 1


def test_the_coordinator_gives_the_status_although_a_node_never_reports(world):
    delay_first_report(world, 1000)
    assert world.ask().coordinator == world.leader(MAP_GROUP).name


def test_no_recovery_is_forced_over_nodes_that_have_yet_to_report(world):
    world.run(2)
    world.loses = lambda to, group, message: to == "a" and world.ticks < until
    until = world.ticks + 1 / PERIOD_S
    for host in list(world.up.values()):
        host.start()
    reply = world.ask(requests.Recover(("b", "c"), accepts_loss=True))
    assert (reply.outcome, "is up" in reply.reason) == ("refused", True), reply


def test_a_setting_of_the_lock_service_waits_until_the_map_has_that_service(world):
    request = requests.SetPolicy(cell_replicas=3)
    assert world.ask(request).outcome == "refused"
    world.up["a"].agent._setup = messages.NodeSetup(session_ms=60_000)
    world.run(2)
    assert world.ask(request).outcome == "later"
    del world.up["c"]  # the lock service cannot start without all nodes
    world.run(SILENT_S + 2)
    assert world.ask(request).outcome == "refused"
