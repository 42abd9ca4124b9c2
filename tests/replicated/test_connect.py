"""Clients that are not members: calls, watches, failover, forks and authentication."""

import asyncio
import gc
import json
import os
import socket
import ssl
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from replicated.client_cluster import HOST, Counter, Proxy, RawClient, alone, dial, port_of, three
from runtime.counter import wait_for
from support.ports import free_ports

from ringleader import limits
from ringleader.errors import MisuseError, SettingError
from ringleader.replicated import (
    OutcomeUnknown,
    TlsFiles,
    Unavailable,
    client_token,
    connect,
    new_secret,
    replicate,
)
from ringleader.runtime.lifecycle import renewal
from ringleader.runtime.peers.authority import Authority
from ringleader.services.objects.hosting import client_tls

pytestmark = pytest.mark.ci

TESTS = Path(__file__).parents[1]
SECRET, OTHER = new_secret(), new_secret()
TOKEN = client_token(SECRET)


def client_threads() -> list[threading.Thread]:
    return [each for each in threading.enumerate() if each.name == "ringleader client"]


def sessions(member: Any) -> int:
    return sum(len(machine.sessions) for machine in member._calls.machines.values())


def test_a_client_has_the_handles_of_a_member() -> None:
    with alone(secret=SECRET, shards=3) as (member, address):
        with connect(Counter, address, token=TOKEN) as client:
            counter = client.get()
            assert not client_threads()
            assert (counter.add(5), counter.value(), counter.value.local()) == (5, 5, 5)
            with pytest.raises(ValueError, match="negative"):
                counter.add(-1)
            for number in range(9):
                client.get(f"user:{number}").add(number)
            assert [member.get(f"user:{it}").value() for it in range(9)] == [*range(9)]
            data = os.urandom(limits.OBJECT_ARGUMENTS_BYTES_MAX - 16)
            assert counter.echo(data) == data
            watch = counter.value.watch()
            assert next(watch) == 5
            member.get().add(1)
            assert next(watch) == 6
            assert sessions(member) == 4
        assert list(watch) == []
        with pytest.raises(Unavailable, match="the client is closed"):
            counter.add(1)
        wait_for(lambda: sessions(member) == 1, "the end of the client's sessions")
        wait_for(lambda: not member._calls.watchers, "the end of the subscription")
        assert port_of(member).held_bytes == 0


def test_many_tasks_share_a_client() -> None:
    async def main(address: str) -> None:
        async with connect(Counter, [address]) as client:
            counter = client.get()
            results = await asyncio.gather(*(counter.add.aio(1) for _ in range(600)))
            assert sorted(results) == [*range(1, 601)]
            assert {*await asyncio.gather(*(counter.value.aio() for _ in range(600)))} == {600}
            assert await anext(counter.value.watch()) == 600
            with pytest.raises(MisuseError, match="aio"):
                counter.add(1)

    with alone() as (_, address):
        asyncio.run(main(address))


def test_a_client_waits_for_a_member_and_ends_with_its_last_handle() -> None:
    [port] = free_ports(1)
    client = connect(Counter, f"{HOST}:{port}")
    try:
        client.get(timeout=0.2).add(1)
    except Unavailable as error:
        cause = str(error)
    assert f"{port}: nothing listens there" in cause
    counter = client.get()
    del client
    gc.collect()
    with alone(port=port):
        assert counter.add(1) == 1
        del counter
        gc.collect()
        wait_for(lambda: not client_threads(), "the end of the thread")


@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_calls_go_to_the_leader_and_outlast_it(tmp_path: Path, consensus: str) -> None:
    with (
        three(tmp_path, secret=SECRET, consensus=consensus) as members,
        connect(Counter, list(members), token=TOKEN) as client,
        ThreadPoolExecutor(4) as pool,
    ):
        counter, done = client.get(), threading.Event()
        watch = counter.value.watch()
        assert next(watch) == 0

        def route_if_it_leads() -> Any:
            route = client._dispatcher._routes.get(0)
            member = route and members[route.address]
            return member and member._node.runtime.router.known_leader(0) == member.name and member

        def add_until_done() -> list[int]:
            results = [counter.add(1)]
            while not done.wait(0.01):
                results.append(counter.add(1))
            return results

        leader = wait_for(route_if_it_leads, "a route to the leader")
        workers = [pool.submit(add_until_done) for _ in range(4)]
        try:
            next(watch)
            leader.stop()
            assert wait_for(route_if_it_leads, "a route to the next leader") is not leader
        finally:
            done.set()
        results = sorted(result for worker in workers for result in worker.result())
        assert results == [*range(1, len(results) + 1)]
        assert next(it for it in watch if it >= len(results)) == len(results)
        threading.Timer(0.05, counter.add, [1]).start()
        assert next(watch) == len(results) + 1
        for address in (it for it in members if members[it] is not leader):  # one is a follower
            with connect(Counter, address, token=TOKEN) as single:
                assert single.get("other").add(1) in (1, 2)


