"""Beyond a bound a request is refused, nothing changes, and the others go on."""

from collections.abc import Callable

import pytest
from services.locks import frames as f
from services.locks.lone import Client, Lone

from ringleader import limits
from ringleader.locks.jute import Code, Op
from ringleader.services.locks import commands as c

MIB = 2**20


def refused(
    client: Client, request: bytes, code: int | None = Code.BAD_ARGUMENTS, counts: int = 1
) -> None:
    """None: the connection is closed.  `counts` is how many counters grow."""
    lone, shared = client.lone, client.lone.cell.shared
    other = lone.connect()
    before = lone.contents(), lone.cell.watches.count
    counted = (shared.refused + shared.closed).total()
    assert client.code(request) == code
    assert client.is_closed == (code is None)
    assert (lone.contents(), lone.cell.watches.count) == before
    assert (shared.refused + shared.closed).total() == counted + counts
    other.do(f.put("/"), f.get("/"))


def long_acl(number: int, size: int = 15_000) -> bytes:
    return f.acl((31, "world:anyone"), (1, f"digest:{number}:{'x' * size}"))


def test_data_and_requests(lone: Lone, ann: Client, bob: Client) -> None:
    ann.do(f.create("/a", bytes(MIB)))
    ann.do(f.exists("/a").ljust(MIB + 1024 - 4))
    entries = len(lone.log)
    refused(ann, f.put("/a", bytes(MIB + 1)), None)
    refused(bob, f.exists("/a").ljust(MIB + 1024 - 3), None)
    refused(lone.connect(), f.multi(*[f.put("/a", bytes(MIB // 2))] * 3), None)
    lone.connect().do(f.set_watches(0, [], [], []).ljust(16 * MIB - 4))
    refused(lone.connect(), f.set_watches(0, [], [], []).ljust(16 * MIB - 3), None)
    assert max(map(len, lone.log[entries:])) < 1000


@pytest.mark.parametrize("bound", [{"znodes_max": 2}, {"bytes_max": 2500}, {"ephemerals_max": 2}])
def test_the_size_of_the_tree(bound: dict[str, int]) -> None:
    ann = Lone(bounds=c.Bounds(**bound)).connect()
    first, second, third = (f.create(f"/{n}", bytes(1000), f.EPHEMERAL) for n in range(3))
    ann.do(first, second)
    refused(ann, third)
    refused(ann, f.multi(f.delete("/0"), first, third), Code.OK)
    ann.do(f.delete("/0"), third)


def test_above_all_bounds_one_can_read_delete_and_close(lone: Lone, ann: Client) -> None:
    ann.do(f.create("/a", b"12"), f.create("/e", mode=f.EPHEMERAL))
    lone.term = 2
    lone.propose([c.Lead(2, c.Bounds(0, 0, 9, 0))])
    refused(ann, f.put("/a", b"123"))
    refused(ann, f.set_acl("/a", long_acl(0)))
    ann.do(f.put("/a", b"1"), f.get("/a"), f.delete("/a"), f.pack(Op.CLOSE))


def test_a_java_client_can_list_the_fullest_directory(ann: Client) -> None:
    ann.do(f.create("/a"), *(f.create(f"/a/{n:03996}") for n in range(250)))
    refused(ann, f.create("/a/b"))
    assert 1_000_000 < len(ann.do(f.pack(Op.GET_CHILDREN2, "/a", False)).data) < MIB


def test_paths(ann: Client) -> None:
    ann.do(f.create(longest := "/" + "a" * 4095))
    for request in (f.create, f.put, f.delete):
        refused(ann, request(longest + "a"))
    refused(ann.lone.connect(), f.set_watches(0, [], [longest + "a"], []), None, 2)
    refused(ann, f.create(longest[:-9], mode=f.SEQUENTIAL))
    assert ann.code(f.get(longest + "a")) == Code.BAD_ARGUMENTS


@pytest.mark.parametrize(("op", "part"), [(Op.MULTI, f.check), (Op.MULTI_READ, f.get)])
def test_the_parts_of_a_multi(ann: Client, op: int, part: Callable[[str], bytes]) -> None:
    held = "/ringleader/held/x-1/a"
    for path, most in (("/", limits.CELL_MULTI_MAX), (held, limits.CELL_SEQUENCERS_MAX)):
        ann.do(f.multi(*[part(path)] * most, op=op))
        refused(ann, f.multi(*[part(path)] * (most + 1), op=op))


def test_a_multi_makes_one_quota_and_deletes_any_number(ann: Client) -> None:
    ann.do(*(f.create(f"/zookeeper/quota/{name}") for name in "ab"))
    both = [f"/zookeeper/quota/{name}/zookeeper_limits" for name in "ab"]
    refused(ann, f.multi(*map(f.create, both)))
    ann.do(*(f.multi(f.create(path)) for path in both))
    assert not ann.failures(*map(f.delete, both))


def test_acls(ann: Client) -> None:
    too_long = f.create("/a", acl=long_acl(0, 2**14))
    refused(ann, too_long, Code.INVALID_ACL)
    refused(ann, f.multi(too_long, f.put("/")), Code.INVALID_ACL)
    creates = [f.create(f"/{n}", acl=long_acl(n)) for n in range(5)]
    refused(ann, f.multi(*creates))
    ann.do(*creates)
    assert ann.failures(*(f.put(f"/{n}") for n in range(5))) == [0, 0, 0, 0, Code.BAD_ARGUMENTS]
    assert not ann.failures(*[f.put("/0")] * 5)
    refused(ann, f.multi(*(f.get(f"/{n}") for n in range(5)), op=Op.MULTI_READ))


def test_depth_of_quotas(ann: Client) -> None:
    ann.do(*(f.create("/zookeeper/quota" + "/a" * depth) for depth in range(1, 10)))
    ann.do(f.create(f"/zookeeper/quota{'/a' * 8}/zookeeper_limits"))
    refused(ann, f.create(f"/zookeeper/quota{'/a' * 9}/zookeeper_limits"))


def test_identities_cannot_blow_up_the_log(ann: Client) -> None:
    ann.do(f.auth("a" * 1900 + ":b"))
    refused(ann, f.multi(*[f.create("/a", acl=f.acl((31, "auth:")))] * 600))
    assert ann.code(f.set_acl("/", f.acl(*((n, "auth:") for n in range(31))))) == Code.INVALID_ACL
    assert ann.code(f.auth("b" * 200 + ":b")) == Code.AUTH_FAILED


def test_replies(ann: Client) -> None:
    ann.do(f.create(path := "/" + "a" * 4000, bytes(MIB // 2)))
    refused(ann, f.multi(*[f.get(path)] * 5, op=Op.MULTI_READ))
    for _ in range(3):
        ann.do(*[f.create(f"{path}/", mode=f.CLAIM)] * 200)
    refused(ann, f.pack(Op.GET_EPHEMERALS, "/"))


def test_watches() -> None:
    ann = Lone(watches_max=2).connect()
    refused(ann.lone.connect(), f.set_watches(0, ["/a"], ["/b"], ["/c"]), None, 2)
    ann.do(f.set_watches(0, [], ["/a", "/b"], []))
    for request in (f.get("/", True), f.pack(Op.ADD_WATCH, "/", 1)):
        refused(ann, request)
    assert not ann.events()
    ann.do(f.create("/a"), f.get("/", True), f.ls("/", True))
    assert ann.code(f.set_watches(0, [], ["/c"], [])) is None
    assert ann.lone.cell.watches.memory_bytes == 0


def test_caches(ann: Client) -> None:
    ann.do(*(f.pack(Op.CACHE, f"/{n}") for n in range(limits.CELL_CACHES_MAX)))
    refused(ann, f.pack(Op.CACHE, "/a"))


def test_timeouts(lone: Lone) -> None:
    given = [lone.connect(timeout_ms=ms).timeout_ms for ms in (-1, 0, 5000, 2**31 - 1)]
    assert given == [2000, 2000, 5000, 60_000]


def test_sessions() -> None:
    lone = Lone(bounds=c.Bounds(sessions_max=1))
    first, second = lone.connect(), lone.connect()
    assert (second.is_closed, second.password) == (True, b"")
    assert lone.cell.shared.refused == {"locks.sessions_max": 1}
    lone.connect(first.session, first.password).do(f.put("/"), f.pack(Op.CLOSE))
    assert lone.connect().has("/")


def test_unanswered_requests(lone: Lone, ann: Client, bob: Client) -> None:
    lone.is_stuck = True
    ann.send(*[f.put("/")] * 1100)
    assert (ann.is_paused, lone.cell.shared.requests) == (True, 1000)
    assert bob.stat("/").version == 0
    lone.is_stuck = False
    lone.settle()
    assert [body.stat().version for _, body in ann.replies()] == list(range(1, 1101))
    assert not ann.is_paused


def test_a_client_that_does_not_read(ann: Client, bob: Client) -> None:
    ann.do(f.put("/", bytes(MIB)))
    ann.send(*[f.get("/")] * 100)
    bob.do(f.put("/"))
    assert len(ann.replies()) == 1
    ann.send()
    assert len(ann.replies()) == 99


def test_children_may_have_more_names_than_one_reply_holds() -> None:
    fitting = limits.CELL_LISTING_BYTES_MAX // 4000
    lone = Lone(bounds=c.Bounds(listing_bytes_max=4000 * (fitting + 1)))
    ann = lone.connect()
    ann.do(f.create("/q"))
    *first, last = (f.create(f"/q/{number:03996}") for number in range(fitting + 2))
    ann.do(*first)
    refused(ann, last)
    assert len(ann.names("/q")) == fitting + 1
    lone.restart()
    assert lone.machine.writes.bounds.listing_bytes_max == 4000 * (fitting + 1)


def test_the_stored_bounds_of_a_release_allow_what_a_java_client_can_list() -> None:
    (lead,) = c.decode(c.BATCH, b"\x92\x01\x91\x93\x04\x01\x95\x01\x02\x03\x04\x05")[1]
    assert lead == c.Lead(1, c.Bounds(1, 2, 3, 4, 5, 1_000_000))
