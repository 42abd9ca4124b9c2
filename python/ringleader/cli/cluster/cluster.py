"""`ringleader cluster`: its commands and their options.  `errands` carries them out."""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import Any

import click

from ringleader.cli.as_json import json_option
from ringleader.cli.cluster.options import EXIT_NOT_YET, config_option, dir_option
from ringleader.cli.cluster.upgrade import upgrade


@click.group(commands=[upgrade])
def cluster() -> None:
    """Grow, shrink and change a running cluster.

    These commands need the cluster's admin.key, which is in every node's directory.  --dir may
    also name a directory with a copy of that file.  A copy works until the key changes: with
    `rotate-key`, and whenever a node is removed.

    It is safe to repeat a command.  Ctrl-C stops the watching, not the work.  Exit codes: 0 done;
    1 not yet; 2 refused, with the reason on standard error and nothing changed.
    """


_dry_run = click.option("--dry-run", is_flag=True, help="Show the plan, and change nothing.")
_wait = click.option(
    "--wait", metavar="TIME", help="Stop watching after this time, such as 0 or 10m."
)


def _admin_command(declared: Callable[[], None]) -> click.Command:
    """Make a command of a function that has only its name, help and options."""
    name = declared.__name__.rstrip("_").replace("_", "-")

    @cluster.command(name)
    @dir_option
    @config_option
    @json_option
    @functools.wraps(declared)
    def command(**given: Any) -> None:
        from ringleader.cli.cluster import admin_commands

        if not admin_commands.run(name, **given):
            click.get_current_context().exit(EXIT_NOT_YET)

    return command


@_admin_command
@click.option("--watch", is_flag=True, help="First watch all jobs to their end.")
@_wait
def status() -> None:
    """Show the nodes, the policy and the jobs.

    A move that has stood still for 30 seconds is shown with the reason.  The exit code is 1 if
    there is a problem.
    """


@_admin_command
@click.argument("name")
@click.option("--dc", metavar="NAME", help="Its datacenter.  Default: the only one.")
@click.option("--zone", metavar="NAME", default="", help="Its zone.")
@click.option("--weight", default=1.0, show_default=True, help="Its share, relative to others.")
@_dry_run
def add() -> None:
    """Invite a machine, and print the command with which it joins.

    The secret admits one machine, within an hour.  Another `add` of the name replaces it, and
    `remove` withdraws it.
    """


@_admin_command
@click.argument("words", metavar="[NODE] KEY=VALUE...", nargs=-1, required=True)
@_dry_run
@_wait
def set_() -> None:
    """Change a node, or the cluster's policy.

    \b
    Of a node, as in `set eu-1 weight=2 zone=eu-c`:
      weight, dc, zone    replicas move to match
      host, port, peer-port, http-port, locks-port, second-port
                          one node at a time: restart it next.  If that fails,
                          correct the address, and start it again.  Without a
                          quorum, use `ringleader readdress`

    \b
    Of the cluster, as in `set replicas eu=3,us=2`:
      replicas        of each shard: a number, or one for each datacenter
      lock-replicas   of the lock service; 0: up to five
      leaders         datacenters, best first: eu,us
      rate            what one node sends for moves: 32MB/s
      moves           at a time, to one node and from one node: 2
      repair-after    when a dead node's replicas are made anew: 30m, or never
      moved           who gets -MOVED: auto (cluster clients), always, never
    """


@_admin_command
@click.argument("node")
@click.option("--for", "time", metavar="TIME", default="1h", show_default=True, help="0 ends it.")
@_dry_run
@_wait
def drain() -> None:
    """Prepare a node for a stop: others lead, its data stays, and no repair begins.

    The command fails unless every group keeps an up-to-date majority without the node.
    """


@_admin_command
@click.argument("node")
@click.option(
    "--gone",
    is_flag=True,
    help="It is lost for good: where it has one of two replicas, the other goes on alone.  "
    "This cannot be cancelled.",
)
@_dry_run
@_wait
def remove() -> None:
    """Move everything off a node, dead or alive, and forget it."""


@_admin_command
@click.argument("old")
@click.argument("new")
@_dry_run
@_wait
def replace() -> None:
    """Give NEW exactly the replicas of OLD, dead or alive, and forget OLD.

    A new name is invited as by `add`, with the place and weight of OLD.
    """


@_admin_command
@_dry_run
@_wait
def rebalance() -> None:
    """Give every node its share: after a cancel, a repair or a split."""


@_admin_command
def plan() -> None:
    """Show the moves that are left until every node has its share."""


@_admin_command
@_dry_run
def pause() -> None:
    """Halt all moves, splits and repairs."""


@_admin_command
@_dry_run
def resume() -> None:
    """Go on after a pause."""


@_admin_command
@click.argument("job", type=int)
@_dry_run
@_wait
def cancel() -> None:
    """End a job.  Copies under way are dropped; what has moved stays.

    A node that was leaving stays, and `replicas` goes back.  Other settings remain.
    """


@_admin_command
@_dry_run
def rotate_key() -> None:
    """Replace the admin key, so that all copies of admin.key stop working.

    Running nodes rewrite their admin.key at once, and stopped ones when they return.  If --dir has
    a copy, it gets the new key too.  Secrets for joining that are still unused end.
    """


@_admin_command
@click.option("--shards", type=int, required=True, help="How many there should be.")
@_dry_run
@_wait
def split() -> None:
    """Split shards in halves, one at a time.  This cannot be undone."""
