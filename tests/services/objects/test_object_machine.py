"""The machine applies calls, claims, checkpoints and upgrades alike on every replica."""

import json
from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import count
from typing import Any

import pytest
from support.object_shard import Item, Replaying, Shard, Shop, Shop2, SoldOut, restored

from ringleader.errors import (
    ArgumentError,
    LeadershipLost,
    RemoteError,
    SnapshotRefused,
    Unavailable,
    VersionError,
)
from ringleader.limits import OBJECT_RESULT_BYTES_MAX
from ringleader.runtime.base.scheduler import finish
from ringleader.services.objects import entries
from ringleader.services.objects.checksums import verdict
from ringleader.services.objects.decorators import command
from ringleader.services.objects.entries import Checkpoint
from ringleader.services.objects.models import Catalog
from ringleader.services.objects.schema import Schema


class Unprintable(Exception):
    def __str__(self) -> str:
        raise RuntimeError


ERRORS: dict[str, Callable[[], BaseException]] = {
    "key": lambda: KeyError("tea"),
    "permission": lambda: PermissionError(13, "denied"),
    "address": lambda: ValueError(object(), "\ud800"),
    "exit": lambda: SystemExit(3),
    "stop": StopIteration,
    "foreign": lambda: json.JSONDecodeError("bad", "", 0),
    "own": lambda: Unavailable("no majority"),
    "unprintable": lambda: Unprintable(object()),
    "memory": MemoryError,
}


@dataclass
class Faulty(Shop):
    @command
    def fail(self, name: str) -> None:
        raise ERRORS[name]()

    @command
    def give(self, name: str) -> int:
        return {"object": object(), "text": "5", "huge": 2**64}[name]  # type: ignore[return-value]

    @command
    def blob(self, size: int) -> bytes:
        self.total += 1
        return bytes(size)


class Altered(Shop):
    @command
    def reset(self) -> None:
        self.total = 1


class AlteredOtherwise(Shop):
    @command
    def reset(self) -> None:
        self.total = 2


def test_objects_are_independent_and_share_nothing_with_the_caller() -> None:
    shard = Shard(Shop, Shop)
    assert (shard.call("add", 2, times=3), shard.call("add", on="b")) == (6, 1)
    assert (shard.call("value"), shard.call("value", on="unused")) == (6, 0)
    item = Item("tea", 2)
    [result] = shard.call("offer", [item])
    item.name = result.name = "changed"
    for machine in shard.machines:
        assert repr(machine.replay.objects) == repr(
            {"": Shop(6, {}, [Item("tea", 2.0)]), "b": Shop(1)}
        )


def test_an_exception_reaches_the_caller_and_earlier_changes_remain() -> None:
    shard = Shard(Shop)
    with pytest.raises(SoldOut, match="3 of tea are missing") as raised:
        shard.call("sell", "tea")
    assert raised.value.missing == 3
    assert "in sell" in str(raised.value.__cause__)
    assert shard.call("value") == 1


@pytest.mark.parametrize(
    ("method", "name", "kind", "message"),
    [
        ("fail", "key", KeyError, "^'tea'$"),
        ("fail", "permission", PermissionError, r"^\[Errno 13\] denied$"),
        ("fail", "address", ValueError, "object at"),
        ("fail", "exit", RemoteError, "SystemExit: 3"),
        ("fail", "stop", RemoteError, "StopIteration"),
        ("fail", "foreign", RemoteError, "JSONDecodeError: bad"),
        ("fail", "own", RemoteError, "Unavailable: no majority"),
        ("fail", "unprintable", RemoteError, "Unprintable"),
        ("give", "object", RemoteError, "ran, but its result cannot be encoded"),
        ("give", "huge", RemoteError, "cannot be encoded"),
        ("give", "text", RemoteError, "does not have the annotated type"),
    ],
)
def test_no_failure_of_a_method_stops_or_splits_the_replicas(
    method: str, name: str, kind: type[Exception], message: str
) -> None:
    shard = Shard(Faulty, Faulty)
    with pytest.raises(kind, match=message):
        shard.call(method, name)
    assert shard.call("add") == 1
    assert shard.machines[0].checksum == shard.machines[1].checksum


