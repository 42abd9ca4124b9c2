"""`ringleader.live` without a cluster.  tests/cluster/test_live_rings.py has real ones."""

import copy
import json
import pickle
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from queue import Queue
from typing import Any

import pytest
import redis
from hypothesis import given
from hypothesis import strategies as st
from support.store_parts import redis_server

from ringleader import HashRing, Node, Replicas, errors, limits, live, open_mapped, save_mapped
from ringleader.live import entries, store
from ringleader.placement import plan_phases

PATIENCE_S = 60


class Client:
    """`answer` is the hash, or an error.  Polls wait while `gate` is shut."""

    def __init__(self, *names: str) -> None:
        self.gate = threading.Event()
        self.gate.set()
        self.have(*names)

    def have(self, *names: str) -> None:
        self.answer: Any = {name.encode(): b"{}" for name in names}

    def execute_command(self, *command: object, **options: object) -> Any:
        self.gate.wait()
        if isinstance(answer := self.answer, Exception):
            raise answer
        return answer


def until(holds: Callable[[], object]) -> None:
    end = time.monotonic() + PATIENCE_S
    while not holds():
        assert time.monotonic() < end
        time.sleep(0.002)


@pytest.fixture
def client() -> Client:
    return Client("a", "b")


@pytest.fixture
def ring(client: Client) -> Iterator[live.LiveRing]:
    with live.from_store(client, "caches", every=0.01, vnodes=8) as made:
        yield made
        client.gate.set()


def test_the_format_and_the_version_are_frozen() -> None:
    node = Node("ä/1", 2.5, "eu", "eu-a", "[::1]:80", {"disk": "nvme"})
    data = '{"name":"ä/1","weight":2.5,"dc":"eu","zone":"eu-a","address":"[::1]:80",'
    data += '"tags":{"disk":"nvme"}}'
    assert entries.encode(node) == data.encode()
    assert entries.decode(b"label", data.encode()) == node
    assert entries.decode(b"a", b'{"weight": 2, "of a later release": [1]}') == Node("a", 2)
    with live.from_store(Client("c", "a", "b"), "k") as ring:
        assert ring.version == "0b032de921eb19f6ccbfbd2696950b51"


@pytest.mark.parametrize(
    ("label", "data", "why"),
    [
        (b"x", b"", "JSON object"),
        (b"x", b"2", "JSON object"),
        (b"x", b"\xff{}", "JSON object"),
        (b"x", "{}".encode("utf-16"), "JSON object"),
        (b"\xff", b"{}", "decode"),
        (b"", b"{}", "empty"),
        (b"x", b'{"name": 1}', "must be str"),
        (b"x", b'{"name": "\\ud800"}', "surrogate"),
        (b"x", b'{"tags": {"a": 1}}', "must be str"),
        (b"x", b'{"weight": true}', "number"),
        (b"x", b'{"weight": -1}', "negative"),
        (b"x", b'{"weight": NaN}', "finite"),
        (b"x", b'{"weight": 1e308}', "points"),
        (b"x", b'{"weight": 30000}', "points"),
        pytest.param(b"x", b'{"weight": %b}' % (b"9" * 2000), "finite", id="digits"),
        pytest.param(b"x", b'{"x": %b%b}' % (b"[" * 1500, b"]" * 1500), "brackets", id="deep"),
        pytest.param(b"x", b"{}" + b" " * 4094, "4096 bytes", id="long"),
        (b"x", b'{"name": "b", "weight": 3}', "also named"),
    ],
)
def test_an_invalid_entry_hides_no_other(label: bytes, data: bytes, why: str) -> None:
    nodes, ignored = entries.members([(b"a", b"{}"), (label, data), (b"b", b"{}")], 160)
    assert nodes == [Node("a"), Node("b")]
    (reason,) = ignored.values()
    assert why in reason


TEXT = st.sampled_from(["", "a", "ä", "\0", "\ud800"])
JSON = st.recursive(
    st.none() | st.booleans() | st.floats() | st.integers() | TEXT,
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(TEXT, inner),
    max_leaves=3,
)
OBJECTS = st.dictionaries(st.sampled_from(Node.__match_args__), JSON, max_size=2).map(json.dumps)


@given(st.dictionaries(st.binary(max_size=3), st.binary() | OBJECTS.map(str.encode), max_size=5))
def test_any_bytes_are_members_or_ignored(found: dict[bytes, bytes]) -> None:
    nodes, ignored = entries.members(sorted(found.items()), 160)
    assert len(nodes) + len(ignored) == len(found)
    assert len({node.name for node in nodes}) == len(nodes)
    assert sum(node.weight for node in nodes) * 160 <= limits.LIVE_POINTS_MAX + len(nodes)


def test_the_heaviest_are_left_out_in_any_order() -> None:
    found = [(b"a", b'{"weight": 15000}'), (b"b", b'{"weight": 15000}'), (b"c", b"{}")]
    for each in (found, found[::-1]):
        nodes, ignored = entries.members(each, 160)
        assert ([node.name for node in nodes], [*ignored]) == (["c", "a"], ["b"])


