"""ACL: every command obeys its user's rights, also in transactions and scripts."""

import socket
import subprocess
from collections.abc import Callable, Iterator
from functools import partial
from random import Random
from typing import Any

import pytest
import redis
from cluster.processes import wait_until
from msgspec.structs import replace
from services.store.redis import nodes
from services.store.redis.conversation import Error, Talk
from services.store.redis.fake_router import FakeRouter
from support.ports import free_ports

from ringleader.limits import DENIAL_LINES_MAX, DENIALS_KEPT_MAX, USER_RULES_MAX
from ringleader.runtime.base import users
from ringleader.runtime.config.password import admin_password, hashed, hashes_of, with_hashes
from ringleader.runtime.membership.map.cluster_map import ClusterMap, MapHeader
from ringleader.runtime.membership.planner.requests import (
    AdminReply,
    ChangePlan,
    DeleteUsers,
    SetUser,
)
from ringleader.runtime.membership.planner.users import decided
from ringleader.runtime.membership.planner.validate import AdminRequestRefused
from ringleader.runtime.users import Users
from ringleader.services.store.machine.categories import CATEGORIES, NAMES
from ringleader.services.store.machine.commands import keys_of
from ringleader.services.store.redis.commands.acl import follow_users
from ringleader.services.store.redis.commands.table import TABLE
from ringleader.services.store.redis.dispatch import Subcommands

ALWAYS = {"auth", "hello", "quit", "reset"}
NO_KEY = "NOPERM No permissions to access a key"
NO_CHANNEL = "NOPERM No permissions to access a channel"
IN_SCRIPT = "ERR ACL failure in script"


class Server(FakeRouter):
    """A node that is its own coordinator. `admin` is a connection of the user "default"."""

    def __init__(self, shard_count: int = 1) -> None:
        super().__init__(shard_count)
        self.map = ClusterMap(MapHeader("test", level=6))
        self.logged: list[dict[str, Any]] = []
        self.users = Users(warn=lambda event, **fields: self.logged.append(fields))
        self.users.set_current(True)
        self.admin = Talk(self, users=self.users)
        self.users.listeners.append(partial(follow_users, self.admin.state))
        self._changes: list[Callable[[], None]] = []

    def change_map(self, request: Any, by: str, done: Callable[[AdminReply], None]) -> None:
        def decide() -> None:
            try:
                self.map, notes = decided(self.map, request)
            except AdminRequestRefused as error:
                return done(AdminReply("refused", str(error)))
            self.users.use_map(self.map.users)
            return done(AdminReply("done", plan=ChangePlan(notes=tuple(notes))))

        self._changes.append(decide)
        self.make_dirty()

    def commit(self) -> None:
        while self._changes:
            self._changes.pop(0)()
        super().commit()

    def set(self, rules: str, name: str = "ann") -> None:
        assert self.admin.line(f"ACL SETUSER {name} {rules}") == b"OK"

    def connect(self) -> Talk:
        return Talk(self, state=self.admin.state)

    def user(self, rules: str, name: str = "ann") -> Talk:
        self.set(f"reset on >secret {rules}", name)
        talk = self.connect()
        assert talk.line(f"AUTH {name} secret") == b"OK"
        return talk


def examples() -> dict[str, list[str]]:
    """Return a call with the right arity of each command and subcommand that the node has."""
    found = {}
    for name, (command, _, local) in TABLE.items():
        word, shown = name.decode().lower(), local or command
        found[word] = [word, *["k"] * (abs(shown.arity) - 1)]
        table = getattr(local and local.run, "__self__", None)
        for sub, (arity, _) in table.table.items() if isinstance(table, Subcommands) else ():
            found[f"{word}|{sub.decode().lower()}"] = [
                word,
                sub.decode(),
                *["k"] * (abs(arity) - 2),
            ]
    for line in (
        *("xread STREAMS k 0", "xreadgroup GROUP g c STREAMS k >", "xgroup CREATE k g 0"),
        *("xgroup CREATECONSUMER k g c", "xgroup DELCONSUMER k g c", "xgroup DESTROY k g"),
        *("xgroup SETID k g 0", "xinfo CONSUMERS k g", "xinfo GROUPS k", "xinfo STREAM k"),
        *("command COUNT", "command DOCS", "command GETKEYS get k", "command INFO", "command LIST"),
        *(f"{name} 1 k" for name in ("zdiff", "zinter", "zintercard", "zunion")),
        *(f"{name}store k 1 k" for name in ("zdiff", "zinter", "zunion")),
        *(f"{name} x 1 k" for name in ("eval", "eval_ro", "evalsha", "evalsha_ro")),
    ):
        words = line.split()
        whole = f"{words[0]}|{words[1].lower()}"
        found[whole if whole in CATEGORIES else words[0]] = words
    return found


