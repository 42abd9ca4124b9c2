"""Programs that only some tests need. A test that lacks one is skipped, and says how to get it.

With RINGLEADER_NEEDS_ALL=1 such a test fails instead. CI sets that after it has installed them.
"""

import os
import shutil
from pathlib import Path
from typing import NoReturn

import pytest

GO_SENTINEL = "/usr/share/gocode/src/github.com/FZambia/sentinel"
#: The Debian package of each program or file.
PACKAGES = {
    GO_SENTINEL: "golang-github-fzambia-sentinel-dev",  # it depends on redigo
    "/usr/bin/python3": "python3",
    "/usr/share/java/curator-recipes.jar": "libcurator-recipes-java",
    "/usr/share/java/zookeeper.jar": "zookeeper",
    "bash": "bash",
    "buildah": "buildah",
    "c++": "g++",
    "cc": "gcc",
    "chromedriver": "chromium-driver",
    "chromium": "chromium",
    "cron": "cron",
    "docker-compose": "docker-compose",  # it must be version 2 or newer, as from Debian 13 on
    "fish": "fish",
    "git": "git",
    "go": "golang-go",
    "haproxy": "haproxy",
    "ip": "iproute2",
    "java": "default-jdk-headless",
    "javac": "default-jdk-headless",
    "make": "make",
    "memcached": "memcached",
    "mkfs.ext4": "e2fsprogs",
    "mmdebstrap": "mmdebstrap",
    "nft": "nftables",
    "nginx": "nginx",
    "node": "nodejs",
    "npm": "npm",
    "nsenter": "util-linux",
    "objdump": "binutils",
    "openssl": "openssl",
    "pgbouncer": "pgbouncer",
    "prometheus": "prometheus",
    "promtool": "prometheus",
    "redis-benchmark": "redis-tools",
    "redis-cli": "redis-tools",
    "redis-server": "redis-server",
    "runuser": "util-linux",
    "setpriv": "util-linux",
    "sidekiq": "ruby-sidekiq",
    "spin": "spin",
    "unshare": "util-linux",
    "useradd": "passwd",
    "valgrind": "valgrind",
}
#: Debian has no Helm, so .ci/kubernetes installs it here.
HELM = Path(__file__).resolve().parents[2] / "build/helm/bin/helm"
NEEDS_ROOT = "Mounting file systems and creating namespaces need root."


def is_installed(name: str) -> bool:
    return Path(name).exists() if name.startswith("/") else shutil.which(name) is not None


def give_up(reason: str) -> NoReturn:
    """Skip the test or module because something is not installed."""
    if os.environ.get("RINGLEADER_NEEDS_ALL") == "1":
        pytest.fail(reason)
    pytest.skip(reason, allow_module_level=True)


def needs(*names: str) -> None:
    """Skip the test unless these programs and files are installed."""
    packages = {name: PACKAGES[name] for name in names}
    if missing := sorted({packages[name] for name in names if not is_installed(name)}):
        give_up(f"Programs are missing: sudo apt-get install {' '.join(missing)}")


def needs_micromamba() -> None:
    if not is_installed("micromamba"):
        give_up("This test takes packages from conda-forge: install micromamba")


def needs_helm() -> None:
    if not HELM.exists():
        give_up("Helm is missing: install micromamba, and run .ci/kubernetes")


def needs_root() -> None:
    if os.geteuid() != 0:
        pytest.skip(NEEDS_ROOT)
