"""What clients see while a shard is split: sessions, routers and replicas, each at its own pace."""

from collections import defaultdict, deque
from collections.abc import Callable
from functools import partial
from itertools import permutations
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest
from services.store.redis.fake_router import SANDBOX
from support.node_group import NAMES, TICK_S, NodeGroup

from ringleader.runtime.base.scheduler import Scheduler
from ringleader.runtime.config.slots import SLOTS, slot_of
from ringleader.runtime.datadir.level import Level
from ringleader.services.store.machine import split_entries
from ringleader.services.store.machine.trial import Trial
from ringleader.services.store.redis import cursors
from ringleader.services.store.redis.commands.table import TABLE
from ringleader.services.store.redis.session import RedisSession
from ringleader.services.store.redis.state import ServerState

MIDDLE = SLOTS // 2
SHARD_OF_SLOT = [0] * MIDDLE + [1] * MIDDLE
LOW, HIGH = "b", "a"
assert slot_of(b"b") < MIDDLE <= slot_of(b"a")


class Client:
    def __init__(self, group: Splitting, name: str) -> None:
        level = Level()
        cluster: Any = SimpleNamespace(name=name, level=level, is_hidden=lambda name: False)
        self.group = group
        self.session = RedisSession(
            ServerState(group[name].router, cluster, TABLE), lambda session: None
        )
        group.states.append(self.session.state)

    def send(self, *lines: str) -> None:
        for words in map(str.split, lines):
            text = "".join(f"${len(word)}\r\n{word}\r\n" for word in words)
            self.session.receive(f"*{len(words)}\r\n{text}".encode())

    def replies(self) -> str:
        """Those to all that was sent, on one line."""
        out = b""
        for _ in range(1000):
            self.session.drain()
            out += self.session.output.take()
            if not self.session.unanswered_count:
                return " ".join(out.decode().split())
            self.group.tick()
        raise AssertionError("no reply")

    def ask(self, *lines: str) -> str:
        self.send(*lines)
        return self.replies()


class Splitting(NodeGroup):
    """Shard 0, led by "a"; and the steps of its split."""

    def __init__(self, holders: tuple[str, ...] = NAMES, consensus: str = "raft") -> None:
        self.states: list[ServerState[RedisSession]] = []
        super().__init__([holders], consensus)
        self.hosts = [holders, holders]
        self.parent: Any = self.lead("a")
        for node in self.nodes.values():
            node.router.use_map([holders], [0] * SLOTS, [0])
            node.router.local_replicas.append(None)
            node.router.timeout_s = 10.0
            self.add_lua(node.name, 0)
        self.links: dict[tuple[str, str], deque[Callable[[], None]]] = defaultdict(deque)

    def tick(self, count: int = 1) -> None:
        self._tick_states()
        super().tick(count)

    def _tick_states(self) -> None:
        # A coordinator begins nothing on a shard whose leader is unknown.
        for node, peer in permutations(self.nodes.values(), 2):
            node.router.leaders.learn_claims(peer.name, peer.router.leaders.claims())
        for state in self.states:
            state.transactions.tick()
            state.blocking.tick()

    def add_lua(self, name: str, number: int) -> None:
        replica: Any = self[name].router.local_replicas[number]
        if replica is not None:
            replica.machine.trial = Trial(replica.machine, SANDBOX.run, lambda *args: None)

    def propose(self) -> None:
        entry = split_entries.split_entry(
            self.parent.machine.keys, 0, range(MIDDLE), range(MIDDLE, SLOTS)
        )
        self.parent.driver.propose([entry], lambda outcome: None)

    def tell(self, name: str) -> None:
        self[name].router.use_map(self.hosts, SHARD_OF_SLOT, [1, 1])

    def prepare_split(self) -> None:
        for node in self.nodes.values():
            parent: Any = node.router.local_replicas[0]
            if parent and parent.machine.child_state and not node.router.local_replicas[1]:
                child: Any = node._shard(1)
                child.machine.adopt(parent.machine.child_state)
                node.router.add(child)
                self.add_lua(node.name, 1)

    def split(self, told: tuple[str, ...] = NAMES) -> None:
        self.propose()
        self.tick(6)
        self.prepare_split()
        for name in told:
            self.tell(name)
        self.lead("b", 1)

    def stir(self, random: Random) -> None:
        """A little of what could happen next.  Each link keeps its order."""
        self._tick_states()
        for node in self.nodes.values():
            node.time.pass_s(TICK_S / 2)
            node.time.catch_up()
            node.router.tick()
            node.dirty += node.late
            node.late.clear()
            node.turn()
        for number, message in self.messages:
            if replica := self[message.to].router.local_replicas[number]:
                self.links[message.sender, message.to].append(partial(replica.receive, [message]))
        for sender, to, request, done in self.wire:
            back = partial(self._respond, self.links[to, sender], done)
            self.links[sender, to].append(partial(self._carry, sender, to, request, back))
        self.messages, self.wire = [], []
        for link in list(self.links.values()):
            for _ in range(random.randint(0, len(link))):
                link.popleft()()

    @staticmethod
    def _respond(link: Any, done: Any, response: Any) -> None:
        link.append(partial(done, response))