EXAMPLES = examples()


def keys_in(args: list[str]) -> list[bytes]:
    command = TABLE[args[0].encode()][0]
    return keys_of(command, [*map(str.encode, args)]) if command else []


def test_every_command_has_categories() -> None:
    assert EXAMPLES.keys() == CATEGORIES.keys()
    assert set().union(*CATEGORIES.values()) <= set(NAMES)


@pytest.mark.ci
def test_every_command_is_refused_to_a_user_without_the_right_to_it() -> None:
    server = Server()
    for name, args in EXAMPLES.items():
        if name in ALWAYS:
            continue
        refusal = f"NOPERM User ann has no permissions to run the '{name}' command"
        for rule in (name, *(f"@{kind}" for kind in CATEGORIES[name])):
            ann = server.user(f"~* &* +@all -{rule}")
            for spelling in (args[0], args[0].upper(), args[0].title()):
                assert ann.ask(spelling, *args[1:]) == refusal
            ann.session.kill()
            del ann.state.sessions[ann.session.id]
        if name not in ("multi", "exec", "discard", "watch"):
            ann = server.user(f"~* &* +@all -{name}")
            assert [ann.line("MULTI"), ann.ask(*args)] == [b"OK", refusal]
            assert ann.line("EXEC").startswith("EXECABORT")
            del ann.state.sessions[ann.session.id]
    assert server.admin.line("DBSIZE") == 0


def test_every_command_is_allowed_by_its_own_rule() -> None:
    server = Server()
    for name, args in EXAMPLES.items():
        server.set(f"reset ~* &* +{name}")
        assert server.admin.ask("ACL", "DRYRUN", "ann", *args) == b"OK"


def test_every_key_of_every_command_is_checked_also_in_scripts() -> None:
    server = Server()
    server.admin.line("SELECT 1")
    ann, script = server.user("~k +@all"), "return redis.pcall(unpack(ARGV))"
    ann.line("SELECT 1")
    count = 0
    for args in EXAMPLES.values():
        for at in range(1, len(args)):
            other = [*args[:at], "other", *args[at + 1 :]]
            if args[at] == "k" and (b"other" in keys_in(other) or args[0].startswith("eval")):
                count += 1
                assert ann.ask(*other) == NO_KEY
                if not args[0].startswith(("eval", "watch")):
                    assert ann.ask("EVAL", script, 0, *other).startswith(IN_SCRIPT), other
    assert count > 140
    assert ann.line("MSET k 1 other 2") == ann.line("DEL k k other") == NO_KEY
    assert server.admin.line("DBSIZE") == 0


def test_no_script_calls_a_command_without_the_right_to_it() -> None:
    server = Server()
    ann = server.user("~* &* +eval +select")
    ann.line("SELECT 1")
    for name, args in EXAMPLES.items():
        if name in ("memory", "object", "xgroup", "xinfo"):  # these are no commands by themselves
            continue
        reply = ann.ask("EVAL", "return redis.pcall(unpack(ARGV))", 0, *args)
        assert isinstance(reply, Error)
        assert reply.startswith((IN_SCRIPT, "ERR This Redis command is not allowed")), args


def test_every_command_on_keys_is_refused_in_another_database() -> None:
    ann = Server().user("~* &* +@all db=3")
    for name, args in EXAMPLES.items():
        if keys_in(args) or CATEGORIES[name] & {"read", "write"} or name.startswith("eval"):
            assert ann.ask(*args).endswith(" database"), name
    for line in ("SELECT 1", "CLUSTER GETKEYSINSLOT 1 1", "CLUSTER BACKUP 0"):
        assert ann.line(line).endswith(" database")
    assert [*map(ann.line, ("SELECT 3", "SET k 1", "FLUSHDB"))] == [b"OK"] * 3
    assert ann.line("FLUSHALL") == "NOPERM User ann has no permissions to access the '*' database"


