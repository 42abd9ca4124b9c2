"""Three members in one process, whose class has only plain types.

Each line of the input is `[method, count, calls]`. The answer is the CPU seconds of all members for
one call, on an object with `count` records.
"""

import asyncio
import json
import sys
import time
from dataclasses import dataclass, field
from typing import Any

from ringleader.replicated import command, query
from ringleader.replicated.testing import local_members

PIECE = 10_000
#: This many commands are pending at a time, so that the commit hides little of their work.
PENDING = 100


@dataclass
class Job:
    text: str = "some text"
    tries: int = 0
    is_done: bool = False


@dataclass(frozen=True)
class Rule:
    limit: int
    name: str = "a rule"


@dataclass
class Plain:
    total: int = 0
    jobs: dict[int, Job] = field(default_factory=dict)
    rules: tuple[Rule, ...] = ()
    limits: tuple[int, ...] = ()

    @command
    def fill(self, first: int, count: int, is_immutable: bool) -> None:
        if is_immutable:
            self.limits = tuple(range(first + count))
            self.rules = tuple(map(Rule, self.limits))
        else:
            self.jobs.update({key: Job() for key in range(first, first + count)})

    @command
    def change(self, key: int) -> None:
        self.jobs[key].tries += 1

    @command
    def renew(self, key: int) -> None:
        del self.jobs[key]
        self.jobs[key] = Job()

    @command
    def count(self, key: int) -> None:
        self.total += 1

    @query
    def read(self, key: int) -> int:
        return self.jobs[key].tries

    @query
    def rule(self, key: int) -> int:
        return self.rules[key].limit

    @query
    def limit(self, key: int) -> int:
        return self.limits[key]


async def commands(method: Any, keys: list[int]) -> None:
    for first in range(0, len(keys), PENDING):
        await asyncio.gather(*map(method.aio, keys[first : first + PENDING]))


def main() -> None:
    filled = set()
    with local_members(Plain) as members:
        for line in sys.stdin:
            name, count, calls = json.loads(line)
            leader = members[0].status()["shards"][0]["leader"]
            is_immutable = name in ("rule", "limit")
            member = next(it for it in members if it.name == leader)
            handle = member.get(own := f"{is_immutable} {count}", timeout=600)
            for first in range(0, 0 if own in filled else count, PIECE):
                handle.fill(first, min(PIECE, count - first), is_immutable)
            filled.add(own)
            method, keys = getattr(handle, name), [at * 7919 % count for at in range(calls)]
            is_query = name in ("read", "rule", "limit")
            (method.local if is_query else method)(0)
            began_s = time.process_time()
            if is_query:
                for key in keys:
                    method.local(key)
            else:
                asyncio.run(commands(method, keys))
            print((time.process_time() - began_s) / calls, flush=True)


if __name__ == "__main__":
    main()
