"""A real Traefik follows its routes by keyspace events, also when the leader is killed."""

import http.client
import shutil
import subprocess
from contextlib import closing
from pathlib import Path

import pytest
from cluster.processes import ROOT, Cluster, wait_until
from frameworks.test_killed_leader import SETTINGS, running
from support.ports import free_ports


def program() -> str:
    """Debian lacks Traefik, so it is installed below build/ unless it is on the path."""
    if found := shutil.which("traefik"):
        return found
    prefix = ROOT / "build/traefik"
    if not (prefix / "bin/traefik").exists():
        if not shutil.which("micromamba"):
            pytest.skip("This test needs traefik, or micromamba to install it from conda-forge.")
        install = ["micromamba", "create", "-qy", "-p", str(prefix), "-c", "conda-forge", "traefik"]
        subprocess.run(install, check=True)
    return str(prefix / "bin/traefik")


@pytest.mark.soak
def test_traefik_follows_its_routes_through_a_killed_leader(tmp_path: Path) -> None:
    traefik, (port,) = program(), free_ports(1)

    def is_served(route: str) -> bool:
        with closing(http.client.HTTPConnection("127.0.0.1", port, 10)) as connection:
            connection.request("GET", f"/{route}")
            return connection.getresponse().status == 200

    def replace(old: str, new: str) -> None:
        rule, service = "traefik/http/routers/%s/rule", "traefik/http/routers/%s/service"
        pairs = rule % new, f"Path(`/{new}`)", service % new, "ping@internal"
        wait_until(lambda: cluster.call(other, "MSET", *pairs), "the route is stored")
        cluster.call(other, "DEL", rule % old, service % old)
        wait_until(lambda: is_served(new) and not is_served(old), f"only /{new} is served", 120)

    with Cluster(tmp_path / "cluster", settings=SETTINGS) as cluster:
        cluster.start()
        cluster.healthy("eu-1")
        leader = cluster.leader("traefik")
        one, other = (name for name in cluster.nodes if name != leader)
        options = (
            f"--providers.redis.endpoints=127.0.0.1:{cluster.nodes[one].port}",
            f"--entrypoints.web.address=127.0.0.1:{port}",
            "--ping.manualrouting=true",
            "--global.checknewversion=false",
        )
        with running([traefik, *options], port, tmp_path):
            replace("none", "first")
            replace("first", "second")
            cluster.kill(leader)
            replace("second", "third")
            replace("third", "fourth")