def test_keys_for_reading_or_for_writing() -> None:
    ann = Server().user("%R~r* %W~w? ~[ab]:* +@all")
    for line in ("GET r", "SET w1 1", "EXISTS w1", "INCR a:1", "SUNIONSTORE w2 r b:1"):
        assert not isinstance(ann.line(line), Error), line
    for line in ("SET r 1", "GET w1", "SET w1 1 get", "INCR w1", "SET w12 1", "RENAME w1 a:2"):
        assert ann.line(line) == NO_KEY, line
    assert ann.line("CLUSTER BACKUP 0") == NO_KEY


def test_a_pipeline_takes_no_short_cut() -> None:
    ann = Server().user("~a +@all")
    ann.session.receive(b"SET a 1\r\nSET b 1\r\n")
    ann.session.receive(b"GET b\r\n", {})
    assert ann.read() + ann.commit() == [b"OK", NO_KEY, NO_KEY]


def test_the_fast_path_obeys_the_current_rules() -> None:
    server = Server()
    ann = server.user("~a* %R~r* ~*z +@all db=0")
    assert ann.session.is_plain()
    ann.session.receive(b"SET a 1\r\nset xz 2\r\n")
    ann.session.receive(b"SET a 3\r\nSET r 1\r\nINCR a\r\n")
    assert ann.read() + ann.commit() == [b"OK", b"OK", b"OK", NO_KEY, 4]
    ann.session.receive(b"GET a\r\nget r\r\nGET b\r\nGET xz\r\n", {})
    assert ann.read() + ann.commit() == [b"4", None, NO_KEY, b"2"]
    server.set("-get")
    ann.session.receive(b"GET a\r\n", {})
    assert ann.read() == ["NOPERM User ann has no permissions to run the 'get' command"]
    server.set("+get db=1")
    ann.session.receive(b"GET a\r\n", {})
    assert ann.read() == ["NOPERM User ann has no permissions to access the '0' database"]


def test_mixed_spellings_of_a_command_are_not_kept() -> None:
    ann = Server().user("~a* +@all")
    assert [ann.line(f"{name} b") for name in ("gEt", "GeT", "GET")] == [NO_KEY] * 3
    assert not {b"gEt", b"GeT"} & ann.session.rights.rules.keys()


def test_channels() -> None:
    server = Server()
    ann = server.user("&news.* +@all")
    for line in ("PUBLISH other x", "SUBSCRIBE news.a other", "PSUBSCRIBE news.a*", "PSUBSCRIBE *"):
        assert ann.line(line) == NO_CHANNEL
    assert IN_SCRIPT in ann.ask("EVAL", "return redis.call('PUBLISH', 'other', 'x')", 0)
    assert ann.line("PUBLISH news.a x") == 0
    assert ann.line("PSUBSCRIBE news.*") == [b"psubscribe", b"news.*", 1]
    server.set("&more")
    assert not ann.session.closing
    server.set("resetchannels &more")
    assert ann.session.closing


def test_a_script_across_shards_and_in_a_transaction_obeys() -> None:
    cluster = nodes.Cluster()
    rules = ["on", "nopass", "~*", "+@all", "-del"]
    cluster.states["c"].users.use_map({"ann": users.edited(users.User(), rules)})
    ann = nodes.Client(cluster, "c")
    assert ann.ask("AUTH ann x; MSET X 1 Y 1") == [b"OK", b"OK"]
    script = "return redis.pcall('DEL', KEYS[1])"
    for keys in (["X"], ["X", "Y"]):
        assert ann.eval(script, *keys).replies()[0].startswith(IN_SCRIPT)
    (reply,) = ann.send("MULTI").eval(script, "X").send("EXEC").replies()[-1]
    assert reply.startswith(IN_SCRIPT)
    assert ann.ask("EXISTS X Y") == [2]


def test_a_built_in_script_needs_the_rights_to_its_calls() -> None:
    server, release = Server(), "EVALSHA c3f8721cbb97f72bc19e972846bd7aaf91901658 1 k token"
    ann = server.user("~* +@all -del")
    ann.line("SET k token")
    assert ann.line(release).startswith("NOSCRIPT")
    server.set("+del")
    assert ann.line(release) == 1


