"""The client's rules against a real cell in this process, with a clock that the test moves."""

import itertools
import math
from contextlib import nullcontext
from functools import partial

import pytest
from services.locks.lone import Client, Lone

from ringleader import errors
from ringleader.locks import claims, options
from ringleader.locks.jute import Code, Op
from ringleader.locks.protocol import lock, znodes
from ringleader.locks.protocol.election import Candidate
from ringleader.locks.protocol.session import Session
from ringleader.locks.protocol.watch import Changes, StateChanges
from ringleader.services.locks.commands import KeeperError

STEP_S = 1 / 8


class Link:
    """The transport of one session.  While the network `is_silent`, no byte arrives."""

    mutex = nullcontext()

    def __init__(self, lone, given):
        self.lone, self.is_silent = lone, False
        self.session = Session(given, self, lone.now_s)
        self.client, self.unsent, self.takes = None, b"", []

    def write(self, data):
        self.unsent += data

    def abort(self):
        if self.client and not self.is_silent:
            self.client.close()
        self.client, self.unsent = None, b""

    stop = abort

    def call_back(self, take, is_urgent):
        self.takes.append(take)

    def exchange(self):
        """Returns whether any bytes have moved."""
        session = self.session
        if self.client is None and not (session.ended or self.is_silent):
            self.client = Client(self.lone)
            self.client.is_silent = True  # only the session pings
            session.connection_made("lone", 1)
        session.tick()
        while self.takes:
            for callback in iter(self.takes.pop(), None):
                callback()
        if self.is_silent or (client := self.client) is None:
            return False
        sent, self.unsent = self.unsent, b""
        if sent and not client.is_closed:
            client.feed(sent)
        received, client.received = bytes(client.received), bytearray()
        session.data_received(received)
        if client.is_closed:
            session.connection_lost("closed")
        return bool(sent or received)


class World:
    def __init__(self):
        self.lone, self.links = Lone(), []

    def start(self, given):
        self.links.append(Link(self.lone, given))
        return self.links[-1].session

    def connect(self, hosts="a", timeout=6, grace=45):
        session = self.start(options.checked(hosts, timeout, grace, None, None))
        self.run(session.open(math.inf))
        return session

    def step(self):
        """Move bytes, or else let some time pass."""
        if not sum(link.exchange() for link in self.links):
            self.lone.wait(STEP_S)
            for link in self.links:
                link.session.tick()

    def wait(self, seconds):
        until_s = self.lone.seconds + seconds
        while self.lone.seconds < until_s:
            self.step()

    def run(self, steps):
        while self.lone.seconds < 1000:
            try:
                next(steps)
            except StopIteration as end:
                return end.value
            self.step()
        raise AssertionError("the operation never ends")

    def seconds_until(self, error, steps):
        began_s = self.lone.seconds
        with pytest.raises(error):
            self.run(steps)
        return self.lone.seconds - began_s

    def lock(self, session, path="/lock", timeout=None, delay=None):
        claim = claim_on(session, path, delay)
        self.run(claim.acquire(session.deadline(timeout)))
        return claim

    def names(self, path="/lock"):
        return [*self.lone.machine.tree.children.get(path.encode(), ())]


def claim_on(session, path="/lock", delay=None):
    return lock.Claim(session, lock.request(session.path(path), b"", False, delay, "kazoo"))


@pytest.fixture
def world():
    return World()


# --- releases -----------------------------------------------------------------------------------


@pytest.mark.parametrize(("silence_s", "is_lost"), [(0, False), (4.5, False), (7, True)])
def test_the_end_of_a_block_raises_only_if_the_lock_was_lost(world, silence_s, is_lost):
    claim = world.lock(session := world.connect())
    session.transport.is_silent = True
    world.wait(silence_s)
    assert (session.state == "safe") == (not silence_s)
    session.transport.is_silent = False
    with pytest.raises(errors.LockLost) if is_lost else nullcontext():
        world.run(claim.finish())


def test_a_release_that_is_sent_twice_is_no_loss(world):
    claim = world.lock(session := world.connect())
    next(steps := claim.finish())
    session.transport.client.feed(session.transport.unsent)
    assert world.names() == []
    session.connection_lost("the reply is lost")
    world.run(steps)
    assert world.run(claim.finish()) is True


def test_the_lock_is_free_when_release_returns(world):
    claim = world.lock(world.connect())
    assert world.run(claim.release()) is True
    assert world.names() == []
    assert world.run(claim.release()) is True
    assert not claim.is_lost


def test_the_claim_is_gone_when_a_try_has_failed(world):
    world.lock(world.connect())
    with pytest.raises(errors.LockTimeout):
        world.lock(world.connect(), timeout=0)
    assert len(world.names()) == 1


