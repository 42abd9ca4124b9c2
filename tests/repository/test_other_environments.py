"""The checks that build an environment of their own. They are tests, so that the soak runs them."""

import os
import subprocess
import sysconfig
import tempfile
import venv
from pathlib import Path

import pytest
from repository.test_docs import PROGRAM
from support.needs import needs_micromamba, needs_root

from ringleader import kernels

pytestmark = pytest.mark.soak

ROOT = Path(__file__).parents[2]


def check(*command: str) -> None:
    own = ("PYTEST_", "MAKE", "RINGLEADER_SOAK", "RINGLEADER_SEED", "RINGLEADER_NEEDS_ALL")
    env = {name: value for name, value in os.environ.items() if not name.startswith(own)}
    # `timeout` also ends the script's children, before pytest gives up on the test.
    command = ("timeout", "23m", *command)
    assert subprocess.run(command, cwd=ROOT, env=env, stdin=subprocess.DEVNULL).returncode == 0


@pytest.mark.parametrize("tiers", ["not soak", "soak"])
def test_the_kernels_under_the_sanitizers(tiers):
    check(".ci/sanitize", "-m", tiers)


def test_the_kernels_for_avx512_in_emulation():
    if kernels.simd_supported() == "avx512":
        pytest.skip("This CPU has AVX-512, so the other tests run those kernels on hardware.")
    if kernels.simd_supported() != "avx2":
        pytest.skip("The emulation of AVX-512 needs a CPU with AVX2.")
    needs_micromamba()
    check(".ci/emulated")


def test_the_public_api_in_plain_python():
    check(".ci/plain")


def test_the_frameworks_with_several_shards():
    check(".ci/frameworks", "--shards", "3")


@pytest.mark.parametrize("version", ["3.14", "3.15"])
def test_each_way_to_install(version):
    check(".ci/wheel", version)


def test_other_platforms():
    needs_root()
    check(".ci/platforms", "--quick")


@pytest.mark.needs("java")
def test_engines():
    check(".ci/engines")


def test_the_guide_to_sharing_files_runs_with_pytorch():
    """PyTorch takes gigabytes, so it gets a venv that sees our packages and is deleted again."""
    ((source, name, shown),) = PROGRAM.findall(
        (ROOT / "docs/howto/share-files.md").read_text("utf-8")
    )
    with tempfile.TemporaryDirectory() as folder:
        venv.create(folder, symlinks=True)
        python = f"{folder}/bin/python"
        ours = f"import site; site.addsitedir({sysconfig.get_path('purelib')!r})"
        (next(Path(folder).glob("lib/*/site-packages")) / "base.pth").write_text(ours, "utf-8")
        check(python, "-m", "pip", "install", "--quiet", "--no-compile", "--group", "pytorch")
        Path(folder, name).write_text(source, "utf-8")
        done = subprocess.run([python, name], cwd=folder, capture_output=True, encoding="utf-8")
    assert done.stdout == shown, done.stderr
