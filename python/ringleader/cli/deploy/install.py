"""`ringleader install`: declares the command. `installing` carries it out."""

from __future__ import annotations

from pathlib import Path

import click


@click.command()
@click.argument("folder", type=click.Path(file_okay=False, path_type=Path))
@click.option(
    "--join",
    "address",
    metavar="ADDRESS",
    help="Join a running cluster, as `ringleader cluster add` or `replace` has printed it.",
)
@click.option(
    "--secret", envvar="RINGLEADER_SECRET", show_envvar=True, help="With --join: the secret."
)
@click.option(
    "--restore",
    "backup",
    type=click.Path(dir_okay=False, path_type=Path),
    metavar="FILE",
    help="Fill the nodes' empty directories from this backup, and do not start the nodes yet.",
)
@click.option("--token", type=int, help="With --restore: what the first machine has printed.")
@click.option("--no-start", is_flag=True, help="Install the files, and do not call systemctl.")
def install(
    folder: Path,
    address: str | None,
    secret: str | None,
    backup: Path | None,
    token: int | None,
    no_start: bool,
) -> None:
    """Install a machine's folder from `ringleader init`, and start its nodes.

    Run this as root on that machine. It creates the user ringleader, checks the files, puts them
    into /etc/ringleader, and enables a systemd unit for each node. The data goes to
    /var/lib/ringleader. Other commands then find the cluster without options.

    Repeat the command with a newer folder to apply new certificates or settings. It reloads the
    nodes that run, and `ringleader status` says which need a restart. A file that you have edited
    on the machine is kept. To replace it, delete it first.

    For a further node of a machine, FOLDER may be the node's name, if the machine's folder is in
    the same directory.
    """
    if address and not secret:
        raise click.UsageError("--join needs --secret.")
    if address and backup:
        raise click.UsageError("Give only one of --join and --restore.")
    if token is not None and not backup:
        raise click.UsageError("--token needs --restore.")
    from ringleader.cli.deploy.installing import Installation
    from ringleader.runtime.backup.file import BackupFile

    if backup:
        BackupFile(backup)  # refuse what is no backup before anything changes
    it = Installation(folder)
    it.check(joins=bool(address), restores=bool(backup))
    it.put_files(restores=bool(backup))
    if address and secret:
        it.join(address, secret)
    if backup:
        it.restore(backup, token)
    it.update_joined_nodes()
    if not no_start:
        it.enable(starts=not backup)