@pytest.mark.parametrize(("timeout", "waits_s"), [(None, 4), (0, 0), (1, 1)])
def test_a_release_without_a_network_says_so_and_is_sent_later(world, timeout, waits_s):
    session = world.connect()
    claim, began_s = world.lock(session), world.lone.seconds
    session.transport.is_silent = True
    assert world.run(claim.release(session.deadline(timeout))) is False
    assert world.lone.seconds - began_s == pytest.approx(waits_s, abs=2 * STEP_S)
    session.transport.is_silent = False
    world.wait(0.5)
    assert (world.names(), session.state) == ([], "safe")


@pytest.mark.parametrize("fault", ["none", "request", "reply"])
@pytest.mark.parametrize("is_taken", [False, True])
def test_a_wait_that_is_cancelled_at_any_step_leaves_no_claim(world, is_taken, fault):
    """The connection may also break at that step, with the request or its reply under way."""
    session, other = world.connect(), world.connect()
    link = session.transport
    for moment in itertools.count():
        path = f"/locks/{moment}"
        holder = world.lock(other, path) if is_taken else None
        steps = claim_on(session, path).acquire(math.inf)
        for step in range(moment + 1):
            if step:
                world.step()
            if holder and step == 3:
                holder.withdraw()
            if next(steps, None) is None:
                assert moment >= 2
                return
        if fault == "reply":
            link.client.feed(link.unsent)
        if fault != "none":
            session.connection_lost("broken")
        steps.close()
        if holder:
            holder.withdraw()
        world.wait(2 * STEP_S)
        assert (world.names(path), session.state) == ([], "safe"), moment


# --- losses -------------------------------------------------------------------------------------


def test_a_holder_that_is_cut_off_hears_of_the_loss_before_another_holds(world):
    session, states = world.connect(), []
    claim, told = world.lock(session), []
    claim.lost.waiters.append(lambda: told.append(world.lone.seconds))
    StateChanges(session, states.append)
    session.transport.is_silent = True
    world.lock(world.connect())
    assert told == [pytest.approx(world.lone.seconds - 1, abs=3 * STEP_S)]
    assert states == ["jeopardy"]
    session.transport.is_silent = False
    world.wait(0.5)
    assert states == ["jeopardy", "lost"]


def test_a_lock_comes_back_after_a_short_jeopardy(world):
    session, states = world.connect(), []
    claim = world.lock(session)
    StateChanges(session, states.append)
    session.transport.is_silent = True
    world.wait(4.5)
    assert (claim.remaining_s, claim.is_lost) == (0, False)
    session.transport.is_silent = False
    world.wait(0.5)
    assert (claim.remaining_s > 0, claim.is_lost, states) == (True, False, ["jeopardy", "safe"])
    world.run(session.close())
    world.wait(0.5)
    assert states == ["jeopardy", "safe"]


@pytest.mark.parametrize("delay", [None, 7])
def test_a_lost_lock_of_a_surviving_session_is_freed_after_its_delay(world, delay):
    session = world.connect()
    world.run(world.lock(session, delay=delay).release())
    claim = world.lock(session)
    session.transport.is_silent = True
    world.wait(5.25)
    assert claim.check_lost()
    session.transport.is_silent = False
    world.wait(0.75 + (delay or 0))
    assert (session.state, claim.remaining_s, claim.is_lost) == ("safe", 0, True)
    assert len(world.names()) == 1
    world.wait(0.75)
    assert world.names() == []


def test_a_holder_that_was_not_told_of_a_loss_keeps_its_lock_while_the_session_lives(world):
    session = world.connect()
    claim = world.lock(session)
    session.transport.is_silent = True
    world.wait(5.25)
    session.transport.is_silent = False
    world.wait(3)
    assert (len(world.names()), claim.remaining_s > 0, claim.check_lost()) == (1, True, False)


def test_a_process_that_was_stopped_sees_the_loss_before_its_session_runs(world):
    claim = world.lock(world.connect())
    world.lone.seconds += 5
    assert claim.is_lost
    claim.withdraw()
    assert claim.is_lost


def test_close_reports_the_loss_before_it_frees_the_lock(world):
    session = world.connect()
    claim, closing = world.lock(session), session.close()
    next(closing)
    assert (claim.lost.is_set, len(world.names())) == (True, 1)
    world.run(closing)
    assert world.names() == []


# --- timeouts -----------------------------------------------------------------------------------


