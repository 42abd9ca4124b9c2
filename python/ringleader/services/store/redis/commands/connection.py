"""The commands about a client's own connection, such as PING, HELLO, AUTH, CLIENT and READONLY.

Semantics and error texts are those of Redis 7 (https://redis.io/docs/latest/commands/).
"""

from __future__ import annotations

import re
from typing import Final

from ringleader.limits import CLIENT_NAME_BYTES_MAX, DATABASES
from ringleader.runtime.base.replies import OK, CommandError, Reply
from ringleader.runtime.base.users import DEFAULT
from ringleader.runtime.datadir import level
from ringleader.runtime.groups.routing import ReplyWaiter
from ringleader.services.store.redis.dispatch import LocalCommand, Subcommands, wrong_arity
from ringleader.services.store.redis.session import RedisSession

SYNTAX: Final = "ERR syntax error"
NOT_INTEGER: Final = "ERR value is not an integer or out of range"
_INTEGER: Final = re.compile(rb"(?:0|-?[1-9][0-9]{0,18})\Z")
_PRINTABLE: Final = re.compile(rb"[!-~]*\Z")
_WRONGPASS: Final = "WRONGPASS invalid username-password pair or user is disabled."
_HELLO_NOAUTH: Final = (
    "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO "
    "<proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP "
    "protocol version at the same time"
)


def integer(text: bytes, error: str = NOT_INTEGER) -> int:
    """Parse an argument as a decimal integer of 64 bits.

    Raises:
        CommandError: with the text `error`.
    """
    if _INTEGER.match(text):
        number = int(text)
        if -(2**63) <= number < 2**63:
            return number
    raise CommandError(error)


def text_of(value: bytes) -> str:
    """Decode a client's bytes to text in a way that can be reversed, even if they are not UTF-8."""
    return value.decode(errors="surrogateescape")


def ping(session: RedisSession, args: list[bytes], waiter: ReplyWaiter) -> Reply:
    """Run PING: return PONG, or the argument if there is one."""
    if len(args) > 2:
        raise wrong_arity(args[0])
    if session.subscriber is not None and session.protocol == 2:
        return [b"pong", args[1] if len(args) == 2 else b""]
    return args[1] if len(args) == 2 else "PONG"


def echo(session: RedisSession, args: list[bytes], waiter: ReplyWaiter) -> Reply:
    """Run ECHO: return the argument."""
    return args[1]


def select(session: RedisSession, args: list[bytes], waiter: ReplyWaiter) -> Reply:
    """Run SELECT: send the connection's later commands to a database, without creating it."""
    database = integer(args[1])
    if not 0 <= database < DATABASES:
        raise CommandError("ERR DB index is out of range")
    if database and session.state.cluster.level.lacks(level.DATABASES):
        raise CommandError(
            f"ERR databases other than 0 need feature level {level.DATABASES}: upgrade all nodes, "
            "and then run `ringleader cluster upgrade --finish`"
        )
    session.select(database)
    session.origin.databases |= 1 << database
    return OK


def quit_(session: RedisSession, args: list[bytes], waiter: ReplyWaiter) -> Reply:
    """Run QUIT: close the connection after the commands in flight are answered."""
    session.finish()
    return OK


def reset(session: RedisSession, args: list[bytes], waiter: ReplyWaiter) -> Reply:
    """Run RESET: return the connection's settings to those of a new connection."""
    session.state.pubsub.drop(session)
    session.reset()
    return "RESET"


def readonly(session: RedisSession, args: list[bytes], waiter: ReplyWaiter) -> Reply:
    """Run `READONLY [MAXLAG ms]`: allow this connection's reads to be stale.

    Reads that would be older than MAXLAG are refused. Redis does not have that option.

    It waits for earlier commands, because the router retries a read with the current settings.
    """
    lag_max_s = session.state.lag_max_s
    if len(args) == 3 and args[1].upper() == b"MAXLAG":
        lag_ms = integer(args[2])
        if lag_ms < 0:
            raise CommandError("ERR MAXLAG is negative")
        lag_max_s = lag_ms / 1000
    elif len(args) != 1:
        raise CommandError(SYNTAX)
    session.is_readonly, session.origin.readonly = True, not session.watched
    session.origin.lag_max_s = lag_max_s
    return OK


def readwrite(session: RedisSession, args: list[bytes], waiter: ReplyWaiter) -> Reply:
    """Run READWRITE: make this connection's reads linearizable again, after READONLY."""
    session.is_readonly = session.origin.readonly = False
    session.origin.lag_max_s = session.state.lag_max_s
    return OK


def asking(session: RedisSession, args: list[bytes], waiter: ReplyWaiter) -> Reply:
    """Run ASKING, which does nothing here because slots do not migrate key by key."""
    return OK


