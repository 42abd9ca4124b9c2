"""Programs, directories and clients of the last release go through a rolling upgrade under load."""

from contextlib import ExitStack
from pathlib import Path

import pytest
from cluster.releases import LAST, release
from replicated.books import Program, program
from runtime.counter import wait_for
from support.ports import free_ports

pytestmark = pytest.mark.soak

LOAD = "(caller := threading.Thread(target=load, args=[{!r}])).start()"


@pytest.mark.soak("paxos")
@pytest.mark.ci("raft")
@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_a_rolling_upgrade_under_load(tmp_path: Path, consensus: str) -> None:
    old, ports = release(LAST, tmp_path / "old"), free_ports(6)
    peers = {name: f"127.0.0.1:{port}" for name, port in zip("abc", ports, strict=False)}
    with ExitStack() as stack:

        def start(name: str, source: Path | None) -> Program:
            options = {"me": name, "members": peers, "directory": name, "consensus": consensus}
            options["port"] = ports[3 + "abc".index(name)]  # type: ignore[assignment]
            return stack.enter_context(program(tmp_path, options, source))

        def progress() -> None:
            for client in clients:
                count = client("len(results)")
                wait_for(lambda c=client, n=count: c("len(results)") > n + 5, "commands")

        members = {name: start(name, old) for name in "abc"}
        addresses = {"addresses": [f"127.0.0.1:{port}" for port in ports[3:]]}
        clients = [stack.enter_context(program(tmp_path, addresses, it)) for it in (old, None)]
        clients[0]("[book.add(Order(f'first.{at}')) for at in range(35)]")
        keyed = "it.get('keyed', timeout=120).add.with_key('key')(Order('once'))"
        assert clients[0](keyed) == 1
        for name, client in zip(("old", "new"), clients, strict=True):
            client("book.all() and None")
            client(LOAD.format(name))
        for name in "abc":
            progress()
            members[name]("it.stop()")
            members[name] = start(name, None)
            members[name]("it.wait_ready(120)")
        for source in (old, None):  # a member can go back
            progress()
            members["a"]("it.stop()")
            members["a"] = start("a", source)
            members["a"]("it.wait_ready(120)")
            assert len(members["a"]("history()")) > 35
        progress()
        members["a"].process.kill()
        members["a"].process.wait()
        members["a"] = start("a", None)
        members["a"]("it.wait_ready(120)")
        progress()

        assert [client(keyed) for client in clients] == [1, 1]
        results = {f"first.{at}": at + 1 for at in range(35)}
        for client in clients:
            assert client("caller.is_alive()"), "a call has failed"
            results |= client("stop.set() or caller.join() or results")
        ids = sorted(results, key=results.__getitem__)
        assert sorted(results.values()) == [*range(1, len(ids) + 1)]
        expected = [[id, "OPEN" if id == ids[-1] else "DONE"] for id in ids]
        for each in (*members.values(), *clients):
            wait_for(lambda it=each: it("history()") == expected, "the same history everywhere")
        members["b"]("it.backup('backup')")  # a majority confirms the checksum of the rows
        assert [it("it.status()['problems']") for it in members.values()] == [[]] * 3


@pytest.mark.ci("None")
@pytest.mark.parametrize("replay", [None, True])
def test_a_replayed_class_with_its_own_snapshot(tmp_path: Path, replay: bool | None) -> None:
    """Both releases replay it only if it asks, and then keep the changes of a failed command."""
    old, ports = release(LAST, tmp_path / "old"), free_ports(3)
    peers = {name: f"127.0.0.1:{port}" for name, port in zip("abc", ports, strict=True)}
    with ExitStack() as stack:

        def start(name: str, source: Path | None) -> Program:
            options = {"me": name, "members": peers, "directory": name}
            return stack.enter_context(program(tmp_path, options, source, replays=(replay,)))

        def add_at_each() -> None:
            for member in members.values():
                expected.append([id := str(len(expected)), "OPEN"])
                assert member(f"book.add(Order({id!r}))") == len(expected)
            for member in members.values():
                wait_for(lambda it=member: it("history()") == expected, "the same history")

        def replays() -> bool:
            return bool(members["c"]("it.status()['objects']['shards'][0]['replays']"))

        members = {name: start(name, old) for name in "abc"}
        assert members["a"]("fail('kept')")
        expected = [["kept", "DONE"]] * bool(replay)
        add_at_each()
        assert replays() == bool(replay)
        for name, source in ("b", None), ("a", None), ("a", old), ("a", None), ("c", None):
            members[name]("it.stop()")
            members[name] = start(name, source)
            members[name]("it.wait_ready(120)")
            add_at_each()
        wait_for(lambda: replays() == bool(replay), "only the class that asks is replayed")
        assert members["a"]("fail('last')")
        expected += [["last", "DONE"]] * bool(replay)
        add_at_each()
        members["b"]("it.backup('backup')")  # a majority confirms the checksum
        assert [it("it.status()['problems']") for it in members.values()] == [[]] * 3
