"""Reads the pages of a node's HTTP port."""

import http.client
import json
from contextlib import closing
from typing import Any

from cluster.processes import Cluster


def get(cluster: Cluster, name: str, path: str) -> tuple[int, str]:
    """Return the status code and the text of a page, asking from the node's own datacenter."""
    node = cluster.nodes[name]
    with closing(http.client.HTTPConnection(node.host, node.http_port)) as connection:
        connection.sock = cluster.socket_to(node)
        connection.sock.settimeout(5)
        connection.sock.connect((node.host, node.http_port))
        connection.request("GET", path)
        with connection.getresponse() as response:
            return response.status, response.read().decode()


def health(cluster: Cluster, name: str) -> tuple[int, str]:
    return get(cluster, name, "/health")


def status(cluster: Cluster, name: str) -> dict[str, Any]:
    """Return the node's status. An error page raises OSError, which `wait_until` retries."""
    code, text = get(cluster, name, "/status")
    if code != 200:
        raise OSError(f"{name} answers /status with {code}: {text}")
    return json.loads(text)
