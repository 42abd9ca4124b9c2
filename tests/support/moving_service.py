"""A model of a service that follows docs/howto/move-data.md, and checks every read.

Routers lag, or are paused for several phases, also amid a write. Copies arrive late and twice. The
move sometimes goes back, and nodes die in any phase. A read is wrong if it succeeds and gives an
older version than a write that was acknowledged before. Each rule of the guide is a method, so a
test can plant a bug by overriding it.
"""

import random
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, NamedTuple

KEYS = [f"user:{number}" for number in range(120)]
#: A version and a value. A deletion is the value None.
MISSING = (0, None)


class WrongReadError(AssertionError):
    """A read has given an old value, no value, or a deleted one."""


class RefusedError(Exception):
    """A request has failed visibly."""


class Announcement(NamedTuple):
    token: int
    phase: Any
    #: The first and the last phase, which name the old and the new replicas of a key.
    ends: tuple[Any, Any]


class Service:
    """Nodes that keep the higher version of each key, routers that use all replicas, and a
    coordinator."""

    def __init__(self, chance: random.Random, names: set[str], down: list[str]) -> None:
        self.chance = chance
        self.nodes: dict[str, dict] = {name: {} for name in sorted(names) if name not in down}
        self.lowest_token = dict.fromkeys(self.nodes, 0)
        self.acknowledged: dict[str, tuple] = {}
        self.version = 0
        self.announced: list[Announcement] = []
        self.dead: dict[str, int] = {}
        self.copies: list[tuple[str, int, dict]] = []
        self.paused_writes: list[Iterator[None]] = []
        self.has_paused_routers = True

    # --- nodes ------------------------------------------------------------------------------------

    def node(self, name: str, token: int) -> dict:
        if name not in self.nodes or token < self.lowest_token[name]:
            raise RefusedError(name)
        return self.nodes[name]

    def get(self, name: str, token: int, key: str) -> tuple:
        return self.node(name, token).get(key, MISSING)

    def merge(self, name: str, token: int, entries: dict) -> None:
        node = self.node(name, token)
        for key, entry in entries.items():
            if entry[0] > node.get(key, MISSING)[0]:
                node[key] = entry

    def kill(self, name: str) -> None:
        del self.nodes[name]

    # --- routers ----------------------------------------------------------------------------------

    def writers(self, known: Announcement, key: str) -> list[str]:
        return known.phase.writers(key)

    def read(self, known: Announcement, key: str) -> tuple:
        """The worst answer that a router can get."""
        answers = []
        for name in known.phase.readers(key):
            try:
                answers.append(self.get(name, known.token, key))
            except RefusedError:
                if self.must_succeed(known, key):
                    raise
        if not answers:
            raise RefusedError(key)
        return min(answers, key=lambda entry: entry[0])

    def must_succeed(self, known: Announcement, key: str) -> bool:
        """A router that knows the last announcement may fail only if the key is left behind."""
        if known is not self.announced[-1]:
            return False
        return not (self.dead and known.phase.left_behind([key])[0])

    def writing(self, known: Announcement, key: str, value: str | None) -> Iterator[None]:
        """A write, which can be paused before each of its requests."""
        self.version += 1
        entry = self.version, value
        try:
            for name in self.writers(known, key):
                yield
                self.merge(name, known.token, {key: entry})
        except RefusedError:
            assert not self.must_succeed(known, key), f"{key} cannot be written"
        else:
            if entry[0] > self.acknowledged.get(key, MISSING)[0]:
                self.acknowledged[key] = entry

    def check(self, routers: list[Announcement], keys: list[str]) -> None:
        for known in routers:
            for key in keys:
                try:
                    if self.read(known, key)[0] < self.acknowledged.get(key, MISSING)[0]:
                        raise WrongReadError(f"{key} in {known.phase}")
                except RefusedError:
                    assert not self.must_succeed(known, key), f"{key} cannot be read"

    def serve(self, routers: list[Announcement], count: int) -> None:
        """These routers write, delete and read. So does a router that was paused, with any earlier
        announcement, and an earlier copy may arrive again."""
        chance, keys = self.chance, self.chance.sample(KEYS, count)
        if self.has_paused_routers:
            routers = [*routers, chance.choice(self.announced)]
        for key in keys:
            write = self.writing(chance.choice(routers), key, chance.choice(["value", None]))
            if self.has_paused_routers and chance.random() < 0.2:
                for _ in range(chance.randrange(1, 4)):
                    next(write, None)
                self.paused_writes.append(write)
            else:
                list(write)
        for write in [it for it in self.paused_writes if chance.random() < 0.15]:
            self.paused_writes.remove(write)
            list(write)
        if self.copies:
            with suppress(RefusedError):
                self.merge(*chance.choice(self.copies))
        self.check(routers, keys)

    # --- the coordinator --------------------------------------------------------------------------

    def left_out(self, phase: Any) -> Any:
        return phase.without(self.dead) if self.dead else phase

    def announce(self, phases: Any, number: int, *, lags: bool = True) -> Announcement:
        self.dead = {name: min(died, number) for name, died in self.dead.items()}
        phase, first, last = (self.left_out(phases[at]) for at in (number, 0, -1))
        self.announced.append(Announcement(len(self.announced), phase, (first, last)))
        for name in self.chance.sample(sorted(self.nodes), len(self.nodes)):
            if lags:
                self.serve(self.announced[-2:], 4)
            self.lowest_token[name] = self.announced[-1].token
        return self.announced[-1]

    def copied(self, known: Announcement, transfer: Any) -> dict:
        source = self.node(transfer.source, known.token)
        return {key: source[key] for key in transfer.select(list(source))}

    def work(self, known: Announcement, *, share: float = 1) -> None:
        """Run the transfers and drops, or some of them."""
        arriving = []
        for transfer in known.phase.transfers:
            if self.chance.random() < share and (entries := self.copied(known, transfer)):
                arriving.append((transfer.target, known.token, entries))
        self.serve([known], 20)  # the copies are on their way
        for copy in arriving:
            self.merge(*copy)
        self.copies += arriving
        for drop in known.phase.drops:
            node = self.node(drop.node, known.token)
            for key in drop.select(list(node)) if self.chance.random() < share else ():
                del node[key]

    def fill(self, phases: Any) -> None:
        known = self.announce(phases, 0, lags=False)
        for key in KEYS:
            list(self.writing(known, key, "first"))

    def follow(
        self,
        phases: Any,
        *,
        lags: bool = True,
        goes_back: bool = True,
        deaths: dict[str, int] | None = None,
    ) -> None:
        """Go through the phases. Each node in `deaths` dies amid the work of the given phase."""
        self.dead, now, returns_left = {}, 0, 3 * goes_back
        while True:
            known = self.announce(phases, now, lags=lags)
            for name in [name for name, at in (deaths or {}).items() if at == now]:
                if name not in self.dead:
                    self.work(known, share=0.5)
                    self.kill(name)
                    self.dead[name] = now
                    known = self.announce(phases, now, lags=lags)
            for _ in range(self.chance.choice([1, 1, 2])):
                self.work(known)
            self.check([known], KEYS)
            if now == len(phases) - 1:
                return
            may_go_back = returns_left and phases[now].action in ("copy", "switch")
            if may_go_back and self.chance.random() < 0.3:
                now, returns_left = now - 1, returns_left - 1
            else:
                now += 1


