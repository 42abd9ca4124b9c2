"""A cache on a ring of Redis servers that gives no stale value when servers fail and return.

README.md has its rules, and describes the module `database`, which you write.
"""

import json
import math
import threading
import time
from contextlib import suppress
from uuid import uuid4

import database
from redis import ConnectionError, Redis, RedisError, TimeoutError

from ringleader import HashRing

PORTS = {"cache-1": 6381, "cache-2": 6382, "cache-3": 6383, "cache-4": 6384}
TTL_S, REFRESH_S, SKIP_S = 3600, 0.2, 2
REPLACE = """if redis.call('GET', KEYS[1]) == ARGV[1] then
    redis.call('SET', KEYS[1], ARGV[2], 'EX', ARGV[3]) end"""

quick = {"socket_timeout": 0.2, "socket_connect_timeout": 0.2, "retry": None}
servers = {name: Redis("127.0.0.1", port, **quick) for name, port in PORTS.items()}
ring = HashRing(list(servers))
skipped_until = dict.fromkeys(servers, -math.inf)


class Generations:
    """Asks the database at most once in `REFRESH_S`, however many threads read."""

    def __init__(self) -> None:
        self._mutex = threading.Lock()
        self._asked_s = -math.inf
        self._numbers: dict[str, int] = {}

    def of(self, name: str) -> int:
        oldest_s = time.monotonic() - REFRESH_S
        with self._mutex:
            if self._asked_s <= oldest_s:
                asked_s = time.monotonic()
                self._numbers = database.generations()
                self._asked_s = asked_s
            return self._numbers[name]


generations = Generations()


def entry(generation: int, value: object) -> str:
    return json.dumps([generation, value, uuid4().hex])  # no two entries are equal


def find(server: Redis, key: str) -> bytes | str:
    """Return the key's entry. A miss leaves an empty one, which a later write deletes."""
    if found := server.get(key):  # a full server refuses each SET, but not this
        return found
    empty = entry(-1, None)
    return server.set(key, empty, nx=True, get=True, ex=TTL_S) or empty


def read(key: str) -> object:
    name = ring[key]
    if time.monotonic() < skipped_until[name]:
        return database.load(key)
    generation = generations.of(name)
    try:
        found = find(servers[name], key)
    except RedisError as error:
        if isinstance(error, ConnectionError | TimeoutError):
            skipped_until[name] = time.monotonic() + SKIP_S
        return database.load(key)
    stored_in, value, _ = json.loads(found)
    if stored_in < generation:
        value = database.load(key)
        with suppress(RedisError):  # if a write has deleted the entry meanwhile, store nothing
            servers[name].eval(REPLACE, 1, key, found, entry(generation, value), TTL_S)
    return value


def write(key: str, value: object) -> None:
    database.save(key, value)
    name = ring[key]
    try:
        servers[name].delete(key)  # only reads may skip a server
    except RedisError:
        database.next_generation(name)  # all values on that server are now misses
        time.sleep(REFRESH_S)  # until every process knows that
