"""A driver's callbacks: their errors, the notices, the end of a change, and the awaitable forms."""

import asyncio
from collections import deque
from functools import partial

import pytest
from consensus.test_driver import Machine, Node, kinds

from ringleader.consensus import ConfChange, Driver, Membership, MultiPaxos, Raft, aio, load_core
from ringleader.errors import MembershipError, NotLeader, ProposalRefused, StorageError
from ringleader.storage.memory import MemoryStorage


class Group:
    """Three voters, of which 1 leads, and the nodes 4 and 5, which may join."""

    def __init__(self, algorithm):
        self.queue, self.down = deque(), set()
        self.leaders = {id: [] for id in range(1, 6)}
        self.members = {id: [] for id in range(1, 6)}
        self.drivers = {}
        for id in range(1, 6):
            storage = MemoryStorage()
            core = load_core(algorithm, id, [1, 2, 3] if id <= 3 else [], storage, seed=id)
            notices = {"on_leader": self.leaders[id].append, "on_members": self.members[id].append}
            self.drivers[id] = Driver(core, storage, self, Machine([]), **notices)
        self.first = self.drivers[1]
        self.first.core.campaign()
        self.first.pump()
        self.run(3)

    def send(self, messages):
        self.queue += messages

    def run(self, ticks=0):
        for tick in range(ticks + 1):
            for driver in self.drivers.values() if tick else ():
                driver.tick()
            while self.queue:
                message = self.queue.popleft()
                if not {message.sender, message.to} & self.down:
                    self.drivers[message.to].receive(message)

    async def until(self, call):
        """Run the group until the call has ended, and return its result."""
        task = asyncio.ensure_future(call)
        for _ in range(200):
            await asyncio.sleep(0)
            if task.done():
                break
            self.run(1)
        return task.result()


@pytest.fixture(params=[Raft, MultiPaxos])
def group(request, caplog):
    yield Group(request.param)
    assert not caplog.get_records("call"), "a callback has raised an exception"


def raising(error, *_):
    raise error


# --- errors of callbacks ---------------------------------------------------------------------


@pytest.mark.parametrize("error", [ValueError("late"), asyncio.CancelledError("late")])
@pytest.mark.parametrize("end", ["applied", "timeout", "close"])
def test_the_error_of_a_callback_is_logged_and_harms_nobody_else(error, end, caplog):
    node = Node(on_leader=partial(raising, error)).lead()
    caplog.clear()
    node.driver.propose([b"a"], partial(raising, error))
    node.driver.read(partial(raising, error))
    proposal, read = node.propose(b"b"), node.read()
    if end == "applied":
        node.ack()
    elif end == "timeout":
        for _ in range(100):
            node.driver.tick()
    else:
        node.driver.close()
    assert kinds(proposal + read) == (
        ["applied", "applied"] if end == "applied" else ["unknown", "refused"]
    )
    assert (node.driver.failed is None) == (end != "close")
    assert len(caplog.records) >= 2
    assert {(it.name, it.exc_info[1]) for it in caplog.records} == {("ringleader.consensus", error)}


@pytest.mark.parametrize(("error", "strict"), [(ValueError(), True), (KeyboardInterrupt(), False)])
def test_the_errors_of_callbacks_that_do_stop_a_driver(error, strict):
    node = Node(strict_callbacks=strict).lead()
    node.driver.propose([b"a"], partial(raising, error))
    with pytest.raises(type(error)):
        node.ack()
    assert node.driver.failed is error


def test_a_disk_that_fails_inside_a_callback_is_no_error_of_the_callback():
    node = Node().lead()
    node.driver.read(lambda outcome: node.propose(b"again"))
    node.disk.broken = True
    with pytest.raises(StorageError):
        node.ack()
    assert isinstance(node.driver.failed, StorageError)


def test_a_callback_that_raises_the_failure_again_leaves_nobody_waiting():
    node = Node().lead()
    node.driver.propose([b"a"], lambda outcome: raising(node.driver.failed))
    proposal, read = node.propose(b"b"), node.read()
    node.driver.close()
    assert kinds(proposal + read) == ["unknown", "refused"]


def test_a_callback_may_close_the_driver_while_requests_time_out():
    node = Node().follow()
    node.driver.read(lambda outcome: node.driver.close())
    read, proposal = node.read(), node.propose(b"a")
    for _ in range(100):
        node.follow().driver.tick()
    assert kinds(read + proposal) == ["refused", "unknown"]


# --- notices ---------------------------------------------------------------------------------


def test_each_leader_is_announced_once(group):
    assert group.leaders == {1: [1], 2: [1], 3: [1], 4: [], 5: []}
    group.down = {1}
    group.run(60)
    new = group.drivers[2].core.leader
    assert new in (2, 3)
    assert group.leaders[1] == [1, None]
    group.down = set()
    group.run(30)
    for id in (1, 2, 3):
        assert [leader for leader in group.leaders[id] if leader] == [1, new]
        group.drivers[id].close()
        assert group.leaders[id][-2:] == [new, None]


def test_a_notice_may_call_the_driver():
    outcomes = []
    node = Node(on_leader=lambda leader: node.driver.propose([b"mine"], outcomes.append))
    node.lead()
    assert (kinds(outcomes), node.machine.commands) == (["applied"], [b"mine"])


