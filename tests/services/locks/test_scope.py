"""The cluster's users in the lock service: each is confined to its subtrees."""

from services.locks import frames as f
from services.locks.lone import Client, Lone

from ringleader.locks.jute import Code, Op
from ringleader.runtime.base.scheduler import finish
from ringleader.runtime.base.users import User, edited, initial
from ringleader.runtime.config.password import with_hashes
from ringleader.services.locks import acl
from ringleader.services.locks.listing import list_locks


def set_user(lone: Lone, rules: str, name: str = "ann") -> None:
    lone.users.use_map({name: edited(initial(name), with_hashes(rules.split()))})


def logged_in(lone: Lone, credential: str = "ann:secret") -> Client:
    (client := lone.connect()).do(f.auth(credential))
    return client


def cell() -> tuple[Lone, Client, Client]:
    """Return a cell, the user "default", and the user "ann", who has /apps/ann."""
    lone = Lone(password=b"sesame")
    set_user(lone, "on >secret locks=/apps/ann")
    admin = logged_in(lone, "default:sesame")
    admin.do(f.create("/lock", b"hidden"))
    ann = logged_in(lone)
    ann.do(f.create("/apps", b""), f.create("/apps/ann"))
    return lone, admin, ann


def test_every_request_outside_the_subtree_is_refused() -> None:
    lone, admin, ann = cell()
    _, held = admin.claim()
    admin.do(f.create("/apps/anna"))
    before = lone.contents()
    for path in ("/", "/apps", "/apps/anna", "/lock", "/missing", held, "/ringleader/delay/lock"):
        for request in (
            *(f.get(path), f.ls(path), f.pack(Op.GET_CHILDREN2, path, False), f.put(path)),
            *(f.pack(Op.GET_ACL, path), f.pack(Op.COUNT_DESCENDANTS, path), f.delete(path)),
            *(f.pack(Op.ADD_WATCH, path, 1), f.pack(Op.CACHE, path), f.create(path, b"data")),
            *(f.set_acl(path, f.acl((31, "auth:"))), f.create(path, b"", mode=1)),
            f.pack(Op.ADVANCE, path, 9),
            *[f.exists(path)] * (path not in ("/", "/apps")),
        ):
            assert ann.code(request) == Code.NO_AUTH, (path, request)
        assert ann.failures(f.put("/apps/ann"), f.check(path)) == [Code.OK, Code.NO_AUTH]
    assert ann.code(f.create("/apps/ann", mode=2)) == Code.NO_AUTH  # the number makes it a sibling
    assert ann.code(f.ls("/ringleader/sessions")) == Code.NO_AUTH
    assert b"hidden" not in ann.do(f.multi(f.get("/lock"), op=Op.MULTI_READ)).data
    assert lone.contents()["nodes"] == before["nodes"]
    assert {(it.user, it.context) for it in lone.users.denials.latest()} == {("ann", "locks")}


def test_locks_inside_the_subtree_work() -> None:
    lone, admin, ann = cell()
    admin.claim()
    claim = ann.do(f.create("/apps/ann/me__lock__", mode=f.CLAIM)).string().decode()
    assert ann.has(f"/ringleader/held/x-{ann.stat(claim).czxid}/apps/ann")
    ann.do(f.put("/ringleader/delay/apps/ann", b"1"), f.exists("/"), f.get("/zookeeper/config"))
    listing = finish(list_locks(lone.machine, lone.cell.tracker, b"", (b"/apps/ann",)))
    assert ([it.path for it in listing.locks], listing.hidden) == (["/apps/ann"], 1)


def test_restored_watches_stay_inside() -> None:
    _, admin, ann = cell()
    ann.do(f.set_watches(0, ["/lock"], [], ["/"], ["/lock"], ["/", "/apps/ann"]))
    admin.do(f.put("/lock"), f.create("/other"), f.put("/apps/ann"))
    assert [path for _, path in ann.events()] == ["/apps/ann"]


def test_an_acl_outlives_the_password_whose_digest_stays_out_of_the_log() -> None:
    lone, admin, ann = cell()
    ann.do(f.create("/apps/ann/a", acl=f.acl((31, "auth:"))))
    ann.do(f.create("/apps/ann/b", acl=f.acl((31, f.ANN))))
    assert acl.digest(b"ann:secret").rpartition(b":")[2] not in b"".join(lone.log)
    assert admin.code(f.get("/apps/ann/a")) == Code.NO_AUTH
    set_user(lone, "on >other locks=/apps/ann")
    for client in (ann, logged_in(lone, "ann:other")):
        client.do(f.put("/apps/ann/a"), f.put("/apps/ann/b"))
    assert lone.connect().code(f.auth("ann:secret")) == Code.AUTH_FAILED


def test_a_connection_follows_its_user() -> None:
    lone, admin, ann = cell()
    set_user(lone, "on >secret locks=/apps locks=/lock")
    ann.do(f.get("/lock"))
    set_user(lone, "on >secret locks=/apps")
    assert ann.is_closed
    ann = logged_in(lone)
    lone.users.use_map({})
    assert (ann.is_closed, admin.is_closed) == (True, False)
    assert logged_in(lone).code(f.get("/apps")) == Code.NO_AUTH


def test_a_connection_ends_if_its_user_was_created_again() -> None:
    lone, admin, ann = cell()
    lone.users.use_map({"ann": edited(User(epoch=9), ["on", "nopass", "alllocks"])})
    assert (ann.is_closed, admin.is_closed) == (True, False)


def test_a_user_without_a_subtree_gets_nothing() -> None:
    lone = Lone(password=b"sesame")
    set_user(lone, "on >secret +@all ~*")
    assert logged_in(lone).code(f.exists("/")) == Code.NO_AUTH
    lone.users.use_map({"ann": User(is_open=True, subtrees=("/",))})  # it is off
    assert lone.connect().code(f.auth("ann:secret")) == Code.AUTH_FAILED


def test_the_password_of_super_follows_the_map() -> None:
    lone = Lone(password=b"sesame", super_password=b"old")
    logged_in(lone, "super:old").do(f.create("/a", acl=f.acl((31, f.ANN))))
    set_user(lone, ">new", "super")
    logged_in(lone, "super:new").do(f.get("/a"))
    assert lone.connect().code(f.auth("super:old")) == Code.AUTH_FAILED