COMMANDS = (
    *["APPEND {x} {n}"] * 4,
    "GET {x}",
    "MGET {x} {y} {x}",
    "MSET {x} {n} {y} {n}",
    "DEL {x} {y}",
    "EXISTS {x} {y}",
    "MULTI;APPEND {x} {n};GET {x};EXEC",
)
#: These become transactions across shards once the split has come between their keys.
ACROSS_SHARDS = (
    "MULTI;APPEND {x} {n};MGET {x} {y};APPEND {y} {n};EXEC",
    "WATCH {x} {y};APPEND {y} {n};MULTI;DEL {x};EXEC",
    "WATCH {x}w {y}w;MULTI;APPEND {x} {n};EXEC",
    "MSETNX {x} {n} {y} {n}",
    "EVAL return(redis.call('append',KEYS[1],redis.call('strlen',KEYS[2]))) 2 {x} {y}",
    "RPUSH {x}l {n};LMOVE {x}l {y}l LEFT RIGHT;LRANGE {y}l 0 -1",
    "RPUSH {x}l {n};BRPOPLPUSH {x}l {y}l 0;LLEN {x}l",
)
OVER_ALL_KEYS = ("DBSIZE", "FLUSHDB", "KEYS {x}", "CLUSTER COUNTKEYSINSLOT {slot}")


@pytest.mark.soak
@pytest.mark.daily(every=11)
@pytest.mark.ci(every=11)
@pytest.mark.parametrize("consensus", ["raft", "paxos"])
@pytest.mark.parametrize("seed", range(12))
def test_pipelines_get_the_replies_of_a_shard_that_is_not_split(
    seed: int,
    consensus: str,
) -> None:
    random = Random(seed)
    group = Splitting(NAMES if seed % 4 else ("a", "b"), consensus)
    is_alone = seed % 2
    for name in NAMES:
        Client(group, name)  # its state serves the waits of blocking commands
    clients = {name: Client(group, name) for name in ([NAMES[seed % 3]] if is_alone else NAMES)}
    steps = [group.propose, *(partial(group.tell, name) for name in NAMES)]
    due = dict(zip(random.sample(range(10, 35), len(steps)), steps, strict=True))
    if seed % 5 < 2:
        due.setdefault(next(iter(due)) + random.randint(1, 6), partial(group.parent.transfer, "b"))
    sent: dict[str, list[str]] = defaultdict(list)
    for turn in range(20_000):
        due.get(turn, group.prepare_split)()
        for name, client in clients.items():
            for _ in range(random.randint(0, 2) if turn < 90 else 0):
                x, y = (f"{{{random.choice((LOW, HIGH))}}}{name}" for _ in range(2))
                form = random.choice(COMMANDS + OVER_ALL_KEYS * is_alone + ACROSS_SHARDS)
                lines = form.format(x=x, y=y, n=turn, slot=slot_of(x.encode())).split(";")
                sent[name] += lines
                client.send(*lines)
            client.session.drain()
        group.stir(random)
        if turn > 90 and not any(each.session.unanswered_count for each in clients.values()):
            break
    for name, client in clients.items():
        assert group[name].router.shard_count == 2
        assert client.replies() == Client(Splitting(), "a").ask(*sent[name])


