"""ZooKeeper's four-letter words, for clients and health checks that expect them."""

from __future__ import annotations

from itertools import islice

from ringleader.cell.speaker import Floor, Speaker

#: Clients decide by this number what to try.
_VERSION = "3.8.0-ringleader"
_LINES_MAX = 10_000
_PATH_SHOWN = 512


def answer(floor: Floor, word: bytes) -> bytes:
    """Nobody shows a password before a word.  So if there is one, only four words are answered."""
    if word == b"ruok":
        return b"imok"
    if word == b"isro":
        return b"ro" if floor.courier.is_cut_off else b"rw"
    allowed = {b"srvr": _srvr, b"envi": _envi}
    if not floor.settings.password:
        allowed |= {b"stat": _srvr, b"mntr": _mntr, b"conf": _conf}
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
    return [
        f"Zookeeper version: {_VERSION}",
        f"Received: {floor.requests}",
        f"Connections: {len(floor.speakers)}",
        f"Zxid: {floor.machine.tree.zxid:#x}",
        f"Mode: {_mode(floor)}",
        f"Node count: {len(floor.machine.tree.nodes)}",
    ]


def _mntr(floor: Floor) -> list[str]:
    tree = floor.machine.tree
    return [
        f"zk_version\t{_VERSION}",
        f"zk_server_state\t{_mode(floor)}",
        f"zk_packets_received\t{floor.requests}",
        f"zk_num_alive_connections\t{len(floor.speakers)}",
        f"zk_global_sessions\t{len(floor.machine.sessions)}",
        f"zk_znode_count\t{len(tree.nodes)}",
        f"zk_watch_count\t{floor.reads.watches.count}",
        f"zk_ephemerals_count\t{sum(map(len, tree.ephemerals.values()))}",
        f"zk_approximate_data_size\t{tree.size}",
    ]


def _conf(floor: Floor) -> list[str]:
    settings = floor.settings
    return [
        f"minSessionTimeout={settings.timeout_ms_min}",
        f"maxSessionTimeout={settings.timeout_ms_max}",
        f"serverId={sorted({*settings.replicas, settings.name}).index(settings.name) + 1}",
    ]


def _cons(floor: Floor) -> list[str]:
    def line(speaker: Speaker) -> str:
        address = b"".join(each[3:] for each in speaker.who if each.startswith(b"ip:")).decode()
        return f" /{address}(sid={speaker.session:#x},to={speaker.timeout_ms})"

    return [line(speaker) for speaker in islice(floor.speakers, _LINES_MAX)]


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
