"""`ringleader.locks` and its commands, on real nodes and on a real ZooKeeper."""

import asyncio
import base64
import hashlib
import itertools
import json
import os
import re
import signal
import ssl
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from queue import Queue
from typing import Any

import pytest
from click.testing import CliRunner
from cluster.cell_servers import Relay, cell_of, ready, zookeeper_in
from cluster.processes import inside, wait_until
from support.certificates import Authority

import ringleader
from ringleader import errors, live, locks
from ringleader.cli.app import app
from ringleader.locks import aio

pytestmark = pytest.mark.ci

CACHE_S = 1.0
PATIENCE_S = 60
#: The end of the request that deletes the second claim on a lock, whatever its version.
SECOND_CLAIMS_DELETION = b"__lock__0000000001\xff\xff\xff\xff"
Start = Callable[..., Any]
on_both = pytest.mark.parametrize("hosts", ["ours", "zookeeper"], indirect=True)
on_linux = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has /proc/PID/environ")
_numbers = itertools.count()


@pytest.fixture(scope="module")
def ours(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with cell_of(tmp_path_factory.mktemp("cell"), 3, locks={"cache_ms": int(CACHE_S * 1000)}) as at:
        yield ready(at)


@pytest.fixture(scope="module")
def zookeeper(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with zookeeper_in(tmp_path_factory.mktemp("zookeeper")) as at:
        yield ready(at)


@pytest.fixture
def hosts(request: pytest.FixtureRequest) -> str:
    return str(request.getfixturevalue(getattr(request, "param", "ours")))


@pytest.fixture
def cell(hosts: str) -> Iterator[locks.Cell]:
    with locks.connect(hosts.split(",")[0], timeout=30) as made:
        yield made


@pytest.fixture
def relay(hosts: str) -> Iterator[Relay]:
    with closing(Relay(hosts)) as made:
        yield made


@pytest.fixture
def other(relay: Relay) -> Iterator[locks.Cell]:
    """A client of another node, behind the relay."""
    with locks.connect(relay.host, timeout=30) as made:
        yield made


@pytest.fixture
def path() -> str:
    return f"/tests/{next(_numbers)}"


@pytest.fixture
def python() -> Iterator[Start]:
    def start(*args: str) -> subprocess.Popen[str]:
        process = subprocess.Popen(
            [*inside(), sys.executable, "-u", *args],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            encoding="utf-8",
            env={**os.environ, "PYTHONPATH": str(Path(ringleader.__file__).parent.parent)},
            start_new_session=True,
        )
        stack.enter_context(process)
        stack.callback(process.kill)
        return process

    with ExitStack() as stack:
        yield start


def states(cell: locks.Cell, path: str) -> list[str]:
    return [each.state for each in cell.contenders(path)]


def everyday_jobs(cell: locks.Cell) -> None:
    with cell.lock("/jobs/leader", data=b"eu-1") as held:
        assert held
        assert cell.contenders("/jobs/leader") == [("holds", held.sequencer, cell.session, b"eu-1")]
    assert not held
    with cell.lock("/backup", delay=30) as held:
        cell.check(held.sequencer, "/backup")
    config, rates = cell.cache("/config/web"), []
    config.on_change(lambda: rates.append(config.get("/rate")))
    cell.set("/config/web/rate", b"5")
    assert config["/rate"] == b"5"
    wait_until(lambda: b"5" in rates, "the callback has read the cache")


@pytest.mark.daily
def test_everyday_jobs_on_three_nodes(cell: locks.Cell) -> None:
    everyday_jobs(cell)


def test_the_python_of_the_manual(hosts: str, capsys: pytest.CaptureFixture[str]) -> None:
    page = (Path(__file__).parents[2] / "docs/howto/locks.md").read_text(encoding="utf-8")
    source = "".join(block.partition("```")[0] for block in page.split("```python")[1:])
    theirs = "127.0.0.1:7300,127.0.0.1:7301,127.0.0.1:7302"
    assert source.count(theirs) == source.count("127.0.0.1:7300") == 1
    exec(source.replace(theirs, hosts), names := {"__name__": "__main__"})
    names["scheduler"].shutdown()
    said = [it for it in capsys.readouterr().out.splitlines() if not it.startswith("the report")]
    assert [line for line in said if line.startswith("leading")] == [
        "leading: report",
        "leading: index",
    ]
    shown = re.findall(r"(?:print|write)\(.*\)  # (?!in |raises )(.*)", source)
    assert [line for line in said if not line.startswith("leading")] == shown


@pytest.mark.daily
def test_the_examples_of_the_api_reference(hosts: str) -> None:
    written = []

    class Store:
        def write(self, block: bytes, sequencer: str) -> Any:
            written.append(sequencer)
            return asyncio.sleep(0) if module is aio else None

    for module in (locks, aio):
        example = str(module.__doc__).split("::\n\n")[1].split("\n\n")[0]
        example = example.replace("10.0.1.1,10.0.2.1,10.0.3.1", hosts)
        names: dict[str, Any] = {"locks": locks, "aio": aio, "store": Store(), "block": b""}
        exec(f"async def main():\n{example}", names)
        asyncio.run(names["main"]())
    assert [each.partition("/")[2] for each in written] == ["backup", "backup"]


@pytest.mark.soak
def test_everyday_jobs_on_five_nodes(tmp_path: Path) -> None:
    with cell_of(tmp_path, 5) as hosts, locks.connect(hosts, timeout=PATIENCE_S) as cell:
        everyday_jobs(cell)


@pytest.mark.needs("openssl")
def test_everyday_jobs_on_one_node_with_password_and_tls(tmp_path: Path) -> None:
    ca = Authority(tmp_path / "ca")
    cert = ca.issue("eu-1", "subjectAltName=DNS:eu-1,IP:127.0.0.1")
    files = {"cert": str(cert), "key": str(cert.with_suffix(".key")), "ca": str(ca.pem)}
    (secret := tmp_path / "password").touch(0o600)
    secret.write_text("sesame", encoding="utf-8")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.load_verify_locations(ca.pem)
    with cell_of(tmp_path, 1, tls={**files, "clients": True}, password_file=str(secret)) as hosts:
        with locks.connect(hosts, timeout=PATIENCE_S, password="sesame", tls=tls) as cell:
            everyday_jobs(cell)
            cell.set("/big", big := os.urandom(2**20))
            assert cell.get("/big") == big

        async def read(password: str | None) -> bytes:
            async with aio.connect(hosts, timeout=PATIENCE_S, password=password, tls=tls) as cell:
                return await cell.get("/big")

        assert asyncio.run(read("sesame")) == big
        for wrong in (None, "barley"):
            with pytest.raises(errors.AccessDenied, match="password"):
                asyncio.run(read(wrong))
            with pytest.raises(errors.AccessDenied, match="password"):
                locks.connect(hosts, password=wrong, tls=tls)
        with pytest.raises(errors.CellUnavailable):
            locks.connect(hosts, timeout=0.3, password="sesame", tls=True)
        for where in (f"--dir={tmp_path}", f"--config={tmp_path}/cluster.toml"):
            assert CliRunner().invoke(app, ["cell", "get", "/big", where]).stdout_bytes == big


# --- locks --------------------------------------------------------------------------------------


@pytest.mark.soak
@pytest.mark.ci("ours")
@on_both
def test_threads_and_kazoo_exclude_each_other(hosts: str, cell: locks.Cell, path: str) -> None:
    kazoo = pytest.importorskip("kazoo.client").KazooClient(hosts, timeout=30)

    def count(lock: Callable[[str], Any]) -> None:
        for _ in range(10):
            with lock(path):
                cell.set(path, b"%d" % (int(cell.get(path) or 0) + 1))

    kazoo.start(PATIENCE_S)
    try:
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(count, [cell.lock, cell.lock, kazoo.Lock, kazoo.WriteLock]))
        assert cell.get(path) == b"40"
        with cell.lock(path, shared=True):
            assert not kazoo.WriteLock(path).acquire(blocking=False)
            assert kazoo.ReadLock(path).acquire(blocking=False)
        with pytest.raises(errors.LockTimeout):
            cell.lock(path, timeout=0)
    finally:
        kazoo.stop()
        kazoo.close()


@pytest.mark.soak
@pytest.mark.daily("kazoo-ours", "curator-ours", "curator-rw-ours")
@on_both
@pytest.mark.parametrize("like", ["kazoo", "curator", "curator-rw"])
def test_shared_locks_and_sequencers(cell: locks.Cell, path: str, like: Any) -> None:
    sharing: Any = "curator-rw" if like == "curator" else like
    with ThreadPoolExecutor() as pool:
        with cell.lock(path, shared=True), cell.lock(path, shared=True, like=sharing) as reader:
            writer = pool.submit(cell.lock, path, like=like)
            wait_until(lambda: states(cell, path) == ["holds", "holds", "waits"], "it waits")
            with pytest.raises(errors.LockTimeout):
                cell.lock(path, shared=True, timeout=0.02)  # no reader overtakes
            *_, waiting = cell.contenders(path)
            assert cell.check(reader.sequencer, path) == reader.generation
            for wrong in (waiting.sequencer, "x" + reader.sequencer[1:], "", "x-1/\ud800", None):
                with pytest.raises(errors.SequencerError):
                    cell.check(wrong)
            with pytest.raises(errors.SequencerError, match="not of the lock"):
                cell.check(reader.sequencer, "/another")
            with pytest.raises(errors.SequencerError, match="not exclusive"):
                cell.check(reader.sequencer, exclusive=True)
        assert cell.check(writer.result().sequencer, exclusive=True) > reader.generation
    assert states(cell, path) == ["holds"]


@pytest.mark.daily
def test_a_release_has_no_delay(cell: locks.Cell, other: locks.Cell, path: str) -> None:
    other.lock(path, delay=60).release()
    cell.lock(path, timeout=30).release()
    held = other.lock(path)
    other.close()
    assert (bool(held), held.lost.is_set(), other.state) == (False, True, "lost")
    assert cell.lock(path, timeout=0)


@pytest.mark.soak
@pytest.mark.daily("lose_request-ours", "lose_reply-ours")
@on_both
@pytest.mark.parametrize("what", ["lose_request", "lose_reply"])
def test_lost_packets(other: locks.Cell, relay: Relay, path: str, what: str) -> None:
    other.create(path)
    setattr(relay, what, b"__lock__")
    with other.lock(path, timeout=PATIENCE_S) as held:
        assert not getattr(relay, what)
        assert [each.sequencer for each in other.contenders(path)] == [held.sequencer]
        relay.lose_request = b"__lock__"
    assert other.children(path) == []
    setattr(relay, what, b"/once")
    with pytest.raises(errors.OutcomeUnknown):
        other.create(path + "/once", sequential=True)
    assert len(other.children(path)) == (what == "lose_reply")


def test_a_claim_of_unknown_name_goes_after_a_timeout(
    cell: locks.Cell, other: locks.Cell, relay: Relay, path: str
) -> None:
    cell.create(path)
    relay.lose_reply, relay.stays_down = b"__lock__", True
    with pytest.raises(errors.LockTimeout):
        other.lock(path, timeout=0)
    assert states(cell, path) == ["holds"]
    relay.is_down = False
    assert cell.lock(path, timeout=PATIENCE_S)
    assert other.state != "lost"


@pytest.mark.parametrize("client", ["threads", "asyncio"])
@pytest.mark.parametrize("lost", ["creation", "deletion"])
def test_a_timeout_on_a_broken_connection_strands_no_claim(
    cell: locks.Cell, relay: Relay, path: str, client: str, lost: str
) -> None:
    def reconnect() -> None:
        wait_until(lambda: relay.is_down, "the connection breaks")
        wait_until(lambda: states(cell, path) == ["holds", "waits"], "the claim is there")
        relay.is_down = False
        wait_until(lambda: states(cell, path) == ["holds"], "the claim is deleted")

    async def with_asyncio() -> None:
        async with aio.connect(relay.host, timeout=30) as waiter:
            with pytest.raises(errors.LockTimeout):
                await waiter.lock(path, timeout=0.1)
            await asyncio.to_thread(reconnect)
            assert len(await waiter.contenders(path)) == 1  # so the session has not expired

    relay.stays_down = True
    if lost == "creation":
        relay.lose_reply = b"__lock__"
    else:
        relay.lose_request = SECOND_CLAIMS_DELETION
    with cell.lock(path):
        if client == "asyncio":
            asyncio.run(with_asyncio())
            return
        with locks.connect(relay.host, timeout=30) as waiter:
            with pytest.raises(errors.LockTimeout):
                waiter.lock(path, timeout=0.1)
            reconnect()
            assert len(waiter.contenders(path)) == 1


@pytest.mark.soak
@pytest.mark.ci("ours")
@on_both
def test_kazoo_strands_that_claim_and_the_remedies_of_the_manual_work(
    cell: locks.Cell, relay: Relay, path: str
) -> None:
    def stranded(at: str) -> Any:
        lock, relay.lose_request = kazoo.Lock(at), SECOND_CLAIMS_DELETION
        with cell.lock(at), pytest.raises(pytest.importorskip("kazoo.exceptions").LockTimeout):
            lock.acquire(timeout=0.1)
        wait_until(lambda: kazoo.connected, "kazoo reconnects")
        kazoo.retry(kazoo.sync, at)
        assert [it.session for it in cell.contenders(at)] == [kazoo.client_id[0]]
        assert not lock.is_acquired
        return lock

    kazoo = pytest.importorskip("kazoo.client").KazooClient(relay.host, timeout=30)
    kazoo.start(PATIENCE_S)
    try:
        lock = stranded(f"{path}/retried")
        assert lock.acquire(timeout=PATIENCE_S)
        lock.release()
        assert cell.lock(f"{path}/retried", timeout=10)
        stranded(f"{path}/restarted")
        kazoo.restart()
        assert cell.lock(f"{path}/restarted", timeout=10)
    finally:
        kazoo.stop()
        kazoo.close()


def test_an_interrupt_strands_no_claim(cell: locks.Cell, path: str) -> None:
    """Python looks for signals when a function begins, and when a built-in one has returned."""
    cell.create(path)
    left = 0

    def interrupt(frame: Any, event: str, arg: Any) -> None:
        nonlocal left
        if event in ("call", "c_return") and "ringleader.locks" in frame.f_globals["__name__"]:
            left -= 1
            if left < 0:
                raise KeyboardInterrupt

    for moment in itertools.count():
        left = moment
        sys.setprofile(interrupt)
        try:
            cell.lock(path)
            break
        except KeyboardInterrupt:
            pass
        finally:
            sys.setprofile(None)
        wait_until(lambda: not cell.children(path), f"no claim after step {moment}", step=0.001)
    assert moment > 20


@pytest.mark.soak
@pytest.mark.ci("ours")
@on_both
def test_a_deleted_claim_is_lost(hosts: str, cell: locks.Cell, path: str) -> None:
    def lose(then: Callable[[locks.Held], object]) -> None:
        with holder.lock(path) as held:
            cell.delete(f"{path}/{cell.children(path)[0]}")
            then(held)

    with locks.connect(hosts, timeout=4) as holder:
        seen = []
        with pytest.raises(errors.LockLost, match=path):
            lose(lambda held: seen.extend([held.lost.wait(PATIENCE_S), bool(held)]))
        assert seen == [True, False]
        with pytest.raises(errors.LockLost):
            lose(bool)  # no watch has told yet
        with pytest.raises(ZeroDivisionError):
            lose(lambda held: held.lost.wait(PATIENCE_S) / 0)


def test_an_async_block_whose_lock_was_lost_raises(hosts: str, path: str) -> None:
    async def main() -> None:
        async with aio.connect(hosts) as cell, cell.lock(path):
            await cell.delete(f"{path}/{(await cell.children(path))[0]}")

    with pytest.raises(errors.LockLost):
        asyncio.run(main())


def test_zookeeper_removes_the_paths_of_locks_unless_others_have_used_them(
    zookeeper: str, path: str
) -> None:
    with locks.connect(zookeeper) as other:
        with locks.connect(zookeeper, timeout=2) as cell:
            for name in ("written", "replaced", "busy", "shared", "empty/below", "empty/below"):
                cell.lock(f"{path}/{name}").release()
            other.set(f"{path}/written", b"paid")
            other.delete(f"{path}/replaced")
            other.create(f"{path}/replaced", b"new")
            other.lock(f"{path}/shared").release()
            with cell.lock(f"{path}/busy"):
                wait_until(lambda: "empty" not in other.children(path), "it is removed")
            cell.lock(f"{path}/last").release()
        assert other.children(path) == ["replaced", "shared", "written"]


def test_on_zookeeper_a_refusal_names_the_znode_and_the_cure(zookeeper: str, path: str) -> None:
    def refusal(lock: str, **login: Any) -> str:
        with locks.connect(zookeeper, **login) as cell, pytest.raises(errors.AccessDenied) as found:
            cell.once(lock, "b", lambda *_: None)
        return str(found.value)

    with locks.connect(zookeeper, user="shop", password="old") as shop:
        shop.once(f"{path}/report", "a", lambda *_: None)
    said = refusal(f"{path}/invoices/eu", user="billing", password="secret")
    assert f"the ACL of {path} forbids this" in said
    assert f"`setAcl {path} ENTRIES,digest:billing:HASH:cdrwa`" in said
    digest = base64.b64encode(hashlib.sha1(b"billing:secret").digest()).decode()
    assert ("secret" in said, digest in said) == (False, False)
    assert f"setAcl {path}/report/done " in refusal(f"{path}/report", user="shop", password="new")
    assert f"`setAcl {path} ENTRIES,world:anyone:cdrwa`" in refusal(f"{path}/open")


def test_on_zookeeper_the_znodes_of_a_login_are_closed_unless_it_shares_them(
    zookeeper: str, path: str
) -> None:
    shop: dict[str, Any] = {"user": "shop", "password": "secret"}
    with locks.connect(zookeeper) as other, locks.connect(zookeeper, **shop) as cell:
        other.create(path)
        cell.set(f"{path}/data/url", b"secret")
        with (
            cell.lock(f"{path}/lock"),
            live.own(zookeeper, f"{path}/own", "a", partitions=1, **shop) as owner,
        ):
            wait_until(lambda: owner.owned and cell.exists(f"{path}/own/assignment"), "it serves")
            closed = [f"{path}/{name}" for name in ("data", "lock", "own")]
            for each in closed:
                closed += [f"{each}/{name}" for name in cell.children(each)]
                with pytest.raises(errors.AccessDenied):
                    other.get(each)
            assert len(closed) == 11
        digest = base64.b64encode(hashlib.sha1(b"billing:other").digest()).decode()
        acl = f"auth::cdrwa,digest:billing:{digest}:cdrw,world:anyone:r"
        with locks.connect(zookeeper, acl=acl, **shop) as sharing:
            sharing.set(f"{path}/shared", b"1")
        assert other.get(f"{path}/shared") == b"1"
        with pytest.raises(errors.AccessDenied):
            other.lock(f"{path}/shared")
        with locks.connect(zookeeper, user="billing", password="other") as billing:
            assert billing.lock(f"{path}/shared")
    for wrong in ("", "shop", "world:anyone:x", 1):
        with pytest.raises((errors.SettingError, errors.SettingTypeError), match="acl must"):
            locks.connect(zookeeper, acl=wrong)


HOLDER = """
import sys
from ringleader import locks
held = locks.connect(sys.argv[1], timeout=2).lock(sys.argv[2], delay=2)
print(held.sequencer)
input()
print(bool(held), held.lost.wait(60))
"""


def test_a_stopped_holder(hosts: str, cell: locks.Cell, path: str, python: Start) -> None:
    holder = python("-c", HOLDER, hosts, path)
    sequencer = holder.stdout.readline().strip()
    alive_s = time.monotonic()
    generation = cell.check(sequencer, path)
    with cell.watch(path, (changes := []).append):
        holder.send_signal(signal.SIGSTOP)
        print(file=holder.stdin, flush=True)
        assert cell.lock(path, timeout=PATIENCE_S).generation > generation
        assert time.monotonic() - alive_s > 2
        wait_until(lambda: any("/delayed" in each.path for each in changes), "it was delayed")
    holder.send_signal(signal.SIGCONT)
    assert holder.stdout.readline() == "False True\n"
    with pytest.raises(errors.SequencerError, match="does not hold"):
        cell.check(sequencer, path)


FORKER = """
import os, sys
sys.modules.update(dict.fromkeys(["msgspec", "click", "rich", "structlog", "hiredis", "kazoo"]))
from ringleader import locks
cell = locks.connect(sys.argv[1], timeout=60)
with cell.lock(sys.argv[2]) as held:
    if os.fork() == 0:
        print(bool(held), cell.state, len(locks.connect(sys.argv[1]).children(sys.argv[2])))
        cell.close()
        sys.exit()
    os.wait()
    print(cell.check(held.sequencer) == held.generation)
cell.lock(sys.argv[2])
"""


def test_fork_and_exit_without_extras(
    hosts: str, cell: locks.Cell, path: str, python: Start
) -> None:
    assert python("-c", FORKER, hosts, path).communicate()[0] == "False lost 1\nTrue\n"
    assert cell.children(path) == []


# --- znodes, watches, caches --------------------------------------------------------------------


@pytest.mark.soak
@pytest.mark.ci("ours")
@on_both
def test_znodes(cell: locks.Cell, other: locks.Cell, path: str) -> None:
    assert cell.exists(path) is None
    assert cell.set(f"{path}/ä/b", b"1").version == 0
    stat = cell.set(f"{path}/ä/b", b"2", version=0)
    assert other.read(f"{path}/ä/b") == (b"2", stat)
    own = other.create(f"{path}/n-", ephemeral=True, sequential=True)
    assert cell.children(path) == ["n-0000000001", "ä"]
    for error, call in [
        (errors.ZnodeChanged, lambda: cell.set(own, b"", version=7)),
        (errors.ZnodeChanged, lambda: cell.delete(own, version=7)),
        (errors.ZnodeExists, lambda: cell.create(own)),
        (errors.ZnodeNotEmpty, lambda: cell.delete(path)),
        (errors.ZnodeNotFound, lambda: cell.set(f"{path}/no", b"", version=0)),
        (errors.CellError, lambda: cell.lock(f"{own}/a/b")),
    ]:
        with pytest.raises(error, match=path):
            call()
    other.close()
    assert cell.exists(own) is None
    with pytest.raises(errors.SessionLost, match="closed"):
        other.set(path, b"")


@pytest.mark.soak
@pytest.mark.daily("ours")
@on_both
def test_watches(cell: locks.Cell, other: locks.Cell, relay: Relay, path: str) -> None:
    changes: Queue[locks.Change] = Queue()

    def callback(change: locks.Change) -> None:
        other.exists(path)
        changes.put(change)
        raise ValueError("this ends nothing")

    other.watch(path, callback)
    other.watch(path, print).close()
    cell.create(path)
    assert changes.get(timeout=PATIENCE_S) == ("created", path)
    relay.lose_request = b"/cut"
    other.exists("/cut")
    assert changes.get(timeout=PATIENCE_S) == ("unknown", path)
    cell.set(f"{path}/a", b"1")
    cell.set(f"{path}/a", b"2")
    cell.delete(f"{path}/a")
    for kind in ("created", "changed", "deleted"):
        assert changes.get(timeout=PATIENCE_S) == (kind, f"{path}/a")


def test_no_cache_is_older_than_a_write(
    cell: locks.Cell, other: locks.Cell, relay: Relay, path: str
) -> None:
    caches = [cell.cache(path), other.cache(path), other.cache(path)]
    caches.pop().close()
    assert all(cache.strict and "/k" not in cache for cache in caches)
    for value in range(30):
        cell.set(f"{path}/k", b"%d" % value)
        assert [int(cache["/k"]) for cache in caches] == [value, value]
    assert caches[1].children() == ["k"]
    relay.is_down, began_s = True, time.monotonic()
    cell.delete(f"{path}/k")
    assert time.monotonic() - began_s > CACHE_S * 0.95
    relay.is_down = False
    assert (caches[1].get("/k"), caches[1].children()) == (None, [])


@pytest.mark.soak
def test_what_a_zookeeper_lacks(zookeeper: str, path: str) -> None:
    with locks.connect(zookeeper) as cell, cell.cache(path) as cache:
        assert not cache.strict
        for value in (b"1", b"2"):
            assert cache.get("/k") != value
            cell.set(f"{path}/k", value)
            assert cache["/k"] == value
        with pytest.raises(errors.SettingError, match="no lock-delay"):
            cell.lock(path, delay=1)
    assert "ZooKeeper" in CliRunner().invoke(app, ["cell", "sessions", "--hosts", zookeeper]).output


# --- the commands -------------------------------------------------------------------------------


def test_cell_commands(hosts: str, cell: locks.Cell, path: str, python: Start) -> None:
    def run(*args: str, code: int = 0) -> str:
        result = CliRunner().invoke(app, ["cell", *args, "--hosts", hosts], input="typed")
        assert result.exit_code == code, result.output
        return result.output

    run("set", f"{path}/a", "-")
    assert run("get", f"{path}/a") == "typed"
    assert json.loads(run("get", f"{path}/a", "--json"))["data_length"] == 5
    assert "another version" in run("set", f"{path}/a", "x", "--version=3", code=2)
    assert (run("ls", path), run("ls", path, "--json")) == ("a\n", '["a"]\n')
    with cell.lock(path, data=b"\x1b[2J\xff") as held:
        assert json.loads(run("holders", path, "--json"))[0]["sequencer"] == held.sequencer
        assert "\\x1b" in run("holders", path)
        assert hex(cell.session) in run("sessions")
        run("check", held.sequencer, path)
    watcher = python("-m", "ringleader", "cell", "watch", path, "--count=1", "--hosts", hosts)
    wait_until(lambda: cell.set(path, b"") and watcher.poll() == 0, "it has seen a change")
    assert watcher.stdout.read() == f"changed {path}\n"
    assert not json.loads(run("check", held.sequencer, "--json", code=1))["holds"]
    assert "has children" in run("rm", path, code=2)
    run("rm", "-r", path)
    assert "no such znode" in run("get", path, code=2)
    assert "Give only one of" in run("ls", "--dir=.", code=2)
    assert "not a time" in run("ls", "--timeout=soon", code=2)


@pytest.mark.daily
def test_a_command_says_that_a_write_got_no_reply(relay: Relay) -> None:
    relay.lose_request = b"/lost"
    assert CliRunner().invoke(app, ["cell", "rm", "/lost", "--hosts", relay.host]).exit_code == 3


def test_lock_command(hosts: str, cell: locks.Cell, path: str, python: Start) -> None:
    lock = ("-m", "ringleader", "lock", path, "--hosts", hosts)
    script = "trap 'exit 7' TERM; sleep 99 & echo $RINGLEADER_SEQUENCER $!; wait"
    holder = python(*lock, "--delay=30s", "--", "sh", "-c", script)
    sequencer, child = holder.stdout.readline().split()
    cell.check(sequencer, path)
    assert python(*lock, "--wait=0", "true").wait() == 75
    waiter, missing = python(*lock, "true"), python(*lock, "/no/such/command")
    wait_until(lambda: states(cell, path) == ["holds", "waits", "waits"], "both wait")
    waiter.terminate()
    assert waiter.wait() == 128 + signal.SIGTERM
    assert states(cell, path) == ["holds", "waits"]
    holder.terminate()
    assert (holder.wait(), missing.wait()) == (7, 127)
    assert not Path("/proc", child).exists()
    assert states(cell, path) == []


def kill_both_and_wait_for_the_job(holder: subprocess.Popen[str]) -> None:
    """The command must print the ids of its processes, and then the id of its parent."""
    *job, supervisor = map(int, holder.stdout.readline().split())
    for number in (signal.SIGSTOP, signal.SIGKILL):  # so that neither reacts to the other's end
        os.kill(supervisor, number)
        holder.send_signal(number)

    def runs(pid: int) -> bool:
        with suppress(OSError):
            return Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[0] != b"Z"
        return False

    wait_until(lambda: not any(map(runs, job)), f"the processes {job} have ended")


@on_linux
def test_a_command_ends_when_both_processes_of_ringleader_are_killed(
    hosts: str, path: str, python: Start
) -> None:
    """The command has dropped its environment, and an orphan has left its process group.

    The watchdog is told the command's id late, as it is on a busy machine.
    """
    slow_ringleader = """if True:
        import time
        from ringleader.cli.app import app
        from ringleader.cli.locks.watchdog import Watchdog

        guard = Watchdog.guard
        Watchdog.guard = lambda self, pid: time.sleep(0.5) or guard(self, pid)
        app()
    """
    script = 'exec env -i sh -c "echo $(setsid sleep 99 >&2 & echo $!) $$ $PPID; exec sleep 99"'
    arguments = ("lock", path, "--hosts", hosts, "--", "sh", "-c", script)
    kill_both_and_wait_for_the_job(python("-c", slow_ringleader, *arguments))


@on_linux
def test_the_watchdog_finds_a_child_whose_environment_was_unreadable_at_first(
    hosts: str, path: str, python: Start
) -> None:
    """Linux shows an empty environment during exec. This child has none until half a second after
    the watchdog has killed the command."""
    child = """
        [ "$1" ] || exit
        echo $$ $2 $3
        while grep -q . /proc/$2/cmdline; do sleep 0.05; done
        sleep 0.5
        exec env "$1" sleep 99
    """
    script = 'env -i sh -c "$1" sh "$(env | grep ^RINGLEADER_LOCK_)" $$ $PPID & wait'
    arguments = ("lock", path, "--hosts", hosts, "--", "sh", "-c", script, "sh", child)
    kill_both_and_wait_for_the_job(python("-m", "ringleader", *arguments))


@on_linux
def test_a_command_does_not_inherit_what_ringleader_blocks_or_ignores(
    hosts: str, path: str, python: Start
) -> None:
    command = ("grep", "-E", "Sig(Blk|Ign)", "/proc/self/status")
    holder = python("-m", "ringleader", "lock", path, "--hosts", hosts, "--", *command)
    blocked, ignored = (int(line.split()[1], 16) for line in holder.stdout)
    assert blocked == 0
    assert [ignored >> number - 1 & 1 for number in (signal.SIGPIPE, signal.SIGXFSZ)] == [0, 0]


def test_a_file_of_unknown_format_is_run_only_if_it_is_text(
    hosts: str, path: str, python: Start, tmp_path: Path
) -> None:
    (job := tmp_path / "job").write_text("exit 5", encoding="utf-8")
    lock = ("-m", "ringleader", "lock", path, "--hosts", hosts, "--", str(job))
    assert python(*lock).wait() == 126
    job.chmod(0o700)
    assert python(*lock).wait() == 5
    job.write_bytes(b"\x7fELF\0\nexit 5")
    assert python(*lock).wait() == 126


@pytest.mark.parametrize(
    ("entry", "first", "code"), [("", "exit 5", 5), (".", "#!/no/such/interpreter", 6)]
)
def test_the_first_program_in_the_path_that_can_run_is_run(
    hosts: str,
    path: str,
    python: Start,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    entry: str,
    first: str,
    code: int,
) -> None:
    (tmp_path / "later").mkdir()
    for name, text in (("job", first), ("later/job", "#!/bin/sh\nexit 6")):
        (tmp_path / name).write_text(text, encoding="utf-8")
        (tmp_path / name).chmod(0o700)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", f"{entry}:{tmp_path}/later")  # "" means the current directory.
    assert python("-m", "ringleader", "lock", path, "--hosts", hosts, "job").wait() == code


def test_a_missing_command_keeps_its_exit_code_if_stderr_is_a_broken_pipe(
    hosts: str, path: str, python: Start
) -> None:
    program = """if True:
        import os
        from ringleader.cli.app import app

        reader, writer = os.pipe()
        os.dup2(writer, 2)
        os.close(reader)
        app()
    """
    assert python("-c", program, "lock", path, "--hosts", hosts, "/no/such/command").wait() == 127


@on_linux
def test_no_signal_of_a_terminal_stops_the_supervisor(hosts: str, path: str, python: Start) -> None:
    """A stopped supervisor could not end the command when the session expires."""
    command = ("sh", "-c", "grep SigBlk /proc/$PPID/status")
    holder = python("-m", "ringleader", "lock", path, "--hosts", hosts, "--", *command)
    blocked = int(holder.stdout.read().split()[1], 16)
    for number in (signal.SIGTSTP, signal.SIGTTIN, signal.SIGTTOU):
        assert blocked >> number - 1 & 1


def test_a_command_ends_before_another_holds(
    hosts: str, cell: locks.Cell, relay: Relay, path: str, python: Start
) -> None:
    """Even an orphan that has left its process group and ignores SIGTERM."""
    script = "trap '' TERM; (setsid sleep 99 & echo $! $$ $PPID); sleep 99"
    options = ("--timeout=4s", "--delay=1s", "--", "sh", "-c", script)
    holders = cut, stopped, killed, unkept = [
        python("-m", "ringleader", "lock", f"{path}/{number}", "--hosts", at, *options)
        for number, at in enumerate([relay.host, hosts, hosts, hosts])
    ]
    pids = [holder.stdout.readline().split() for holder in holders]

    def survivors(number: int) -> list[str]:
        with cell.lock(f"{path}/{number}", timeout=PATIENCE_S):
            return [pid for pid in pids[number][:2] if Path("/proc", pid).exists()]

    relay.is_down = True
    stopped.send_signal(signal.SIGSTOP)
    killed.kill()
    os.kill(int(pids[3][2]), signal.SIGKILL)
    with ThreadPoolExecutor(4) as pool:
        assert list(pool.map(survivors, range(4))) == [[]] * 4
    stopped.send_signal(signal.SIGCONT)
    assert (cut.wait(), stopped.wait(), unkept.wait()) == (76, 76, 128 + signal.SIGKILL)


def test_an_election_outlives_a_zookeeper_that_loses_its_data(tmp_path: Path) -> None:
    for name in ("old", "new"):
        (tmp_path / name).mkdir()
    with ExitStack() as stack:
        with zookeeper_in(tmp_path / "old") as hosts:
            election = stack.enter_context(locks.Election(ready(hosts), "/leader", timeout=2))
            old = election.cell()
            for _ in range(20):
                old.set("/leader", b"")
        with zookeeper_in(tmp_path / "new", int(hosts.rpartition(":")[2])):
            assert (bool(election.campaign(PATIENCE_S)), old.state) == (True, "lost")
            election.close()