@pytest.mark.daily
def test_a_command_whose_reply_is_lost_applies_once() -> None:
    with (
        alone() as (member, address),
        Proxy(address) as proxy,
        connect(Counter, proxy.address) as client,
        ThreadPoolExecutor(1) as pool,
    ):
        assert client.get().add(1) == 1
        proxy.is_mute = True
        result = pool.submit(client.get().add, 1)
        wait_for(lambda: member.get().value() == 2, "the command")
        with pytest.raises(OutcomeUnknown):
            client.get(timeout=0.1).add(0)
        proxy.cut()
        proxy.is_mute = False
        assert (result.result(), member.get().value()) == (2, 2)


@pytest.mark.daily
def test_a_silent_member_is_left_for_another() -> None:
    with (
        alone() as (member, address),
        Proxy(address) as first,
        Proxy(address) as second,
        connect(Counter, [first.address, second.address]) as client,
    ):
        assert client.get().add(1) == 1
        dispatcher = client._dispatcher
        wait_for(lambda: sum(bool(it.routes) for it in dispatcher.connections) == 2, "both")
        client.get().value()
        (first if dispatcher._routes[0].address == first.address else second).is_mute = True
        assert (client.get(timeout=5).add(1), member.get().value()) == (2, 2)


def test_a_client_never_mixes_two_clusters() -> None:
    [port] = free_ports(1)
    with alone() as (_, address), connect(Counter, [address, f"{HOST}:{port}"]) as client:
        assert client.get().add(1) == 1
        with alone(me="stranger", port=port):
            problems = client._dispatcher.problems
            wait_for(lambda: "another cluster" in problems[f"{HOST}:{port}"], "the refusal")
            assert client.get().add(1) == 2


def test_a_client_follows_the_cluster_that_replaces_its_own() -> None:
    [port] = free_ports(1)
    with connect(Counter, f"{HOST}:{port}") as client:
        for name in ("old", "new"):
            with alone(me=name, port=port):
                assert client.get().value() == 0
                assert client.get().add(1) == 1


@pytest.mark.daily
def test_watches_beyond_the_limit_are_polled(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "OBJECT_CLIENT_WATCHES_MAX", 1)
    with alone() as (member, address), connect(Counter, address) as client:
        watches = {name: client.get(name).value.watch() for name in "ab"}
        for name, watch in watches.items():
            assert next(watch) == 0
            threading.Timer(0.05, member.get(name).add, [3]).start()
            assert next(watch) == 3
        assert not port_of(member).refusals


FORKS = """
import os, sys
from replicated.client_cluster import Counter
from ringleader.replicated import connect
counter = connect(Counter, sys.argv[1], token=os.environ["TOKEN"]).get()
watch = counter.value.watch()
assert (counter.add(1), next(watch)) == (1, 1)
def add_and_print():  # in one write, or the numbers of the three processes could run together
    os.write(1, b"".join([b"%d " % counter.add(1) for _ in range(20)]))
children = []
for _ in range(2):
    if not (pid := os.fork()):
        add_and_print()
        assert any(total == 61 for total in watch)
        sys.exit()
    children.append(pid)
add_and_print()
assert [os.waitpid(pid, 0)[1] for pid in children] == [0, 0]
assert counter.add(1) == 62
"""


