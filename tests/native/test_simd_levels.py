"""One switch sets the level of SIMD instructions in every kernel that has a choice."""

import os
import platform
import subprocess

import pytest

from ringleader import kernels
from ringleader.errors import SettingError

pytestmark = pytest.mark.skipif(kernels.PURE, reason="The references have only scalar code.")


def switched():
    loaded = (getattr(kernels, name) for name in kernels.KERNELS)
    return [kernel for kernel in loaded if hasattr(kernel, "_force_simd")]


def test_every_kernel_follows_the_switch(simd):
    level = kernels.SIMD_LEVELS.index(simd)
    assert {kernels.digests, kernels.keyspace} < set(switched())
    assert {kernel._force_simd(level) for kernel in switched()} == {level}


def test_an_unknown_level_changes_nothing():
    before = kernels.simd()
    with pytest.raises(SettingError):
        kernels.force_simd("sse")
    for wrong in (-1, len(kernels.SIMD_LEVELS)):
        with pytest.raises(ValueError, match="SIMD"):
            kernels.hashing._force_simd(wrong)
    assert kernels.simd() == before


@pytest.mark.ci
@pytest.mark.needs("objdump")
@pytest.mark.skipif(platform.machine() != "x86_64", reason="Only x86-64 asks the CPU.")
@pytest.mark.skipif(
    "RINGLEADER_SANITIZED" in os.environ, reason="That build keeps functions that nobody calls."
)
def test_no_kernel_detects_the_level_behind_the_switch():
    def detects(kernel):
        return b"xgetbv" in subprocess.check_output(["objdump", "--disassemble", kernel.__file__])

    assert detects(kernels.hashing)
    others = {getattr(kernels, name) for name in kernels.KERNELS} - set(switched())
    assert not list(filter(detects, others))
