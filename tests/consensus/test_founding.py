"""What a group was founded with is on record: a node that comes back with anything else is refused,
whatever its storage is."""

import pickle
import struct
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any

import pytest
from support import paxos_group, raft_group

from ringleader.consensus.driver import Recovered
from ringleader.consensus.founding import Founding, digest_of, name_of
from ringleader.consensus.membership import ConfChange, Membership
from ringleader.consensus.paxos import Config as PaxosConfig
from ringleader.consensus.quorum import Flexible, Joint, Majority
from ringleader.consensus.raft import Config as RaftConfig
from ringleader.consensus.ready import HardState, Ready
from ringleader.errors import ConfigError, FormatError, MembershipError
from ringleader.sim.family import paxos_core, raft_core
from ringleader.storage.memory import MemoryDisk, MemoryStorage
from ringleader.storage.record import LogIdentity
from ringleader.storage.wal import GroupStorage, Wal

RAFT = (raft_group.Group, RaftConfig(), raft_core)
PAXOS = (paxos_group.Group, PaxosConfig(window=8), paxos_core)


@pytest.fixture(params=[RAFT, PAXOS], ids=["raft", "paxos"])
def family(request: pytest.FixtureRequest) -> Any:
    return request.param


class ThreeValues(MemoryStorage):
    """A storage of a user, written for 7056923: it keeps what a hard state had then."""

    def load(self) -> Recovered:
        found = super().load()
        state = found.hard_state
        found.hard_state = HardState(state.term, state.vote, state.commit)
        return found


class Pickled(MemoryStorage):
    """One that keeps it as an object."""

    def load(self) -> Recovered:
        found = super().load()
        found.hard_state = pickle.loads(pickle.dumps(found.hard_state))
        return found


@dataclass
class OnDisk:
    """A log of `ringleader.storage`, of one group or shared, read again at each `load()`."""

    shared: bool
    disk: MemoryDisk

    def __post_init__(self) -> None:
        self.load()

    def load(self) -> Recovered:
        identity = LogIdentity("orchard", 1)
        if self.shared:
            wal = Wal(self.disk, identity)
            wal.load()
            self.storage: Any = wal.group(7)
            return self.storage.load()  # type: ignore[no-any-return]
        self.storage = GroupStorage(self.disk, identity)
        return self.storage.load()

    def __getattr__(self, name: str) -> Any:
        return getattr(self.storage, name)


STORAGES: dict[str, Callable[[], Any]] = {
    "memory": MemoryStorage,
    "pickled": Pickled,
    "log": lambda: OnDisk(False, MemoryDisk()),
    "shared log": lambda: OnDisk(True, MemoryDisk()),
}


def led(family: Any, storage: Any, config: Any = None) -> Any:
    """Node 3 of three has acknowledged an entry, on `storage`."""
    make, usual, _ = family
    group = make(3, config or usual)
    group.storages[3] = storage
    group.start(3)
    group.elect(1).propose([b"paid"])
    group.settle()
    group.tick(2)
    assert group.applied[3][-1][1] == b"paid"
    return group


def restarted(family: Any, storage: Any, voters: Any, config: Any = None) -> Any:
    _, usual, core = family
    return core(3, Membership(voters), storage.load(), config or usual, 99)


@pytest.mark.parametrize("kind", STORAGES)
def test_other_voters_are_refused(family: Any, kind: str) -> None:
    storage = STORAGES[kind]()
    led(family, storage)
    with pytest.raises(MembershipError, match=r"began with the voters \(1, 2, 3\)"):
        restarted(family, storage, [3])
    for voters in ([1, 2, 3], []):
        core = restarted(family, storage, voters)
        assert core.membership == Membership([1, 2, 3])
        core.tick(60)
        assert core.role != "follower", "it asks for votes"


def test_a_storage_that_knows_nothing_of_it_works_as_ever(family: Any) -> None:
    storage = ThreeValues()
    led(family, storage)
    assert restarted(family, storage, [1, 2, 3]).membership == Membership([1, 2, 3])
    assert restarted(family, storage, [3]).membership == Membership([3])


def test_a_log_without_a_record_gets_one(family: Any) -> None:
    """As 7056923 wrote it: it opens, and the next write puts on record what was given."""
    storage = MemoryStorage()
    group = led(family, storage)
    state = storage.load().hard_state
    ready = Ready(1)
    ready.hard_state = HardState(state.term, state.vote, state.commit)
    storage.write(ready, lambda _: None)
    core = group.start(3)
    assert core.founding is None
    assert not core.has_ready
    group.cores[1].propose([b"more"])
    group.settle()
    assert group.applied[3][-1][1] == b"more"
    with pytest.raises(MembershipError, match="began with"):
        restarted(family, storage, [3])


def test_a_node_that_promised_nothing_may_begin_again(family: Any) -> None:
    assert restarted(family, MemoryStorage(), [3]).membership == Membership([3])