def test_a_forked_child_has_its_own_connections_and_sessions() -> None:
    with alone(secret=SECRET) as (member, address):
        path = os.pathsep.join([str(TESTS), *sys.path])
        done = subprocess.run(
            [sys.executable, "-W", "ignore::DeprecationWarning", "-c", FORKS, address],
            env={**os.environ, "TOKEN": TOKEN, "PYTHONPATH": path},
            capture_output=True,
            timeout=60,
        )
        assert (done.returncode, done.stderr.decode()) == (0, "")
        assert sorted(map(int, done.stdout.split())) == [*range(2, 62)]
        wait_for(lambda: not sessions(member), "the end of all three sessions")
        assert not port_of(member).refusals


# --- authentication -------------------------------------------------------------------------------


def failure(address: str, **arguments: Any) -> str:
    """Return the error of a call that must fail, once the client knows its cause."""
    with connect(Counter, address, **arguments) as client:
        client._dispatcher.opening()
        wait_for(lambda: "does not answer" not in client._dispatcher.trouble(), "the refusal")
        with pytest.raises(Unavailable) as caught:
            client.get(timeout=0.01).add(1)
    return str(caught.value)


@pytest.mark.daily
def test_a_reconnection_does_not_hide_the_cause_of_a_refusal() -> None:
    seen: list[str] = []
    with socket.create_server((HOST, 0)) as server:
        server.settimeout(30)
        with connect(Counter, f"{HOST}:{server.getsockname()[1]}") as client:
            client._dispatcher.opening()
            for _ in range(2):
                with server.accept()[0] as accepted:
                    accepted.recv(1)  # the client knows that it is connected
                    time.sleep(0.05)
                    seen.append(client._dispatcher.trouble())
    assert "does not answer" in seen[0]
    assert "does it need token=" in seen[1]


def test_only_the_token_of_the_secret_gets_in() -> None:
    with alone(secret=SECRET) as (member, address):
        assert "does it need token=" in failure(address)
        assert "make the token from a secret" in failure(address, token=client_token(OTHER))
        for name in (None, "client"):  # a client that trusts the member, but has no right seed
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
            if name:
                client_tls._present(context, Authority(os.urandom(32)).issue(name))
            raw = RawClient(address, client_tls.Credentials(context, ""))
            with raw, pytest.raises((OSError, AssertionError)):
                raw.greet()
        assert not port_of(member).connections
        assert member.status()["refused"]["client certificate"] >= 3
    with alone() as (_, address):
        assert "takes no token" in failure(address, token=TOKEN)


def test_a_wrong_token_fails_calls_without_their_timeout() -> None:
    with alone(secret=SECRET) as (_, address):
        client = connect(Counter, address, token=client_token(OTHER))
        counter, begun_s = client.get(timeout=60), time.monotonic()
        with pytest.raises(Unavailable, match="make the token from a secret") as raised:
            counter.add(1)
        assert "majority" not in str(raised.value)  # the members have one
        with pytest.raises(Unavailable, match="make the token from a secret"):
            asyncio.run(counter.add.aio(1))
        assert time.monotonic() < begun_s + 30
    with client, alone(secret=OTHER, port=int(address.rpartition(":")[2])):
        wait_for(lambda: client._dispatcher.is_open, "the connection")
        assert counter.add(1) == 1


def files_of(root: Path, name: str, signer: Authority, trusted: Authority) -> TlsFiles:
    (root / f"{name}.pem").write_bytes(signer.issue(name))
    (root / f"{name}-ca.pem").write_bytes(trusted.certificate())
    own = root / f"{name}.pem"
    return TlsFiles(ca=root / f"{name}-ca.pem", cert=own, key=own)


def test_a_token_does_not_make_a_member(tmp_path: Path) -> None:
    [peer_port] = free_ports(1)
    peer = f"{HOST}:{peer_port}"
    with alone(secret=SECRET, me="a", members={"a": peer}, directory=tmp_path / "a"):
        context = client_tls.credentials_of_token(TOKEN).context
        secured = context.wrap_socket(dial(peer))
        with secured, pytest.raises(ssl.SSLError, match="UNKNOWN_CA"):
            secured.recv(1)
        assert "rather than its address in members" in failure(peer, token=TOKEN)
    # The holder of a token serves a port of its own, with the best certificate that it can issue.
    clients, own = Authority(client_tls.parse_token(TOKEN)[0]), Authority(os.urandom(32))
    files = files_of(tmp_path, "local", clients, clients)
    (tmp_path / "own.pem").write_bytes(own.certificate())
    with alone(tls=files, client_ca=tmp_path / "own.pem") as (_, address):
        assert "its certificate is not from the authority" in failure(address, token=TOKEN)


