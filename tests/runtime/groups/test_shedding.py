"""A leader begins no work for a client that has given up, and refuses an overload early."""

from collections.abc import Callable, Generator
from typing import Any

import pytest
from support.node_group import NodeGroup

from ringleader.runtime.groups.routing import Origin
from ringleader.runtime.groups.shedding import ABANDONED, OVERLOADED, REPEATED
from ringleader.runtime.peers.codec import PeerRequest
from ringleader.runtime.routing import abandoning
from ringleader.runtime.routing.relay import NO_SHARD
from ringleader.services.store import load
from ringleader.services.store.machine import scripts
from ringleader.services.store.machine.supervisor import KILLED, Supervisor
from ringleader.services.store.machine.trial import Trial
from ringleader.sim.scenarios.frontend.scripts import PythonSandbox

through = pytest.mark.parametrize("name", ["a", "b"], ids=["leader", "follower"])
INCR = [b"INCR", b"n"]


def script(ticks: int, key: bytes = b"n") -> list[bytes]:
    """Return a script that takes so many ticks of 10 ms and one more, and then increments a key."""
    return scripts.run_args(b"sha", b"text", [key], [b"%d" % ticks])


def client() -> Origin:
    origin = Origin(0.0)
    origin.is_refusable = True
    return origin


class Group(NodeGroup):
    """Nodes with a timeout of 5 s, of which "a" leads."""

    def __init__(self) -> None:
        super().__init__()
        self.ticks, self._is_working = 0, False
        cpu = iter(range(10**9))
        self.supervisor = Supervisor(cpu_s=lambda: next(cpu) / 100)
        for node in self.nodes.values():
            node.router.timeout_s, replica = 5.0, node.shards[0]
            replica.machine.trial = Trial(
                replica.machine,
                PythonSandbox(self._run).run,
                clock_s=node.time.now_s,
                supervisor=self.supervisor.of(0),
            )
        self.replica = self.lead("a")
        for node in self.nodes.values():
            node.shards[0]._has_time = lambda: not self._is_working
            node.shards[0].on_dirty = lambda it, late=node.late: it in late or late.append(it)
            node.ask(*script(0, b"opens a session"))
        self.run(20)

    def _run(self, sha: bytes, text: bytes, keys: Any, argv: Any) -> Generator[Any, Any, Any]:
        end, self._is_working = self.ticks + int(argv[0]), True
        try:
            while self.ticks < end:
                yield None
        finally:
            self._is_working = False
        return (yield [b"INCR", keys[0]])

    def run(self, ticks: int, each: Callable[[], object] = lambda: None) -> None:
        for _ in range(ticks):
            self.ticks += 1
            each()
            self.tick()
            if self.ticks % 10 == 0:
                self.replica.time_out_commands(5.0)

    def ask(self, name: str, args: list[bytes], origin: Origin | None = None) -> list[Any]:
        return self[name].ask(*args, origin=origin or client())

    def value(self, key: bytes = b"n") -> int:
        return int(self["c"].shards[0].machine.data.get(key) or 0)


@through
@pytest.mark.parametrize("args", [INCR, script(0)], ids=["write", "script"])
@pytest.mark.parametrize("waited", [5, 38], ids=["early", "at the last moment"])
def test_only_the_retry_takes_effect(name: str, args: list[bytes], waited: int) -> None:
    group, origin = Group(), client()
    group.ask("a", script(40, b"long"))
    first = group.ask(name, args, origin)
    group.run(waited)
    group[name].router.abandon(origin)
    retry = group.ask(name, args)
    group.run(60)
    assert (first, retry, group.value()) == ([ABANDONED], [1], 1)
    assert not group.replica.shedder.gone


@through
def test_the_others_of_a_shared_request_go_on(name: str) -> None:
    group, origins = Group(), [client() for _ in range(3)]
    group.ask("a", script(40, b"long"))
    node = group[name]
    node.router.shard_of_database[1], node.router._once_shards = 0, {0}
    node.router.requests.wake = lambda: None
    answers = [group.ask(name, INCR, origin) for origin in origins]
    group.run(5)
    assert group.replica.queued == 2
    node.router.abandon(origins[1])
    group.run(60)
    assert (answers, group.value()) == ([[1], [ABANDONED], [2]], 2)


