"""A shard prepares, commits and aborts as if each transaction ran at the moment of its prepare."""

import contextlib
import random
from collections.abc import Generator
from contextlib import suppress
from itertools import count
from types import SimpleNamespace
from typing import Any

import pytest
from support.scale import seeds

from ringleader.consensus.ready import BytesSource
from ringleader.errors import FormatError
from ringleader.kernels import hashing
from ringleader.limits import (
    EXPIRED_KEYS_MAX,
    SESSION_IDLE_MS,
    SESSION_RESULTS_MAX,
    STORE_SESSIONS_MAX,
    TRANSACTION_PAUSE_MS,
    TRANSACTION_PAUSES_MAX,
)
from ringleader.runtime.base.replies import NULL_ARRAY, CommandError, ReplyError
from ringleader.runtime.base.scheduler import finish
from ringleader.runtime.groups import request_ids as ids
from ringleader.runtime.groups.machine import NO_BATCH
from ringleader.services.store.machine import commands, footprints, scripts, transactions
from ringleader.services.store.machine import store as store_module
from ringleader.services.store.machine import two_phase as txn
from ringleader.services.store.machine.batches import encode_batch
from ringleader.services.store.machine.internal import exec_args
from ringleader.services.store.machine.snapshot_reader import Reader
from ringleader.services.store.machine.split_entries import split_entry
from ringleader.services.store.machine.store import Store, UnknownCommandError
from ringleader.services.store.machine.trial import Trial
from ringleader.services.store.machine.two_phase import ABORTED, COMMITTED, GONE, LOCKED, PREPARED
from ringleader.sim.scenarios.frontend.scripts import PythonSandbox

OPEN = [ids.OPEN, ids.NONCE.pack(7)]
CHAIN: Any = SimpleNamespace(is_applying=False, last_id=NO_BATCH, next_id=NO_BATCH, in_flight=list)


def id_of(number: int, watermark: int = 1, generation: int = 0, is_repeat: bool = False) -> bytes:
    return ids.REQUEST_ID.pack(1, 7, number, watermark, generation, is_repeat)


def parsed(line: str | list[bytes]) -> list[bytes]:
    return line.encode().split() if isinstance(line, str) else line


def prepare(id: int | bytes, *lines: str | list[bytes], watches: Any = ()) -> list[bytes]:
    id = id_of(id) if isinstance(id, int) else id
    part = finish(txn.encoding_part(watches, list(map(parsed, lines))))
    return txn.prepare_args(id, txn.age_of(1, "a", 2), txn.pack_participants([(3, id)]), part)


def script(key: str, sha: bytes = b"count") -> list[bytes]:
    return scripts.run_args(sha, b"text", [key.encode()], [], is_sharded=True)


def runner(
    sha: bytes, text: bytes, keys: list[bytes], argv: list[bytes]
) -> Generator[list[bytes] | None, Any, Any]:
    seen = [(yield [b"PTTL", keys[0]]), (yield [b"TIME"])]
    if sha != b"read":
        seen += [(yield [b"APPEND", keys[0], b"1"]), (yield [b"PEXPIRE", keys[0], b"25"])]
    if sha == b"stopped":
        raise CommandError("ERR stopped")
    return seen


class Shard:
    """A leader's store with an open session, and a follower that applies the same entries."""

    def __init__(self) -> None:
        self.store, self.follower, self.now = Store(), Store(), 1000
        self.refusal: ReplyError | None = None
        self.lead()
        self(OPEN)

    def lead(self) -> None:
        """Let the two replicas change roles."""
        self.store, self.follower = self.follower, self.store
        self.store.answering, self.follower.answering = True, False
        self.store.trial = Trial(self.store, PythonSandbox(runner).run, lambda *write: self.refusal)

    def batch(self, *lines: str | list[bytes]) -> list[Any]:
        logged = list(map(parsed, lines))
        if any(args[-1] is scripts.ATTACHED for args in logged):
            logged = finish(self.store.rewrite(CHAIN, self.now, logged))  # type: ignore[arg-type]
            self.store.drop_trial()
        replies: list[Any] = self.apply(self.store.encode(self.now, logged))
        return replies

    def apply(self, entry: bytes) -> Any:
        self.follower.apply([(1, entry)])
        replies = finish(self.store.applying(1, entry))
        assert self.store.faults == self.follower.faults == 0
        return replies

    def __call__(self, line: str | list[bytes]) -> Any:
        return self.batch(line)[0]

    def restart_follower(self) -> None:
        snapshot = self.store.snapshot()
        assert self.follower.snapshot() == snapshot
        self.follower.restore(BytesSource(snapshot))
        assert (self.follower.snapshot(), self.follower.size) == (snapshot, self.store.size)


