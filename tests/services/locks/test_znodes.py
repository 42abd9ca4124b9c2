"""The tree as clients see it: kinds of znodes, multi, ACLs and quotas."""

from random import Random

import pytest
from services.locks import frames as f
from services.locks.lone import Client, Lone, contents, restored

from ringleader.locks import jute
from ringleader.locks.jute import Code, Event, Op
from ringleader.services.locks import acl, paths
from ringleader.services.locks import commands as c

QUOTA = "/zookeeper/quota/a"


def test_stat_follows_the_writes(lone: Lone, ann: Client) -> None:
    ann.do(f.create("/a", None))
    zxid, born = ann.zxid, lone.time_ms()
    assert ann.data("/a") is None
    lone.wait(1)
    ann.do(f.put("/a", b"abc"), f.create("/a/b"), f.create("/a/c"), f.delete("/a/b"))
    ann.do(f.set_acl("/a", jute.OPEN_ACL))
    assert ann.stat("/a") == (zxid, zxid + 1, born, born + 1000, 1, 3, 1, 0, 3, 1, zxid + 4)
    assert ann.do(f.create("/a/", mode=f.SEQUENTIAL)).string() == b"/a/0000000002"


def test_a_refused_request_changes_nothing(lone: Lone, ann: Client) -> None:
    ann.do(f.create("/a"), f.create("/a/e", mode=f.EPHEMERAL))
    before = lone.contents()
    invalid = ("", "a", "/a/", "//a", "/a/.", "/../a", "/\0", "/\x7f", "/\ue000", b"/\xff")
    unauthenticated = ("world:all", "digest:ann", "ip:home", "x509:ann", "sasl:ann", "auth:")
    for code, requests in {
        Code.NO_NODE: [f.create("/b/c"), f.put("/b"), f.delete("/b"), f.get("/b"), f.ls("/b")],
        Code.NODE_EXISTS: [f.create("/a"), f.create("/"), f.create("/ringleader")],
        Code.NOT_EMPTY: [f.delete("/a")],
        Code.NO_CHILDREN_FOR_EPHEMERALS: [f.create("/a/e/c")],
        Code.BAD_VERSION: [
            f.put("/a", b"", 1),
            f.delete("/a/e", 1),
            f.set_acl("/a", jute.OPEN_ACL, 1),
        ],
        Code.BAD_ARGUMENTS: [
            *map(f.create, invalid),
            *map(f.delete, ("/", "/zookeeper/quota")),
            *(f.create("/b", mode=f.TTL, ttl_ms=ms) for ms in (None, 0, 2**40)),
            f.create("/b", mode=7),
            f.pack(Op.ADD_WATCH, "/a", 7),
        ],
        Code.INVALID_ACL: [f.set_acl("/a", f.acl((31, who))) for who in unauthenticated],
        Code.UNIMPLEMENTED: [f.pack(op) for op in (20, 102, 999)],
        Code.RECONFIG_DISABLED: [f.pack(Op.RECONFIG)],
    }.items():
        assert [ann.code(each) for each in requests] == [code] * len(requests)
    assert lone.contents() == before


def test_numbers_start_again_only_in_an_empty_parent() -> None:
    ann = Lone().connect()
    ann.do(f.create("/lock"))
    ann.lone.machine.tree.nodes[b"/lock"].sequence = 2**30
    (first, _), (second, _) = ann.claim(), ann.claim()
    ann.do(f.delete(first))
    third, _ = ann.claim()
    assert third > second
    ann.do(f.delete(second), f.delete(third))
    assert ann.claim()[0].endswith("0000000000")


def test_a_znode_that_is_made_again_has_another_mzxid(ann: Client) -> None:
    old = ann.do(f.create("/a"), f.exists("/a")).stat()
    assert ann.do(f.delete("/a"), f.create("/a"), f.exists("/a")).stat().mzxid > old.mzxid


def test_a_container_goes_a_minute_after_its_last_child(lone: Lone, ann: Client) -> None:
    ann.do(*(f.create(path, mode=f.CONTAINER) for path in ("/new", "/full", "/left", "/lock")))
    ann.do(*map(f.create, ("/full/a", "/left/a", "/lock/a")))
    lone.wait(5)
    ann.do(f.delete("/left/a"), f.delete("/lock/a"), f.put("/ringleader/delay/lock", b"1"))
    lone.wait(59)
    assert ann.has("/left")
    lone.wait(2)
    assert ann.names("/") == ["full", "lock", "new", "zookeeper"]


