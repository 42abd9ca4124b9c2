"""One trial: all clients write side by side to one system, and one fault strikes their node."""

import re
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, closing, suppress
from dataclasses import asdict, dataclass, replace
from functools import partial
from itertools import combinations, pairwise
from pathlib import Path

from cluster.processes import wait_until
from cluster.wan import Wan
from cluster.wan import missing as missing_network

from bench.failover.clients import CLIENTS, Application
from bench.failover.clients import missing as missing_clients
from bench.failover.systems import DCS, HOME, NEAR, SYSTEMS, WITNESS, System
from bench.page import faults
from bench.support import servers
from bench.support.cases import progress as say

#: The clients' machine. It is in HOME, but has a network of its own, so that it outlives its node.
MACHINE = "clients"
ROUND_TRIP_MS = 10
OURS, PEER = SYSTEMS
TITLES = {OURS: faults.OURS, PEER: faults.PEER}
TRIES_MAX = 3
_TOKEN = re.compile(r"<\w+-\d+>")
#: A client works if it has completed so many writes or jobs in the last RECENT_SECONDS. On a busy
#: machine, a worker of RQ needs seconds for one job.
RECENT_COUNT_MIN, RECENT_SECONDS = 2, 5.0
#: A fault lasts until all clients work, but within these limits.
FAULT_SECONDS_MIN, FAULT_SECONDS_MAX = 8.0, 25.0
#: How long a worker gets to run the jobs that it had taken when the store was read back, and those
#: that have yet to be redelivered.
DRAIN_SECONDS = 15.0
#: The time between two restarts, in which clients move back to their datacenter.
RESTART_PAUSE_SECONDS = 18.0


@dataclass(frozen=True)
class Fault:
    """`leaders` says which datacenter leads when the fault strikes, and which should take over."""

    title: str
    strike: Callable[[System], None]
    leaders: tuple[str, str] = (HOME, NEAR)


def _break_link(system: System) -> None:
    system.wan.cut(NEAR, HOME, MACHINE)


def _restart_all(system: System) -> None:
    for dc in DCS:
        system.restart(dc)
        time.sleep(RESTART_PAUSE_SECONDS * (dc != DCS[-1]))


ROLLING = "rolling"
FAULTS = {
    "killed": Fault("Killed", lambda system: system.kill(HOME)),
    "silent": Fault("Silent", lambda system: system.wan.cut(HOME)),
    "cut-off": Fault("Cut off", lambda system: system.wan.cut(HOME, NEAR, WITNESS)),
    "follower-link": Fault("Link to a follower", _break_link),
    "leader-link": Fault("Link to the leader", _break_link, leaders=(NEAR, HOME)),
    ROLLING: Fault(faults.ROLLING, _restart_all),
}


@dataclass(frozen=True)
class Outcome:
    """What a fault did to one client.

    Attributes:
        pause_seconds: its longest pause, or None if it did not work again.
        lost: the acknowledged tokens that the majority does not have, and that no worker has run.
        restarts: how often its worker exited, and was started again.
        errors: the errors that reached its programs.
        repeats: the writes that took effect once more, and the jobs that ran once more.
    """

    pause_seconds: float | None
    acknowledged: int
    lost: int
    restarts: int = 0
    errors: int = 0
    repeats: int = 0


def longest_pause(times: Iterable[float], since: float, until: float) -> float:
    """Return the longest part of a period that has none of these times."""
    within = sorted(each for each in times if since < each < until)
    return max(end - begin for begin, end in pairwise([since, *within, until]))


def _works(progress: Iterable[dict[str, float]], now: float) -> bool:
    since = now - RECENT_SECONDS
    counts = (sum(since < when <= now for when in each.values()) for each in progress)
    return min(counts) >= RECENT_COUNT_MIN


def outcome(
    progress: Sequence[dict[str, float]], contents: str, struck: float, ended: float
) -> Outcome:
    """Judge what a writer and its worker have noted. A write that was lost is no progress."""
    acknowledged, *ran = progress
    kept = set(_TOKEN.findall(contents)).union(*ran)
    done = [{token: when for token, when in acknowledged.items() if token in kept}, *ran]
    pause = max(longest_pause(each.values(), struck, ended) for each in done)
    lost = len(acknowledged.keys() - kept)
    return Outcome(pause if _works(done, ended) else None, len(acknowledged), lost)


def _counts(application: Application, system: System, contents: str) -> Iterable[int]:
    """Return how often each of a client's writes has taken effect, or each of its jobs has run."""
    if application.client.worker:
        return Counter(token for token, _ in application.lines("ran")).values()
    if application.client.db is None:
        return Counter(_TOKEN.findall(contents)).values()
    return system.counts(application.client.db, application.name)


class Disturbed(Exception):
    """A client has left its node before the fault, as it may on a busy machine."""


