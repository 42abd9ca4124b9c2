"""ZooKeeper's four-letter words, for clients and health checks that expect them."""

from __future__ import annotations

from itertools import islice

from ringleader.services.locks.connection import ATTACHED, Floor, Speaker

#: Clients decide by this number what to try.
_VERSION = "3.8.0-ringleader"
_LINES_MAX = 10_000
_CLIENTS_MAX = 5_000
_PATH_SHOWN = 512


def answer(floor: Floor, word: bytes) -> bytes:
    """Nobody shows a password before a word.  So if there is one, only four words are answered."""
    if word == b"ruok":
        return b"imok"
    if word == b"isro":
        return b"ro" if floor.courier.is_cut_off else b"rw"
    allowed = {b"srvr": _srvr, b"envi": _envi}
    if not floor.settings.password:
        allowed |= {b"stat": _stat, b"mntr": _mntr, b"conf": _conf}
        if floor.settings.all_words:
            allowed |= {b"cons": _cons, b"dump": _dump, b"wchs": _wchs}
    if word not in allowed:
        return word + b" is not executed because it is not in the whitelist.\n"
    return "".join(f"{line}\n" for line in allowed[word](floor)).encode()


def _mode(floor: Floor) -> str:
    if floor.courier.is_cut_off:
        return "read-only"
    if len(floor.settings.replicas) == 1:
        return "standalone"
    return "leader" if floor.group.leadership()[0] == floor.settings.name else "follower"


def _envi(floor: Floor) -> list[str]:
    return ["Environment:", f"zookeeper.version={_VERSION}"]


def _srvr(floor: Floor) -> list[str]:
    """Monitors read these lines by their position, so they are exactly those of ZooKeeper."""
    return [
        f"Zookeeper version: {_VERSION}",
        "Latency min/avg/max: {}/{}/{}".format(*floor.traffic.latency_ms()),
        f"Received: {floor.requests}",
        f"Sent: {floor.traffic.sent}",
        f"Connections: {len(floor.speakers)}",
        f"Outstanding: {floor.traffic.outstanding}",
        f"Zxid: {floor.machine.tree.zxid:#x}",
        f"Mode: {_mode(floor)}",
        f"Node count: {len(floor.machine.tree.nodes)}",
    ]


def _stat(floor: Floor) -> list[str]:
    version, *rest = _srvr(floor)
    clients = [_client(each, "") for each in islice(floor.speakers, _CLIENTS_MAX)]
    return [version, "Clients:", *clients, "", *rest]


def _client(speaker: Speaker, more: str) -> str:
    counts = f"queued={speaker.outstanding},recved={speaker.received},sent={speaker.sent}"
    return f" /{speaker.address}[{int(speaker.state == ATTACHED)}]({counts}{more})"


def _mntr(floor: Floor) -> list[str]:
    tree, traffic = floor.machine.tree, floor.traffic
    least_ms, mean_ms, most_ms = traffic.latency_ms()
    return [
        f"zk_version\t{_VERSION}",
        f"zk_server_state\t{_mode(floor)}",
        f"zk_uptime\t{round(1000 * (floor.group.now_s() - traffic.began_s))}",
        f"zk_avg_latency\t{mean_ms}",
        f"zk_max_latency\t{most_ms}",
        f"zk_min_latency\t{least_ms}",
        f"zk_packets_received\t{floor.requests}",
        f"zk_packets_sent\t{traffic.sent}",
        f"zk_outstanding_requests\t{traffic.outstanding}",
        f"zk_num_alive_connections\t{len(floor.speakers)}",
        f"zk_global_sessions\t{len(floor.machine.sessions)}",
        f"zk_znode_count\t{len(tree.nodes)}",
        f"zk_watch_count\t{floor.reads.watches.count}",
        f"zk_ephemerals_count\t{sum(map(len, tree.ephemerals.values()))}",
        f"zk_approximate_data_size\t{tree.size}",
        *(f"zk_{name}\t{value}" for name, value in floor.settings.measure().items()),
    ]


def _conf(floor: Floor) -> list[str]:
    settings = floor.settings
    return [
        f"minSessionTimeout={settings.timeout_ms_min}",
        f"maxSessionTimeout={settings.timeout_ms_max}",
        f"serverId={sorted({*settings.replicas, settings.name}).index(settings.name) + 1}",
    ]


def _cons(floor: Floor) -> list[str]:
    shown = islice(floor.speakers, _CLIENTS_MAX)
    return [*(_client(it, f",sid={it.session:#x},to={it.timeout_ms}") for it in shown), ""]


def _dump(floor: Floor) -> list[str]:
    ephemerals = floor.machine.tree.ephemerals
    lines = [f"Sessions with Ephemerals ({len(ephemerals)}):"]
    for session, paths in ephemerals.items():
        lines.append(f"{session:#x}:")
        lines += ["\t" + path[:_PATH_SHOWN].decode(errors="replace") for path in paths]
        if len(lines) > _LINES_MAX:
            return [*lines[:_LINES_MAX], "..."]
    return lines


def _wchs(floor: Floor) -> list[str]:
    watches = floor.reads.watches
    return [
        f"{len(watches.by_watcher)} connections watching {len(watches.by_path)} paths",
        f"Total watches:{watches.count}",
    ]
