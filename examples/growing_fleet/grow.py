"""Grow a fleet from four storage processes to six, while two routers write, delete and read.

    python examples/growing_fleet/grow.py

The routers check every read. They share one number with the coordinator, which is the phase, and
each of them learns of a new phase at another moment. docs/howto/move-data.md explains the rules.
"""

import random
import time
from contextlib import ExitStack
from multiprocessing import Process, Value
from multiprocessing.sharedctypes import Synchronized

from storage import Entry, Storage, StorageProcess

from ringleader import HashRing, Node, Replicas
from ringleader.placement import Phase, plan_phases

OLD = HashRing(Node(name, dc=name[:2]) for name in ("eu-1", "eu-2", "us-1", "us-2"))
NEW = HashRing([*OLD.nodes, Node("eu-3", dc="eu"), Node("us-3", dc="us")])
POLICY = Replicas({"eu": 2, "us": 1})
ROUTERS, KEYS_PER_ROUTER = 2, 150
#: The coordinator announces this in place of a phase when the move is over.
STOP = -1

Fleet = dict[str, Storage]


class Router:
    """A client of the fleet. It alone writes its keys, so it knows what each read must return."""

    def __init__(self, number: int, fleet: Fleet) -> None:
        self.fleet = fleet
        self.keys = [f"user:{number}:{n}" for n in range(KEYS_PER_ROUTER)]
        self.written: dict[str, Entry] = {}
        self.version = self.reads = 0

    def write(self, phase: Phase, key: str, value: str | None) -> None:
        self.version += 1
        self.written[key] = entry = (self.version, value)
        for name in phase.writers(key):
            self.fleet[name].merge({key: entry})

    def check(self, phase: Phase, key: str) -> None:
        for name in phase.readers(key):  # a real service would ask only one of them
            found = self.fleet[name].read([key]).get(key)
            if found != self.written[key]:
                raise SystemExit(f"{name} has {found} for {key}, and not {self.written[key]}")
            self.reads += 1


def route(
    number: int, fleet: Fleet, announced: "Synchronized[int]", reached: "Synchronized[int]"
) -> None:
    phases = plan_phases(OLD, NEW, POLICY)  # each process computes the same phases
    router = Router(number, fleet)
    for key in router.keys:
        router.write(phases[0], key, "first")
    while (now := announced.value) != STOP:
        phase = phases[now]
        reached.value = now  # no request of an earlier phase is still under way
        for _ in range(random.randint(5, 40)):
            value = random.choice([None, "red", "green"])  # None deletes the key
            router.write(phase, random.choice(router.keys), value)
            router.check(phase, random.choice(router.keys))
    for key in router.keys:
        router.check(phases[-1], key)
    print(f"router {number}: all {router.reads} reads were right", flush=True)


def work(phase: Phase, fleet: Fleet) -> None:
    """The copying and the deleting, which are all that a service has to write for a move."""
    for transfer in phase.transfers:
        source, target = fleet[transfer.source], fleet[transfer.target]
        keys = transfer.select(source.list_keys())
        target.merge(source.read(keys))
        print(f"  copied {len(keys)} keys from {transfer.source} to {transfer.target}", flush=True)
    for drop in phase.drops:
        node = fleet[drop.node]
        node.drop(drop.select(node.list_keys()))


def coordinate(fleet: Fleet) -> None:
    announced = Value("i", 0)
    reached = [Value("i", -1) for _ in range(ROUTERS)]
    routers = [
        Process(target=route, args=(number, fleet, announced, reached[number]), daemon=True)
        for number in range(ROUTERS)
    ]
    for router in routers:
        router.start()
    for phase in plan_phases(OLD, NEW, POLICY):
        announced.value = phase.number
        while any(it.value != phase.number for it in reached):
            if not all(router.is_alive() for router in routers):
                raise SystemExit("A router has failed.")
            time.sleep(0.005)
        print(f"phase {phase.number}: {phase.action}", flush=True)
        work(phase, fleet)
    announced.value = STOP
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
