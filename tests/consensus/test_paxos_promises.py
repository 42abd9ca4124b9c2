"""Promises in ranges: their size, their loss, nodes of earlier releases, and the stored commit."""

from dataclasses import replace
from random import Random

import pytest
from support.core_group import answer, work
from support.paxos_group import PLAIN, Group, b, packed, paxos, stored, value

from ringleader.consensus import ConfChange, Driver, MultiPaxos
from ringleader.consensus.paxos import Config, wire
from ringleader.consensus.paxos.messages import Prepare, Promise
from ringleader.consensus.paxos.promises import AFTER_SLOT, PATIENCE_TIMEOUTS, RANGE
from ringleader.errors import LimitError
from ringleader.storage.memory import MemoryStorage

SMALL = Config(max_block_bytes=100, max_inflight_chunks=2, max_inflight_bytes=300)
OLD = b(1, 3)


def entries(blocks):
    """The (slot, ballot, value) of each entry."""
    return [
        (slot, block.term(slot), bytes(block[slot]))
        for block in blocks
        if block is not None
        for slot in range(block.first, block.last + 1)
    ]


def as_released(group, id):
    """Let a node answer with whole promises, as one does that does not read `attempt`."""

    def passes(message):
        if isinstance(message, Prepare) and message.to == id and message.attempt >= AFTER_SLOT:
            asked = Prepare(message.sender, id, message.term, message.commit, 1)
            for reply in answer(group.cores[id], asked):
                reply.attempt = message.attempt
                group.network.append(reply)
            return False
        return True

    group.passes = passes


@pytest.mark.parametrize("seed", range(20))
@pytest.mark.parametrize("attempt", [1, AFTER_SLOT])
def test_a_promise_has_the_highest_ballot_of_each_slot_in_small_blocks(seed, attempt):
    random = Random(seed)
    aside = []
    for _ in range(random.randrange(5)):
        first = random.randrange(12, 40)
        ballots = sorted(b(random.randint(1, 5), 3) for _ in range(random.randint(1, 30)))
        aside.append(packed(first, ballots, [value(*it) for it in enumerate(ballots, first)]))
    highest = dict.fromkeys(range(3, 11), OLD)
    for slot, ballot, _ in entries(aside):
        highest[slot] = max(highest.get(slot, 0), ballot)
    config = replace(SMALL, max_inflight_chunks=1000)
    core = paxos(2, accepted=[OLD] * 10, aside=aside, config=config)
    replies = answer(core, Prepare(1, 2, b(9, 1), 2, attempt))
    expected = [(slot, it, value(slot, it)) for slot, it in sorted(highest.items())]
    assert entries(it.block for it in replies) == expected
    assert all(sum(len(entry[2]) for entry in entries([it.block])) <= 100 for it in replies)
    if attempt == 1:
        assert [(it.part, it.parts) for it in replies] == [
            (part, len(replies)) for part in range(len(replies))
        ]
        assert len({it.report for it in replies}) == 1
        assert replies[0].report < RANGE


def test_a_large_block_aside_is_reported_within_the_limit_of_a_message():
    large = packed(5, OLD, [bytes(2**16)] * 50)
    replies = answer(paxos(2, aside=[large]), Prepare(1, 2, b(9, 1), 0, AFTER_SLOT))
    assert entries(it.block for it in replies) == entries([large])
    assert max(len(wire.encode(it)) for it in replies) < 2**20 + 200


@pytest.mark.parametrize("loss_rate", [0, 0.2])
@pytest.mark.parametrize("config", [SMALL, replace(SMALL, pre_vote=False, check_quorum=False)])
def test_one_ballot_outlasts_many_timeouts_on_a_link_that_carries_a_block_in_a_tick(
    config, loss_rate
):
    group = Group(3, config, {2: stored([OLD] * 300), 3: stored([OLD] * 300), 1: stored(term=OLD)})
    random, used = Random(1), set()

    def passes(message):
        if isinstance(message, Promise) and message.block is not None:
            if message.sender in used:
                return False
            used.add(message.sender)
        return group.cores[1].now == 0 or random.random() >= loss_rate

    group.passes = passes
    candidate = group.cores[1]
    candidate.campaign()
    group.settle()
    ballot = candidate.term
    while candidate.role == "candidate" and candidate.now < 1000:
        used.clear()
        group.tick()
    assert (candidate.role, candidate.term) == ("leader", ballot)
    assert candidate.now > 2 * config.election_ticks
    group.heal()
    group.tick(10)
    for id in group.cores:
        assert group.applied[id] == [(slot, value(slot, OLD)) for slot in range(1, 301)]


