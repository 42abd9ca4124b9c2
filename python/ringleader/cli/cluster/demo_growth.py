"""The end of `ringleader demo`: a node joins the store, and shards move to it."""

from __future__ import annotations

import time

from rich.console import Console

from ringleader.cli.cluster import screens
from ringleader.cli.cluster.wishing import Errand, NotYet
from ringleader.errors import LocalClusterError
from ringleader.node.cluster.local import LocalCluster
from ringleader.node.elastic.report import Status
from ringleader.node.elastic.requests import Add
from ringleader.node.peers import secret

GROW_SECONDS = 120.0
POLL_SECONDS = 0.2


def grow(out: Console, cluster: LocalCluster, dc: str) -> None:
    """Add a node to a datacenter.  Print each step of its moves, then the cluster's table.

    Raises:
        LocalClusterError: it took too long, or a node ended.
    """
    name = f"{dc}-{sum(node.dc == dc for node in cluster.config.nodes) + 1}"
    errand, made = Errand(str(cluster.directory), as_json=False), secret.new()
    errand.out = out
    try:
        place = f"--dc {dc} --zone {name} --weight 2"
        out.print(f"$ ringleader cluster add {name} {place}", style="bold")
        errand.wish(Add(name, secret.key_of(made), dc, name, 2))
        out.print(f"$ ringleader join ADDRESS --secret SECRET --dir {name}", style="bold")
        cluster.join(name, made)
        status = _follow(errand, cluster, name)
    except NotYet as error:
        raise LocalClusterError(f"{name} was not added: {error}") from error
    out.print("$ ringleader cluster status", style="bold")
    for part in screens.status_screen(status):
        out.print(part)


def _follow(errand: Errand, cluster: LocalCluster, name: str) -> Status:
    begun, shown = time.perf_counter(), set()
    while (took := time.perf_counter() - begun) < GROW_SECONDS and not cluster.ended():
        status = errand.status()
        for move in status.moves:
            if move.step != "waits" and (step := (move.group, move.target, move.step)) not in shown:
                shown.add(step)
                errand.out.print(f"{took:5.1f} s", *screens.move_lines([move]))
        is_done = not status.problems and all(job.state != "running" for job in status.jobs)
        if is_done and any(node.name == name and node.leads for node in status.nodes):
            errand.say(f"After {took:.1f} s, {name} has its share of the shards.")
            return status
        time.sleep(POLL_SECONDS)
    raise NotYet("\n".join([*errand.seen.problems, *cluster.tail(name)]))
