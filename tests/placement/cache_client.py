"""A process that reads and writes through the example's `shared_cache`, and finds stale reads.

It runs in a folder that has that module, and is its module `database` too. It alone writes every
third key, and each value is higher than the one before.
"""

import random
import sqlite3
import sys
import time
from pathlib import Path

KEYS = [f"user:{number}" for number in range(24)]
PROCESSES = 3
loads = 0


def connect(folder: Path) -> sqlite3.Connection:
    connection = sqlite3.connect(folder / "database", timeout=60, isolation_level=None)
    connection.execute("PRAGMA synchronous = OFF")
    return connection


def load(key):
    global loads
    loads += 1
    ((value,),) = database.execute("SELECT value FROM data WHERE key = ?", [key])
    time.sleep(0.003)  # a write may overtake this read
    return value


def save(key, value):
    database.execute("UPDATE data SET value = ? WHERE key = ?", [value, key])


def generations():
    return dict(database.execute("SELECT name, number FROM generations"))


def next_generation(name):
    database.execute("UPDATE generations SET number = number + 1 WHERE name = ?", [name])


def run(number: int, closed_port: int) -> None:
    import shared_cache
    from redis import Redis

    chance, servers = random.Random(number), shared_cache.servers
    name = shared_cache.ring[KEYS[number]]  # a server on which this process deletes
    reachable, unreachable = servers[name], Redis("127.0.0.1", closed_port, retry=None)
    reads = value = 0
    while not Path("stop").exists():
        servers[name] = unreachable if Path(f"cut-{number}").exists() else reachable
        key, value = chance.choice(KEYS[number::PROCESSES]), value + 1
        shared_cache.write(key, value)
        database.execute("UPDATE data SET returned = ? WHERE key = ?", [value, key])
        for key in chance.sample(KEYS, 8):
            ((returned,),) = database.execute("SELECT returned FROM data WHERE key = ?", [key])
            reads += 1
            if (found := shared_cache.read(key)) < returned:
                sys.exit(f"stale: {key} is {found}, after {returned} was written")
        database.execute("UPDATE rounds SET count = count + 1 WHERE process = ?", [number])
    print(reads, loads)


if __name__ == "__main__":
    database = connect(Path())
    sys.modules["database"] = sys.modules[__name__]
    sys.path.insert(0, ".")
    run(*map(int, sys.argv[1:]))