def test_the_commands_before_a_long_script_do_not_wait_for_it() -> None:
    group = Group()
    answers = [group.ask("a", it) for it in (INCR, script(0), script(60), INCR)]
    group.run(20)
    assert answers == [[1], [2], [], []]
    group.run(70)
    assert (answers, group.value()) == ([[1], [2], [3], [4]], 4)


def test_a_script_that_is_known_to_be_long_starts_only_once() -> None:
    group = Group()
    answers = [group.ask("a", it) for it in (INCR, script(15)) * 10]
    group.run(200)  # ten more starts would take another 100 ticks
    assert answers == [[at + 1] for at in range(20)]


def test_a_command_that_waits_for_a_leader_is_dropped() -> None:
    group, origin = Group(), client()
    group["a"].up = False
    answer = group.ask("b", INCR, origin)
    group["b"].router.abandon(origin)
    group.run(80)
    assert (answer, group.value()) == ([ABANDONED], 0)


@through
@pytest.mark.parametrize("gives_up", [False, True])
def test_the_repeat_of_a_running_script_gets_busy(name: str, gives_up: bool) -> None:
    group, origin = Group(), client()
    group.ask(name, script(50), origin)
    group.run(15)
    if gives_up:
        group[name].router.abandon(origin)
    group.run(20)
    repeat, other = group.ask("c", script(50)), group.ask("c", script(0, b"other"))
    group.run(3)
    assert repeat == [REPEATED] * gives_up
    group.run(90)
    assert (group.value(), other) == (1 if gives_up else 2, [1])


@pytest.mark.parametrize("rest", [[], [b"0"], [b"x", b"1"], [b"0", b"-1"], [b"0", b"9" * 5000]])
def test_a_malformed_notice_is_ignored(rest: list[bytes]) -> None:
    group, responses = Group(), []
    group.ask("a", script(40))
    request = PeerRequest(0, NO_SHARD, "read", [abandoning.REQUEST, *rest], 1000)
    group["b"].call("a", request, responses.append)
    group.settle()
    assert ([it.status for it in responses], group.replica.shedder.gone) == (["done"], {})


@pytest.mark.ci
@through
def test_an_overload_is_refused_early_and_ends(name: str) -> None:
    group, answers = Group(), []
    group.run(300, lambda: answers.append(group.ask(name, script(2))))
    assert all(answers[:-80])  # none has waited for 0.8 s
    assert load.overloaded(group["a"].router) == ["shard 0"]
    internal, origin = group.ask(name, INCR, Origin(0.0)), client()
    group[name].router.requests.wake = lambda: None  # a pipeline arrives within one turn
    pipeline = [group.ask(name, INCR, origin) for _ in range(5)]
    group.run(100, lambda: answers.append(group.ask(name, script(2))))
    group.run(90)
    assert type(internal[0]) is int
    assert len({type(it[0]) for it in pipeline}) == 1
    done = [it for it in answers + pipeline if it != [OVERLOADED]]
    assert group.value() == len(done) + 1 > 0.9 * 400 / 3


@pytest.mark.ci
@through
def test_the_backlog_of_one_long_script_is_served(name: str) -> None:
    group, answers = Group(), []

    def send() -> None:
        if group.ticks % 5 == 0:
            answers.append(group.ask(name, script(2)))

    group.ask("a", script(400, b"long"))
    group.run(200, send)
    assert list(load.held_s(group["a"].router)) == ["shard 0"]
    group.run(600, send)
    group.run(150)
    assert answers == [[at + 1] for at in range(160)]


@pytest.mark.ci
def test_clients_that_wait_for_their_replies_are_never_refused() -> None:
    group = Group()
    answers = [group.ask("a", script(2)) for _ in range(50)]  # each waits for 1.5 s

    def send() -> None:
        assert [OVERLOADED] not in answers
        answers[:] = [group.ask("a", script(2)) if it else it for it in answers]

    group.run(400, send)
    assert group.value() > 100


@pytest.mark.parametrize("leader_changes", [False, True])
def test_a_kill_is_confirmed_only_if_the_script_never_commits(leader_changes: bool) -> None:
    group, confirmed = Group(), []
    answer = group.ask("b", script(60))
    group.run(30)
    group.supervisor.serve_kill(group.replica, [], confirmed.append)
    if leader_changes:
        group.replica.transfer("c")
    group.run(100)
    if leader_changes:
        assert (confirmed, answer, group.value()) == ([None], [1], 1)
    else:
        assert (confirmed, answer[0].text, group.value()) == ([1], KILLED, 0)