def wait(session: RedisSession, args: list[bytes], waiter: ReplyWaiter) -> Reply:
    """Run WAIT: wait until a number of replicas have this connection's writes, or time runs out."""
    count = integer(args[1])
    timeout_ms = integer(args[2], "ERR timeout is not an integer or out of range")
    if count < 0:
        raise CommandError("ERR value is out of range, must be positive")
    if timeout_ms < 0:
        raise CommandError("ERR timeout is negative")
    return session.state.replication_waits.execute(session.origin, count, timeout_ms, waiter)


def wait_in_transaction(session: RedisSession, args: list[bytes], waiter: ReplyWaiter) -> Reply:
    """Run WAIT inside a transaction: count the replicas without waiting, as Redis does."""
    return wait(session, [args[0], b"%d" % min(integer(args[1]), 0), args[2]], waiter)


# --- authentication ----------------------------------------------------------------------------


def _authenticate(session: RedisSession, user: bytes, password: bytes) -> None:
    name = text_of(user)
    if (found := session.state.users.log_in(name, password, "toplevel", session.address)) is None:
        session.state.failed_authentications += 1
        raise CommandError(_WRONGPASS)
    session.authenticated(name, found)


def auth(session: RedisSession, args: list[bytes], waiter: ReplyWaiter) -> Reply:
    """Run AUTH: check the password of a user, or of "default", and act as that user."""
    if len(args) > 3:
        raise CommandError(SYNTAX)
    if len(args) == 2 and session.state.users.all[DEFAULT].is_open:
        raise CommandError(
            "ERR AUTH <password> called without any password configured for the default user. "
            "Are you sure your configuration is correct?"
        )
    _authenticate(session, args[1] if len(args) == 3 else b"default", args[-1])
    return OK


def hello(session: RedisSession, args: list[bytes], waiter: ReplyWaiter) -> Reply:
    """Run HELLO: choose the protocol version, optionally authenticate, and describe the server."""
    protocol = session.protocol
    position = 1
    if len(args) > 1:
        if not _INTEGER.match(args[1]):
            raise CommandError("ERR Protocol version is not an integer or out of range")
        protocol = int(args[1])
        if protocol not in (2, 3):
            raise CommandError("NOPROTO unsupported protocol version")
        position = 2
    name: bytes | None = None
    credentials: tuple[bytes, bytes] | None = None
    while position < len(args):
        option = args[position].upper()
        if option == b"AUTH" and position + 2 < len(args):
            credentials = (args[position + 1], args[position + 2])
            position += 3
        elif option == b"SETNAME" and position + 1 < len(args):
            name = _checked_name(args[position + 1])
            position += 2
        else:
            raise CommandError(f"ERR Syntax error in HELLO option '{text_of(args[position])}'")
    if credentials is not None:
        _authenticate(session, *credentials)
    if not session.is_authenticated:
        raise CommandError(_HELLO_NOAUTH)
    if name is not None:
        session.name = name
    session.protocol = protocol
    state = session.state
    return {
        b"server": b"ringleader",
        b"version": state.version.encode(),
        b"proto": protocol,
        b"id": session.id,
        b"mode": b"cluster",
        b"role": b"master",
        b"modules": [],
        b"availability_zone": state.cluster.dc.encode(),
    }


# --- CLIENT ------------------------------------------------------------------------------------


def _checked_name(name: bytes) -> bytes:
    if len(name) > CLIENT_NAME_BYTES_MAX or not _PRINTABLE.match(name):
        raise CommandError(
            "ERR Client names cannot contain spaces, newlines or special characters."
        )
    return name


def _is_on(value: bytes) -> bool:
    if value.upper() not in (b"ON", b"OFF"):
        raise CommandError(SYNTAX)
    return value.upper() == b"ON"


def client_id(session: RedisSession, args: list[bytes], waiter: ReplyWaiter) -> Reply:
    """Run CLIENT ID: return this connection's id."""
    return session.id


def client_getname(session: RedisSession, args: list[bytes], waiter: ReplyWaiter) -> Reply:
    """Run CLIENT GETNAME: return this connection's name, or None."""
    return session.name or None


def client_setname(session: RedisSession, args: list[bytes], waiter: ReplyWaiter) -> Reply:
    """Run CLIENT SETNAME: give this connection a name for CLIENT LIST."""
    session.name = _checked_name(args[2])
    return OK


def client_setinfo(session: RedisSession, args: list[bytes], waiter: ReplyWaiter) -> Reply:
    """Run CLIENT SETINFO: record the name or the version of the client's library."""
    option = args[2].upper()
    value = args[3]
    if option not in (b"LIB-NAME", b"LIB-VER"):
        raise CommandError(f"ERR Unrecognized option '{text_of(args[2])}'")
    if len(value) > CLIENT_NAME_BYTES_MAX or not _PRINTABLE.match(value):
        shown = option.decode().lower()
        raise CommandError(f"ERR {shown} cannot contain spaces, newlines or special characters.")
    if option == b"LIB-NAME":
        session.library = value
    else:
        session.library_version = value
    return OK