def test_copies_are_plain_and_changes_are_refused(client: Client, ring: live.LiveRing) -> None:
    plain, version = ring.snapshot()
    copies = [plain, ring.copy(), copy.deepcopy(ring), pickle.loads(pickle.dumps(ring))]
    assert version == ring.version
    ring.copy().add_node("mine")
    ring.snapshot()[0].add_node("mine")
    for change in (
        lambda: ring.add_node("c"),
        lambda: ring.add_nodes(["c"]),
        lambda: ring.remove_node("a"),
        lambda: ring.remove_nodes(["a"]),
        lambda: ring.set_weight("a", 2),
        lambda: ring.update_node("a", zone="z"),
    ):
        with pytest.raises(errors.MisuseError, match="follows the key 'caches'"):
            change()
    assert ring == ring.snapshot()[0] == plain
    client.have("c")
    until(lambda: ring.version != version)
    assert ring["key"] == ring.copy().snapshot()["key"] == "c"
    for each in copies:
        assert type(each) is HashRing
        assert each == HashRing(["a", "b"], vnodes=8)


@pytest.mark.parametrize("answer", [{b"a": b'{"weight": 0}'}, {b"a": b"?"}])
def test_without_members(client: Client, ring: live.LiveRing, answer: object) -> None:
    version, client.answer = ring.version, answer
    until(lambda: ring.version != version)
    for lookup in (lambda: ring["k"], lambda: ring.get_nodes("k", 1), lambda: ring.lookup(["k"])):
        with pytest.raises(errors.EmptyRingError, match="the key 'caches' has no member"):
            lookup()
    client.have("b", "a")
    until(lambda: ring.version == version)
    assert ring["k"] == HashRing(["a", "b"], vnodes=8)["k"]


def test_a_live_ring_is_saved_as_a_mapped_file(ring: live.LiveRing, tmp_path: Path) -> None:
    save_mapped(ring, tmp_path / "ring")
    assert open_mapped(tmp_path / "ring").group_keys(range(50)) == ring.group_keys(range(50))
    with (
        live.from_store(Client(), "k") as vacant,
        pytest.raises(errors.EmptyRingError, match="the key 'k' has no member"),
    ):
        save_mapped(vacant, tmp_path / "ring")


def test_a_key_that_vanishes_empties_the_ring_only_if_that_is_allowed(
    caplog: pytest.LogCaptureFixture,
) -> None:
    client = Client()
    with (
        live.from_store(client, "k", every=0.01) as careful,
        live.from_store(client, "k", every=0.01, allow_empty=True) as trusting,
    ):
        assert careful.names == trusting.names == ()
        client.have("a")
        until(lambda: careful.names == trusting.names == ("a",))
        client.have()
        until(lambda: "the key has vanished" in caplog.text and trusting.names == ())
        assert (careful["key"], careful.stale) == ("a", True)
        with pytest.raises(errors.EmptyRingError, match="the key 'k' has no member"):
            trusting["key"]
        client.have("b")
        until(lambda: careful.names == ("b",) and not careful.stale)


def test_redis_restarts_without_its_data(
    tmp_path_factory: pytest.TempPathFactory, caplog: pytest.LogCaptureFixture
) -> None:
    folder, changes = tmp_path_factory.mktemp("redis"), Queue[tuple[str, ...]]()
    with ExitStack() as stack:
        with redis_server(folder) as path:
            client = stack.enter_context(redis.Redis(unix_socket_path=str(path), retry=None))
            client.hset("caches", mapping={"a": "{}", "b": "{}"})
            ring = stack.enter_context(live.from_store(client, "caches", every=0.01))
            ring.on_change(lambda old, new: changes.put(new.names))
        with redis_server(folder):
            until(lambda: "the key has vanished" in caplog.text)
            assert (ring.names, ring.stale) == (("a", "b"), True)
            client.hset("caches", mapping={"a": "{}", "c": "{}"})
            assert changes.get(timeout=PATIENCE_S) == ("a", "c")
            until(lambda: not ring.stale)
            ring.close()


def test_lookups_see_whole_rings(client: Client, ring: live.LiveRing) -> None:
    keys, both = list(range(50)), [("a", "b"), ("c", "d", "e")]
    owners = [HashRing(names, vnodes=8).lookup_names(keys).tolist() for names in both]
    for turn in [1, 0] * 5:
        client.have(*both[turn])
        while (found := ring.lookup_names(keys).tolist()) != owners[turn]:
            assert found == owners[1 - turn]


