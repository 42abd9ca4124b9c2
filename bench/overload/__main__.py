"""How much is answered in time during an overload, and how soon service is normal again.

    python -m bench.overload [--load scripts] [--system ringleader] [--rounds 3] [--beside COMMIT]

README.md beside this file has the method and the results.
"""

import argparse
import os
import resource
import sys
import tempfile
from itertools import product
from pathlib import Path

from bench.overload import systems
from bench.overload.clients import RETRIES, Clients
from bench.overload.figures import BEFORE_SECONDS, Result, cells, print_timeline, summed_up, worst
from bench.overload.systems import PEERS, WRITES
from bench.support import builds

#: The load before and after a peak, and during it, as parts of the capacity.
USUAL, PEAK = 0.4, 2.5
PEAK_SECONDS, AFTER_SECONDS = 5, 15
#: What one peak leaves behind may ruin the next.
PEAKS = 3
#: The capacity is the best rate of these numbers of clients, each of which waits for its answers.
CAPACITY_CLIENTS, CAPACITY_SECONDS = (32, 256), 3.0


def capacity_of(clients: Clients) -> float:
    """Return the best rate of a closed loop. Clients that would wait a second are not tried."""
    capacity = 0.0
    for count in CAPACITY_CLIENTS:
        if not capacity or count < capacity:
            capacity = max(capacity, clients.capacity(count, CAPACITY_SECONDS))
    return capacity


def measure(load: str, system: str, cores: set[int], options: argparse.Namespace) -> Result:
    """Start a system, measure its capacity, and send it peaks from clients on these cores.

    Returns the figures of the worst peak.
    """
    with tempfile.TemporaryDirectory() as folder:
        if system in PEERS:
            running = systems.peer(Path(folder), system, load)
        else:
            code = options.code if system == options.beside else None
            running = systems.ringleader(Path(folder), load, options.follower, options.tls, code)
        with running as target:
            clients = Clients(target, cores, RETRIES[options.retries])
            if not (capacity := capacity_of(clients)):
                sys.exit(f"{system} has answered no request.")
            peak = [(PEAK, options.seconds), (USUAL, options.after)]
            phases = [(USUAL, BEFORE_SECONDS), *peak * options.peaks]
            attempts = clients.send([(part * capacity, seconds) for part, seconds in phases])
    if options.timeline:
        print_timeline(attempts)
    seconds = options.seconds, options.after
    return worst([summed_up(attempts, capacity, *seconds, n) for n in range(options.peaks)])


def parsed_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser("python -m bench.overload", description=__doc__.split("\n")[0])
    for name, known in {"load": ["scripts", *WRITES], "system": ["ringleader", *PEERS]}.items():
        parser.add_argument(f"--{name}", nargs="+", choices=known, default=known)
    parser.add_argument("--seconds", type=int, default=PEAK_SECONDS, help="of each peak")
    parser.add_argument("--after", type=int, default=AFTER_SECONDS, help="seconds after each peak")
    parser.add_argument("--peaks", type=int, default=PEAKS, help="in a row, in each round")
    parser.add_argument("--rounds", type=int, default=1, help="each with new servers")
    parser.add_argument("--beside", metavar="COMMIT", help="or built checkout, as a further system")
    parser.add_argument("--retries", choices=RETRIES, default="few", help="of the clients")
    for flag, meaning in {
        "follower": "use a follower of ringleader",
        "tls": "use TLS to ringleader",
        "share-cores": "let clients and servers use all cores",
        "timeline": "print the outcomes of each second",
    }.items():
        parser.add_argument(f"--{flag}", action="store_true", help=meaning)
    options = parser.parse_args()
    if min(options.seconds, options.after, options.peaks, options.rounds) < 1:
        parser.error("--seconds, --after, --peaks and --rounds must be at least 1.")
    if (options.load, options.system) == (["scripts"], ["etcd"]):
        parser.error("etcd runs no scripts.")
    if options.beside:
        try:
            builds.ensure(build := builds.locate(options.beside))
        except builds.BuildError as error:
            parser.error(str(error))
        options.system, options.code = [*options.system, options.beside], build.path
    return options


def main() -> None:
    options = parsed_options()
    for system in PEERS.keys() & options.system:
        if reason := PEERS[system]().missing():
            sys.exit(reason)
    resource.setrlimit(resource.RLIMIT_NOFILE, [resource.getrlimit(resource.RLIMIT_NOFILE)[1]] * 2)
    cores = os.sched_getaffinity(0)
    if len(cores) > 1 and not options.share_cores:
        os.sched_setaffinity(0, cores - {max(cores)})  # the servers inherit this
        cores = {max(cores)}
    print("| load | system | capacity per second | sent | answered in time | normal after |")
    print("| --- " * 6 + "|")
    for load in options.load:
        results: dict[str, list[Result]] = {
            it: [] for it in options.system if (load, it) != ("scripts", "etcd")
        }
        for _, system in product(range(options.rounds), results):  # the systems take turns
            results[system].append(measure(load, system, cores, options))
        for system, rounds in results.items():
            print("|", " | ".join([load, system, *cells(rounds, options.after)]), "|", flush=True)


if __name__ == "__main__":
    main()
