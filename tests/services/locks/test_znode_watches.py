"""Which change fires which watch."""

import pytest
from services.locks import frames as f
from services.locks.lone import Client, Lone

from ringleader import limits
from ringleader.locks import jute
from ringleader.locks.jute import Code, Event, Op

CREATED, DELETED, CHANGED, CHILDREN = Event.CREATED, Event.DELETED, Event.CHANGED, Event.CHILDREN


@pytest.mark.parametrize(
    ("watch", "events"),
    [
        (f.get("/a", True), [(CHANGED, "/a")]),
        (f.get("/a/b", True), []),
        (f.exists("/a/b", True), [(CREATED, "/a/b")]),
        (f.ls("/a", True), [(CHILDREN, "/a")]),
        (
            f.pack(Op.ADD_WATCH, "/a", 0),
            [(each, "/a") for each in (CHILDREN, CHANGED, CHILDREN, DELETED)],
        ),
        (
            f.pack(Op.ADD_WATCH, "/a", 1),
            [(CREATED, "/a/b"), (CHANGED, "/a"), (DELETED, "/a/b"), (DELETED, "/a")],
        ),
    ],
    ids=["data", "missing", "exists", "children", "persistent", "recursive"],
)
def test_events(lone: Lone, ann: Client, bob: Client, watch: bytes, events: object) -> None:
    bob.do(f.create("/a"))
    assert ann.code(watch) == ann.code(watch)
    bob.do(
        f.multi(f.create("/a/b"), f.put("/a"), f.delete("/a/b")), f.delete("/a"), f.create("/ab")
    )
    assert ann.events() == events
    ann.close()
    assert not any(each for each in vars(lone.cell.watches).values() if isinstance(each, dict))


def test_one_event_for_all_watches_comes_before_the_reply(ann: Client) -> None:
    ann.do(f.create("/a"), f.get("/a", True), f.ls("/a", True), f.pack(Op.ADD_WATCH, "/", 1))
    ann.send(f.delete("/a"))
    assert ann.received == jute.event(DELETED, b"/a") + jute.reply(1, ann.zxid + 1)


def test_removing_leaves_other_kinds_and_clients(lone: Lone, ann: Client, bob: Client) -> None:
    for each in (ann, bob, leaver := lone.connect()):
        each.do(f.get("/", True), f.ls("/", True))
    leaver.close()
    ann.do(f.pack(Op.CHECK_WATCHES, "/", 2), f.pack(Op.REMOVE_WATCHES, "/", 2))
    assert ann.code(f.pack(Op.REMOVE_WATCHES, "/", 2)) == Code.NO_WATCHER
    bob.do(f.put("/"), f.create("/a"))
    assert ann.events() == [(CHILDREN, "/")]
    assert bob.events() == [(CHANGED, "/"), (CHILDREN, "/")]


def test_no_event_without_the_right_to_read(ann: Client, bob: Client) -> None:
    bob.do(f.pack(Op.ADD_WATCH, "/", 1), f.pack(Op.ADD_WATCH, "/secret", 0))
    ann.do(f.create("/secret", acl=f.acl((31, f.ANN))), f.create("/open"))
    assert bob.events() == [(CREATED, "/open")]


def test_after_a_reconnect_missed_changes_fire(lone: Lone, ann: Client, bob: Client) -> None:
    ann.do(*map(f.create, ("/same", "/changed", "/gone")))
    bob.do(f.put("/changed"), f.delete("/gone"), f.create("/new"))
    back = lone.connect(ann.session, ann.password)
    back.do(f.set_watches(ann.zxid, ["/same", "/changed", "/gone"], ["/new", "/late"], ["/"]))
    assert back.events() == [
        (CHANGED, "/changed"),
        (DELETED, "/gone"),
        (CREATED, "/new"),
        (CHILDREN, "/"),
    ]
    bob.do(f.put("/changed"), f.put("/same"), f.create("/late"))
    assert back.events() == [(CHANGED, "/same"), (CREATED, "/late")]


def test_others_go_on_during_a_long_set_watches(ann: Client, bob: Client) -> None:
    request = f.set_watches(0, [], [f"/{n:0400}" for n in range(5000)], [])
    assert len(request) > limits.CELL_REQUEST_BYTES_MAX
    ann.connection.feed(jute.buffer(f.pack(1) + request))
    bob.do(f.create(path := f"/{7:0400}"))
    assert ann.received == jute.event(CREATED, path.encode()) + jute.reply(1, bob.zxid)