def test_a_slow_or_failing_callback_delays_nothing(
    client: Client, ring: live.LiveRing, caplog: pytest.LogCaptureFixture
) -> None:
    calls: Queue[tuple[tuple[str, ...], ...]] = Queue()
    go_on = threading.Event()

    @ring.on_change
    def slow(old: HashRing, new: HashRing) -> None:
        calls.put((old.names, new.names))
        new.add_node("mine")
        go_on.wait(PATIENCE_S)
        raise RuntimeError("of the callback")

    client.have("c")
    assert calls.get(timeout=PATIENCE_S) == (("a", "b"), ("c",))
    for name in "de":
        client.have(name)
        until(lambda name=name: ring.snapshot()[0].names == (name,))
    go_on.set()
    assert calls.get(timeout=PATIENCE_S) == (("c",), ("e",))
    assert "of the callback" in caplog.text


def test_stale_after_an_error_and_in_silence(
    client: Client, ring: live.LiveRing, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = [store.elapsed_s()]
    monkeypatch.setattr(store, "elapsed_s", lambda: clock[0])
    client.answer = ConnectionError()
    until(lambda: ring.stale)
    assert ring.names == ("a", "b")
    client.have("c")
    until(lambda: not ring.stale)
    assert ring.names == ("c",)
    client.gate.clear()
    clock[0] += 2
    until(lambda: ring.stale)
    assert ring["key"] == "c"


def test_close_ends_the_threads_also_from_a_callback(client: Client) -> None:
    before = set(threading.enumerate())
    ring = live.from_store(client, "k", every=0.01)
    ring.on_change(lambda old, new: ring.close())
    client.have("c")
    until(lambda: set(threading.enumerate()) <= before)
    assert (ring.stale, ring["key"]) == (True, "c")
    ring.close()
    with pytest.raises(errors.MisuseError, match="closed"):
        ring.on_change(print)


def test_bad_arguments(client: Client) -> None:
    class Async:
        async def execute_command(self, *command: object, **options: object) -> None: ...

    single: Any = Client()
    single.connection = object()
    anything: Any = 7
    before = set(threading.enumerate())
    for error, call in [
        (errors.SettingTypeError, lambda: live.from_store("localhost", "k")),
        (errors.SettingTypeError, lambda: live.from_store(Async(), "k")),
        (errors.SettingError, lambda: live.from_store(single, "k")),
        (errors.SettingTypeError, lambda: live.from_store(client, anything)),
        (errors.SettingError, lambda: live.from_store(client, "k", every=0)),
        (errors.SettingTypeError, lambda: live.from_store(client, "k", allow_empty=anything)),
        (errors.SettingError, lambda: live.from_store(client, "k", vnodes=0)),
        (errors.SettingError, lambda: live.from_cell("", "/caches")),
        (errors.SettingError, lambda: live.from_cell("", "caches")),
        (errors.NodeTypeError, lambda: live.announce("", "/caches", anything)),
        (errors.LimitError, lambda: live.announce("", "/caches", "a" * 4096)),
    ]:
        with pytest.raises(error):
            call()
    assert set(threading.enumerate()) <= before


def test_it_is_imported_on_demand_and_needs_no_extra() -> None:
    source = """if True:
        import sys, ringleader
        assert not {"ringleader.live", "ringleader.locks"} & set(sys.modules)
        sys.modules.update(dict.fromkeys(["redis", "msgspec", "click"]))
        from ringleader import live
    """
    subprocess.run([sys.executable, "-c", source], check=True)


def test_a_running_ring_goes_on_answering_when_a_second_datacenter_joins(
    client: Client, ring: live.LiveRing, caplog: pytest.LogCaptureFixture
) -> None:
    client.answer = {**client.answer, b"c": b'{"dc": "us"}'}
    until(lambda: "c" in ring.names)
    wanted = HashRing(["a", "b", "c"], vnodes=8).get_nodes("k", 2)
    assert ring.copy().snapshot().get_nodes("k", 2) == wanted
    assert ring.get_nodes("k", 2) == ring.copy().get_nodes("k", Replicas(2)) == wanted
    assert ["next start" in record.message for record in caplog.records] == [True]
    with live.from_store(client, "caches") as started, pytest.raises(errors.PolicyError):
        started.get_nodes("k", 2)


def test_a_running_ring_goes_on_when_a_member_without_a_datacenter_joins(client: Client) -> None:
    client.answer = {b"a": b'{"dc": "eu"}', b"b": b'{"dc": "us"}'}
    policy = Replicas(2, spread="even-dc")
    with live.from_store(client, "caches", every=0.01) as ring:
        client.answer = {**client.answer, b"c": b"{}"}
        until(lambda: "c" in ring.names)
        assert len(ring.get_nodes("k", policy)) == 2  # although it is the first such lookup
    with live.from_store(client, "caches") as started, pytest.raises(errors.PolicyError):
        started.get_nodes("k", policy)


def test_no_plan_leads_to_a_second_datacenter_without_a_spread(
    client: Client, ring: live.LiveRing
) -> None:
    old = ring.copy()
    client.answer = {**client.answer, b"c": b'{"dc": "us"}'}
    until(lambda: "c" in ring.names)
    with pytest.raises(errors.PolicyError):
        plan_phases(old, ring.copy(), 2)
