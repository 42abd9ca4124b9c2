"""`ringleader cluster upgrade`: the nodes' releases, and the level in force."""

from __future__ import annotations

import asyncio
import time
from typing import TYPE_CHECKING, Any

import click

from ringleader.cli.as_json import json_option, print_json
from ringleader.cli.cluster.options import (
    EXIT_NOT_YET,
    cluster_directory,
    config_option,
    dir_option,
    refusals,
)
from ringleader.cli.progress import working
from ringleader.errors import RingleaderError

if TYPE_CHECKING:
    from ringleader.runtime.config.cluster import ClusterConfig, NodeConfig

#: Nodes announce a new level to each other at once, but a busy machine may answer late.
SPREAD_SECONDS = 10.0


@click.command()
@dir_option
@config_option
@click.option(
    "--finish",
    is_flag=True,
    help="Put the newest level in force.  This cannot be undone: afterwards, older releases cannot "
    "use the data.",
)
@click.option("--dry-run", is_flag=True, help="Change nothing, even with --finish.")
@json_option
def upgrade(
    directory: str | None, file: str | None, finish: bool, dry_run: bool, as_json: bool
) -> None:
    """Show each node's release, and finish an upgrade.

    First install the new release on one node after the other.  Until you run this with --finish,
    you can go back to the old release.  Exit codes: 0 the newest level is in force on all nodes; 1
    not yet; 2 refused, with the reason on standard error.
    """
    finish = finish and not dry_run
    from ringleader.cli.cluster.finding import cluster_of
    from ringleader.cli.tables import console
    from ringleader.runtime.monitor.collect import collect_status

    with refusals(as_json=as_json), working("asking the nodes"):
        config = cluster_of(cluster_directory(directory, file), file, secrets=finish)
        seen = asyncio.run(collect_status(config))
        newest = max((node["knows"] or 0 for node in seen["nodes"]), default=0)
        reasons = missing(seen, newest)
        if not reasons and not is_active(seen, newest) and finish:
            reasons = asyncio.run(_finish(config, newest))
            seen = asyncio.run(collect_status(config))
    is_done = not reasons and is_active(seen, newest)
    if is_done:
        words = f"Level {newest} is in force on all nodes."
    elif reasons:
        words = f"Not yet: level {newest or 'unknown'} needs all nodes."
    else:
        words = f"All nodes know level {newest}.  To put it in force, use --finish."
    due = next_to_restart(seen, newest)
    if as_json:
        keys = ("name", "alive", "version", "level", "knows")
        nodes = [{key: node[key] for key in keys} for node in seen["nodes"]]
        result = {"outcome": "done" if is_done else "not yet", "message": words, "nodes": nodes}
        print_json(result | {"reasons": reasons, "next": due}, indent=2)
    else:
        advice = [f"{due} may restart next: all nodes serve."] if due else []
        console().print(nodes_table(seen), "", *reasons, *advice, words, sep="\n")
    if not is_done:
        click.get_current_context().exit(EXIT_NOT_YET)


def next_to_restart(seen: dict[str, Any], newest: int) -> str | None:
    """The node of an older level that leads least, if no group is a leader or a voter short."""
    from ringleader.runtime.monitor.collect import is_serving

    if not is_serving(seen):
        return None
    older = [(node["leads"], node["name"]) for node in seen["nodes"] if node["knows"] < newest]
    return min(older)[1] if older else None


def missing(seen: dict[str, Any], newest: int) -> list[str]:
    """The nodes that do not know the newest level or do not answer, with the reason."""
    return [
        f"{node['name']} does not answer: {node['trouble']}"
        if not node["alive"]
        else f"{node['name']} runs {node['version']}, which knows levels up to {node['knows']}"
        for node in seen["nodes"]
        if not node["alive"] or node["knows"] < newest
    ]


def is_active(seen: dict[str, Any], level: int) -> bool:
    """Whether this level is in force on every node."""
    return all(node["alive"] and node["level"] >= level for node in seen["nodes"])


def nodes_table(seen: dict[str, Any]) -> Any:
    """A line for each node."""
    from rich.table import Table

    from ringleader.cli.tables import TABLE_STYLE

    table = Table(**TABLE_STYLE)
    for header in ("node", "version"):
        table.add_column(header)
    for header in ("level in force", "knows levels up to"):
        table.add_column(header, justify="right")
    for node in seen["nodes"]:
        said = [node["version"], node["level"], node["knows"]] if node["alive"] else ["", "", ""]
        table.add_row(node["name"], *map(str, said))
    return table


async def _finish(config: ClusterConfig, level: int) -> list[str]:
    """Ask a node to put a level in force.  Returns the reasons why that is not possible yet, or []
    when it is in force on all nodes.

    Raises:
        RingleaderError: the node refused.
        OSError: no node can be reached.
    """
    from ringleader.runtime.monitor.collect import collect_status

    error: OSError = OSError("the cluster has no nodes")
    for node in config.nodes:
        try:
            if reasons := await _ask(config, node, level):
                return reasons
            break
        except OSError as caught:
            error = caught
    else:
        raise error
    until = time.monotonic() + SPREAD_SECONDS
    while not is_active(seen := await collect_status(config), level):
        if time.monotonic() > until:
            return [
                f"{each['name']} has not reported the new level yet"
                for each in seen["nodes"]
                if not each["alive"] or each["level"] < level
            ]
        await asyncio.sleep(0.1)
    return []


async def _ask(config: ClusterConfig, node: NodeConfig, level: int) -> list[str]:
    from ringleader.cli.cluster.resp import RespConnection, RespError, describe_error, tls

    context = tls(config.tls.ca if config.tls.clients else None)
    try:
        async with asyncio.timeout(SPREAD_SECONDS):
            connection = await RespConnection.open(
                node.host, node.port, password=config.password, tls=context
            )
            try:
                await connection.call(b"CLUSTER", b"LEVEL", b"%d" % level)
            finally:
                connection.close()
    except RespError as error:
        kind, _, words = str(error).partition(" ")
        if kind == "NOTYET":
            return words.split("; ")
        raise RingleaderError(f"{node.name} refuses: {error}") from error
    except TimeoutError as error:
        raise OSError(f"{node.name} does not answer") from error
    except OSError as error:
        raise OSError(f"{node.name} cannot be reached: {describe_error(error)}") from error
    return []