def use(client: Client, path: str, times: int) -> None:
    """Create a container, and let so many children come and go."""
    client.do(f.create(path, mode=f.CONTAINER))
    client.do(*[f.create(f"{path}/c"), f.delete(f"{path}/c")] * times)


def test_a_container_that_has_had_a_second_child_stays(lone: Lone, ann: Client) -> None:
    use(ann, "/once", 1)
    use(ann, "/twice", 2)
    lone.wait(62)
    assert ann.names("/") == ["twice", "zookeeper"]


@pytest.mark.parametrize("bound", ["znodes_max", "bytes_max", "listing", "quota"])
def test_containers_that_stay_make_room_before_others_lose_their_minute(bound: str) -> None:
    bounds = {
        "znodes_max": c.Bounds(znodes_max=100),
        "bytes_max": c.Bounds(bytes_max=600),
        "listing": c.Bounds(listing_bytes_max=600),
    }
    lone = Lone(bounds=bounds.get(bound, c.Bounds()))
    ann = lone.connect()
    ann.do(f.create("/a"))
    if bound == "quota":
        ann.do(f.create(QUOTA), f.create(f"{QUOTA}/zookeeper_limits", b"countHardLimit=100"))
    for number in range(10, 51):
        use(ann, f"/a/{number}", 2)
    lone.wait(59)
    assert len(ann.names("/a")) == 41
    use(ann, "/a/99", 2)
    lone.wait(3)
    assert ann.names("/a") == ["99"]