@pytest.mark.parametrize("secrets", [[SECRET, OTHER], [OTHER, SECRET]], ids=["first", "second"])
def test_during_a_rotation_the_tokens_of_both_secrets_work(secrets: list[str]) -> None:
    with alone(secret=secrets) as (_, address):
        for total, secret in enumerate((SECRET, OTHER), 1):
            with connect(Counter, address, token=client_token(secret)) as client:
                assert client.get().add(1) == total


def test_members_with_their_own_authority_need_another_for_clients(tmp_path: Path) -> None:
    members, clients = Authority(os.urandom(32)), Authority(os.urandom(32))
    files = files_of(tmp_path, "local", members, members)
    (tmp_path / "clients.pem").write_bytes(clients.certificate())
    with pytest.raises(SettingError, match="client_ca is missing"):
        replicate(Counter, tls=files, port=1)
    with pytest.raises(SettingError, match="separate authority"):
        replicate(Counter, tls=files, port=1, client_ca=files.ca)
    with pytest.raises(SettingError, match="clients use a token"):
        replicate(Counter, secret=SECRET, port=1, client_ca=files.ca)
    with alone(tls=files, client_ca=tmp_path / "clients.pem") as (_, address):
        with connect(Counter, address, tls=files_of(tmp_path, "web", clients, members)) as client:
            assert client.get().add(1) == 1
        assert "does not accept this client's certificate" in failure(address, tls=files)


def test_the_client_port_presents_a_renewed_certificate(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(renewal, "POLL_S", 0.01)
    old, new, clients = (Authority(os.urandom(32)) for _ in range(3))
    (client_ca := tmp_path / "clients.pem").write_bytes(clients.certificate())
    web = files_of(tmp_path, "web", clients, new)
    with alone(tls=files_of(tmp_path, "local", old, old), client_ca=client_ca) as (member, address):
        assert "is not from the authority" in failure(address, tls=web)
        files_of(tmp_path, "local", new, new)
        wait_for(lambda: member._node.settings.client_tls.successor, "the renewal")
        with connect(Counter, address, tls=web) as client:
            assert client.get().add(1) == 1


@pytest.mark.daily
def test_the_token_is_the_recorded_one() -> None:
    vector = json.loads((TESTS / "vectors" / "client_token.json").read_text("utf-8"))
    assert client_token(vector["secret"]) == vector["token"]
    assert client_tls.credentials_of_token(vector["token"]).server_name == vector["server_name"]


@pytest.mark.daily
def test_a_damaged_token_is_refused_without_being_shown() -> None:
    for at in range(len(TOKEN) - 1):
        for token in (TOKEN[:at], TOKEN[:at] + "AB"[TOKEN[at] == "A"] + TOKEN[at + 1 :]):
            with pytest.raises(SettingError) as caught:
                client_tls.parse_token(token)
            assert TOKEN[5:15] not in str(caught.value)


@pytest.mark.daily
@pytest.mark.parametrize(
    ("addresses", "arguments", "message"),
    [
        ([], {}, "must list the client ports"),
        ({"a": "127.0.0.1:7000"}, {}, "must list the client ports"),
        ("127.0.0.1", {}, "is not an address"),
        pytest.param(TOKEN, {}, "^addresses: this is a secret or a token: [^1]*$", id="token"),
        ("127.0.0.1:1, 192.0.2.1:1", {}, "token is missing.*192.0.2.1"),
        ("127.0.0.1:1", {"token": SECRET}, "this is the members' secret"),
        ("127.0.0.1:1", {"token": b"x"}, "a token is a string"),
        ("127.0.0.1:1", {"token": TOKEN, "tls": TlsFiles(ca="a", cert="b", key="c")}, "only one"),
        ("127.0.0.1:1", {"tls": TlsFiles(ca="a", cert="b", key="c")}, "tls.ca: the authority"),
    ],
)
def test_wrong_arguments(addresses: Any, arguments: dict[str, Any], message: str) -> None:
    with pytest.raises(SettingError, match=message):
        connect(Counter, addresses, **arguments)