def _line(session: RedisSession) -> str:
    """Return the line that describes a connection in CLIENT LIST and CLIENT INFO."""
    now_s = session.state.clock_s()
    transaction, subscriber = session.transaction, session.subscriber
    flags = "x" if transaction is not None else "r" if session.is_readonly else ""
    fields = {
        "id": session.id,
        "addr": session.address,
        "laddr": session.local_address,
        "fd": -1,  # as for Redis's clients without a socket
        "name": text_of(session.name),
        "age": int(now_s - session.created_s),
        "idle": int(now_s - session.last_s),
        "flags": ("P" if subscriber else "") + ("b" if session.blocker else "") + flags or "N",
        "db": session.database,
        "sub": len(subscriber.channels) if subscriber else 0,
        "psub": len(subscriber.patterns) if subscriber else 0,
        "ssub": 0,
        "multi": -1 if transaction is None else transaction.command_count,
        "watch": len(session.watched),
        "qbuf": session.buffered_bytes,
        "qbuf-free": 0,
        "argv-mem": session.unanswered_bytes,
        "multi-mem": 0 if transaction is None else transaction.held_bytes,
        "rbs": 0,
        "rbp": 0,
        "obl": 0,
        "oll": 0,
        "omem": session.long_reply_bytes + session.pushed_bytes,
        "tot-mem": session.working_bytes + session.waiting_bytes,
        "unanswered": session.unanswered_count,
        "events": "r",
        "cmd": text_of(session.last_command[:64]).lower() or "NULL",
        "user": session.user,
        "redir": -1,
        "resp": session.protocol,
        "lib-name": text_of(session.library),
        "lib-ver": text_of(session.library_version),
    }
    return " ".join(f"{key}={value}" for key, value in fields.items())


def _encoded(text: str) -> bytes:
    return text.encode(errors="surrogateescape")


def client_info(session: RedisSession, args: list[bytes], waiter: ReplyWaiter) -> Reply:
    """Run CLIENT INFO: return a line that describes this connection."""
    return _encoded(_line(session) + "\n")


def client_list(session: RedisSession, args: list[bytes], waiter: ReplyWaiter) -> Reply:
    """Run CLIENT LIST: describe this node's connections, optionally filtered by id or type."""
    sessions = session.state.sessions
    chosen = list(sessions.values())
    if len(args) > 3 and args[2].upper() == b"ID":
        wanted = [integer(arg, "ERR Invalid client ID") for arg in args[3:]]
        chosen = [sessions[number] for number in wanted if number in sessions]
    elif len(args) == 4 and args[2].upper() == b"TYPE":
        chosen = _of_type(chosen, args[3])
    elif len(args) != 2:
        raise CommandError(SYNTAX)
    return _encoded("".join(_line(other) + "\n" for other in chosen))


def _of_type(sessions: list[RedisSession], text: bytes) -> list[RedisSession]:
    kind = text.lower()
    if kind not in (b"normal", b"master", b"replica", b"slave", b"pubsub"):
        raise CommandError(f"ERR Unknown client type '{text_of(text)}'")
    return [it for it in sessions if kind == (b"pubsub" if it.subscriber else b"normal")]


def client_kill(session: RedisSession, args: list[bytes], waiter: ReplyWaiter) -> Reply:
    """Run CLIENT KILL: close this node's connections that match an address or some filters."""
    everyone = list(session.state.sessions.values())
    if len(args) == 3:
        address = text_of(args[2])
        for other in everyone:
            if other.address == address:
                _kill(session, other)
                return OK
        raise CommandError("ERR No such client")
    if len(args) % 2:
        raise CommandError(SYNTAX)
    skips_me = True
    for option, value in zip(args[2::2], args[3::2], strict=True):
        name = option.upper()
        if name == b"ID":
            number = integer(value, "ERR client-id should be greater than 0")
            if number <= 0:
                raise CommandError("ERR client-id should be greater than 0")
            everyone = [other for other in everyone if other.id == number]
        elif name == b"ADDR":
            everyone = [other for other in everyone if other.address == text_of(value)]
        elif name == b"LADDR":
            everyone = [other for other in everyone if other.local_address == text_of(value)]
        elif name == b"TYPE":
            everyone = _of_type(everyone, value)
        elif name == b"USER":
            if text_of(value) not in session.state.users.all:
                raise CommandError(f"ERR No such user '{text_of(value)}'")
            everyone = [other for other in everyone if other.user == text_of(value)]
        elif name == b"SKIPME":
            if value.upper() not in (b"YES", b"NO"):
                raise CommandError(SYNTAX)
            skips_me = value.upper() == b"YES"
        elif name == b"MAXAGE":
            age_s = integer(value)
            now_s = session.state.clock_s()
            everyone = [other for other in everyone if now_s - other.created_s >= age_s]
        else:
            raise CommandError(SYNTAX)
    killed = [other for other in everyone if other is not session or not skips_me]
    for other in killed:
        _kill(session, other)
    return len(killed)