def test_a_memory_error_stops_the_replica() -> None:
    shard = Shard(Faulty)
    shard.submit("fail", "memory")
    with pytest.raises(MemoryError):
        shard.settle()


def test_results_that_overfill_a_reply_are_fetched_again() -> None:
    shard = Shard(Faulty)
    size = OBJECT_RESULT_BYTES_MAX * 2 // 3
    calls = [shard.submit("blob", size) for _ in range(2)]
    shard.settle()
    assert [len(call.result()) for call in calls] == [size, size]
    assert (len(shard.log), shard.call("value")) == (3, 2)
    with pytest.raises(RemoteError, match="return at most"):
        shard.call("blob", OBJECT_RESULT_BYTES_MAX)


def test_time_never_goes_back_and_each_command_has_its_own_random_numbers() -> None:
    shard = Shard(Shop, Shop)
    calls = [shard.submit("draw"), shard.submit("draw")]
    shard.settle()
    shard.time_ms -= 5000
    drawn = [*(call.result() for call in calls), shard.call("draw")]
    assert {each[0] for each in drawn} == {1000.0}
    assert len({number for each in drawn for number in each[1:]}) == 6
    assert shard.machines[0].checksum == shard.machines[1].checksum


def test_only_the_newest_claim_applies_commands() -> None:
    shard = Shard(Shop)
    replies = shard.commit(entries.claim_args("a"), entries.claim_args("b"))
    old, new = map(entries.outcome, replies)
    assert 0 < old < new == restored(shard.leader).claim
    with pytest.raises(LeadershipLost):
        shard.call("add", claim=old)
    assert shard.call("add", claim=new) == 1


@pytest.mark.parametrize("is_used", [False, True])
def test_claims_after_a_forced_recovery_are_above_the_lost_ones(is_used: bool) -> None:
    shard = Shard(Shop)
    if is_used:
        shard.call("add")
    machine, now_ms = shard.leader, 1_800_000_000_000
    index = machine.index
    finish(machine.applying(index + 1, entries.encode_entry(now_ms, "", entries.RESUME)))
    finish(machine.applying(index + 2, machine.encode(now_ms, [entries.claim_args("a")])))
    assert restored(machine).claim > 1000 * now_ms


def test_counters_and_notifications() -> None:
    shard = Shard(Shop, timer=count().__next__)
    shard.commit()
    seen: list[Any] = []
    shard.leader.on_applied = lambda names: seen.extend(names or ())
    for method, args, name in [("add", (), "a"), ("add", (), "a"), ("sell", ("tea",), "b")]:
        shard.submit(method, *args, on=name)
    shard.settle()
    counters = {name: (c.calls, c.errors, c.seconds) for name, c in shard.leader.counters.items()}
    assert (counters["add"], counters["sell"], counters["fill"]) == ((2, 0, 1), (1, 1, 1), (0,) * 3)
    assert (seen, shard.leader.replay.running) == (["a", "b"], None)


# --- divergence --------------------------------------------------------------------------------


def vote(shard: Shard) -> int:
    """Log a checkpoint and its verdict, and return the checkpoint's index."""
    index: int = shard.control(entries.checkpoint_args())
    reports = {str(at): m.report for at, m in enumerate(shard.machines) if m.report is not None}
    args = verdict(index, reports, ["0", "1", "2"])
    assert args is not None
    assert shard.control(args)
    return index