def test_a_candidate_gives_up_when_no_more_ranges_arrive():
    group = Group(3, SMALL, {2: stored([OLD] * 300), 1: stored(term=OLD)})
    group.crash(3)
    group.passes = lambda message: not isinstance(message, Promise) or not 0 < message.part < 300
    candidate = group.cores[1]
    candidate.campaign()
    group.settle()
    ballot = candidate.term
    group.tick(PATIENCE_TIMEOUTS * SMALL.election_ticks - 1)
    assert (candidate.role, candidate.term) == ("candidate", ballot)
    group.tick(3 * SMALL.election_ticks)
    assert candidate.term > ballot


def test_a_candidate_takes_the_whole_promise_of_an_earlier_release():
    group = Group(3, SMALL, {2: stored([OLD] * 50), 1: stored(term=OLD)})
    group.crash(3)
    as_released(group, 2)
    group.elect(1)
    assert group.applied[1] == [(slot, value(slot, OLD)) for slot in range(1, 51)]
    assert sum(isinstance(it, Prepare) and it.to == 2 and not it.probe for it in group.sent) == 1


def test_a_leader_fetches_the_long_promise_of_a_new_voter():
    far = packed(20, OLD, [b"far"] * 100)
    group = Group([1], replace(SMALL, window=4), {1: stored(term=OLD), 2: stored(aside=[far])})
    leader = group.elect(1)
    group.start(2)
    leader.change_config(ConfChange(voters=[2]))
    group.tick(60)
    assert leader.membership.voters == (1, 2)
    assert group.applied[2] == [(slot, b"far") for slot in range(20, 120)]


def test_a_new_leader_proposes_the_values_as_fast_as_they_are_chosen():
    core = paxos(accepted=[OLD] * 300, config=replace(SMALL, pre_vote=False))
    core.campaign()
    work(core)
    ranges = answer(
        paxos(2, accepted=[OLD] * 300, config=replace(SMALL, max_inflight_chunks=1000)),
        Prepare(1, 2, core.term, 0, AFTER_SLOT),
    )
    for message in reversed(ranges):
        assert core.role == "candidate"
        answer(core, message)
    assert (core.role, core.term_start) == ("leader", 300)
    assert 0 < core.uncommitted_bytes < 2 * SMALL.max_inflight_bytes


@pytest.mark.parametrize("count", [30, 300])
def test_what_a_restart_recovers_does_not_grow_with_the_log(count):
    group = Group(3, replace(PLAIN, max_block_bytes=200))
    leader = group.elect(1)
    for _ in range(count):
        leader.propose([bytes(20)])
        group.settle()
    for id in (1, 2, 3):
        assert 0 < group.start(id).uncommitted_bytes < 300


def test_storing_the_commit_index_does_not_put_the_membership_in_doubt():
    group = Group(3, replace(PLAIN, max_block_bytes=200))
    leader = group.elect(1)
    leader.propose([bytes(300)])
    group.settle()
    leader.propose([b"next"])
    assert leader.ready().hard_state.commit == 1
    assert leader.is_membership_durable


def test_a_proposal_beyond_the_whole_window_raises_and_one_without_room_is_refused():
    class Silent:
        send = staticmethod(len)

    core = MultiPaxos(1, [1, 2, 3], config=replace(PLAIN, window=4))
    driver, outcomes = Driver(core, MemoryStorage(), Silent, None), []
    core.campaign()
    driver.pump()
    driver.receive(Promise(2, 1, core.term, core.attempt))
    with pytest.raises(LimitError, match="at most 4"):
        driver.propose([b"x"] * 5, outcomes.append)
    driver.propose([b"x"] * 4, outcomes.append)
    driver.propose([b"x"], outcomes.append)
    assert ([it.kind for it in outcomes], core.log.last, driver.failed) == (["refused"], 4, None)
