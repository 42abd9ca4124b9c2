"""Grow a fleet from four storage processes to six, while three routers write, delete and read.

    python examples/growing_fleet/grow.py

The routers check every read, and each of them learns of a new phase at another moment. Two of them
are paused for the whole move, one just before a read and one just before a write. The nodes refuse
these requests by their fencing token. docs/howto/move-data.md explains the rules.
"""

import random
import sys
import time
from contextlib import ExitStack
from multiprocessing import Array, Barrier, Event, Process

from storage import Entry, OutdatedError, Storage, StorageProcess

from ringleader import HashRing, Node, Replicas
from ringleader.placement import Phase, plan_phases

OLD = HashRing(Node(name, dc=name[:2]) for name in ("eu-1", "eu-2", "us-1", "us-2"))
NEW = HashRing([*OLD.nodes, Node("eu-3", dc="eu"), Node("us-3", dc="us")])
POLICY = Replicas({"eu": 2, "us": 1})
#: Each process computes the same phases.
PHASES = plan_phases(OLD, NEW, POLICY, one_step=True)
ROUTERS, KEYS_PER_ROUTER = ("busy", "paused-reader", "paused-writer"), 100
#: How long the routers get to learn of a phase. No length of time is unsafe.
GRACE_S = 0.1

Fleet = dict[str, Storage]


class Board:
    """What the coordinator shares with the routers. A real service keeps it in etcd or the like."""

    def __init__(self) -> None:
        self._announced = Array("i", [0, 0])
        self.filled, self.is_over = Barrier(len(ROUTERS) + 1), Event()

    def announce(self, token: int, phase: Phase) -> None:
        self._announced[:] = [token, phase.number]

    def read(self) -> tuple[int, Phase]:
        token, number = self._announced[:]
        return token, PHASES[number]


class Router:
    """A client of the fleet. It alone writes its keys, so it knows what each read must return."""

    def __init__(self, name: str, fleet: Fleet, board: Board) -> None:
        self.fleet, self.board = fleet, board
        self.token, self.phase = board.read()
        self.keys = [f"{name}:{n}" for n in range(KEYS_PER_ROUTER)]
        self.written: dict[str, Entry] = {}
        self.version = self.reads = self.refusals = 0

    def catch_up(self) -> None:
        self.token, self.phase = self.board.read()

    def write(self, key: str, value: str | None) -> None:
        self.version += 1
        self.written[key] = entry = (self.version, value)
        while True:
            try:
                for name in self.phase.writers(key):
                    self.fleet[name].merge(self.token, {key: entry})
            except OutdatedError:
                self.refusals += 1
                self.catch_up()
            else:
                return

    def read(self, key: str) -> list[Entry | None]:
        """What each reader has. A real service would ask only one of them."""
        while True:
            try:
                readers = [self.fleet[name] for name in self.phase.readers(key)]
                return [node.read(self.token, [key]).get(key) for node in readers]
            except OutdatedError:
                self.refusals += 1
                self.catch_up()

    def check(self, key: str) -> None:
        for found in self.read(key):
            if found != self.written[key]:
                raise SystemExit(f"A node has {found} for {key}, and not {self.written[key]}")
            self.reads += 1


def route(name: str, fleet: Fleet, board: Board) -> None:
    router = Router(name, fleet, board)
    for key in router.keys:
        router.write(key, "first")
    board.filled.wait()
    while name == "busy" and not board.is_over.is_set():
        for _ in range(random.randint(5, 40)):
            value = random.choice([None, "red", "green"])  # None deletes the key
            router.write(random.choice(router.keys), value)
            router.check(random.choice(router.keys))
        router.catch_up()
    board.is_over.wait()  # the other routers wake up here, and still use phase 0
    if name == "paused-writer":
        for key in router.keys:
            router.write(key, "late")
        router.catch_up()
    for key in router.keys:
        router.check(key)
    # The routers end together. Unbuffered, `print` writes its newline apart, and lines would mix.
    sys.stdout.write(f"{name}: all {router.reads} reads were right; refusals: {router.refusals}\n")


def work(token: int, phase: Phase, fleet: Fleet) -> None:
    """The copying and the deleting."""
    for source in sorted({transfer.source for transfer in phase.transfers}):
        held = fleet[source].list_keys()
        for target, rows in phase.outgoing(source, held).items():
            keys = [held[row] for row in rows]
            fleet[target].merge(token, fleet[source].read(token, keys))
            print(f"  copied {len(keys)} keys from {source} to {target}", flush=True)
    for drop in phase.drops:
        node = fleet[drop.node]
        node.drop(token, drop.select(node.list_keys()))


def read_back(token: int, phase: Phase, fleet: Fleet) -> None:
    """Stop unless the readers of the next phase have the keys, as the routers name them."""
    for key in (f"{name}:{n}" for name in ROUTERS for n in range(0, KEYS_PER_ROUTER, 2)):
        if not all(fleet[name].read(token, [key]) for name in phase.readers(key)):
            raise SystemExit(f"{key} was not copied, so the move stops before it switches.")


def coordinate(fleet: Fleet) -> None:
    board = Board()
    routers = [Process(target=route, args=(name, fleet, board), daemon=True) for name in ROUTERS]
    for router in routers:
        router.start()
    board.filled.wait(timeout=60)
    for token, phase in enumerate(PHASES, start=1):  # the next move would go on counting
        if phase.action == "switch":
            read_back(token - 1, phase, fleet)
        board.announce(token, phase)
        time.sleep(GRACE_S)
        for node in fleet.values():
            node.refuse_below(token)
        print(f"phase {phase.number}: {phase.action}", flush=True)
        work(token, phase, fleet)
    board.is_over.set()
    for router in routers:
        router.join()
    if any(router.exitcode for router in routers):
        raise SystemExit("A router has failed.")


def main() -> None:
    with ExitStack() as stack:
        fleet = {name: stack.enter_context(StorageProcess()).Storage() for name in NEW.names}
        coordinate(fleet)
        held = {(key, name) for name, node in fleet.items() for key in node.list_keys()}
    keys = {key for key, _ in held}
    if held != {(key, name) for key in keys for name in NEW.get_nodes(key, POLICY)}:
        raise SystemExit("Some keys are on the wrong nodes.")
    print(f"All {len(keys)} keys are on exactly their new replicas.")


if __name__ == "__main__":
    main()