class QuorumService(Service):
    """Routers wait only for a majority of a key's replicas, which they count by the policy.

    The move has four phases.
    """

    def __init__(self, chance: random.Random, names: set[str], counts: tuple[int, int]) -> None:
        super().__init__(chance, names, [])
        self.counts = counts

    def majority(self, known: Announcement, key: str, side: int) -> list[str]:
        """Any live majority of the old (0) or the new (1) replicas."""
        live = [name for name in known.ends[side].readers(key) if name in self.nodes]
        return self.chance.sample(live, self.counts[side] // 2 + 1)

    def writers(self, known: Announcement, key: str) -> list[str]:
        sides = (0, 1) if known.phase.action in ("copy", "switch") else (known.phase.number // 3,)
        return [name for side in sides for name in self.majority(known, key, side)]

    def newest(self, known: Announcement, key: str, side: int) -> tuple:
        entries = [self.get(name, known.token, key) for name in self.majority(known, key, side)]
        return max(entries, key=lambda entry: entry[0])

    def read(self, known: Announcement, key: str) -> tuple:
        return self.newest(known, key, known.phase.number // 2)

    def copied(self, known: Announcement, transfer: Any) -> dict:
        return {key: self.newest(known, key, 0) for key in transfer.select(KEYS)}

    def repair(self, known: Announcement) -> None:
        for key in KEYS:
            entry = self.newest(known, key, 0)
            for name in known.ends[1].readers(key):
                self.merge(name, known.token, {key: entry})

    def work(self, known: Announcement, *, share: float = 1) -> None:
        if known.phase.action == "copy" and self.counts[1] < self.counts[0]:
            self.repair(known)
        super().work(known, share=share)
