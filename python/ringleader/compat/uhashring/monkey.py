"""The drop-in for `uhashring.monkey`, which gives python-memcached a consistent ring."""

from __future__ import annotations

from ringleader._internal.lazy import import_module
from ringleader.compat.uhashring.ring import HashRing

TYPE_CHECKING = False  # `typing` is slow to import
if TYPE_CHECKING:
    from typing import Any

__all__ = ["patch_memcache"]


def patch_memcache() -> None:
    """Make each `memcache.Client` that is created from now on choose its servers by a ring.

    A key goes to the first server on the ring that accepts a connection. As in uhashring, a server
    is named by its host alone, so of several servers on one host only the last is used. The ring
    is the client's attribute `uhashring`.

    Raises:
        ModuleNotFoundError: python-memcached is not installed.
    """
    client_class = import_module("memcache").Client
    construct, choose_by_modulo = client_class.__init__, client_class._get_server

    def construct_with_ring(client: Any, *arguments: Any, **options: Any) -> None:
        construct(client, *arguments, **options)
        client.uhashring = HashRing(
            {
                server.ip: {"instance": server, "port": server.port, "weight": server.weight}
                for server in client.servers
            }
        )

    def choose_by_ring(client: Any, key: Any) -> Any:
        if isinstance(key, tuple):  # The caller has supplied the hash.
            return choose_by_modulo(client, key)
        for _ in range(client._SERVER_RETRIES):
            servers = (settings["instance"] for settings in client.uhashring.range(key))
            if reachable := next((server for server in servers if server.connect()), None):
                return reachable, key
        return None, None

    client_class.__init__, client_class._get_server = construct_with_ring, choose_by_ring
