"""A script runs once, on the state that its batch meets, whatever is in flight or gets lost."""

import random
from collections.abc import Generator
from contextlib import suppress
from types import SimpleNamespace
from typing import Any

import pytest
from support.node_group import NodeGroup
from support.scale import seeds

from ringleader.runtime.base.replies import NULL_ARRAY, CommandError, ReplyError
from ringleader.runtime.groups.routing import Origin
from ringleader.services.store.machine import scripts, store, trial
from ringleader.services.store.machine.batches import encode_batch
from ringleader.services.store.machine.internal import exec_args
from ringleader.services.store.machine.overlay import Overlay
from ringleader.services.store.machine.store import Store, UnknownCommandError
from ringleader.services.store.machine.supervisor import Supervisor
from ringleader.services.store.machine.trial import Trial
from ringleader.sim.scenarios.frontend.scripts import PythonSandbox

both = pytest.mark.parametrize("consensus", ["raft", "paxos"])
TEXT = b"the text of a script"
INCR = scripts.run_args(b"incr", TEXT, [b"n"], [])
STOPPED = scripts.run_args(b"stopped", TEXT, [b"n"], [])
ENDLESS = scripts.run_args(b"endless", TEXT, [b"n"], [])
LARGE = scripts.run_args(b"large", TEXT, [b"n"], [])


class Group(NodeGroup):
    """Nodes whose scripts add 1 to a key by GET and SET. `runs` names the node of each run."""

    def __init__(self, consensus: str = "raft") -> None:
        super().__init__(consensus=consensus)
        self.runs: list[str] = []
        #: While this is True, no script ends.
        self.is_held = False
        self.stores: list[Any] = [node.shards[0].machine for node in self.nodes.values()]
        for node, machine in zip(self.nodes.values(), self.stores, strict=True):
            now_s = node.time.now_s
            machine.trial = Trial(
                machine,
                PythonSandbox(self._runner(node.name)).run,
                clock_s=now_s,
                supervisor=Supervisor(2, now_s),
                piece_writes=2,
            )
        self.lead("a")
        for node in self.nodes.values():  # each opens its session
            node.ask(*exec_args([], []))
        self.tick(3)

    def _runner(self, name: str) -> Any:
        def run(
            sha: bytes, text: bytes, keys: list[bytes], argv: list[bytes]
        ) -> Generator[list[bytes] | None, Any, int]:
            assert text == TEXT
            self.runs.append(name)
            number = int((yield [b"GET", keys[0]]) or 0) + 1
            yield None
            yield [b"SET", keys[0], b"%d" % number]
            for _ in range(9 * (sha == b"large")):
                yield [b"INCR", keys[0]]
            if sha == b"stopped":
                raise CommandError("ERR stopped")
            while self.is_held:
                yield None
            while sha == b"endless":
                self[name].time.pass_s(0.5)
                yield None
            return number

        return run

    def hold_script(self, name: str) -> list[Any]:
        """Send a script through a node, and keep it running on "a"."""
        self.is_held, leader = True, self["a"].shards[0]
        leader._has_time = lambda: False
        leader.on_dirty = self["a"].late.append  # one step in each tick
        answer = ask(self, name, INCR)
        self.tick(3)
        assert leader.chain.rewriting is not None
        return answer

    def values(self) -> set[bytes | None]:
        self.tick(10)
        return {machine.data.get(b"n") for machine in self.stores}


def ask(group: NodeGroup, name: str, args: list[bytes]) -> list[Any]:
    """Send a command on a connection of its own."""
    return group[name].ask(*args, origin=Origin(0.0))


@both
def test_a_script_reads_batches_in_flight_and_is_answered_after_them(consensus: str) -> None:
    group, answers = Group(consensus), []
    for args in ([b"INCR", b"n"], INCR, INCR, [b"INCR", b"n"], INCR):
        answers.append(ask(group, "a", args))
        group["a"].time.pass_s(0.004)
        group["a"].turn()
    assert (group["a"].shards[0].inflight, group.runs, answers) == (5, ["a"] * 3, [[]] * 5)
    assert (group.values(), answers) == ({b"5"}, [[1], [2], [3], [4], [5]])
    assert group.runs == ["a"] * 3


