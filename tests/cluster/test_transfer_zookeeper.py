"""`ringleader import` and `ringleader export` between a real ZooKeeper and the lock service."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest
from click.testing import CliRunner
from cluster.ensemble import Ensemble, zookeeper
from kazoo.client import KazooClient
from kazoo.security import make_acl, make_digest_acl

from ringleader.cli.app import app
from ringleader.cli.transfer import znode_copy
from ringleader.cli.transfer.journal import CHANGED, DELETED, NOT_WRITTEN

pytestmark = pytest.mark.soak

ANN = make_digest_acl("ann", "pw", all=True)
READ_ONLY = make_acl("world", "anyone", read=True)


@contextmanager
def client(port: int, *logins: str) -> Iterator[KazooClient]:
    made = KazooClient(f"127.0.0.1:{port}", auth_data=[("digest", each) for each in logins])
    made.start(60)
    try:
        yield made
    finally:
        made.stop()
        made.close()


@pytest.fixture(scope="module")
def port(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    with zookeeper(tmp_path_factory.mktemp("zookeeper")) as found:
        yield found


@pytest.fixture(scope="module")
def cell(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Ensemble]:
    folder = tmp_path_factory.mktemp("cell")
    (folder / "password").write_text("common\n", encoding="utf-8")
    with Ensemble(folder, {"eu": 1}, {"password_file": "password"}) as cluster:
        cluster.start()
        yield cluster


@pytest.fixture
def theirs(port: int) -> Iterator[KazooClient]:
    with client(port, "ann:pw") as made:
        yield made


@pytest.fixture
def ours(cell: Ensemble) -> Iterator[KazooClient]:
    with client(cell.ports["eu-1"], "default:common", "ann:pw") as made:
        yield made


@pytest.fixture
def transfer(port: int, cell: Ensemble, journals: None) -> Any:
    def run(verb: str, path: str, *words: str, code: int = 0) -> Any:
        place = () if {"--to", "--from"} & {*words} else ("--config", str(cell.config))
        line = [verb, f"zookeeper://ann:pw@127.0.0.1:{port}{path}", *place, *words, "--json"]
        result = CliRunner().invoke(app, line, catch_exceptions=False)
        assert result.exit_code == code, result.output
        found = json.loads(result.stdout)
        return found | {"problems": {it["name"]: it["reason"] for it in found.get("problems", ())}}

    return run


def content(server: KazooClient, path: str) -> Any:
    names = sorted(set(server.get_children(path)) - {"zookeeper"})
    below = {name: content(server, f"{path}/{name}") for name in names}
    return server.get(path)[0], sorted(server.get_acls(path)[0]), below


def test_a_whole_tree_there_and_back(
    transfer: Any, theirs: KazooClient, ours: KazooClient, cell: Ensemble
) -> None:
    theirs.create("/app/é", bytes(range(256)), makepath=True)
    theirs.create("/app/null", None)
    theirs.create("/app/large", b"x" * 1_000_000)
    theirs.create("/app/private", b"secret", [ANN])
    theirs.create("/app/private/fixed", b"1")
    theirs.create("/app/private/fixed/child", b"2")
    theirs.set_acls("/app/private/fixed", [READ_ONLY])
    jobs = [theirs.create("/jobs/j-", b"j", sequence=True, makepath=True) for _ in range(300)]
    for path in jobs[:100] + jobs[-5:]:
        theirs.delete(path)
    result = transfer("import", "")
    assert (result["copied"], result["verified"]) == (203, 204)
    assert content(ours, "/") == content(theirs, "/")
    assert transfer("import", "", "--resume")["copied"] == 0
    ours.create("/other/order", makepath=True)
    ours.create("/app/old")
    result = transfer("import", "", "--resume", "--delete", "--force", code=1)
    assert (result["deleted"], ours.get_children("/other")) == (1, ["order"])
    assert [*result["problems"]] == ["/other"]
    assert "the target keeps it" in result["problems"]["/other"]
    theirs.create("/other", b"theirs")
    result = transfer("import", "", "--resume", "--delete", code=1)
    assert result["problems"] == dict.fromkeys(["/other", "/other/order"], NOT_WRITTEN)
    assert transfer("import", "/other", "--resume", "--delete", "--force")["deleted"] == 1
    source = f"zookeeper://:common@127.0.0.1:{cell.ports['eu-1']}/jobs"
    transfer("export", "/back/jobs", "--from", source)
    assert content(theirs, "/back/jobs") == content(theirs, "/jobs")
    for server, parent in ((ours, "/jobs"), (theirs, "/jobs"), (theirs, "/back/jobs")):
        assert server.create(f"{parent}/j-", sequence=True) == f"{parent}/j-0000000300"


def test_differences_are_found_and_repaired(
    transfer: Any, theirs: KazooClient, ours: KazooClient
) -> None:
    assert "no such znode" in transfer("import", "/a/b", code=2)["message"]
    for name in ("data", "acl", "gone/child"):
        theirs.create(f"/a/b/{name}", makepath=True)
    transfer("import", "/a/b")
    theirs.set("/a/b/data", b"new")
    theirs.set_acls("/a/b/acl", [ANN])
    theirs.delete("/a/b/gone", recursive=True)
    theirs.create("/a/b/new")
    before = content(ours, "/a")
    assert "the target is not empty" in transfer("import", "/a/b", code=2)["message"]
    names = {f"/a/b{it}" for it in ("", "/data", "/acl", "/gone", "/gone/child", "/new")}
    assert transfer("import", "/a/b", "--check", code=1)["problems"].keys() == names
    assert content(ours, "/a") == before
    result = transfer("import", "/a/b", "--resume", "--delete")
    assert (result["copied"], result["deleted"]) == (2, 2)
    assert content(ours, "/a") == content(theirs, "/a")


def test_a_run_after_the_switch_changes_nothing(
    transfer: Any, theirs: KazooClient, ours: KazooClient
) -> None:
    for name in ("data", "acl", "done", "gone"):
        theirs.create(f"/switch/{name}", makepath=True)
    transfer("import", "/switch")
    theirs.delete("/switch/gone")
    ours.set("/switch/gone", b"new")
    ours.set("/switch/data", b"new")
    ours.set_acls("/switch/acl", [ANN])
    ours.delete("/switch/done")
    ours.create("/switch/new")
    before = content(ours, "/switch")
    found = transfer("import", "/switch", "--resume", "--delete", code=1)["problems"]
    expected = {
        "data": CHANGED,
        "acl": CHANGED,
        "gone": CHANGED,
        "done": DELETED,
        "new": NOT_WRITTEN,
    }
    assert found == {f"/switch/{name}": reason for name, reason in expected.items()}
    assert content(ours, "/switch") == before
    transfer("import", "/switch", "--resume", "--delete", "--force")
    assert content(ours, "/switch") == content(theirs, "/switch")


@pytest.mark.parametrize("step", ["copying", "setting ACLs"])
def test_an_interrupted_import_resumes(
    transfer: Any, theirs: KazooClient, ours: KazooClient, step: str
) -> None:
    root, ask = f"/{step[:3]}", znode_copy._Side.ask

    def stop(self: Any, batch: Any, name: str = "") -> None:
        ask(self, batch[:2] if name == step else batch)
        if name == step:
            raise OSError("interrupted")

    theirs.create(root)
    paths = [theirs.create(f"{root}/{name}", b"old", [ANN]) for name in "abc"]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(znode_copy._Side, "ask", stop)
        assert transfer("import", root, code=1)["outcome"] == "stopped"
    for path in paths:
        theirs.set(path, b"new")
    transfer("import", root, "--resume")
    assert content(ours, root) == content(theirs, root)


def test_what_cannot_be_taken_is_listed(
    transfer: Any, theirs: KazooClient, ours: KazooClient
) -> None:
    bob = make_digest_acl("bob", "pw", all=True)
    theirs.create("/c/lock", ephemeral=True, makepath=True)
    theirs.create("/c/forbidden", b"1", [bob])
    theirs.create("/c/hidden", b"1", [bob, READ_ONLY])
    theirs.create("/c/good", b"1")
    theirs.create("/c/sha256", b"1", [ANN, make_acl("digest", f"carl:{'A' * 43}=", read=True)])
    theirs.create("/c/" + "x" * 4096)
    found = transfer("import", "/c", code=1)["problems"]
    words = {"lock": "ephemeral", "forbidden": "ACL of /c/forbidden forbids", "hidden": "ADMIN"}
    words |= {"sha256": "not SHA-1", "x" * 4096: "at most 4096"}
    assert found.keys() == {f"/c/{name}" for name in words}
    assert all(word in found[f"/c/{name}"] for name, word in words.items()), found
    assert sorted(ours.get_children("/c")) == ["good", "hidden", "sha256"]
    ours.create("/c/forbidden/child", makepath=True)
    assert transfer("import", "/c", "--resume", "--delete", code=1)["deleted"] == 0


def test_what_zookeeper_cannot_take_is_listed(
    transfer: Any, theirs: KazooClient, ours: KazooClient
) -> None:
    everyone = make_acl("world", "anyone", all=True)
    ours.create("/d/large", b"x" * 2**20, makepath=True)
    ours.create("/d/small", b"1")
    ours.create("/d/x509", b"1", [everyone, make_acl("x509", "CN=carl", all=True)])
    found = transfer("export", "/d", code=1)["problems"]
    assert found.keys() == {"/d/large", "/d/x509"}
    assert "at most 1048575 bytes" in found["/d/large"]
    assert "x509" in found["/d/x509"]
    assert sorted(theirs.get_children("/d")) == ["small", "x509"]
    assert theirs.get_acls("/d/x509")[0] == [ANN]  # it is not left open


def test_a_sequence_number_arrives_however_large_the_gap(
    transfer: Any, theirs: KazooClient, ours: KazooClient
) -> None:
    theirs.create("/f")
    for _ in range(4):
        theirs.delete(theirs.create("/f/id-", sequence=True))
    transfer("import", "/f", "--sequence-gap-max", "0")
    for number in range(4, 9):
        ours.delete(path := ours.create("/f/id-", sequence=True))
        assert path == f"/f/id-{number:010}"
    found = transfer("export", "/f", "--resume", "--sequence-gap-max", "4", code=1)["problems"]
    assert "number 4, not 9: give --resume --sequence-gap-max 5" in found["/f"]
    transfer("export", "/f", "--resume", "--sequence-gap-max", "5")
    theirs.delete(theirs.create("/f/id-", sequence=True))
    transfer("import", "/f", "--resume")
    assert ours.create("/f/id-", sequence=True) == "/f/id-0000000010"


def test_a_quota_of_a_subtree_is_listed_until_the_target_has_it(
    transfer: Any, theirs: KazooClient, ours: KazooClient
) -> None:
    limits = "/zookeeper/quota/g/app/zookeeper_limits"
    theirs.create("/g/app/inner", makepath=True)
    theirs.create("/g/apple")
    theirs.create(limits, b"count=5,bytes=-1", makepath=True)
    try:
        for path in ("/g", "/g/app", "/g/app/inner"):
            found = transfer("import", path, "--resume", code=1)["problems"]
            assert found == {
                "/g/app": "its quota is not copied: set count=5,bytes=-1 in the target"
            }
        transfer("import", "/g/apple", "--check")
        ours.create(limits, b"count=5,bytes=-1", makepath=True)
        transfer("import", "/g", "--check")
    finally:
        theirs.delete("/zookeeper/quota/g", recursive=True)


def test_a_lock_delay_is_mentioned(transfer: Any, ours: KazooClient) -> None:
    ours.delete(ours.create("/h/lock/a__lock__", sequence=True, makepath=True))
    ours.create("/ringleader/delay/h/lock", b"1000")
    assert "such as /h/lock" in transfer("export", "/h")["warnings"][0]


def test_an_acl_without_a_hash_is_listed(
    transfer: Any, theirs: KazooClient, ours: KazooClient
) -> None:
    ours.create("/e")
    ours.create(
        "/e/own", b"1", [make_acl("digest", f"{it}:*", all=True) for it in ("bob", "default")]
    )
    found = transfer("export", "/e", code=1)["problems"]
    assert found.keys() == {"/e/own"}
    assert "without a password's hash" in found["/e/own"]
    assert theirs.get_acls("/e/own")[0] == [ANN]


@pytest.mark.ci
def test_no_copy_is_more_open_than_its_original(
    transfer: Any, theirs: KazooClient, ours: KazooClient, cell: Ensemble, port: int
) -> None:
    theirs.create("/i", b"settings", [make_digest_acl("bob", "pw", all=True), READ_ONLY])
    for place in (["--config", str(cell.config)], ["--to", f"zookeeper://127.0.0.1:{port}/j"]):
        result = CliRunner().invoke(app, ["import", f"zookeeper://127.0.0.1:{port}/i", *place])
        assert (result.exit_code, "would be open" in result.output) == (2, True), result.output
    assert (ours.exists("/i"), theirs.exists("/j")) == (None, None)
    ours.create("/i")
    assert "ADMIN" in transfer("import", "/i", code=1)["problems"]["/i"]
    assert (ours.get("/i")[0], ours.get_acls("/i")[0]) == (b"settings", [ANN])