# --- against a store that runs each transaction at once ----------------------------------------

KEYS = ["a", "b", "c", "d", "e", "{a}2", "{b}2"]
LINES = [
    *("SET K 1", "SET K 2 PX T", "GET K", "INCR K", "PTTL K", "PEXPIRE K T", "PERSIST K"),
    *("DEL K L", "MSET K 1 L 2", "MGET K L", "MSETNX K 3 L 4", "RENAME K L", "EXISTS K L"),
    *("SADD K 1 2 3 T", "SPOP K 2 seed000T", "SMEMBERS K", "XADD K * f T", "XRANGE K - +"),
    *("RPUSH K T", "LMOVE K L LEFT RIGHT", "BLPOP K L 0"),
]


class Model:
    """Drives a shard at random, and tells from plain tables what it must answer.

    `serial` gets each transaction that will commit as an EXEC, in place of its prepare.
    """

    def __init__(self, seed: int, has_watches: bool) -> None:
        self.rng, self.has_watches = random.Random(seed), has_watches
        self.shard, self.serial = Shard(), Shard()
        self.numbers = count(1)
        #: For each transaction: its prepare, and the reply that a repeat must get.
        self.sent: dict[int, tuple[list[bytes], list[Any]]] = {}
        #: For each prepared transaction: its slots, and whether it will commit.
        self.open: dict[int, tuple[set[int], bool]] = {}
        self.watches: dict[bytes, tuple[int, int]] = {}
        self.seen: set[Any] = set()

    def command(self) -> tuple[list[bytes], set[int]]:
        rng = self.rng
        first, second = rng.choice(KEYS), rng.choice(KEYS)
        if rng.random() < 0.1:
            args = script(first, rng.choice([b"count", b"read", b"stopped"]))
        else:
            number = str(rng.randrange(1, 10))
            words = {"K": first, "L": second, "T": number + "0", "seed000T": "seed000" + number}
            args = [words.get(it, it).encode() for it in rng.choice(LINES).split()]
        return args, {hashing.redis_slot(it) for it in args if it.decode() in KEYS}

    def is_locked(self, slots: set[int]) -> bool:
        return any(slots & held for held, _ in self.open.values())

    def plain(self) -> tuple[list[bytes], Any]:
        args, slots = self.command()
        if self.rng.random() < 0.2:
            args = scripts.transaction_args([], [args])
        return args, LOCKED if self.is_locked(slots) else self.serial(args)

    def new(self) -> tuple[list[bytes], Any]:
        rng, number = self.rng, next(self.numbers)
        lines, slot_sets = zip(*(self.command() for _ in range(rng.randrange(1, 5))), strict=True)
        watched = [(key, self.watches.pop(key)) for key in list(self.watches)[: rng.randrange(2)]]
        slots = set().union(*slot_sets, (hashing.redis_slot(key) for key, _ in watched))
        args = prepare(number, *lines, watches=[(key, both[0]) for key, both in watched])
        whole = scripts.transaction_args([(key, both[1]) for key, both in watched], lines)
        if self.is_locked(slots):
            reply: list[Any] = [ABORTED, LOCKED]
        else:
            before, commits = self.serial.store.snapshot(), rng.random() < 0.7
            replies = self.serial(whole)
            if not commits:
                self.serial.store.restore(BytesSource(before))
            reply = [ABORTED, txn.WATCH_FAILED] if replies is NULL_ARRAY else [PREPARED, replies]
            if reply[0] == PREPARED:
                self.open[number] = slots, commits
        self.sent[number] = args, reply
        return args, reply

    def end(self) -> tuple[list[bytes], Any]:
        if not self.open:
            return self.new()
        number = self.rng.choice(list(self.open))
        args, (_, replies) = self.sent[number]
        if not self.open.pop(number)[1]:
            self.sent[number] = args, [ABORTED, txn.ABANDONED]
            return txn.abort_args(id_of(number)), ABORTED
        is_answered = self.rng.random() < 0.3
        self.sent[number] = args, [COMMITTED, ids.EXECUTED if is_answered else replies]
        return txn.commit_args(id_of(number), is_answered), COMMITTED

    def repeat(self) -> tuple[list[bytes], Any]:
        if not self.sent:
            return self.new()
        number = self.rng.choice(list(self.sent)[-5:])
        (args, reply), id = self.sent[number], id_of(number)
        options = [(args, reply), (args, reply), (txn.query_args(id), reply[0])]
        options.append((txn.forget_args([id]), "OK"))
        if number not in self.open:
            options += [(txn.commit_args(id), reply[0]), (txn.abort_args(id), reply[0])]
        return self.rng.choice(options)

    def step(self) -> None:
        rng, shard = self.rng, self.shard
        shard.now = self.serial.now = max(1, shard.now + rng.choice([0, 1, 7, 30, -5]))
        self.serial.batch()
        makers = [self.plain, self.plain, self.new, self.end, self.repeat]
        pairs = [rng.choice(makers)() for _ in range(rng.randrange(1, 5))]
        assert shard.batch(*(args for args, _ in pairs)) == [reply for _, reply in pairs]
        assert set(shard.store.locked) == set().union(*(held for held, _ in self.open.values()))
        assert shard.store.now == self.serial.store.now
        self.seen.update(it[0] for args, it in pairs if args[0] == txn.PREPARE)
        if self.has_watches and rng.random() < 0.3:
            key = rng.choice(KEYS).encode()
            version = shard([b"WATCH", key])
            assert (version == LOCKED) == self.is_locked({hashing.redis_slot(key)})
            if version != LOCKED:
                self.watches[key] = version, self.serial([b"WATCH", key])
        if rng.random() < 0.15:
            shard.restart_follower()
            shard.lead()