@pytest.mark.parametrize("bound", ["znodes_max", "bytes_max", "listing"])
def test_empty_containers_go_at_once_when_room_gets_short(
    bound: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    bounds = {"znodes_max": c.Bounds(znodes_max=100), "bytes_max": c.Bounds(bytes_max=1000)}
    if bound == "listing":
        monkeypatch.setattr("ringleader.services.locks.tracker.CELL_LISTING_BYTES_MAX", 300)
    lone = Lone(bounds=bounds.get(bound, c.Bounds()))
    ann = lone.connect()
    ann.do(f.create("/o"))
    for number in range(40):
        outer, inner, claim = f"/o/{number}", f"/o/{number}/l", f"/o/{number}/l/c"
        ann.do(f.create(outer, mode=f.CONTAINER), f.create(inner, mode=f.CONTAINER))
        ann.do(f.create(claim), *[f.delete(claim)] * bool(number))
    lone.wait(3 / 4)
    assert len(ann.names("/o")) == 40
    lone.wait(2)
    left = len(lone.machine.tree.nodes)
    assert left < 60
    assert ann.has("/o/0/l/c")


def test_a_container_stays_while_it_has_data_that_was_written_to_it(
    lone: Lone, ann: Client
) -> None:
    for path in ("/a", "/b"):
        ann.do(f.create(path, mode=f.CONTAINER), f.create(f"{path}/c"), f.delete(f"{path}/c"))
        ann.do(f.put(path, b"a counter"))
    ann.do(f.put("/b", b""))
    lone.wait(61)
    assert (ann.data("/a"), ann.has("/b")) == (b"a counter", False)


def test_a_lock_delay_is_given_up_only_when_the_cell_is_nearly_full() -> None:
    lone = Lone(bounds=c.Bounds(znodes_max=100))
    ann = lone.connect()
    ann.do(*(f.create(f"/{number}") for number in range(70)))
    ann.do(f.create("/lock", mode=f.CONTAINER))
    late = c.Prune(b"/lock", ann.stat("/lock").pzxid)
    ann.do(f.create("/ringleader/delay/lock", b"30000"))
    lone.propose([late])
    lone.wait(2)
    assert ann.data("/ringleader/delay/lock") == b"30000"
    ann.do(*(f.create(f"/{number}") for number in range(70, 90)))
    lone.wait(1)
    assert not ann.has("/lock")


def test_a_container_stays_if_data_arrives_while_its_removal_is_under_way(
    lone: Lone, ann: Client
) -> None:
    ann.do(f.create("/a", mode=f.CONTAINER), f.create("/a/c"), f.delete("/a/c"))
    lone.wait(59)
    under_way: list[c.Command] = []
    lone.propose = under_way.extend
    lone.wait(2)
    del lone.propose
    ann.do(f.put("/a", b"a counter"))
    assert under_way
    lone.propose(under_way)
    lone.settle()
    assert ann.has("/a")


def test_a_container_that_was_used_again_is_not_removed_early(lone: Lone, ann: Client) -> None:
    ann.do(f.create("/a", mode=f.CONTAINER), f.create("/b"), f.create("/d", mode=f.CONTAINER))
    late = [c.Prune(path.encode(), ann.stat(path).pzxid) for path in ("/a", "/b", "/d")]
    ann.do(f.create("/a/c"), f.delete("/a/c"), f.put("/d", b"new"))
    lone.propose(late)
    lone.settle()
    assert ann.names("/") == ["a", "b", "d", "zookeeper"]


def test_a_ttl_runs_from_the_last_change_whoever_leads(lone: Lone, ann: Client) -> None:
    ann.do(*(f.create(path, mode=f.TTL, ttl_ms=1500) for path in ("/a", "/b", "/c")))
    lone.wait(1)
    ann.do(f.put("/b"), f.create("/c/child"))
    for left in (["b", "c"], ["c"]):
        lone.term += 1
        lone.wait(1)
        assert ann.names("/") == [*left, "zookeeper"]
    lone.propose([c.Reap(b"/c", ann.stat("/c").czxid)])
    lone.settle()
    assert ann.has("/c")


def test_a_multi_is_all_or_nothing(lone: Lone, ann: Client) -> None:
    parts = f.create("/a"), f.put("/a", b"1"), f.check("/a", 1)
    ann.do(f.ls("/", True))
    assert ann.failures(*parts, f.delete("/b"), f.create("bad")) == [0, 0, 0, -101, -2]
    assert ann.failures(*parts, f.create("bad"), f.delete("/b")) == [0, 0, 0, -8, -2]
    assert not ann.events()
    assert not ann.failures(*parts)
    assert ann.stat("/a")[:2] == (ann.zxid, ann.zxid)
    assert ann.events() == [(Event.CHILDREN, "/")]


@pytest.mark.ci
@pytest.mark.parametrize("subject", ["/a", "/zookeeper"])
def test_undo_restores_every_index(lone: Lone, ann: Client, subject: str) -> None:
    random, quota = Random(subject), f"/zookeeper/quota{subject}"
    ann.do(f.auth("ann:secret"), f.create(quota), f.create(f"{quota}/b"))
    names = ["/a", "/a/b", "/a/b/c", "/ringleader/delay/a"]
    names += [f"{quota}/zookeeper_limits", f"{quota}/b/zookeeper_limits"]
    for _ in range(20):
        before, parts = lone.contents(), []
        for _ in range(25):
            part = f.random_part(random, names)
            if ann.code(f.multi(*parts, part, f.check("/no"))) == Code.OK:
                parts += [part] if ann.failures(*parts, part, f.check("/no"))[-2] == 0 else []
        assert lone.contents() == before
        assert not ann.failures(*parts)
        assert contents(restored(lone.machine.snapshot()).tree) == lone.contents()


def test_descendants(lone: Lone, ann: Client) -> None:
    ann.do(*(f.create(f"/{n}{rest}") for n in range(30) for rest in ("", "/a", "/a/b")))
    ann.do(*(f.create(f"/1/{n}") for n in range(20)))
    for path, count in {"/": 113, "/1": 22, "/2": 2, "/2/a/b": 0}.items():
        assert ann.do(f.pack(Op.COUNT_DESCENDANTS, path)).int32() == count


@pytest.mark.parametrize("others", [0, 100])
def test_the_subtrees_that_hold_a_path(others: int) -> None:
    subtrees = {b"/", b"/a", b"/ab", b"/ab/c", b"/ab/c/d/e", *(b"/%d" % n for n in range(others))}
    assert sorted(paths.covering(b"/ab/c/d", subtrees)) == [b"/", b"/ab", b"/ab/c"]


@pytest.mark.parametrize("may", [0, 1, 2, 4, 8, 16])
@pytest.mark.parametrize("who", [f.ANN, "auth:", "ip:127.0.0.0/8"])
def test_each_permission_allows_its_own(ann: Client, bob: Client, may: int, who: str) -> None:
    ann.do(f.auth("ann:secret"), f.create("/a"), f.create("/a/b"))
    ann.do(f.set_acl("/a", f.acl((may, who))))
    bob.do(f.auth("ann:wrong"), f.exists("/a"))
    for request, needs in {
        f.get("/a"): acl.READ,
        f.ls("/a"): acl.READ,
        f.pack(Op.COUNT_DESCENDANTS, "/a"): acl.READ,
        f.pack(Op.GET_ACL, "/a"): acl.READ | acl.ADMIN,
        f.put("/a"): acl.WRITE,
        f.put("/ringleader/delay/a", b"1"): acl.WRITE,
        f.create("/a/c"): acl.CREATE,
        f.delete("/a/b"): acl.DELETE,
        f.set_acl("/a", jute.OPEN_ACL): acl.ADMIN,
    }.items():
        assert bob.code(request) == Code.NO_AUTH
        assert ann.code(request) == (Code.OK if may & needs else Code.NO_AUTH)


def test_certificates_the_super_user_and_hidden_hashes() -> None:
    lone = Lone(super_password=b"word")
    web, other = lone.connect(who=b"x509:CN=web"), lone.connect()
    web.do(f.create("/a", acl=f.acl((31, "x509:CN=web"), (31, f.ANN), (1, "world:anyone"))))
    assert f.ANN[7:].encode() in web.do(f.pack(Op.GET_ACL, "/a")).data
    assert f.pack("ann:x") in other.do(f.pack(Op.GET_ACL, "/a")).data
    assert other.code(f.put("/a")) == Code.NO_AUTH
    other.do(f.auth("super:word"), f.put("/a"))
    assert web.code(f.auth("super:wrong")) == Code.AUTH_FAILED


def test_only_hard_quotas_refuse(ann: Client) -> None:
    ann.do(f.create("/a", b"12"), f.create(QUOTA), f.create(f"{QUOTA}/zookeeper_stats"))
    text = b"count=1,bytes=1=;byteHardLimit=5;countHardLimit=2"
    ann.do(f.create(f"{QUOTA}/zookeeper_limits", text), f.create("/a/b", b"345"), f.create("/ab"))
    assert ann.code(f.create("/a/c")) == ann.code(f.put("/a", b"123")) == Code.QUOTA_EXCEEDED
    assert ann.data(f"{QUOTA}/zookeeper_stats") == b"count=2,bytes=5"
    assert not ann.failures(f.delete("/a/b"), f.create("/a/c"))
    ann.do(f.delete(f"{QUOTA}/zookeeper_limits"), f.create("/a/d"))


@pytest.mark.parametrize("others", [0, 100])
def test_a_new_quota_counts_what_is_there(ann: Client, others: int) -> None:
    ann.do(*(f.create(path, b"12") for path in ("/a", "/ab", "/a/b", "/a/b/c", "/a/d")))
    ann.do(f.create(QUOTA), f.create(f"{QUOTA}/b"), *(f.create(f"/{n}") for n in range(others)))
    for name in ("b/zookeeper_limits", "zookeeper_limits", "zookeeper_stats"):
        ann.do(f.create(f"{QUOTA}/{name}"))
    assert ann.data(f"{QUOTA}/zookeeper_stats") == b"count=4,bytes=8"


@pytest.mark.parametrize("sequence", [1, 5_000_000, 2**30 + 7, 2**31 - 2])
def test_a_sequence_number_can_only_be_raised(sequence: int) -> None:
    lone = Lone()
    ann = lone.connect()
    ann.do(f.create("/q"), f.create("/q/old"), f.pack(Op.ADVANCE, "/q", sequence))
    ann.do(f.pack(Op.ADVANCE, "/q", 0))
    stat = ann.stat("/q")
    assert (stat.cversion + stat.children) % 2**32 // 2 == sequence
    lone.restart()
    assert lone.connect().do(f.create("/q/n-", mode=2)).string() == b"/q/n-%010d" % sequence


def test_refusals_to_raise_a_sequence_number() -> None:
    lone = Lone()
    ann = lone.connect()
    ann.do(f.create("/q"), f.create("/fixed", acl=f.acl((31 - acl.CREATE, "world:anyone"))))
    before = lone.contents()
    assert ann.code(f.pack(Op.ADVANCE, "/q", -1)) == Code.BAD_ARGUMENTS
    assert ann.code(f.pack(Op.ADVANCE, "/fixed", 9)) == Code.NO_AUTH
    assert ann.code(f.pack(Op.ADVANCE, "/missing", 9)) == Code.NO_NODE
    assert lone.contents() == before
