"""The README's steps for Compose work on podman, with the image that deploy/Dockerfile builds.

The build needs the packages of Debian, conda-forge and PyPI. It runs in the root of `debian`, and
is kept in that module's cache. So it compiles again only after a change to a compiled source.
"""

import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from cluster import debian
from cluster.machines import install
from cluster.processes import ROOT, wait_until
from support.deploy import block
from support.needs import give_up, needs_micromamba

pytestmark = pytest.mark.needs("docker-compose")

#: What the build needs to reach the packages as this machine does.
NETWORK_FILES = "/etc/resolv.conf", "/etc/hosts", "/etc/ssl/certs/ca-certificates.crt"
BUILD = """
/src/.ci/image --build-arg RINGLEADER_BUILD=unoptimized
buildah push --quiet localhost/ringleader docker-archive:/root/image.tar:ringleader
buildah rmi --prune
"""
#: A machine in namespaces can neither raise limits, nor count on controllers of cgroups.
CONTAINERS_CONF = """
[containers]
cgroups = "disabled"
default_ulimits = []
default_sysctls = []
keyring = false
[network]
network_backend = "netavark"
"""
DOCKER = """
[ "$1" = compose ] || exec podman "$@"
DOCKER_HOST=unix:///run/podman/podman.sock exec /opt/docker-compose "${@:2}"
"""


def build_image(home: Path) -> None:
    """Write the image to `image.tar` in this folder."""
    needs_micromamba()
    with debian.locked(f"builder-{debian.base().name}") as kept:
        (storage := kept / "containers").mkdir(parents=True, exist_ok=True)
        mounts = [f"ro:{ROOT}:/src", f"rw:{storage}:/var/lib/containers", f"rw:{home}:/root"]
        mounts += [f"ro:{it}:{it}" for it in NETWORK_FILES]
        mounts.append(f"ro:{shutil.which('micromamba')}:/usr/local/bin/micromamba")
        command = [*debian.entering(kept / "disk", mounts), "bash", "-ec", BUILD]
        subprocess.run(command, env=debian.ENVIRONMENT, stdin=subprocess.DEVNULL, check=True)


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[debian.Debian]:
    """A machine without a network, on which `docker` is podman, and has the image."""
    compose = str(shutil.which("docker-compose"))
    if subprocess.check_output([compose, "version", "--short"]).startswith(b"1."):
        give_up("The test needs version 2 or newer of docker-compose, which conda-forge has.")
    install(tmp_path / "bin", {"docker": DOCKER})
    (tmp_path / "containers").mkdir()  # podman's overlays cannot be on the machine's own
    mounts = [f"ro:{tmp_path / 'bin'}:/opt/stand-ins", f"ro:{compose}:/opt/docker-compose"]
    mounts.append(f"rw:{tmp_path / 'containers'}:/var/lib/containers")
    it = debian.Debian(tmp_path, "docker", None, mounts)
    it.put("/etc/containers/containers.conf", CONTAINERS_CONF)
    shutil.copytree(ROOT / "deploy", it.home / "deploy", ignore=shutil.ignore_patterns("*.service"))
    build_image(it.home)
    try:
        it.boot()
        it.run("systemctl start podman.socket; podman load -q -i image.tar; rm image.tar")
        yield it
    finally:
        it.cut_power()


@pytest.mark.soak
def test_the_cluster_starts_and_keeps_its_data(machine: debian.Debian) -> None:
    def run(commands: str) -> str:
        return machine.run(f"cd deploy\n{commands}")

    def redis(port: int, command: str) -> str:
        login = block("REDISCLI_AUTH=$(sed").splitlines()[0]
        return run(f"{login}\nredis-cli -p {port} {command}").strip()

    machine.run(block("cat > .env"))
    run(block("docker compose up --wait"))
    status = run("docker compose exec node-1 ringleader status --wait 300")
    assert len(re.findall(r"^node-\d .* ready ", status, re.MULTILINE)) == 3
    assert run(block("set greeting hello")).split() == ["OK", "hello"]
    assert run("docker compose exec node-1 id -u").strip() == "10001"

    run("docker compose kill node-1")
    wait_until(lambda: redis(7002, "set later yes") == "OK", "two nodes serve", 120, step=1)
    run("docker compose down; docker compose up --wait")
    run("docker compose exec node-1 ringleader status --wait 300")
    assert [redis(7001, f"get {key}") for key in ("greeting", "later")] == ["hello", "yes"]

    run("docker compose rm --stop --force node-3; docker volume rm ringleader_node-3")
    run("docker compose up --wait; docker compose exec node-3 ringleader status --wait 300")
    assert " 2 keys " in run("docker compose exec node-3 ringleader backup /tmp/orders.backup")
    run("docker compose down --volumes")
    assert run("docker volume ls --quiet") == ""