def test_a_wrong_leader_is_outvoted_and_a_snapshot_heals_it() -> None:
    shard = Shard(Altered, Shop, Shop)
    shard.call("reset")  # the results agree, and only the state differs
    index = vote(shard)
    wrong, right, _ = shard.machines
    assert [machine.diverged for machine in shard.machines] == [index, None, None]
    assert (wrong.takes_snapshots, right.takes_snapshots) == (False, True)
    value = wrong.catalog.schema.newest.methods["value"]
    assert wrong.query(value.fingerprint, "", value.pack((), {})) == entries.AGAIN
    vote(shard)
    assert wrong.diverged == index
    assert restored(wrong, right.snapshot()).diverged is None


def test_replay_exposes_an_edited_method_until_its_state_is_accepted() -> None:
    shard = Shard(Shop, Shop, Shop)
    shard.call("reset")
    index = vote(shard)
    edited = Replaying(Catalog(Altered))
    log: Any = list(enumerate(shard.log, 1))
    edited.apply(log)
    assert edited.diverged == index
    assert edited.checkpoint is not None
    assert shard.leader.checkpoint is not None
    shard.machines.append(edited)
    assert shard.control(entries.accept_args(edited.checkpoint))
    assert not shard.control(entries.verdict_args(*shard.leader.checkpoint))  # a late duplicate
    assert [machine.diverged for machine in shard.machines] == [index, index, index, None]


def test_without_a_majority_calls_go_on_and_the_checkpoint_is_disputed() -> None:
    shard = Shard(Shop, Altered, AlteredOtherwise)
    shard.call("reset")
    index = vote(shard)
    assert {(m.disputed, m.diverged, m.report) for m in shard.machines} == {(index, None, None)}
    assert shard.call("add") == shard.call("value") == 1


def test_a_verdict_waits_for_a_majority_of_the_voters_at_its_checkpoint() -> None:
    reports = {"a": Checkpoint(5, 1), "b": Checkpoint(5, 2), "c": Checkpoint(4, 1)}
    assert verdict(5, reports | {"learner": Checkpoint(5, 1)}, ["a", "b", "c"]) is None
    assert verdict(5, reports | {"c": Checkpoint(5, 2)}, ["a", "b", "c"]) == entries.verdict_args(
        5, 2
    )


def test_checkpoints_drop_new_objects_and_snapshots_keep_them() -> None:
    shard = Shard(Shop)
    shard.call("add", 0, on="empty")
    shard.call("add", 1, on="used")
    shard.machines.append(restored(shard.leader))
    assert [*shard.machines[1].replay.objects] == ["empty", "used"]
    assert shard.machines[1].needs_checkpoint
    shard.control(entries.checkpoint_args())
    for machine in shard.machines:
        assert ([*machine.replay.objects], machine.needs_checkpoint) == (["used"], False)
        assert machine.checkpoint == shard.leader.checkpoint


# --- versions ----------------------------------------------------------------------------------


def restarted_with_shop2(totals: dict[str, int]) -> tuple[Shard, list[bytes]]:
    """Return a shard that still runs `Shop`, and the command that upgrades it."""
    shard = Shard(Shop)
    for name, total in totals.items():
        shard.call("add", total, on=name)
    data = shard.leader.snapshot()
    shard.leader = restored(Replaying(Catalog(Shop2)), data)
    shard.leader.answering = True
    shard.machines = [shard.leader]
    old, new = shard.leader.catalog.schema.versions
    return shard, entries.upgrade_args(old.fingerprint, new.fingerprint)


def test_an_upgrade_converts_once_and_only_changed_methods_notice() -> None:
    shard, upgrade = restarted_with_shop2({"": 4})
    assert shard.call("add") == 5
    for method, args in [("reset", (9,)), ("room", ())]:
        with pytest.raises(VersionError, match=rf"{method}\(.*member\.upgrade"):
            shard.call(method, *args)
    index = shard.control(upgrade)
    assert shard.control(upgrade) == index == restored(shard.leader).upgraded_index
    assert (shard.call("room"), shard.call("add"), shard.call("reset", 9)) == (195, 6, None)


