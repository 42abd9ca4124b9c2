"""The list of locks for people: whom it shows, and that it works in short steps."""

from typing import Any

from services.locks.lone import Lone

from ringleader.services.locks.acl import READ, encode
from ringleader.services.locks.commands import EPHEMERAL, PLACEHOLDER
from ringleader.services.locks.listing import CLAIMS_SHOWN, LOCKS_SHOWN, LockListing, list_locks
from ringleader.services.locks.tree import Znode

PRIVATE = encode([(READ, b"digest", b"owner:x")])


def add(lone: Lone, path: bytes, data: bytes = b"", acl: bytes = b"", **fields: Any) -> None:
    tree = lone.machine.tree
    tree.zxid += 1
    tree.add(path, Znode(data, acl, czxid=tree.zxid, **fields))


def claim(lone: Lone, lock: bytes, number: int, who: bytes = b"", acl: bytes = b"") -> None:
    add(lone, b"%b/x__lock__%010d" % (lock, number), who, acl, kind=EPHEMERAL, owner=number + 1)


def listed(lone: Lone, part: bytes = b"", between: Any = lambda: None) -> LockListing:
    steps = list_locks(lone.machine, lone.cell.tracker, part)
    try:
        while True:
            next(steps)
            between()
    except StopIteration as stop:
        return stop.value


def test_age_decides_and_a_placeholder_only_delays() -> None:
    lone = Lone()
    add(lone, b"/a"), add(lone, b"/b")
    claim(lone, b"/a", 9, b"first\xff"), claim(lone, b"/a", 1, b"made up")
    add(lone, b"/b/delayed__lock__0000000000", kind=PLACEHOLDER)
    claim(lone, b"/b", 1, b"next")
    add(lone, b"/member", kind=EPHEMERAL, owner=1)
    found = {it.path: [(c.state, c.who) for c in it.claims] for it in listed(lone).locks}
    assert found == {
        "/a": [("holds", "first\\xff"), ("waits", "made up")],
        "/b": [("delays", ""), ("waits", "next")],
    }


def test_acls_hide_locks_also_from_a_search() -> None:
    lone = Lone()
    add(lone, b"/shut", acl=PRIVATE), add(lone, b"/shut/below"), add(lone, b"/open")
    claim(lone, b"/shut", 0), claim(lone, b"/shut/below", 1)
    claim(lone, b"/open", 2, b"secret", PRIVATE)
    seen = listed(lone)
    assert [(it.path, it.claims[0].who) for it in seen.locks] == [("/open", "")]
    nothing = LockListing([], 0, 2, [], 0, True, lone.time_ms())
    assert listed(lone, b"shut") == listed(lone, b"other") == nothing


def test_locks_that_the_password_opens_are_shown() -> None:
    lone, acl = Lone(), encode([(31, b"digest", b"default:*")])
    add(lone, b"/a", acl=acl), claim(lone, b"/a", 0, b"me", acl)
    assert [(it.path, it.claims[0].who) for it in listed(lone).locks] == [("/a", "me")]


def test_it_is_bounded_and_bears_changes_between_steps() -> None:
    lone = Lone()
    for number in range(300):
        add(lone, b"/%d" % number), claim(lone, b"/%d" % number, 0)
    for number in range(1, 1000):
        claim(lone, b"/7", number, b"%d" % number)
    seen = listed(lone)
    assert (seen.count, len(seen.locks)) == (300, LOCKS_SHOWN)
    longest = seen.locks[0]
    assert (longest.path, longest.count, len(longest.claims)) == ("/7", 1000, CLAIMS_SHOWN)

    tree, steps = lone.machine.tree, []
    doomed = [path for paths in tree.ephemerals.values() for path in paths]

    def release() -> None:
        steps.append(None)
        if len(steps) % 2 and doomed:
            tree.remove(doomed.pop(0))

    assert all(it.claims[0].state == "holds" for it in listed(lone, between=release).locks)
    assert len(steps) > 1000