@pytest.mark.ci("MultiPaxos-ConfChange(voters=(4, 5), remove=(3,))-Membership((1, 2, 4, 5))")
@pytest.mark.parametrize(
    ("change", "after"),
    [
        (ConfChange(learners=[4]), Membership([1, 2, 3], learners=[4])),
        (ConfChange(voters=[4, 5], remove=[3]), Membership([1, 2, 4, 5])),
        (ConfChange(remove=[1]), Membership([2, 3])),
        (ConfChange(voters=[4], remove=[1]), Membership([2, 3, 4])),
    ],
    ids=repr,
)
def test_a_change_ends_when_its_members_are_in_force(group, change, after):
    seen = []
    group.first.change_config(change, lambda it: seen.append((it.kind, group.members[1][-1])))
    assert (seen, group.members[1]) == ([], [Membership([1, 2, 3])])
    assert not group.first.is_idle
    group.run(45)
    assert seen == [("applied", after)]
    assert group.first.is_idle
    for id in after.members:
        assert group.members[id][-1] == after
        assert len(set(group.members[id])) == len(group.members[id])


def test_an_explicit_joint_change_has_two_ends():
    group, outcomes = Group(Raft), []
    group.first.change_config(ConfChange(voters=[4], transition="explicit"), outcomes.append)
    group.run(5)
    assert (kinds(outcomes), group.members[1][-1].joint) == (["applied"], True)
    group.first.change_config(ConfChange.leave_joint(), outcomes.append)
    group.run(5)
    assert (kinds(outcomes), group.members[1][-1]) == (["applied"] * 2, Membership([1, 2, 3, 4]))


@pytest.mark.parametrize("heals", [False, True])
def test_a_change_that_is_lost_is_never_announced(group, heals):
    outcomes = []
    group.down = {1}
    group.first.patience_ticks = 100
    group.first.change_config(ConfChange(learners=[4]), outcomes.append)
    group.run(60)
    group.down = set() if heals else {1}
    group.run(60)
    assert kinds(outcomes) == ["refused" if heals and group.first.core.terms_stay else "unknown"]
    assert group.members[1] == group.members[2] == [Membership([1, 2, 3])]


def test_a_change_that_cannot_begin_or_end(group):
    outcomes = []
    with pytest.raises(NotLeader):
        group.drivers[2].change_config(ConfChange(learners=[4]), outcomes.append)
    group.first.change_config(ConfChange(learners=[4]), outcomes.append)
    group.first.close()
    with pytest.raises(ProposalRefused, match="stopped"):
        group.first.change_config(ConfChange(learners=[5]), outcomes.append)
    assert kinds(outcomes) == ["unknown"]


# --- asyncio ---------------------------------------------------------------------------------


def test_the_awaitable_forms(group):
    async def main():
        follower = group.drivers[2]
        outcome = await group.until(aio.propose(follower, [b"a", b"b"]))
        assert (outcome.kind, outcome.results) == ("applied", [0, 1])
        outcome = await group.until(aio.read(follower, follower.machine.snapshot))
        assert (outcome.kind, outcome.results) == ("applied", [b"a,b"])
        with pytest.raises(KeyError):
            await group.until(aio.read(follower, partial(raising, KeyError())))
        with pytest.raises(RuntimeError, match="StopIteration"):
            await group.until(aio.read(follower, iter([]).__next__))
        with pytest.raises(asyncio.CancelledError):
            await group.until(aio.read(follower, partial(raising, asyncio.CancelledError())))
        outcome = await aio.read(group.drivers[4], pytest.fail)
        assert (outcome.kind, outcome.results) == ("refused", ())
        outcome = await aio.change_config(follower, ConfChange(learners=[4]))
        assert (outcome.kind, outcome.leader) == ("refused", 1)
        with pytest.raises(MembershipError):
            await aio.change_config(group.first, ConfChange(remove=[4]))
        outcome = await group.until(aio.change_config(group.first, ConfChange(learners=[4])))
        assert (outcome.kind, group.members[1][-1].learners) == ("applied", (4,))

    asyncio.run(main())


@pytest.mark.parametrize("count", [10, 1000])
def test_cancelled_calls_disturb_nothing(group, count):
    async def main():
        driver = group.first
        calls = [aio.propose(driver, [b"%d" % number]) for number in range(count)]
        calls += [aio.read(driver, pytest.fail), aio.change_config(driver, ConfChange(remove=[3]))]
        tasks = [asyncio.ensure_future(call) for call in calls]
        await asyncio.sleep(0)
        for task in tasks[1:]:
            assert task.cancel()
        assert (await group.until(tasks[0])).results == [0]
        group.run(10)
        assert (await group.until(aio.propose(driver, [b"last"]))).results == [count]
        assert (driver.failed, group.members[1][-1]) == (None, Membership([1, 2]))

    asyncio.run(main())


@pytest.mark.parametrize("name", ["on_leader", "on_members"])
def test_an_async_notice_is_refused(name):
    async def notice(_):
        pass

    for callback in (notice, partial(notice)):
        with pytest.raises(TypeError, match=f"{name} is an `async def`"):
            Driver(Raft(1, [1], seed=1), MemoryStorage(), None, Machine([]), **{name: callback})


@pytest.mark.parametrize("id", [1, 2])
def test_a_new_group_answers_a_read_before_its_first_write(group, id):
    outcomes = []
    group.drivers[id].read(outcomes.append)
    group.run(3)
    assert [it.kind for it in outcomes] == ["applied"]


def test_a_new_leader_without_a_majority_answers_no_read(group):
    outcomes, group.down = [], {2, 3}
    group.first.read(outcomes.append)
    group.run(120)
    assert [it.kind for it in outcomes] == ["refused"]