def test_exec_checks_rights_that_have_changed() -> None:
    server = Server()
    ann = server.user("~* +@all")
    for change, queued, wanted in (
        (">another", "EVAL return(1) 0", [1]),
        ("-get", "SET k 1", [b"OK"]),
        ("-set", "SET k 2", "NOPERM User ann has no permissions to run the 'set' command"),
        ("-del", "EVAL return(1) 0", "EXECABORT Transaction discarded because the user's"),
    ):
        ann.line("MULTI"), ann.line(queued), server.set(change)
        assert ann.line("EXEC")[: len(wanted)] == wanted
    assert server.admin.line("GET k") == b"1"


def test_a_blocked_client_is_closed_when_it_loses_its_key() -> None:
    server = Server()
    ann = server.user("~a ~b +@all")
    ann.send("BLPOP", "a", 0)
    server.set("resetkeys ~a")
    assert not ann.session.closing
    server.set("resetkeys ~b")
    assert ann.session.closing


def test_logins_and_the_life_of_a_user() -> None:
    server = Server()
    ann, ask = server.user("+@all"), server.admin.line
    assert ann.line("ACL WHOAMI") == b"ann"
    assert b"user=ann" in ann.line("CLIENT INFO")
    server.set(">next <secret")
    assert server.connect().line("AUTH ann secret").startswith("WRONGPASS")
    assert server.connect().line("HELLO 3 AUTH ann next")[b"proto"] == 3
    server.set("off")
    assert server.connect().line("AUTH ann next").startswith("WRONGPASS")
    assert ann.line("PING") == b"PONG"
    assert ask("ACL USERS") == [b"ann", b"default"]
    assert ask("CLIENT KILL USER ann") == 2
    assert ask("ACL DELUSER ann default") == "ERR The 'default' user cannot be removed"
    assert ask("ACL DELUSER super") == "ERR The 'super' user cannot be removed"
    ann, other = server.user("+@all"), server.user("+@all")
    assert ann.line("ACL DELUSER ann nobody") == 1
    assert ann.session.closing
    assert other.session.closing
    assert ask("ACL GETUSER ann") is None


def test_the_default_user_enters_the_map_with_the_password_of_the_file() -> None:
    server = Server()
    server.users.file_hashes["default"] = (hashed(b"old"),)
    server.set(">new", "default")
    assert [server.connect().line(f"AUTH {it}") for it in ("old", "new")] == [b"OK"] * 2
    assert not server.users.problems()
    server.set("<old", "default")
    assert server.connect().line("AUTH old").startswith("WRONGPASS")
    assert server.connect().line("PING").startswith("NOAUTH")
    assert "password file has no password" in server.users.problems()[0]
    assert server.users.not_revoked("old", "new") == ["new"]
    assert server.admin.line("ACL LIST") == [
        b"user default on #%b ~* &* locks=/ console +@all" % hashed(b"new").encode()
    ]


@pytest.mark.parametrize("name", users.FROM_FILES)
@pytest.mark.parametrize(
    ("file", "rules", "problems", "warnings"),
    [
        ("old", ">old", 0, 0),
        ("new old", ">old >new", 0, 0),
        ("old", ">old >new", 0, 1),  # a rotation by command has begun
        ("old new", ">old", 1, 0),  # the others were tried by editing the file
        ("new", ">old >new", 1, 0),
        ("new", ">old", 1, 0),
        ("new", "nopass", 1, 0),
        ("", "nopass", 0, 0),
        ("old", ">old off", 0, 1),
    ],
)
def test_a_node_that_has_just_started_reports_a_file_that_is_not_in_effect(
    name: str, file: str, rules: str, problems: int, warnings: int
) -> None:
    known = Users()
    known.file_hashes[name] = hashes_of(*file.split())
    known.use_map({name: users.edited(users.initial(name), with_hashes(rules.split()))})
    assert (len(known.problems()), len(known.warnings())) == (problems, warnings)


def test_a_default_user_that_is_off_admits_no_peer() -> None:
    server = Server()
    server.set(">old off", "default")
    assert (server.users.not_revoked("old"), server.users.needs_login) == ([], True)
    server.set("on", "default")
    assert server.users.not_revoked("old") == ["old"]