def test_only_what_enters_the_log_is_encoded_and_limits_a_batch(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    group, entries = Group(), []

    def encoding(time_ms: int, commands: list[list[bytes]]) -> bytes:
        entries.append(encode_batch(time_ms, commands))
        return entries[-1]

    monkeypatch.setattr(store, "encode_batch", encoding)
    monkeypatch.setattr(trial, "BATCH_BYTES", 1000)
    some, more = ([b"SET", b"k", b"x" * size] for size in (600, 2000))
    answers = [ask(group, "a", args) for args in (INCR, some, INCR, some, more, INCR)]
    assert (group.values(), answers) == ({b"3"}, [[1], ["OK"], [2], ["OK"], ["OK"], [3]])
    assert not any(TEXT in entry for entry in entries)
    assert [entry.count(b"x" * 600) for entry in entries] == [1, 1, 3, 0]


def test_a_stopped_script_keeps_the_writes_before_it_in_its_batch() -> None:
    group, plain = Group(), [b"INCR", b"n"]
    batch = INCR, INCR, STOPPED, STOPPED, INCR, plain, INCR, STOPPED, INCR
    answers = [ask(group, "a", args) for args in batch]
    group["a"].turn()
    assert (group["a"].shards[0].inflight, group.values()) == (1, {b"6"})
    error = [ReplyError("ERR stopped")]
    assert answers == [[1], [2], error, error, [3], [4], [5], error, [6]]


@both
def test_a_repeat_meets_its_record_and_runs_no_script(consensus: str) -> None:
    group = Group(consensus)
    group.mute.add("a")
    answer = ask(group, "b", INCR)
    group.settle()
    group.mute.clear()
    assert answer == []
    assert (group.values(), answer, group.runs) == ({b"1"}, [1], ["a"])
    assert group["b"].router.requests.repeats == 1


@both
def test_a_script_whose_leader_was_cut_off_runs_again_on_the_new_state(consensus: str) -> None:
    group = Group(consensus)
    group.cut("a")
    answer = ask(group, "a", INCR)
    group.tick(45)
    other = ask(group, group.leader() if group.leader() != "a" else "b", [b"INCRBY", b"n", b"10"])
    group.tick(10)
    assert (answer, other) == ([], [10])
    group.cuts.clear()
    group.tick(60)
    assert (answer, group.values(), len(group.runs)) == ([11], {b"11"}, 2)


def test_reads_go_on_while_a_script_takes_several_turns() -> None:
    group = Group()
    group["a"].shards[0]._has_time = lambda: False
    script = ask(group, "a", INCR)
    group["a"].turn()
    write = ask(group, "a", [b"INCR", b"n"])
    assert (ask(group, "a", [b"GET", b"n"]), group.runs, script) == ([None], ["a"], [])
    assert (group.values(), script, write) == ({b"2"}, [1], [2])


@both
@pytest.mark.parametrize("name", ["a", "b"])
def test_only_its_own_connection_puts_a_read_behind_a_script(consensus: str, name: str) -> None:
    group = Group(consensus)
    group["a"].ask("SET", "due", "v", "PX", "100")
    group.tick(2)
    script, leader, node = group.hold_script("a"), group["a"].shards[0], group[name]
    group.tick(10)
    # Reads now wait, as they do while a piece is applied.
    leader._budget = SimpleNamespace(is_spent=True, renew=lambda: False, charge=lambda _: None)
    reader, mixed, late = Origin(0.0), Origin(0.0), Origin(0.0)
    reads, own, expired = [], [], []
    for turn in range(3):
        if not turn:
            expired += [node.ask("GET", key, origin=late) for key in ("due", "n")]
        reads += [node.ask("GET", "n", origin=reader) for _ in range(2)]
        own += [node.ask(*args, origin=mixed) for args in (("GET", "m"), ("INCR", "m"))]
        ask(group, name, [b"INCR", b"other"])
        group.tick(10)
        assert reads == [[None]] * 2 * (turn + 1)
    assert (script, own[1:], expired) == ([], [[]] * 5, [[], []])
    group.is_held = False
    assert (group.values(), script, expired) == ({b"1"}, [1], [[None], [b"1"]])
    assert own == [[None], [1], [b"1"], [2], [b"2"], [3]]


@both
@pytest.mark.parametrize("name", ["a", "b"])
def test_commands_that_waited_long_behind_a_script_go_to_the_next_leader(
    consensus: str, name: str
) -> None:
    group = Group(consensus)
    script, write = group.hold_script(name), ask(group, name, [b"INCR", b"m"])
    for _ in range(20):  # twice the timeout
        group.tick(10)
        group["a"].shards[0].time_out_commands(group["a"].router.timeout_s)
        group["a"].router.busy_notices.send(0)
    assert script == write == []
    group.lead("c")
    group.is_held = False
    assert (group.values(), script, write, group.runs) == ({b"1"}, [1], [1], ["a", "c"])


def test_a_script_that_keeps_other_writes_waiting_is_stopped() -> None:
    group = Group()
    stopped = ask(group, "a", ENDLESS)
    group["a"].turn()
    group.settle()
    assert "it ran for more than" in stopped[0].text
    assert group.values() == {None}


@both
def test_many_writes_take_several_entries(
    consensus: str,
) -> None:
    group, plain = Group(consensus), [b"INCR", b"n"]
    inside = scripts.transaction_args([], [plain, LARGE, STOPPED, LARGE, [b"GET", b"n"]])
    before = group.stores[0].applied
    answers = [ask(group, "a", args) for args in (INCR, LARGE, inside, INCR)]
    group.tick(30)
    assert answers == [[1], [2], [[12, 13, ReplyError("ERR stopped"), 23, b"32"]], [33]]
    assert group.values() == {b"33"}
    assert group.stores[0].applied - before == 17


def linked(kind: bytes, number: int, body: bytes = b"") -> tuple[int, bytes]:
    return number, b"\xc1" + kind + b"\0" + (number - 1).to_bytes(16) + number.to_bytes(16) + body


#: The stored entries of a script that adds 1 to `n` in each of two pieces, and replies 7.
PIECE = b"\x91\x92\xc4\x04INCR\xc4\x01n"
BATCH = (
    b"\x92\x01\x91\x93\xc4\x0bSCRIPT.DONE\xc4\x14\x91\x92\xc4\x0dSCRIPT.PIECES\xc4\x012\xc4\x01\x07"
)
DRAFT = linked(b"D", 1, BATCH), linked(b"P", 2, PIECE), linked(b"P", 3, PIECE), linked(b"E", 4)


@pytest.mark.parametrize("count", [1, 2, 3])
def test_a_stored_draft_survives_a_snapshot_and_no_other_batch(count: int) -> None:
    first, second = Store(), Store()
    assert (first.apply(DRAFT[:count]), first.count) == ([None] * count, 0)
    part = b"draft\xdd\0\0\0%c\xc6\0\0\0\x2a" % count + BATCH
    data = first.snapshot()
    assert part + (b"\xc6\0\0\0\x0b" + PIECE) * (count - 1) in data
    second.restore(SimpleNamespace(total_bytes=len(data), read=lambda at, n: data[at : at + n]))
    assert (second.apply(DRAFT[count:])[-1], second.data.get(b"n")) == ([7], b"2")
    number, other = linked(b"C", count + 1)
    first.apply([(number, other[:-1] + b"x" + encode_batch(1, [])), *DRAFT[count:]])
    assert (first.count, first.draft, second.draft, first.faults) == (0, None, None, 0)


@pytest.mark.parametrize("seed", seeds([0], 10))
def test_damaged_entries_of_a_draft_apply_whole_or_not_at_all(seed: int) -> None:
    rng = random.Random(seed)
    for _ in range(300):
        entries, at, machine = [*DRAFT], rng.randrange(4), Store()
        damaged = bytearray(entries[at][1])
        damaged[rng.randrange(len(damaged))] = rng.choice(b"DPE3\0\x91\xff")
        entries[at] = at + 1, bytes(damaged)
        replies = []
        with suppress(UnknownCommandError):  # a damaged name stops the replica
            replies = machine.apply(entries)
        assert any(replies) or not machine.count


def test_a_text_travels_only_when_the_leader_lacks_it() -> None:
    group, sent = Group(), []

    def answers(*commands: list[bytes]) -> list[list[Any]]:
        got = [group["b"].ask(*args) for args in commands]
        group["b"].turn()
        sent.extend(TEXT in request.args for _, _, request, _ in group.wire)
        group.tick(5)
        return got

    assert answers(INCR) + answers(INCR) == [[1], [2]]
    group["a"].router._attachments.__init__()  # as after a restart
    group["b"].router.requests.wake = lambda: None  # so that the next two leave together
    assert answers(INCR, [b"INCR", b"n"]) + answers(INCR) == [[3], [4], [5]]
    assert sent == [True, False, False, False, False]


@pytest.mark.ci("2-raft", "2-paxos")
@both
@pytest.mark.parametrize("seed", seeds(range(3), 100))
def test_scripts_and_watched_transactions_count_each_number_once(
    consensus: str, seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The copy shares the store's watches, and the store often overtakes it."""
    monkeypatch.setattr(store, "TRIAL_COPIED_WATCHES_MAX", 0)
    group, rng = Group(consensus), random.Random(seed)
    for node, machine in zip(group.nodes.values(), group.stores, strict=True):
        node.shards[0]._has_time = machine.has_time = lambda: rng.random() < 0.6
    answers, watches = [], []
    for _ in range(400):
        name, key, choice = rng.choice("aab"), b"%c" % rng.choice(b"uvwxyz"), rng.randrange(8)
        if choice < 2:
            watches.append((key, ask(group, name, [b"WATCH", key])))
        elif choice == 2:
            ask(group, name, [b"SET", key, b""])
        elif choice < 6 and (known := [(key, got[0]) for key, got in watches if got]):
            inside = rng.choice([INCR, [b"INCR", b"n"]])
            answers.append(ask(group, name, scripts.transaction_args(known[-1:], [inside])))
        else:
            answers.append(ask(group, name, INCR))
        group["a"].time.pass_s(0.001)
        group["a"].turn()
        if rng.random() < 0.15:
            group.tick()
    values = group.values()
    replies = [got[0] for got in answers]
    numbers = [it[0] if type(it) is list else it for it in replies if it is not NULL_ARRAY]
    assert NULL_ARRAY in replies
    assert (sorted(numbers), values) == ([*range(1, len(numbers) + 1)], {b"%d" % len(numbers)})


@pytest.mark.parametrize("seed", seeds(range(3), 30))
def test_an_overlay_acts_as_a_copy_while_its_base_follows(seed: int) -> None:
    rng = random.Random(seed)
    base = {b"%d" % number: number for number in range(20)}
    overlay, model, behind = Overlay(base), dict(base), []
    for value in range(500):
        key, is_set = b"%d" % rng.randrange(30), rng.random() < 0.6
        behind.append((key, is_set, value))
        changed = [(overlay, behind[-1]), (model, behind[-1])]
        if rng.random() < 0.7:
            changed.append((base, behind.pop(0)))
        for table, (key, is_set, value) in changed:
            table.pop(key, None)
            if is_set:
                table[key] = value
        overlay = overlay.copy()
        assert (len(overlay), [*overlay.items()]) == (len(model), [*model.items()])


def test_a_stored_entry_of_a_script() -> None:
    entry = (
        b"\x92\x01\x91\x94\xc4\x0bSCRIPT.DONE\xc4\x0b\x91\x92\xc4\x04INCR\xc4\x01n"
        b"\xc4\x03\x92\x01\x90\xc4\x03\x01\x91\x02"
    )
    machine = Store()
    assert (machine.apply([(1, entry)]), machine.data.get(b"n")) == ([[[1, [2]]]], b"1")


@pytest.mark.parametrize("seed", seeds([0], 10))
def test_a_damaged_result_gets_an_error_or_a_reply(seed: int) -> None:
    rng, whole = random.Random(seed), scripts.done_args([[b"SET", b"k", b"v"]], [1, [b"x", None]])
    for _ in range(1000):
        args, at = whole.copy(), rng.choice((1, 2))
        damaged = bytearray(args[at])
        damaged[rng.randrange(len(damaged))] = rng.randrange(256)
        args[at], machine = bytes(damaged), Store()
        try:
            (replies,) = machine.apply([(1, encode_batch(1, [args]))])
        except UnknownCommandError:
            assert b"\x03SET" not in args[1]
            continue
        assert replies is not None
        assert not (type(replies[0]) is ReplyError and machine.count), args


@pytest.mark.parametrize("commands", [b"0.5", b"", b"\x90", b"\x91\x90", b"\x91\x01"])
def test_a_dry_run_without_valid_commands_is_refused(commands: bytes) -> None:
    machine = Store()
    ((reply,),) = machine.apply([(1, encode_batch(1, [[scripts.TRY, commands, b"k"]]))])
    assert (type(reply), machine.faults) == (ReplyError, 0)


def test_a_script_that_was_logged_as_it_is_changes_nothing() -> None:
    assert Store().apply([(1, encode_batch(1, [INCR]))]) == [[ReplyError(scripts.NOT_RUN)]]