def _kill(session: RedisSession, other: RedisSession) -> None:
    """Close a connection: another client's at once, the caller's after the reply."""
    if other is session:
        other.finish()
    else:
        other.kill()


def client_no_evict(session: RedisSession, args: list[bytes], waiter: ReplyWaiter) -> Reply:
    """Run CLIENT NO-EVICT: choose whether this client is closed last when memory runs short."""
    session.evictable = not _is_on(args[2])
    return OK


def client_no_touch(session: RedisSession, args: list[bytes], waiter: ReplyWaiter) -> Reply:
    """Run CLIENT NO-TOUCH: record the flag, which has no effect as accesses are not tracked."""
    session.touches = not _is_on(args[2])
    return OK


def client_reply(session: RedisSession, args: list[bytes], waiter: ReplyWaiter) -> Reply:
    """Run CLIENT REPLY: turn this connection's replies on or off, or skip the next one."""
    mode = args[2].upper()
    if mode == b"ON":
        session.enable_replies()
        return OK
    if mode == b"OFF":
        return session.disable_replies()
    if mode == b"SKIP":
        return session.skip_next()
    raise CommandError(SYNTAX)


def client_tracking(session: RedisSession, args: list[bytes], waiter: ReplyWaiter) -> Reply:
    """Run CLIENT TRACKING: accept only OFF, because client-side caching is not supported."""
    if len(args) == 3 and args[2].upper() == b"OFF":
        return OK
    raise CommandError("ERR client-side caching is not supported: CLIENT TRACKING stays off")


def client_trackinginfo(session: RedisSession, args: list[bytes], waiter: ReplyWaiter) -> Reply:
    """Run CLIENT TRACKINGINFO: report that client-side caching is off."""
    return {b"flags": [b"off"], b"redirect": -1, b"prefixes": []}


def client_getredir(session: RedisSession, args: list[bytes], waiter: ReplyWaiter) -> Reply:
    """Run CLIENT GETREDIR: return -1, which means that client-side caching is off."""
    return -1


_CLIENT: Final = Subcommands(
    "CLIENT",
    {
        "ID": (2, client_id),
        "GETNAME": (2, client_getname),
        "SETNAME": (3, client_setname),
        "SETINFO": (4, client_setinfo),
        "INFO": (2, client_info),
        "LIST": (-2, client_list),
        "KILL": (-3, client_kill),
        "NO-EVICT": (3, client_no_evict),
        "NO-TOUCH": (3, client_no_touch),
        "REPLY": (3, client_reply),
        "TRACKING": (-3, client_tracking),
        "TRACKINGINFO": (2, client_trackinginfo),
        "GETREDIR": (2, client_getredir),
    },
    (
        "ID",
        "    Return the ID of the current connection.",
        "GETNAME",
        "    Return the name of the current connection.",
        "INFO",
        "    Return information about the current client connection.",
        "KILL <ip:port> | <option> <value> [<option> <value> ...]",
        "    Kill connections. Options: ID, ADDR, LADDR, TYPE, USER, SKIPME, MAXAGE.",
        "LIST [TYPE <type> | ID <id> [<id> ...]]",
        "    Return information about client connections.",
        "REPLY (ON|OFF|SKIP)",
        "    Control the replies sent to the current connection.",
        "SETINFO (LIB-NAME|LIB-VER) <value>",
        "    Set the library's name or version.",
        "SETNAME <name>",
        "    Assign a name to the current connection.",
    ),
)

COMMANDS: Final = (
    LocalCommand("PING", -1, ping, "fast"),
    LocalCommand("ECHO", 2, echo, "fast"),
    LocalCommand("SELECT", 2, select, "fast"),
    LocalCommand("QUIT", -1, quit_, "fast open immediate"),
    LocalCommand("RESET", 1, reset, "fast open immediate barrier"),
    LocalCommand("AUTH", -2, auth, "fast open alone"),
    LocalCommand("HELLO", -1, hello, "fast open alone barrier"),
    LocalCommand("CLIENT", -2, _CLIENT.run, "admin alone barrier"),
    LocalCommand("READONLY", -1, readonly, "fast barrier"),
    LocalCommand("READWRITE", 1, readwrite, "fast"),
    LocalCommand("ASKING", 1, asking, "fast"),
    LocalCommand("WAIT", 3, wait, "alone barrier"),
)
