"""The identity of the cluster's password, and connections that never show it."""

import pytest
from services.locks import frames as f
from services.locks.lone import Client, Lone

from ringleader.locks.jute import Code, Op
from ringleader.services.locks import acl
from ringleader.services.locks import commands as c

DIGEST = acl.digest(b"default:sesame").decode()
HASH = DIGEST.rpartition(":")[2].encode()


def logged_in(lone: Lone, credential: str = "default:sesame") -> Client:
    (client := lone.connect()).do(f.auth(credential))
    return client


def set_password(lone: Lone, password: bytes) -> None:
    lone.set_passwords(password.decode())


@pytest.mark.parametrize("who", ["auth:", DIGEST])
def test_the_password_is_an_identity_that_survives_its_change(who: str) -> None:
    lone = Lone(password=b"sesame")
    ann = logged_in(lone)
    ann.do(f.create("/a", b"hers", acl=f.acl((31, who))), f.create("/a/b"), f.put("/a", b"new"))
    shown = ann.do(f.pack(Op.GET_ACL, "/a"))
    assert shown.data[shown.at :].startswith(f.acl((31, DIGEST)))
    assert ann.do(f.pack(Op.WHO_AM_I)).data.count(b"default") == 1
    assert HASH not in b"".join(lone.log)
    set_password(lone, b"other")
    logged_in(lone, "default:other").do(f.get("/a"), f.delete("/a/b"), f.put("/a"))


def test_it_opens_no_other_acl_and_cannot_be_made_up() -> None:
    lone = Lone(password=b"sesame")
    ann, bob = logged_in(lone), logged_in(lone)
    ann.do(f.auth("ann:secret"), f.create("/a", acl=f.acl((31, f.ANN))))
    ann.do(f.create("/b", acl=f.acl((31, DIGEST))))
    assert [bob.code(each) for each in (f.get("/a"), f.put("/a"))] == [Code.NO_AUTH] * 2
    set_password(lone, b"")
    assert logged_in(lone, "default:*").code(f.get("/b")) == Code.NO_AUTH


@pytest.mark.parametrize("by_certificate", [False, True])
def test_a_creator_with_an_own_identity_keeps_other_clients_out(by_certificate: bool) -> None:
    lone = Lone(password=b"sesame")
    ann = lone.connect(who=b"x509:CN=ann" if by_certificate else b"ip:127.0.0.1")
    ann.do(f.auth("default:sesame"), *[f.auth("ann:secret")] * (not by_certificate))
    ann.do(f.create("/a", b"hers", acl=f.acl((31, "auth:"))), f.put("/a"), f.get("/a"))
    assert logged_in(lone).code(f.get("/a")) == Code.NO_AUTH


def test_an_acl_that_has_the_digest_itself_still_opens() -> None:
    """Older releases stored these, and so does a cell without a password."""
    lone, own = Lone(), f.acl((31, DIGEST))
    ann = logged_in(lone)
    ann.do(f.create("/lock", acl=own), f.create("/lock/a__lock__", mode=f.CLAIM, acl=own))
    held = f"/ringleader/held/x-{ann.stat('/lock/a__lock__0000000000').czxid}/lock"
    set_password(lone, b"sesame")
    bob = logged_in(lone)
    bob.do(f.get("/lock"), f.put("/lock"), f.create("/lock/b"), f.pack(Op.CACHE, "/lock/c/d"))
    bob.do(f.put("/ringleader/delay/lock", b"1"))
    assert not bob.failures(f.put("/"), f.delete("/lock/b"))
    assert not bob.failures(f.check(held))


@pytest.mark.parametrize(("asks", "after_s"), [(False, 1.25), (True, 0.25)])
def test_unauthenticated_sessions_end_when_sessions_get_scarce(asks: bool, after_s: float) -> None:
    lone = Lone(password=b"sesame", bounds=c.Bounds(sessions_max=10))
    ann, slow = logged_in(lone), lone.connect()
    lone.wait(15)
    slow.do(f.auth("default:sesame"))  # there was room, so it could take its time
    for anonymous in [lone.connect() for _ in range(8)]:
        assert not asks or anonymous.code(f.get("/")) == Code.NO_AUTH
    assert lone.connect().is_closed
    lone.wait(after_s)
    assert list(lone.machine.sessions) == [ann.session, slow.session]
    logged_in(lone).do(f.put("/"))


def test_a_nearly_full_cell_waits_for_the_password_of_a_new_session() -> None:
    lone = Lone(password=b"sesame", bounds=c.Bounds(sessions_max=1))
    ann = lone.connect()
    lone.wait(3 / 4)
    ann.do(f.auth("default:sesame"))
    lone.wait(2)
    assert not ann.is_closed
