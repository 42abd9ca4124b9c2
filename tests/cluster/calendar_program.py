"""What a user's programs do on one day of test_calendar.py. It prints what they find, as JSON.

The arguments are the operator's folder, a folder for the members, and the members' ports.
"""

import json
import ssl
import sys
import time
import tomllib
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path

from redis import Redis

from ringleader import locks
from ringleader.replicated import command, new_secret, now, query, replicate, set_alarm

DAY_S = 86_400
TODAY = time.strftime("%F", time.gmtime())


@dataclass
class Timers:
    ticks: int = 0
    rung: list[str] = field(default_factory=list)

    @command
    def begin(self) -> None:
        self.tick()
        for name, days in (("week", 7), ("year", 365), ("five years", 5 * 365)):
            set_alarm(name, now() + days * DAY_S, self.ring, name)

    @command
    def tick(self) -> None:
        self.ticks += 1
        set_alarm("tick", now() + 0.5, self.tick)

    @command
    def ring(self, name: str) -> None:
        self.rung.append(name)

    @query
    def read(self) -> tuple[int, list[str]]:
        return self.ticks, self.rung


def use_the_store(store: Redis, is_first: bool) -> dict[str, object]:
    """Take the job that the last day has left in a list and in a stream, and leave the next."""
    if is_first:
        store.xgroup_create("events", "workers", mkstream=True)
        for name, days in (("week", 7), ("year", 365), ("five years", 5 * 365)):
            store.set(f"expires:{name}", 1, ex=days * DAY_S)
    job = store.blpop(["jobs"], 1)
    # The event of the last day was delivered, but never acknowledged.
    _, claimed, _ = store.xautoclaim("events", "workers", TODAY, DAY_S * 1000)
    for id, _ in claimed:
        store.xack("events", "workers", id)
    store.rpush("jobs", TODAY)
    id = store.xadd("events", {"day": TODAY})
    store.xreadgroup("workers", TODAY, {"events": ">"})
    store.set("brief", 1, px=200)
    time.sleep(0.5)
    return {
        "job": job and job[1],
        "events": [fields["day"] for _, fields in claimed],
        "unexpired": sorted(it.removeprefix("expires:") for it in store.keys("expires:*")),
        "has_the_time": abs(int(id.split("-")[0]) / 1000 - time.time()) < 60,
        "expires_keys": not store.exists("brief"),
    }


def run_the_job(cell: locks.Cell) -> list[str]:
    """Let two replicas of a program attempt today's job. Return the slots for which it has run."""
    runs: list[str] = []
    for _ in range(2):
        cell.once("/jobs/report", TODAY, lambda slot, _held: runs.append(slot))
    return runs


def hear_the_alarms(folder: Path, ports: list[str], is_first: bool) -> dict[str, object]:
    """Start three members, and wait until the periodic alarm has run a few times."""
    if is_first:
        folder.mkdir()
        (folder / "secret").write_text(new_secret(), "ascii")
    addresses = {name: f"127.0.0.1:{port}" for name, port in zip("abc", ports, strict=True)}
    secret = (folder / "secret").read_text("ascii")
    with ExitStack() as stack:
        members = [
            replicate(Timers, me=it, members=addresses, directory=folder / it, secret=secret)
            for it in addresses
        ]
        for member in members:
            stack.callback(member.start().stop)
        timers = members[0].get(timeout=60)
        if is_first:
            timers.begin()
        before = timers.read()[0]
        while timers.read()[0] < before + 3:
            time.sleep(0.1)
        return {"rung": timers.read()[1], "warnings": members[0].status()["warnings"]}


def main(folder: Path, members: Path, ports: list[str]) -> None:
    is_first = not members.exists()
    node = tomllib.loads((folder / "cluster.toml").read_text("utf-8"))["nodes"][0]
    password, ca = (folder / "password").read_text("ascii").strip(), folder / "clients/ca.pem"
    tls = {"ssl": True, "ssl_ca_certs": str(ca)}
    with Redis(node["host"], node["port"], password=password, decode_responses=True, **tls) as it:
        found = use_the_store(it, is_first)
    hosts, context = f"{node['host']}:{node['locks_port']}", ssl.create_default_context(cafile=ca)
    with locks.connect(hosts, password=password, tls=context) as cell:
        found["runs"] = run_the_job(cell)
    print(json.dumps({"day": TODAY} | found | hear_the_alarms(members, ports, is_first)))


if __name__ == "__main__":
    main(Path(sys.argv[1]), Path(sys.argv[2]), sys.argv[3:])