@pytest.mark.ci
@pytest.mark.parametrize("seed", seeds(range(4), 200))
def test_transactions_take_effect_as_of_their_prepare(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    if seed % 2:  # expired keys are often only hidden, which can fail a WATCH without a need
        monkeypatch.setattr(store_module, "EXPIRED_KEYS_MAX", seed % 4 // 2)
    model = Model(seed, has_watches=not seed % 2)
    for _ in range(400):
        model.step()
    while model.open:
        model.shard(model.end()[0])
    reads = [f"{name} {key}" for key in KEYS for name in ("TYPE", "PTTL", "GET", "SMEMBERS")]
    assert model.shard.batch(*reads) == model.serial.batch(*reads)
    assert model.seen >= {PREPARED, COMMITTED, ABORTED}
    model.shard(txn.forget_args(map(id_of, model.sent)))
    model.shard.restart_follower()
    assert model.shard.store.transactions.size == model.shard.store.transactions.key_count == 0


# --- locks -------------------------------------------------------------------------------------


def test_no_form_of_a_command_passes_a_lock_but_a_recorded_reply_does() -> None:
    shard, set_ = Shard(), parsed("SET {a}2 9")
    recorded = [ids.ONCE, id_of(1), *set_]
    shard.batch(recorded, prepare(2, "GET a"))
    forms = [
        *("SET a 9", "sEt a 9", "GET a", "WATCH a", "FLUSHDB", "MSET b 9 a 9"),
        exec_args([(b"a", 0)], [parsed("SET b 9")]),
        exec_args([], [parsed("MSET b"), parsed("MSET b 1 c"), set_]),
        scripts.done_args([set_], 1),
        script("a", b"read"),
        [ids.ONCE, id_of(3), *set_],
        [ids.ONCE_ALL, id_of(4), encode_batch(0, [parsed("SET b 9"), set_])],
    ]
    assert [shard(args) for args in forms] == [LOCKED] * len(forms)
    assert shard.batch(recorded, "DBSIZE", "SET b 1") == [["OK"], 1, "OK"]
    assert finish(footprints.finding_slots(parsed("KEYS *"))) == {footprints.READS_ALL}
    assert shard.batch(txn.abort_args(id_of(2)), forms[-1]) == [ABORTED, ["OK", "OK"]]


def test_only_the_commit_wakes_blocked_commands_and_fails_watches() -> None:
    shard, events = Shard(), []
    shard.store.keys.awaited[b"a"] = lambda: events.append("woken")
    shard.store.on_unlock = lambda: events.append("unlocked")
    check = exec_args([(b"a", shard("WATCH a"))], [])
    shard.batch(prepare(1, "RPUSH a 1"), txn.abort_args(id_of(1)))
    assert (shard(check), events) == ([], ["unlocked"])
    shard.batch(prepare(2, "RPUSH a 1"), txn.commit_args(id_of(2)))
    assert (shard(check), events[1:]) == (NULL_ARRAY, ["woken", "unlocked"])


def test_flushdb_in_a_transaction_locks_every_slot() -> None:
    shard = Shard()
    shard("SET b 1")
    check = exec_args([(b"b", shard("WATCH b"))], [])
    reply = shard(prepare(1, "FLUSHDB", "INCR a"))
    assert (reply, shard("GET c")) == ([PREPARED, ["OK", 1]], LOCKED)
    assert shard.batch(txn.commit_args(id_of(1)), check, "KEYS *")[1:] == [NULL_ARRAY, [b"a"]]
    for unlockable in ("DBSIZE", scripts.done_args([parsed("SET a 1")], 1)):
        with pytest.raises(CommandError):
            prepare(2, unlockable)


@pytest.mark.parametrize("commits", [True, False])
def test_locked_keys_that_are_due_hold_up_no_others(commits: bool) -> None:
    shard, many = Shard(), EXPIRED_KEYS_MAX + 10
    shard.batch(*(f"SET {{a}}{n} 1 PX 10" for n in range(many)), "SET b 1 PX 20")
    reply = shard(prepare(1, "PTTL {a}0", "PERSIST {a}1"))
    shard.now += 50
    shard.batch(), shard.batch()
    assert (shard.store.next_due_ms, shard.store.count) == (None, many)
    shard.restart_follower()
    shard.lead()
    assert shard(prepare(1)) == reply == [PREPARED, [10, 1]]
    end = txn.commit_args if commits else txn.abort_args
    assert shard.batch(end(id_of(1)), "GET {a}2", "DBSIZE")[1:] == [None, int(commits)]


def test_a_split_waits_for_locks_and_leaves_the_records_with_the_parent() -> None:
    shard = Shard()
    split = split_entry(shard.store.keys, 0, range(8192), range(8192, 16384))
    shard.batch(prepare(1, "INCR a"), txn.pause_args(b"split"))
    shard.apply(split)
    assert shard.store.generation == 0
    shard(txn.commit_args(id_of(1)))
    shard.apply(split)
    assert shard.store.child_state is not None
    assert (shard.store.child_state.parts, shard.store.child_state.data.get(b"a")) == ({}, b"1")
    assert shard.batch(prepare(1), txn.query_args(id_of(1))) == [[COMMITTED, [1]], COMMITTED]
    assert shard.batch(prepare(2), prepare(id_of(2, generation=1))) == [[ABORTED, ids.SPLIT]] * 2
    assert shard.batch(txn.query_args(id_of(3)), prepare(id_of(4, 1, 1))) == [
        ABORTED,
        [PREPARED, []],
    ]


def test_pauses_overlap_and_end_by_themselves() -> None:
    shard, paused = Shard(), [ABORTED, txn.PAUSED]
    end = shard.now + TRANSACTION_PAUSE_MS
    shard.batch(prepare(1, "INCR a"), txn.pause_args(b"x"), txn.pause_args(b"y"))
    shard.now += 1
    shard.restart_follower()
    assert shard.batch(txn.pause_args(b"x"), txn.resume_args(b"y"), prepare(2)) == [
        end,
        end,
        paused,
    ]
    assert shard.batch(prepare(1), "INCR b") == [[PREPARED, [1]], 1]
    others = shard.batch(*(txn.pause_args(b"%d" % n) for n in range(TRANSACTION_PAUSES_MAX)))
    assert [type(it) for it in others[-2:]] == [int, ReplyError]
    shard.now = end + 1
    assert shard.batch(txn.resume_args(b"x"), prepare(2), prepare(3)) == [0, paused, [PREPARED, []]]


# --- records -----------------------------------------------------------------------------------


@pytest.mark.parametrize("how", ["watermark", "idle", "evicted"])
def test_only_a_report_deletes_what_other_participants_may_ask_for(how: str) -> None:
    shard, queries = Shard(), [txn.query_args(id_of(n)) for n in (1, 2, 3, 4)]
    shard.batch(prepare(1, "INCR a"), prepare(2, "INCR b"), txn.commit_args(id_of(2)), queries[2])
    assert shard(prepare(3, "INCR c")) == [ABORTED, txn.ABANDONED]
    if how == "watermark":
        shard([ids.ONCE, id_of(9, 9), b"DBSIZE"])
    shard.now += (SESSION_IDLE_MS + 1) * (how == "idle")
    shard.batch(*[OPEN] * STORE_SESSIONS_MAX * (how == "evicted"), txn.forget_args([id_of(1)]))
    assert shard.batch(*queries[::-1]) == [GONE, GONE, COMMITTED, PREPARED]
    assert shard.batch(prepare(1), prepare(2)) == [[PREPARED, [1]], [COMMITTED, ids.EXECUTED]]
    shard.restart_follower()
    shard.batch(txn.commit_args(id_of(1)), txn.forget_args([id_of(1), id_of(2)]))
    assert [shard(prepare(n, "INCR a"))[0] for n in (1, 2, 3, 4)] == [GONE] * 4
    assert shard("MGET a b c") == [b"1", b"1", None]


def test_an_id_for_which_a_session_has_no_room_gets_no_state() -> None:
    assert type(Shard()(txn.query_args(id_of(1 + SESSION_RESULTS_MAX)))) is ReplyError


# --- bounds ------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("name", "most"),
    [
        ("PREPARED_MAX", 1),
        ("UNREPORTED_COMMITS_MAX", 1),
        ("PREPARED_KEYS_MAX", 1),
        ("PREPARED_BYTES_MAX", 2000),
    ],
)
def test_a_bound_aborts_a_new_transaction_and_is_named(
    name: str, most: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(transactions, name, most)
    shard, value = Shard(), "v" * 1000
    assert shard(prepare(1, f"SET a {value}")) == shard(prepare(1)) == [PREPARED, ["OK"]]
    assert shard.store.size > len(value)
    state, why = shard(prepare(2, f"SET b {value}"))
    assert (state, str(most) in why.text, len(shard.store.locked)) == (ABORTED, True, 1)
    shard.batch(txn.commit_args(id_of(1)), txn.forget_args([id_of(1)]))
    assert shard(prepare(3, f"SET b {value}"))[0] == PREPARED


def test_only_a_new_prepare_that_adds_data_needs_room() -> None:
    def needs(args: list[bytes]) -> tuple[bool, bool]:
        command = commands.INTERNAL[args[0]]
        return commands.may_grow(command, args), commands.is_push(command, args)

    assert needs(prepare(1, "DEL a", "SET b 1")) == (True, False)
    assert needs(prepare(1, "LPUSH a 1")) == (True, True)
    free = [prepare(1, "DEL a"), prepare(id_of(1, is_repeat=True), "LPUSH a 1")]
    free += [make(id_of(1)) for make in (txn.commit_args, txn.abort_args, txn.query_args)]
    assert set(map(needs, free)) == {(False, False)}
    shard = Shard()
    shard.refusal = ReplyError("OOM no room")
    assert shard(prepare(1, script("a"))) == [ABORTED, shard.refusal]
    assert (shard.store.locked, shard.store.count) == ({}, 0)


def test_a_large_transaction_runs_in_steps() -> None:
    shard, keys = Shard(), [b"%d" % n for n in range(20_000)]
    mset = [b"MSET", *(part for key in keys for part in (key, key * 4))]
    for args in (prepare(1, mset), mset, txn.commit_args(id_of(1))):
        counts = [shard.store.count for _ in shard.store.applying(1, encode_batch(1, [args]))]
        assert len(counts) > 5
        shard.store.restore(BytesSource(shard.store.snapshot()))
    assert (len(set(counts)) > 10, shard.store.count) == (True, len(keys))


# --- bytes -------------------------------------------------------------------------------------


def busy_shard() -> Shard:
    shard = Shard()
    shard.batch("SET a 1 PX 1", prepare(1, "GET a"), prepare(2), txn.commit_args(id_of(2)))
    shard.now += 1
    shard(txn.pause_args(b"p"))
    return shard


def test_the_bytes_of_a_prepare_and_of_the_snapshot_part_stay_the_same() -> None:
    first, second = (id_of(n).hex() for n in (1, 2))
    age, get = "0000000000000001 0000000000000002 61", "9192c403474554c40161"
    fields = first, age, f"03000000{first}", "00 01000000 873c", "90", get
    assert prepare(1, "GET a") == [b"TXN.PREPARE", *map(bytes.fromhex, fields)]
    part = bytes.fromhex(
        f"81c40170cd1771 dd00000001 c423{second} cd03e8 c42703000000{second}"
        f"dd00000001 c423{first} cd03e8 c42703000000{first} c411{age} c402873c 01 c60000000a{get}"
        "01 81c40161c400 81c40161cd03e9"
    )
    assert busy_shard().store.snapshot()[:-4].endswith(b"\xc4\x0ctransactions" + part)


def damaged(rng: random.Random, whole: bytes) -> bytes:
    at = rng.randrange(len(whole))
    return whole[:at] + rng.randbytes(rng.randrange(3)) + whole[at + rng.randrange(3) :]


def test_a_damaged_snapshot_part_is_refused_or_usable() -> None:
    shard, rng = busy_shard(), random.Random(1)
    whole = b"".join(shard.store.transactions.pieces(64))
    for _ in range(1000):
        data = damaged(rng, whole)
        with contextlib.suppress(FormatError):
            reader = Reader(BytesSource(data), 0, len(data))
            found = finish(transactions.read_transactions(reader))
            for prepared in list(found.prepared.values()):
                assert txn.unpack_participants(prepared.participants)
                finish(found.restoring_expiries(shard.store.data.copy(), prepared))  # type: ignore[arg-type]
                found.unlock(prepared)
            assert not found.locked


def test_a_damaged_command_leaves_a_state_that_a_snapshot_can_hold() -> None:
    rng = random.Random(1)
    for _ in range(100):
        shard = Shard()
        with suppress(UnknownCommandError):  # a damaged name stops the replica
            for args in (prepare(1, "INCR a"), prepare(2, "INCR b"), txn.forget_args([id_of(1)])):
                at = rng.randrange(1, len(args))
                shard([*args[:at], damaged(rng, args[at]), *args[at + 1 :]])
                shard.restart_follower()
            shard.batch(txn.commit_args(id_of(1)), txn.abort_args(id_of(2)))
            shard.restart_follower()