@pytest.fixture
def group() -> Splitting:
    made = Splitting()
    assert Client(made, "a").ask(f"MSET {LOW} 1 {HIGH} 2") == "+OK"
    return made


@pytest.mark.parametrize("mode", ["READWRITE", "READONLY"])
@pytest.mark.parametrize("name", ["a", "c"])
def test_a_node_that_has_not_heard_of_the_split_reads_nothing_wrong(
    group: Splitting, name: str, mode: str
) -> None:
    client = Client(group, name)
    assert client.ask(mode, f"GET {HIGH}") == "+OK $1 2"
    group.split(told=("b",))
    assert Client(group, "b").ask(f"SET {HIGH} 3") == "+OK"
    client.send(f"GET {HIGH}")
    group.tick(10)
    group.tell(name)
    assert client.replies() == "$1 3"


def test_a_readonly_read_that_waits_for_its_probe_follows_the_split(group: Splitting) -> None:
    client = Client(group, "c")
    group.cut("c")
    group.propose()
    group.settle()
    group.cuts.clear()
    client.send("READONLY", f"GET {HIGH}")
    group.split()
    assert client.replies() == "+OK $1 2"


def test_a_read_that_waits_for_a_quorum_follows_the_split(group: Splitting) -> None:
    client = Client(group, "a")
    group.propose()
    group["a"].time.pass_s(15 * TICK_S)
    client.send(f"GET {HIGH}")
    assert client.session.unanswered_count, "the lease has ended"
    assert client.session.finished_count == 0
    group.split()
    assert client.replies() == "$1 2"
    assert client.session.finished_count == 1


def test_batches_behind_the_split_and_the_queue_come_back_in_order(group: Splitting) -> None:
    client, node = Client(group, "a"), group["a"]
    group.propose()
    for tail in "xy":
        node.time.pass_s(TICK_S)
        client.send(f"APPEND {HIGH} {tail}")
        node.turn()
    assert group.parent.inflight == 2
    client.send(f"APPEND {HIGH} z")
    while group.messages:
        _, message = group.messages.pop(0)
        group[message.to].shards[0].receive([message])
        node.router.tick()
    group.split()
    assert client.ask(f"GET {HIGH}") == ":2 :3 :4 $4 2xyz"


@pytest.mark.parametrize("key", [LOW, HIGH])
@pytest.mark.parametrize("changed", ["never", "before", "after"])
def test_a_watch_and_an_open_transaction_outlive_it(
    group: Splitting, key: str, changed: str
) -> None:
    client, other = Client(group, "c"), Client(group, "a")
    assert client.ask(f"WATCH {key}", "MULTI", f"SET {key} mine") == "+OK +OK +QUEUED"
    other.ask(*[f"SET {key} else"] * (changed == "before"))
    group.split()
    other.ask(*[f"SET {key} else"] * (changed == "after"))
    expected = "*1 +OK $4 mine" if changed == "never" else "*-1 $4 else"
    assert client.ask("EXEC", f"GET {key}") == expected


