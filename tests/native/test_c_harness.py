"""The programs in tests/c: a ring with tokens that no hash gives, a keyspace without memory."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

pytestmark = pytest.mark.soak

TESTS = Path(__file__).resolve().parent.parent
CSRC = TESTS.parent / "csrc"
SOURCES = [
    TESTS / "c" / "ring_harness.c",
    *(CSRC / f"{c}.c" for c in ("ring", "ring_build", "ring_lut")),
    *(CSRC / f"{c}.c" for c in ("hash", "xxh3", "md5", "crc", "simd")),
]
CC = shutil.which("cc") or shutil.which("gcc")
FLAGS = ["-std=c11", "-g", "-O1", "-UNDEBUG", f"-I{CSRC}"]
SANITIZE = ["-fsanitize=address,undefined", "-fno-sanitize-recover=undefined"]
# The harness brings its own sanitizers; those that are preloaded for Python are not for a compiler.
ENVIRONMENT = {k: v for k, v in os.environ.items() if k != "LD_PRELOAD"}
ENVIRONMENT["ASAN_OPTIONS"] = "detect_leaks=0"

ROUNDS, SEED = 2, 1


def run(*command: str | Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        command, capture_output=True, encoding="utf-8", env=ENVIRONMENT, timeout=300, check=False
    )


def sanitizers(folder: Path) -> list[str]:
    """The flags, if this compiler has the sanitizers and what they build runs here."""
    source, program = folder / "probe.c", folder / "probe"
    source.write_text("int main(void) { return 0; }\n", encoding="utf-8")
    works = run(str(CC), *SANITIZE, "-o", program, source).returncode == 0
    works = works and run(program).returncode == 0
    if not works and os.environ.get("RINGLEADER_SANITIZED"):
        pytest.fail(f"RINGLEADER_SANITIZED is set, but {CC} has no working sanitizers")
    return SANITIZE if works else []


@pytest.mark.skipif(CC is None, reason="no C compiler: neither cc nor gcc is here")
@pytest.mark.skipif(not CSRC.is_dir(), reason=f"the C sources are not here: {CSRC}")
def test_ring_c_does_what_its_model_does(tmp_path: Path) -> None:
    flags = [*FLAGS, *sanitizers(tmp_path)]
    objects = [tmp_path / f"{source.stem}.o" for source in SOURCES]
    compilers = [
        subprocess.Popen(
            [str(CC), *flags, "-c", "-o", out, source],
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            encoding="utf-8",
            env=ENVIRONMENT,
        )
        for source, out in zip(SOURCES, objects, strict=True)
    ]
    said = [compiler.communicate()[0] for compiler in compilers]
    assert [compiler.returncode for compiler in compilers] == [0] * len(SOURCES), "".join(said)
    program = tmp_path / "ring_harness"
    linked = run(str(CC), *flags, "-o", program, *objects)
    assert linked.returncode == 0, linked.stderr

    done = run(program, str(ROUNDS), str(SEED))
    if done.returncode != 0:
        pytest.fail(f"ring_harness {ROUNDS} {SEED}: exit {done.returncode}\n{done.stderr}")
    assert done.stdout.rstrip().endswith(": ok")


@pytest.mark.skipif(CC is None or os.name != "posix", reason="needs a C compiler and POSIX threads")
@pytest.mark.skipif(not CSRC.is_dir(), reason=f"the C sources are not here: {CSRC}")
def test_a_keyspace_without_memory_changes_nothing(tmp_path: Path) -> None:
    names = ("keyspace", "tree", "cut", "packed", "xxh3", "crc", "simd")
    sources = [TESTS / "c" / "keyspace_harness.c", *(CSRC / f"{name}.c" for name in names)]
    program = tmp_path / "keyspace_harness"
    built = run(str(CC), *FLAGS, *sanitizers(tmp_path), "-pthread", "-o", program, *sources)
    assert built.returncode == 0, built.stderr
    done = run(program)
    assert done.stdout.endswith(": ok\n"), done.stderr


@pytest.mark.ci
@pytest.mark.skipif(CC is None or os.name != "posix", reason="needs a C compiler")
@pytest.mark.skipif(not CSRC.is_dir(), reason=f"the C sources are not here: {CSRC}")
@pytest.mark.parametrize("is_sanitized", [False, True])  # the sanitizer's blocks are longer
def test_the_pool_reuses_gaps_for_other_sizes(tmp_path: Path, is_sanitized: bool) -> None:
    program, flags = tmp_path / "pool_harness", sanitizers(tmp_path) if is_sanitized else []
    built = run(str(CC), *FLAGS, *flags, "-o", program, TESTS / "c" / "pool_harness.c")
    assert built.returncode == 0, built.stderr
    done = run(program)
    assert done.stdout.endswith(": ok\n"), done.stderr