def test_a_node_that_missed_a_deletion_closes_the_connections_of_the_old_user() -> None:
    server = Server()
    ann, bob = server.user("+@all"), server.user("+@all", "bob")
    rules, map = with_hashes(["reset", "on", ">next", "+@all"]), server.map
    for request in (DeleteUsers(("ann",)), SetUser("ann", rules), SetUser("bob", rules)):
        map = decided(replace(map, epoch=map.epoch + 1), request)[0]
    server.users.use_map(map.users)
    assert (ann.session.closing, bob.session.closing) == (True, False)


@pytest.mark.parametrize("change", [">next <secret", "off"])
def test_a_node_that_was_behind_closes_what_a_revoked_password_has_opened(change: str) -> None:
    server = Server()
    server.users.set_current(False)
    ann, bob = server.user("+@all"), server.user("+@all", "bob")
    server.set(">next", "bob")
    server.set(change)
    assert (ann.session.closing, bob.session.closing) == (True, False)
    server.users.set_current(True)
    server.set(change, "bob")
    assert not bob.session.closing


def test_a_node_that_was_behind_closes_connections_without_a_password() -> None:
    talk = Talk()
    talk.state.users.listeners.append(partial(follow_users, talk.state))
    talk.state.users.use_map({"default": users.initial("default", (hashed(b"new"),))})
    assert talk.session.closing


def test_exec_checks_what_was_queued_with_rights_that_came_and_went() -> None:
    server = Server()
    ann = server.user("~a +@all")
    ann.line("MULTI"), server.set("~b"), ann.line("SET b 1"), server.set("resetkeys ~a")
    assert ann.line("EXEC") == NO_KEY


@pytest.mark.parametrize(
    "rule",
    [
        *(b"bogus", b"", b"+nosuch", b"+@nosuch", b"+select|0", b"#abc", b"<sesame", b">", b"~a b"),
        *(
            b"~\xff",
            b"%X~a",
            b"db=16",
            b"db=",
            b"locks=a",
            b"locks=/a/",
            b"locks=/a/../b",
            b"(+get)",
        ),
        b"&a\n",
        b"~" + b"a" * 5000,
    ],
    ids=lambda rule: repr(rule[:16]),
)
def test_a_bad_rule_changes_nothing(rule: bytes) -> None:
    server = Server()
    reply = server.admin.ask("ACL", "SETUSER", "ann", "on", rule)
    assert reply.startswith("ERR ")
    assert "sesame" not in reply
    assert not server.map.users


def test_the_admin_key_is_a_login_that_no_change_of_users_affects() -> None:
    server = Server()
    admin, login = server.connect(), f"AUTH admin:key {admin_password(b'first')}"
    assert "WRONGPASS" in str(admin.line(login))
    server.users.use_admin_key(b"first")
    assert admin.line(login) == b"OK"
    assert "colons" in str(server.admin.line("ACL SETUSER admin:key off"))
    assert server.admin.line("ACL DELUSER admin:key") == 0
    assert server.admin.line("ACL USERS") == [b"default"]
    server.set("reset", "default")
    assert admin.line("GET key") is None
    assert "NOPERM" in str(admin.line("SET key value"))
    server.users.use_admin_key(b"second")
    assert admin.session.closing
    assert "WRONGPASS" in str(server.connect().line(login))


def test_other_refused_changes() -> None:
    server = Server()
    for name in (b"", b"a b", b"a:b", b"\xff", b"a" * 65):
        assert "a user's name" in server.admin.ask("ACL", "SETUSER", name)
    assert "resetkeys" in server.admin.line("ACL SETUSER ann ~* ~a")
    many = [f"~{number}" for number in range(USER_RULES_MAX + 1)]
    assert "at most" in server.admin.ask("ACL", "SETUSER", "ann", *many)