@pytest.mark.parametrize(("timeout", "waits_s"), [(0, 1), (1, 1), (3, 3)])
def test_the_timeout_of_a_lock_holds_on_a_silent_network(world, timeout, waits_s):
    session = world.connect(timeout=60)
    session.transport.is_silent = True
    steps = claim_on(session).acquire(session.deadline(timeout))
    assert world.seconds_until(errors.LockTimeout, steps) == waits_s
    world.run(session.close())  # as when the error leaves the block of `connect`
    assert world.lone.seconds == waits_s + 1


def test_the_timeout_of_a_lock_holds_if_the_network_falls_silent_in_the_queue(world):
    world.lock(world.connect())
    session = world.connect(timeout=60)
    steps = claim_on(session).acquire(session.deadline(5))
    while len(world.names()) < 2 or session.transport.unsent:
        next(steps)
        world.step()
    session.transport.is_silent = True
    assert 4.5 < world.seconds_until(errors.LockTimeout, steps) <= 5.25


def test_the_grace_period_holds_on_a_silent_network(world):
    session = world.connect(timeout=60, grace=2)
    session.transport.is_silent = True
    assert world.seconds_until(errors.CellUnavailable, znodes.exists(session, "/")) == 2
    assert world.seconds_until(errors.OutcomeUnknown, znodes.delete(session, "/a", None)) == 2
    began_s = world.lone.seconds
    world.run(session.close(session.deadline(0.5)))
    assert (world.lone.seconds - began_s, session.state) == (0.5, "lost")


def test_a_slow_write_outlasts_a_short_grace_period_while_pings_are_answered(world):
    session = world.connect(grace=3)
    kept = []
    world.lone.propose = kept.extend
    steps = znodes.create(session, "/slow", b"", False, False)
    while world.lone.seconds < 4.75:  # after 5 s, the node would close the connection
        next(steps)
        world.step()
    del world.lone.propose
    world.lone.propose(kept)
    assert world.run(steps) == "/slow"


def test_the_timeout_of_connect_holds_on_a_silent_network(world):
    session = world.start(options.checked("a", 60, 45, None, None))
    world.step()
    session.transport.is_silent = True
    assert world.seconds_until(errors.CellUnavailable, session.open(session.deadline(2))) == 2


# --- containers and chroots ---------------------------------------------------------------------


def test_released_locks_leave_no_znodes_but_the_chroot(world):
    session = world.connect("a/app/eu", timeout=60)
    world.run(world.lock(session, "/orders/17/lock").release())
    for level in ("/orders/17", "/orders", ""):
        assert world.names("/app/eu" + level)
        world.lone.time_ms = partial(int, world.lone.time_ms() + 61_000)
        world.wait(0.5)
    assert (world.names("/app"), world.names("/app/eu")) == ([b"eu"], [])


def test_a_lock_is_taken_though_its_parent_is_removed_meanwhile(world):
    session, plain = world.connect(), world.connect()
    world.run(znodes.make(plain, b"/orders"))
    steps = claim_on(session, "/orders/17").acquire(math.inf)
    next(steps)
    world.step()
    next(steps)
    link = session.transport
    first = 4 + int.from_bytes(link.unsent[:4])
    link.client.feed(link.unsent[:first])  # finds that /orders exists
    link.unsent, link.is_silent = link.unsent[first:], True
    world.run(znodes.delete(plain, "/orders", None))
    link.is_silent = False
    world.run(steps)
    assert len(world.names("/orders/17")) == 1


def test_a_chroot_is_added_to_all_paths_and_removed_from_all_results(world):
    inside, outside, changes = world.connect("a,b/app"), world.connect(), []
    world.run(Changes(inside, inside.path("/"), changes.append).open())
    assert world.run(znodes.create(inside, "/a/n-", b"1", False, True)) == "/a/n-0000000000"
    assert world.run(znodes.create(inside, "/", b"", False, True)) == "/0000000001"
    assert world.run(znodes.read(outside, "/app/a/n-0000000000"))[0] == b"1"
    assert world.run(znodes.children(inside, "/")) == ["0000000001", "a"]
    assert [each.path for each in changes] == ["/", "/a", "/a/n-0000000000", "/0000000001"]
    held, foreign = world.lock(inside, "/job"), world.lock(outside, "/apple")
    for session, path in (inside, "/job"), (outside, "/app/job"):
        assert world.run(lock.check(session, held.sequencer, path, True)) == held.generation
    with pytest.raises(errors.SequencerError, match="outside the chroot /app"):
        world.run(lock.check(inside, foreign.sequencer, None, False))
    with pytest.raises(errors.LimitError):
        inside.path("/" + "a" * 4092)


# --- elections ----------------------------------------------------------------------------------


def candidate(world, name):
    wanted = lock.request(b"/lock", name, False, None, "kazoo")
    return Candidate(options.checked("a", 6, 2, None, None), wanted, world.start)


