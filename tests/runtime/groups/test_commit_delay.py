"""A round waits for the callers of the last one, but only while that pays.

The real `Proposer` runs on a simulated clock, beside shards whose commits take a fixed time.
"""

from collections import deque
from random import Random
from statistics import mean
from unittest.mock import Mock

import pytest
from support.node_group import NodeGroup

from ringleader.limits import COMMIT_DELAY_COMMANDS_MAX, SHARD_GATHER_S
from ringleader.runtime.groups.commit_delay import CommitDelay
from ringleader.runtime.groups.proposer import Proposer
from ringleader.sim.clock import Clock

COMMIT_US = 1000


class Shard:
    """Queues and wakes as a `Replica` does. A command is the function that gets its reply."""

    def __init__(self, node, may_wait):
        self.node, self.may_wait = node, may_wait
        self.is_busy = False
        self.commands = deque()
        self.inflight = self.sequence = self.wake_sequence = 0

    @property
    def queued(self):
        return len(self.commands)

    def enqueue(self, command):
        self.commands.append(command)
        self.sequence += 1
        if self.queued == 1 or self.sequence == self.wake_sequence:
            self.node.proposer.add(self)

    def flush(self, proposes):
        if proposes and self.commands:
            batch, self.commands = self.commands, deque()
            self.inflight += 1
            self.node.clock.after(COMMIT_US, self.commit, batch)
        return bool(self.commands)

    def commit(self, batch):
        self.inflight -= 1
        for command in batch:
            command()
        self.node.wake()


class Node:
    """An event loop with a proposer, and clients that note how long they wait."""

    def __init__(self, shards=1, may_wait=True):
        self.clock, self.random, self.waits_us = Clock(), Random(1), []
        self.proposer = Proposer(self, self.time, self.wake, pytest.fail)
        self.shards = [Shard(self, may_wait) for _ in range(shards)]

    def time(self):
        return self.clock.now_us / 1e6

    def call_later(self, delay_s, call):
        return self.clock.timer(round(delay_s * 1e6), lambda _: call(), None)

    def wake(self):
        self.call_later(1e-6, self.proposer.flush)

    def send(self, think_us=None):
        """Send a command. With `think_us`, its caller sends another that long after the reply."""
        sent_us = self.clock.now_us

        def on_reply():
            self.waits_us.append(self.clock.now_us - sent_us)
            if think_us is not None:
                self.clock.after(self.random.randint(*think_us), self.send, think_us)

        self.random.choice(self.shards).enqueue(on_reply)

    def with_callers(self, count, think_us):
        for _ in range(count):
            self.clock.after(self.random.randrange(2 * COMMIT_US), self.send, think_us)
        return self

    def with_arrivals(self, rate, seconds=2):
        at_us = 0
        while (at_us := at_us + round(self.random.expovariate(rate) * 1e6)) < seconds * 1e6:
            self.clock.after(at_us, self.send, None)
        return self

    def mean_wait_us(self, seconds=2):
        self.waits_us.clear()
        self.clock.run(self.clock.now_us + round(seconds * 1e6))
        return mean(self.waits_us)


@pytest.mark.ci
@pytest.mark.daily("2-1", "2-3")
@pytest.mark.parametrize("shards", [1, 3])
@pytest.mark.parametrize("callers", [2, 32])
def test_prompt_callers_wait_for_one_commit_instead_of_two(shards, callers):
    without = Node(shards, may_wait=False).with_callers(callers, (50, 200))
    assert without.mean_wait_us() > 1.8 * COMMIT_US
    assert Node(shards).with_callers(callers, (50, 200)).mean_wait_us() < 1.1 * COMMIT_US


def test_a_lone_caller_never_waits():
    node = Node().with_callers(1, (50, 5000))
    node.mean_wait_us()
    assert max(node.waits_us) <= COMMIT_US + 1


@pytest.mark.ci("20000")
@pytest.mark.parametrize("rate", [100, 1000, 20_000])
def test_independent_callers_are_hardly_delayed(rate):
    without = Node(may_wait=False).with_arrivals(rate)
    node = Node().with_arrivals(rate)
    assert node.mean_wait_us() < 1.04 * without.mean_wait_us()
    assert max(node.waits_us) < 4.1 * COMMIT_US


@pytest.mark.ci
def test_waiting_begins_again_when_the_callers_change():
    node = Node().with_arrivals(5000)
    node.mean_wait_us()
    node.with_callers(8, (50, 200)).mean_wait_us(0.5)
    assert node.mean_wait_us() < 1.1 * COMMIT_US


def test_a_stall_during_a_round_does_not_lengthen_the_wait():
    delay = CommitDelay()
    delay.begin(1, 1, 0.0, 0.3)
    assert delay.missing(1, 0.3) == 1
    assert delay.missing(1, 0.3 + SHARD_GATHER_S) == 0


def test_a_command_that_may_not_wait_ends_the_wait():
    node = Node(shards=2)
    usual, urgent = node.shards
    urgent.may_wait = False
    for _ in range(5):
        usual.enqueue(Mock())
    node.clock.run(COMMIT_US + 10)
    usual.enqueue(Mock())
    node.clock.run(COMMIT_US + 20)
    assert not usual.inflight
    urgent.enqueue(Mock())
    node.clock.run(COMMIT_US + 30)
    assert usual.inflight == urgent.inflight == 1


def test_large_rounds_do_not_wait():
    node = Node().with_callers(COMMIT_DELAY_COMMANDS_MAX + 1, (50, 200))
    assert node.mean_wait_us(0.2) > 1.8 * COMMIT_US


@pytest.mark.parametrize("is_pipeline", [False, True])
def test_a_replica_asks_for_a_turn_when_the_awaited_command_arrives(is_pipeline):
    group = NodeGroup()
    group.lead("a")
    replica, command = group["a"].shards[0], [b"SET", b"k", b"v"]
    replica.enqueue(command, Mock())
    replica.on_dirty, replica.wake_sequence = Mock(), replica.sequence + 3
    counts = []
    for _ in range(3):
        if is_pipeline:
            replica.enqueue_all([command, command], [Mock(), Mock()], None)
        else:
            replica.enqueue(command, Mock())
            replica.enqueue(command, Mock())
        counts.append(replica.on_dirty.call_count)
    assert counts == [0, 1, 1]