def test_any_rules_give_a_user_that_its_listing_creates_again() -> None:
    server, random = Server(), Random(1)
    words = "on off nopass resetpass reset allkeys resetkeys alldbs resetdbs console +@all -@all "
    words += "+get -get +set -set +@read -@read -debug ~* &* locks=/ locks=/a db=1,0 >a <a"
    for _ in range(500):
        noise = bytes(random.choices(b"+-@|~%RW&*#!=,/1a[\\ \xff", k=random.randrange(5)))
        server.admin.ask(
            "ACL", "SETUSER", "ann", random.choice([noise, *words.split()] + [noise] * 9)
        )
        users.check_all(server.map.users)
        assert server.admin.line("ACL DRYRUN default GET k") == b"OK"
    _, _, *rules = server.admin.line("ACL LIST")[0].split()
    assert server.admin.ask("ACL", "SETUSER", "bob", *rules) == b"OK"
    assert server.map.users["bob"] == server.map.users["ann"]


def test_refusals_are_logged_within_bounds_and_without_passwords() -> None:
    server = Server()
    ann = server.user("~a +get")
    for line in ("GET b", "GET b", "PING", "AUTH ann sesame", "AUTH sesame ann"):
        ann.line(line)
    server.admin.line("HELLO 3")
    entries = server.admin.line("ACL LOG")
    assert [
        [it[key] for key in (b"username", b"reason", b"object", b"count")] for it in entries
    ] == [
        [b"(unknown)", b"auth", b"AUTH", 1],
        [b"ann", b"auth", b"AUTH", 1],
        [b"ann", b"command", b"ping", 1],
        [b"ann", b"key", b"b", 2],
    ]
    assert [it["client"] for it in server.logged] == ["10.0.0.1:1000"] * 4
    assert "sesame" not in repr(server.logged)
    for number in range(300):
        ann.line(f"GET {number}")
    assert len(server.logged) == DENIAL_LINES_MAX
    assert len(server.admin.line("ACL LOG 1000")) == DENIALS_KEPT_MAX
    assert [server.admin.line("ACL LOG RESET"), server.admin.line("ACL LOG")] == [b"OK", []]


@pytest.fixture(scope="module")
def real(tmp_path_factory: pytest.TempPathFactory) -> Iterator[redis.Redis]:
    (port,), folder = free_ports(1), tmp_path_factory.mktemp("redis")
    command = ["redis-server", "--port", str(port), "--bind", "127.0.0.1", "--save", ""]
    with subprocess.Popen(command, cwd=folder, stdout=subprocess.DEVNULL) as process:
        try:
            with redis.Redis("127.0.0.1", port, protocol=2) as client:
                wait_until(
                    lambda: socket.create_connection(("127.0.0.1", port)).close() or True, "up"
                )
                yield client
        finally:
            process.kill()


@pytest.mark.needs("redis-server")
def test_the_categories_are_those_of_redis(real: redis.Redis) -> None:
    theirs = {kind: set(real.acl_cat(kind)) for kind in NAMES}
    assert set(real.acl_cat()) == set(NAMES)
    # Every client of Sentinel may need ROLE, which tells nothing about replicas here.
    for name in CATEGORIES.keys() & (theirs["fast"] | theirs["slow"]) - {"role"}:
        assert CATEGORIES[name] == {kind for kind in NAMES if name in theirs[kind]}, name


@pytest.mark.ci
@pytest.mark.needs("redis-server")
def test_commands_need_the_access_to_keys_that_they_need_in_redis(real: redis.Redis) -> None:
    server, known, differing = Server(), {*real.acl_cat("fast"), *real.acl_cat("slow")}, set()
    for patterns in ("%R~*", "%W~*", "~k %R~j", "~k %W~j", "%W~k %R~j", "%R~k %W~k"):
        server.set(f"reset +@all {patterns}")
        real.execute_command("ACL", "SETUSER", "ann", "reset", "+@all", *patterns.split())
        for name in sorted(known & EXAMPLES.keys()):
            args = EXAMPLES[name]
            if len(keys_in(args)) == 2:
                at = args.index("k", 2)
                args = [*args[:at], "j", *args[at + 1 :]]
            elif not keys_in(args):
                continue
            theirs = real.execute_command("ACL", "DRYRUN", "ann", *args)
            if (server.admin.ask("ACL", "DRYRUN", "ann", *args) == b"OK") != (theirs == b"OK"):
                assert theirs == b"OK", name
                differing.add(name)
    # These may both return and change data, so here they always need both rights.
    assert differing == {"bitfield", "pfmerge", "xautoclaim", "xclaim", "xreadgroup"}
