"""`ringleader join`: makes this machine a node of a running cluster."""

from __future__ import annotations

import os
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import click

from ringleader.cli.cluster.serve import TransientStartError, serve
from ringleader.cli.progress import working
from ringleader.errors import RefusedError, SettingError, UnreachableError

if TYPE_CHECKING:
    from ringleader.runtime.config.cluster import Tls
    from ringleader.runtime.membership.joining import JoinClient, JoinTerms

_PORT = click.IntRange(1, 65_535)
_FILE = click.Path(exists=True, dir_okay=False)


def _address(context: click.Context, parameter: click.Parameter, text: str) -> tuple[str, int]:
    host, _, port = text.rpartition(":")
    if not host.strip("[]") or not port.isdecimal():
        raise click.BadParameter("write HOST:PEER_PORT, as `ringleader cluster add` prints it")
    return host.strip("[]"), _PORT.convert(int(port), parameter, context)


@click.command()
@click.argument("address", callback=_address)
@click.option(
    "--secret",
    required=True,
    envvar="RINGLEADER_SECRET",
    show_envvar=True,
    help="From `ringleader cluster add` or `replace`.",
)
@click.option("--dir", "directory", required=True, metavar="DIR", help="An empty data directory.")
@click.option("--host", default="", help="Where others reach it.  [default: as ADDRESS sees it]")
@click.option("--bind", default="", help="Address to listen on.  [default: --host]")
@click.option("--port", type=_PORT, metavar="PORT", help="For clients.")
@click.option("--peer-port", type=_PORT, metavar="PORT", help="For other nodes.")
@click.option("--http-port", type=_PORT, metavar="PORT", help="For metrics and health.")
@click.option("--locks-port", type=_PORT, metavar="PORT", help="For the lock service.")
@click.option("--second-port", type=_PORT, metavar="PORT", help="For cluster clients.")
@click.option("--cert", type=_FILE, help="This node's certificate, if the cluster uses TLS.")
@click.option("--key", type=_FILE, help="Its private key.")
@click.option("--ca", type=_FILE, help="The authority's certificate, only if nodes use TLS.")
@click.option("--no-serve", is_flag=True, help="Only write the directory, then exit.")
@click.option("--until-eof", is_flag=True, hidden=True, help="Stop when standard input ends.")
def join(
    address: tuple[str, int],
    secret: str,
    directory: str,
    host: str,
    bind: str,
    cert: str | None,
    key: str | None,
    ca: str | None,
    no_serve: bool,
    until_eof: bool,
    **ports: int | None,
) -> None:
    """Join a running cluster, and serve.

    ADDRESS is the host and peer port of any node.  The new node takes over that node's ports,
    settings and passwords, over an encrypted connection.  With --port, its other ports shift by as
    much.  The settings go to DIR/node.toml, the clients' password to DIR/password.

    After an interruption, repeat the command.  Later starts: `ringleader serve --dir DIR`.  The
    exit codes are those of `serve`.
    """
    if bool(cert) != bool(key) or (ca and not cert):
        raise click.UsageError("TLS needs both --cert and --key.")
    from ringleader.runtime.config.cluster import Tls
    from ringleader.runtime.membership import standalone
    from ringleader.runtime.peers.secret import key_of

    shared, folder = key_of(secret), Path(directory)
    if standalone.has_joined(folder, shared):
        click.echo(f"{folder} has joined already: it keeps its addresses and settings")
    else:
        # Links stay links: a renewal may point them elsewhere.
        cert, key, ca = (os.path.abspath(each) if each else "" for each in (cert, key, ca))
        given = {kind: port for kind, port in ports.items() if port}
        try:
            _join(address, shared, folder, host, bind, given, Tls(cert, key, ca, peers=bool(ca)))
        except UnreachableError as error:
            raise TransientStartError(f"{error}.  It is safe to repeat this command") from error
    if not no_serve:
        click.get_current_context().invoke(serve, directory=directory, until_eof=until_eof)


def _terms(newcomer: JoinClient, address: tuple[str, int], tls: Tls) -> JoinTerms:
    """The first request.  If no peer port answers it, the error says what listens there."""
    from ringleader.cli.cluster import resp, wrong_port

    try:
        return newcomer.terms()
    except (RefusedError, UnreachableError) as error:
        if isinstance(error, RefusedError) and error.__cause__ is None:
            raise  # a node has refused, with its own reason
        if words := wrong_port.diagnose(address, resp.tls(None, insecure=bool(tls.cert))):
            raise RefusedError(words) from error
        if isinstance(error, UnreachableError) and error.__cause__ is not None:
            raise TransientStartError(
                f"{error}.  Check that the node runs, and that this is its peer port: "
                f"{wrong_port.ADDRESS_HINT}"
            ) from error
        raise


def _join(
    address: tuple[str, int],
    key: bytes,
    folder: Path,
    host: str,
    bind: str,
    ports: dict[str, int],
    tls: Tls,
) -> None:
    from ringleader.runtime.config.cluster import ClusterConfig, NodeConfig
    from ringleader.runtime.membership import joining, standalone
    from ringleader.runtime.membership.map.cluster_map import decode
    from ringleader.runtime.monitor import certificates
    from ringleader.storage import durable

    if host in ("0.0.0.0", "::"):
        raise SettingError(f"nobody can reach --host {host}: give it as --bind")
    newcomer = joining.JoinClient(address, key, tls)
    with working("asking the cluster"):
        terms = _terms(newcomer, address, tls)
    name, host, ports = terms.name, host or terms.host, joining.ports_for(terms, ports)
    tls = replace(tls, clients=terms.tls_clients)
    if tls.clients and not tls.cert:
        raise SettingError("the cluster's clients use TLS: give --cert and --key")
    if tls.cert and not (tls.clients or tls.peers):
        raise SettingError("the cluster uses no TLS: leave out --cert and --key")
    joining.check_ports(bind or host, ports)
    nodes = (NodeConfig(name, "", "", host, 0, 0, 0),)
    alone = ClusterConfig(name="", shards=1, replicas=1, nodes=nodes, tls=tls)
    if faults := certificates.check_certificate(alone, name).faults:
        raise SettingError("\n".join(faults))
    with durable.removed_if_empty(folder), working("joining"):
        welcome = newcomer.apply(folder, host, ports)
    map = decode(welcome.map)
    standalone.write_directory(folder, name, key, map, welcome.settings, tls, bind)
    count = sum(name in shard.goal for shard in map.shards)
    coming = "1 shard is on its way" if count == 1 else f"{count} shards are on their way"
    click.echo(f"{name} joined {map.head.name} at epoch {map.epoch}; {coming}")