def test_a_failed_conversion_changes_no_object() -> None:
    shard, upgrade = restarted_with_shop2({"a": 4, "b": 0})
    with pytest.raises(RemoteError, match="'b' raised ZeroDivisionError"):
        shard.control(upgrade)
    assert shard.leader.replay.objects == {"a": Shop(4), "b": Shop(0)}


def test_an_unknown_version_stops_a_replica_and_shows_the_difference() -> None:
    shard, upgrade = restarted_with_shop2({"": 4})
    old = restored(Replaying(Catalog(Shop)), shard.leader.snapshot())
    shard.machines.append(old)
    with pytest.raises(VersionError, match="-field limit: int = 100"):
        shard.control(upgrade)
    with pytest.raises(VersionError, match=r"\+command reset\(\) -> None"):
        restored(old, shard.leader.snapshot())


def test_an_upgrade_that_the_leader_cannot_follow_is_refused() -> None:
    old, new = Schema(Shop2).versions
    for cls, pair in [(Shop, (old, new)), (Shop2, (new, old))]:
        shard = Shard(cls)
        assert shard.leader.next_due_ms == 0
        shard.commit()
        assert shard.leader.next_due_ms is None
        with pytest.raises(VersionError, match="not upgraded"):
            shard.control(entries.upgrade_args(*(each.fingerprint for each in pair)))


@dataclass(frozen=True)
class Overdrawn(Exception):
    missing: int


class Misused(Exception):
    args = None  # type: ignore[assignment]


@dataclass
class Discounted(Item):
    percent: int = 10


@dataclass(frozen=True)
class Square:
    row: int
    column: int


@dataclass
class Account(Shop):
    balance: float = 1.0
    board: dict[Square, str] = field(default_factory=lambda: {Square(0, 0): "rook"})

    @command
    def empty(self) -> None:
        self.balance = 0

    @command
    def report(self) -> tuple[float, str]:
        return self.balance, self.board[Square(0, 0)]

    @command
    def withdraw(self, amount: int) -> None:
        raise Overdrawn(amount) if amount > 0 else Misused("nothing")

    @command
    def discount(self) -> list[Item]:
        # The ints grow by more bytes when they become floats than the lost field has.
        self.items += [Discounted("tea", 1), Item("milk", 2), Item("rice", 3)]
        return self.items

    @command
    def place(self, count: int, items: dict[Square, Item]) -> dict[Square, Item]:
        return items


def test_an_int_in_a_float_field_does_not_split_a_restored_replica_from_the_others() -> None:
    shard = Shard(Account)
    shard.call("empty")
    shard.machines.append(restored(shard.leader))
    assert shard.call("report") == (0.0, "rook")
    shard.control(entries.checkpoint_args())
    assert shard.machines[1].checkpoint == shard.leader.checkpoint


def test_frozen_exceptions_and_those_that_hide_their_args_reach_the_caller() -> None:
    shard = Shard(Account)
    with pytest.raises(Overdrawn) as raised:
        shard.call("withdraw", 3)
    assert raised.value.missing == 3
    with pytest.raises(Misused, match="nothing"):
        shard.call("withdraw", 0)


@pytest.mark.parametrize("count", [1, 20])
def test_an_argument_that_would_lose_fields_is_refused(count: int) -> None:
    shard = Shard(Account)
    items = {Square(0, column): Item("tea", 1) for column in range(count)}
    assert shard.call("place", 1, items) == items
    for item in (Discounted("tea", 1), {"name": "tea", "cost": 1}):
        with pytest.raises(ArgumentError, match=r"`items` of Account\.place would lose data"):
            shard.call("place", 1, {**items, Square(1, 1): item})


def test_a_result_or_snapshot_that_would_lose_the_fields_of_a_subclass_is_refused() -> None:
    shard = Shard(Account)
    with pytest.raises(RemoteError, match=r"Account\.discount ran.*subclass"):
        shard.call("discount")
    with pytest.raises(SnapshotRefused, match=r"Account\.items.*subclass"):
        shard.leader.snapshot()
