"""Builds the images of the lab with buildah, as archives that containerd can import.

An image of ringleader comes from deploy/Dockerfile, but gets a wheel in place of the compilation.
The wheel reuses what `make build` has compiled, so the image has the tests' version of Python.
These images are kept in the cache of `cluster.debian`, so only the first run compiles the last
release.
"""

import contextlib
import hashlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import yaml
from cluster import debian, releases
from cluster.processes import ROOT
from kubernetes.lab import CONTAINERD

from ringleader import __version__

#: The name of the image in the guide and in the manifest, without its version.
NAME = "registry.example.com/ringleader"
_STORAGE = """
[storage]
driver = "overlay"
graphroot = "{cache}/storage"
runroot = "{cache}/run"
"""
_PAUSE = """
FROM scratch
COPY busybox /
ENTRYPOINT ["/busybox", "sleep", "1d"]
"""


@contextlib.contextmanager
def _cache() -> Iterator[Path]:
    """Provide the folder in which the images are kept, which no other test uses meanwhile."""
    with debian.locked(f"kubernetes-{debian.PYTHON}") as cache:
        cache.mkdir(exist_ok=True)
        (cache / "storage.conf").write_text(_STORAGE.format(cache=cache), "utf-8")
        yield cache


def _with_buildah(cache: Path, *command: str | Path) -> None:
    """Run a command whose buildah stores its images in the cache, and leaves no mount behind."""
    own = {"CONTAINERS_STORAGE_CONF": str(cache / "storage.conf"), "BUILDAH_ISOLATION": "chroot"}
    subprocess.run(["unshare", "--mount", *command], env=os.environ | own, check=True)


def _build(cache: Path, context: Path, name: str, archive: Path, *options: str) -> None:
    """Build the Dockerfile in a folder, and write the image to an archive."""
    build = "buildah", "build", "--quiet", "--format", "docker", "--pull-never"
    _with_buildah(cache, *build, "--tag", name, *options, context)
    with tempfile.TemporaryDirectory(dir=archive.parent) as folder:
        draft = Path(folder, archive.name)
        _with_buildah(cache, "buildah", "push", "--quiet", name, f"docker-archive:{draft}:{name}")
        draft.rename(archive)
    _with_buildah(cache, "buildah", "rmi", "--prune")


def _without_compilation(dockerfile: str) -> str:
    """Return a Dockerfile that installs the wheels of its context instead of its sources."""
    for pattern, replacement in (
        (r"RUN apt-get (.*\\\n)*.*\n", ""),
        (r'"/src\[node\]"', '--no-index --find-links /src "ringleader[node]"'),
    ):
        dockerfile, count = re.subn(pattern, replacement, dockerfile)
        assert count == 1, f"The Dockerfile no longer has {pattern}"
    return dockerfile


def _build_ringleader(cache: Path, sources: Path, version: str, archive: Path) -> None:
    _with_buildah(cache, ROOT / ".ci/image-base", debian.PYTHON)
    with tempfile.TemporaryDirectory() as context:
        pip = sys.executable, "-m", "pip", "wheel", "--quiet", "--no-build-isolation"
        subprocess.run([*pip, "--wheel-dir", context, f"{sources}[node]"], check=True)
        dockerfile = _without_compilation((sources / "deploy/Dockerfile").read_text("utf-8"))
        Path(context, "Dockerfile").write_text(dockerfile, "utf-8")
        base = "--build-arg", f"BASE=localhost/ringleader-base:{debian.PYTHON}"
        _build(cache, Path(context), f"{NAME}:{version}", archive, *base)


def _fingerprint() -> str:
    """Return a text that changes with the built package, its requirements or its Dockerfile."""
    package = (ROOT / "python/ringleader").rglob("*")
    files = sorted(it for it in package if it.is_file() and it.suffix != ".pyc")
    digest = hashlib.sha256()
    for file in (*files, ROOT / "pyproject.toml", ROOT / "deploy/Dockerfile"):
        digest.update(bytes(file.relative_to(ROOT)) + file.read_bytes())
    return digest.hexdigest()[:16]


def current() -> Path:
    """Return the image of the code under test."""
    with _cache() as cache:
        archive = cache / f"current-{_fingerprint()}.tar"
        if not archive.exists():
            for outdated in cache.glob("current-*.tar"):
                outdated.unlink()
            _build_ringleader(cache, ROOT, __version__, archive)
    return archive


def released_version() -> str:
    """Return the version of the last release, as its chart names it."""
    with tempfile.TemporaryDirectory() as folder:
        releases.check_out(releases.LAST, Path(folder), "deploy/chart/Chart.yaml")
        chart = yaml.safe_load(Path(folder, "deploy/chart/Chart.yaml").read_text("utf-8"))
    return chart["appVersion"]


def released() -> Path:
    """Return the image of the last release."""
    with _cache() as cache:
        archive, sources = cache / f"{releases.LAST}.tar", cache / releases.LAST
        if not archive.exists():
            releases.check_out(releases.LAST, sources)
            _build_ringleader(cache, sources, released_version(), archive)
            shutil.rmtree(sources)
    return archive


def derived(context: Path, name: str) -> Path:
    """Return the image of the Dockerfile in a folder, which begins `FROM ringleader`."""
    with _cache() as cache:
        _build(cache, context, name, context / "image.tar", "--from", f"{NAME}:{__version__}")
    return context / "image.tar"


def pause(folder: Path) -> Path:
    """Return the image that holds the namespaces of each pod."""
    with _cache() as cache, tempfile.TemporaryDirectory() as context:
        shutil.copy(CONTAINERD / "bin/busybox", context)
        Path(context, "Dockerfile").write_text(_PAUSE, "utf-8")
        _build(cache, Path(context), "localhost/pause:1", folder / "pause.tar")
    return folder / "pause.tar"