def test_the_voters_of_today_are_no_others(family: Any) -> None:
    """Who keeps the members in a file, and changes it with them, may go on so."""
    storage = STORAGES["log"]()
    group = led(family, storage)
    group.join(4)
    group.cores[1].change_config(ConfChange(voters=[4]))
    group.settle()
    group.tick(3)
    for voters in ([1, 2, 3, 4], [1, 2, 3], []):
        assert restarted(family, storage, voters).membership == Membership([1, 2, 3, 4])
    with pytest.raises(MembershipError, match="began with"):
        restarted(family, storage, [3])
    group.start(3)
    group.tick(2)
    group.snapshot(3)
    for voters in ([1, 2, 3, 4], [1, 2, 3], []):
        assert restarted(family, storage, voters).membership == Membership([1, 2, 3, 4])
    with pytest.raises(MembershipError, match="began with"):
        restarted(family, storage, [3])


def test_a_node_may_be_away_while_members_change(family: Any) -> None:
    """It is started with the voters of today, of which its log says nothing."""
    storage = STORAGES["log"]()
    led(family, storage)
    for voters in ([1, 2, 3, 4], [2, 3, 4], [2, 3]):
        assert restarted(family, storage, voters).membership == Membership([1, 2, 3])
    with pytest.raises(MembershipError, match="began with"):
        restarted(family, storage, [3, 4, 5])


def test_a_node_that_joined_cannot_go_on_alone(family: Any) -> None:
    """It holds entries, and has not come to the one that makes it a member."""
    make, config, core = family
    group = make(3, config)
    leader = group.elect(1)
    group.join(4)
    storage = group.storages[4]
    leader.change_config(ConfChange(learners=[4]))
    while not storage.load().log.last:
        group.settle()
        group.tick()
    found = storage.load()
    assert found.hard_state.founding.membership == Membership()
    found.log.truncate(2)
    found.hard_state = type(found.hard_state)(
        found.hard_state.term, None, 0, found.hard_state.founding
    )
    with pytest.raises(MembershipError, match="cannot go on alone"):
        core(4, Membership([4]), found, config, 1)


# --- quorums and the window --------------------------------------------------------------------


def few_commit(voters: tuple[Any, ...]) -> Any:
    return Flexible(voters, replication=len(voters) // 2, election=len(voters) // 2 + 2)


def test_other_quorums_are_refused(family: Any) -> None:
    """Two of five committed; three others would elect a leader that knows nothing of it."""
    make, usual, core = family
    few, many = replace(usual, quorum=few_commit), usual
    for before, after in ((few, many), (many, few)):
        group = make(5, before)
        group.elect(1)
        found = group.storages[1].load
        assert core(1, Membership(range(1, 6)), found(), before, 2).founding is not None
        with pytest.raises(ConfigError, match="another quorum system"):
            core(1, Membership(range(1, 6)), found(), after, 2)


def test_quorums_are_compared_for_the_voters_of_today(family: Any) -> None:
    """`Config.quorum` is asked about the voters at the end of the log, not about the first ones."""
    make, usual, core = family
    few = replace(usual, quorum=few_commit)
    group = make(5, few)
    group.elect(1)
    group.cores[1].change_config(ConfChange(remove=[5]))
    group.settle()
    group.tick(3)
    assert group.cores[1].membership.voters == (1, 2, 3, 4)
    with pytest.raises(ConfigError, match=r"another quorum system of \(1, 2, 3, 4\)"):
        core(1, Membership(range(1, 6)), group.storages[1].load(), usual, 2)

    def todays(voters: tuple[Any, ...]) -> Any:
        assert voters == (1, 2, 3, 4) or len(voters) == 5
        return few_commit(voters) if len(voters) == 4 else Majority(voters)

    restarted = core(1, Membership(), group.storages[1].load(), replace(usual, quorum=todays), 2)
    assert restarted.membership.voters == (1, 2, 3, 4)


def test_another_window_is_refused() -> None:
    """PMS §3: it says from which slot on a membership is in force."""
    storage = STORAGES["log"]()
    led(PAXOS, storage)
    with pytest.raises(ConfigError, match=r"window=16, but 3 began with window=8"):
        restarted(PAXOS, storage, [1, 2, 3], PaxosConfig(window=16))


def test_equal_systems_have_one_digest() -> None:
    voters = [1, 2, 3, 4, 5]
    assert digest_of(Majority(voters)) == digest_of(Flexible(voters, replication=3, election=3))
    assert digest_of(Joint(voters)) == digest_of(Majority(voters))
    others = [
        Majority(voters[:4]),
        Majority(["1", "2", "3"]),
        Flexible(voters, replication=2, election=4),
        Flexible(voters, replication=4, election=3),
        Joint(voters, voters[:4]),
        Flexible.by_grid([[1, 2], [3, 4]]),
        Flexible.by_grid([[1, 3], [2, 4]]),
    ]
    assert len({digest_of(system) for system in [Majority(voters), *others]}) == 1 + len(others)


def test_its_bytes() -> None:
    """docs/formats/log.md, "Record log"."""
    members = Membership([1, 2])
    founding = Founding(members, 7, name_of(members), digest_of(Majority([1, 2])))
    data = founding.to_bytes()
    assert data == struct.pack("<III", 7, 0xC31D6252, 0xCDA50455) + members.to_bytes()
    assert Founding.from_bytes(data) == founding
    for end in range(len(data)):
        with pytest.raises(FormatError):
            Founding.from_bytes(data[:end])