@pytest.mark.parametrize("name", ["a", "c"])
@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        ("MULTI;SET a 1;SET b 2;EXEC;MGET a b", "*2 +OK +OK *2 $1 1 $1 2"),
        ("MULTI;SET a 1;SET b 2;DBSIZE;EXEC", "*3 +OK +OK :3"),
        ("WATCH a b;SET a 1;MULTI;SET b 2;EXEC;GET b", "*-1 $-1"),
        ("MSET a 1 b 2;MGET a b", "+OK *2 $1 1 $1 2"),
        ("MSETNX a 1 b 2;MGET a b", ":1 *2 $1 1 $1 2"),
        ("EVAL return(redis.call('del',KEYS[1],KEYS[2])) 2 b {a}list;DBSIZE", ":1 :0"),
        ("RPOPLPUSH {a}list b;LPOP b", "$1 e $1 e"),
    ],
)
def test_a_split_between_the_keys_is_invisible(name: str, lines: str, expected: str) -> None:
    """The client's node sends the command to the old shard, and hears of the split only then."""
    group = Splitting()
    client = Client(group, name)
    client.ask("RPUSH {a}list e")
    group.split(told=tuple(set(NAMES) - {name}))
    client.send(*lines.split(";"))
    group.tick(3)
    group.tell(name)
    assert client.replies().endswith(expected)
    assert client.session.state.transactions.committed == (not lines.startswith("WATCH"))


@pytest.mark.parametrize("steps", range(7))
def test_a_job_that_chose_its_shards_before_the_split(group: Splitting, steps: int) -> None:
    due: list[Callable[[], None]] = []
    group["c"].router.scheduler = Scheduler(due.append, clock_s=iter(range(10**6)).__next__)
    keys = [f"k{number}" for number in range(2100)]
    client, other = Client(group, "c"), Client(group, "c")
    client.send("MSET " + " 1 ".join(keys) + " 1")
    other.send("MULTI", f"KEYS {HIGH}", "EXEC")
    for step in range(60):
        if step == steps:
            group.split()
        client.session.drain()
        if due:
            due.pop()()
        group.tick()
    assert client.replies() == "+OK"
    assert client.ask("EXISTS " + " ".join(keys)) == ":2100"
    assert other.replies().endswith((f"*1 *1 $1 {HIGH}", "was not executed"))


@pytest.mark.parametrize("split_at", [0, 2, 4])
def test_a_scan_finds_every_key(group: Splitting, split_at: int) -> None:
    client, keys = Client(group, "c"), {f"k{number}" for number in range(50)}
    client.ask(*(f"SET {key} 1" for key in keys))
    cursor = "0"
    for step in range(20):
        client.send(f"SCAN {cursor} COUNT 10")
        if step == split_at:
            group.split()
        _, _, cursor, *found = client.replies().split()
        keys -= set(found)
        if cursor == "0":
            break
    assert (cursor, keys) == ("0", set())


def test_cursors_follow_the_slots_whatever_the_numbers() -> None:
    order = [0, 4, 2, 6, 1, 7, 3, 5]
    table = [number for number in order for _ in range(SLOTS // 8)]
    ends = [cursors.following(number, 0, table) for number in order]
    assert [cursors.decode(each, table) for each in ends[:-1]] == [(n, 0) for n in order[1:]]
    assert ends[-1] == 0
    assert cursors.decode(cursors.following(7, 2**47, table), SHARD_OF_SLOT) == (1, 0)


@pytest.mark.parametrize("mode", ["READWRITE", "READONLY"])
def test_a_replica_that_no_leader_talks_to_holds_up_nobody(mode: str) -> None:
    group = Splitting(("a", "b"))
    group.tick()
    group.hosts = [()]
    group["c"].router.add(group["c"]._shard(0))
    assert Client(group, "c").ask(mode, "SET k v", "GET k") == "+OK +OK $1 v"


def test_the_queue_does_not_overtake_the_second_of_two_lost_batches() -> None:
    group = NodeGroup()
    replica, node = group.lead("a"), group["a"]
    group.cut("a")
    replies = []
    for tail in "xy":
        replies.append(node.ask("APPEND", "k", tail))
        group.tick()
    replies.append(node.ask("APPEND", "k", "z"))
    node.dirty.clear()  # its turn does not come
    group.tick(45)
    assert (replica.inflight, replica.queued) == (2, 1)
    group.cuts.clear()
    group.tick(20)
    assert replies == [[1], [2], [3]]