def run(
    directory: Path,
    system_name: str,
    fault: Fault,
    clients: Sequence[str],
    *,
    seconds_max: float = FAULT_SECONDS_MAX,
    is_measured: bool = False,
) -> dict[str, Outcome]:
    """Return the outcome for each client. All logs are below `directory`.

    Raises:
        Disturbed: the trial `is_measured`, and its times would flatter the system.
    """

    def idle(now: float) -> list[str]:
        return [each.name for each in applications if not _works(each.progress(), now)]

    def have_begun(some: Sequence[Application]) -> bool:
        for each in some:
            each.keep_worker()
        if logs := [log for each in some for log in each.exited()]:
            raise RuntimeError(f"A client has exited: {Path(logs[0]).read_text('utf-8')}")
        return all(all(each.progress()) for each in some)

    def is_calm() -> bool:
        if not have_begun(applications):
            return False
        if names := idle(time.time()):
            raise TimeoutError(f"{', '.join(names)} made no progress")
        return system.is_led_as_planned()

    with ExitStack() as stack:
        # A node dies with the thread that has started it.
        thread = stack.enter_context(ThreadPoolExecutor(1))
        wan = stack.enter_context(Wan([*DCS, MACHINE]))
        for pair in combinations(wan.dcs, 2):
            wan.round_trip(*pair, 0 if pair == (HOME, MACHINE) else ROUND_TRIP_MS)
        system = stack.enter_context(SYSTEMS[system_name](directory, wan, fault.leaders, clients))
        system.start()
        wait_until(system.is_led_as_planned, f"{fault.leaders[0]} leads", step=0.25)
        applications = []
        for name in clients:
            settings = system.hosts(name), system.files, system.password
            applications.append(Application(name, directory / f"client-{name}", *settings))
        for number, each in enumerate(applications):
            # If all started at once, some handshakes would time out, and those clients would leave.
            wait_until(partial(have_begun, applications[: max(0, number - 1)]), "the clients begin")
            stack.enter_context(closing(each)).start(wan.namespace(MACHINE))
        wait_until(is_calm, "all clients work, and the leaders are in place", 120, step=0.25)

        if is_measured and system.has_distant_clients():
            raise Disturbed
        for each in applications:
            each.restarts = 0
        began = time.time()
        strike = thread.submit(fault.strike, system)
        while wait([strike], 0.1).not_done:
            for each in applications:
                each.keep_worker()
        strike.result()
        struck = time.time()
        (directory / "struck").write_text(f"{began}\n", encoding="ascii")
        while (ended := time.time()) < struck + seconds_max:
            if ended > struck + FAULT_SECONDS_MIN and not idle(ended):
                break
            for each in applications:
                each.keep_worker()
            time.sleep(0.1)
        for each in applications:
            each.stop_writer()

        outcomes = {}
        for each in applications:
            db = each.client.db
            contents = each.read_back(wan.namespace(WITNESS)) if db is None else system.contents(db)
            contents = "" if each.client.must_run else contents
            until = time.monotonic() + DRAIN_SECONDS * bool(each.client.worker)
            while (judged := outcome(each.progress(), contents, began, ended)).lost:
                if time.monotonic() >= until:
                    break
                time.sleep(0.1)
            errors = sum(began < when < ended for _, when in each.lines("errors"))
            repeats = sum(count - 1 for count in _counts(each, system, contents))
            outcomes[each.name] = replace(
                judged, restarts=each.restarts, errors=errors, repeats=repeats
            )
        return outcomes


def missing(system: str, clients: Sequence[str]) -> str | None:
    """Return what this trial lacks here."""
    of_peer = servers.needs("redis-server", "redis-server") if system == PEER else None
    return missing_network() or missing_clients(clients) or of_peer


def measure(folder: Path, system: str, fault: str, clients: Sequence[str]) -> dict[str, Outcome]:
    """Run one trial with those of the clients that the system has, and again if it was disturbed.

    Raises:
        RuntimeError: every try was disturbed.
    """
    names = [name for name in clients if system == OURS or CLIENTS[name].has_counterpart]
    if not names:
        return {}
    for _ in range(TRIES_MAX):
        say(f"{system}: {FAULTS[fault].title.lower()}")
        directory = Path(tempfile.mkdtemp(prefix=f"{system}-{fault}-", dir=folder))
        with suppress(Disturbed):
            return run(directory, system, FAULTS[fault], names, is_measured=True)
    raise RuntimeError(
        f"The machine is too busy: {TRIES_MAX} times, a client left its node before the fault."
    )


def as_json(system: str, fault: str, outcomes: Mapping[str, Outcome]) -> dict[str, object]:
    """Return a trial as bench/page/faults.py reads it."""
    return {
        "title": f"{FAULTS[fault].title}, with {TITLES[system]}",
        "system": TITLES[system],
        "fault": FAULTS[fault].title,
        "clients": {CLIENTS[name].title: asdict(each) for name, each in outcomes.items()},
    }


def broken_promises(fault: str, outcomes: Mapping[str, Outcome]) -> list[str]:
    """Return the promises that ringleader has broken in a trial. No timing is among them."""
    found = []
    for client, each in outcomes.items():
        name = f"{CLIENTS[client].title} ({FAULTS[fault].title.lower()})"
        if each.pause_seconds is None:
            found.append(f"{name} did not work again.")
        if each.lost:
            found.append(f"{name} lost {each.lost} acknowledged writes.")
        if fault == ROLLING and (each.errors or each.restarts or each.repeats):
            errors = each.errors + each.restarts
            found.append(f"{name} had {errors} errors and {each.repeats} repeats.")
    return found