def test_a_candidate_stands_again_in_a_new_session_after_an_expiry(world):
    a, b = candidate(world, b"a"), candidate(world, b"b")
    assert world.run(a.leader()) is None
    first = world.run(a.campaign(None))
    first.session.transport.is_silent = True
    second = world.run(b.campaign(None))
    assert (first.is_lost, world.run(b.leader()).data) == (True, b"b")
    again = a.campaign(None)
    for _ in range(40):  # longer than its grace period
        next(again)
        world.step()
    with pytest.raises(errors.MisuseError, match="already campaigning"):
        world.run(a.campaign(None))
    first.session.transport.is_silent = False
    second.withdraw()
    third = world.run(again)
    assert first.session.id != third.session.id
    assert first.generation < second.generation < third.generation
    assert len(world.names()) == 1


def test_a_campaign_gives_up_the_last_term_and_ends_at_its_timeout_or_at_close(world):
    a, b = candidate(world, b"a"), candidate(world, b"b")
    first = world.run(a.campaign(None))
    assert world.run(a.campaign(0)).generation > first.generation
    assert world.seconds_until(errors.LockTimeout, b.campaign(2)) == 2
    world.links[1].is_silent = True
    assert world.seconds_until(errors.LockTimeout, b.campaign(7)) == 7
    waiting = b.campaign(None)
    next(waiting)
    world.run(b.close(0))
    assert world.seconds_until(errors.SessionLost, waiting) == 0
    assert len(world.links) == 2


def test_a_candidate_whose_claim_is_deleted_stands_again(world):
    session = world.connect()
    holder, steps = world.lock(session), candidate(world, b"a").campaign(None)
    while len(world.names()) < 2:
        next(steps)
        world.step()
    world.run(znodes.delete(session, f"/lock/{world.names()[1].decode()}", None))
    holder.withdraw()
    assert world.run(steps).remaining_s


# --- waiters ------------------------------------------------------------------------------------


def run_all(world, waiters, seconds):
    until_s = world.lone.seconds + seconds
    while world.lone.seconds < until_s:
        for steps in waiters:
            next(steps)
        world.step()


def test_a_waiter_lists_the_queue_only_when_its_turn_may_have_come(world, monkeypatch):
    holder, session, listings = world.lock(world.connect()), world.connect(), []
    send = session.send

    def counted(*batch):
        listings.extend(call for call in batch if call.op == Op.GET_CHILDREN)
        send(*batch)

    monkeypatch.setattr(session, "send", counted)
    claims = [claim_on(session) for _ in range(10)]
    waiters = [claim.acquire(math.inf) for claim in claims]
    run_all(world, waiters, 13)
    session.connection_lost("for the test")
    run_all(world, waiters, 1)
    assert (len(world.names()), len(listings)) == (11, 1)
    for claim, steps in zip(claims, waiters, strict=True):
        holder.withdraw()
        world.run(steps)
        assert [*session.claims.values()] == [claim]
        holder = claim
    assert len(listings) == 11


def test_a_waiter_behind_one_that_gives_up_waits_for_the_holder(world):
    holder, session = world.lock(world.connect()), world.connect()
    first, second = (claim_on(session).acquire(math.inf) for _ in range(2))
    run_all(world, [first, second], 1)
    first.close()
    run_all(world, [second], 1)
    assert not session.claims
    holder.withdraw()
    world.run(second)
    assert len(session.claims) == 1


def test_a_waiter_whose_watch_is_refused_still_gets_the_lock(world, monkeypatch):
    def refuse(*arguments):
        raise KeeperError(Code.BAD_ARGUMENTS)

    holder, claim = world.lock(world.connect()), claim_on(world.connect())
    monkeypatch.setattr(world.lone.cell.watches, "check_room", refuse)
    run_all(world, [steps := claim.acquire(math.inf)], 1)
    holder.withdraw()
    began_s = world.lone.seconds
    world.run(steps)
    assert 4 < world.lone.seconds - began_s <= 6


def test_a_waiter_gives_up_after_the_grace_period(world):
    world.lock(world.connect())
    session = world.connect(grace=8)
    run_all(world, [steps := claim_on(session).acquire(math.inf)], 1)
    session.transport.is_silent = True
    assert 8 <= world.seconds_until(errors.CellUnavailable, steps) <= 12


def test_a_claim_looks_only_at_the_older_claims_that_exclude_it():
    markers = b"__rlock__", b"__lock__", b"__READ__", b"__rlock__", b"__WRIT__", b"__lock__"
    names = [b"id%b%010d" % (marker, number) for number, marker in enumerate(markers)]
    assert claims.up_to(names[3], names) == [names[1], names[3]]
    assert claims.up_to(names[4], names) == names[:5]
