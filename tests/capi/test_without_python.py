"""C programs without Python open a mapped ring file, built from what the package ships.

.ci/wheel runs these tests against the installed wheel.
"""

import errno
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from support.user_code import PAGE, save_files

import ringleader
from ringleader import HashRing, save_mapped
from ringleader.placement import KetamaRing

FLAGS = ["-Wall", "-Wextra", "-Werror", f"-I{ringleader.get_include()}"]
if "RINGLEADER_SANITIZED" in os.environ:
    FLAGS += ["-fsanitize=address,undefined", "-fno-sanitize-recover=undefined"]
# The programs bring their own sanitizers; those that are preloaded for Python are not for them.
ENVIRONMENT = {name: value for name, value in os.environ.items() if name != "LD_PRELOAD"}
KEYS = ["user:42", "", "ключ", "x" * 300]

pytestmark = [
    pytest.mark.needs("cc"),
    pytest.mark.skipif(sys.platform == "win32", reason="rl_open_mapped needs POSIX"),
]


def run(*command: str | Path, cwd: Path | None = None, status: int = 0) -> list[str]:
    done = subprocess.run(
        command, capture_output=True, encoding="utf-8", env=ENVIRONMENT, cwd=cwd, check=False
    )
    assert done.returncode == status, done.stdout + done.stderr
    return done.stdout.splitlines()


@pytest.fixture(scope="module")
def built(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with the objects of the shipped sources, and with the program `user`."""
    folder = tmp_path_factory.mktemp("built")
    run("cc", "-std=c11", "-c", *FLAGS, "-Wno-error", *ringleader.get_c_sources(), cwd=folder)
    source = Path(__file__).with_name("without_python.c")
    run("cc", "-std=c99", *FLAGS, "-o", folder / "user", source, *folder.glob("*.o"))
    return folder


@pytest.mark.soak
def test_programs_without_python(built: Path, tmp_path: Path) -> None:
    """This is one test, so that the workers of a parallel run do not compile the sources each."""
    check_lookups(built / "user", tmp_path)
    check_refusals(built / "user", tmp_path)
    check_the_program_of_the_manual(built, tmp_path)


def check_lookups(program: Path, folder: Path) -> None:
    names = [f"nœud-{number}" for number in range(20)]
    rings = [
        HashRing(names, vnodes=10),
        HashRing({"a": 1, "b": 0, "c": 1}, vnodes=10, hash="siphash13", seed=2**100 + 1),
        KetamaRing(names[:5], flavor="libketama", int_keys="text"),
    ]
    for ring in rings:
        save_mapped(ring, folder / "ring")
        save_mapped(HashRing(["next"], vnodes=1), folder / "next")
        wanted = min(3, sum(node.weight > 0 for node in ring.nodes))
        expected = [" ".join(ring.get_nodes(key, wanted)) for key in (*KEYS, -7)]
        said = run(program, "ring", "next", *KEYS, cwd=folder)
        assert said == [*expected, ring[KEYS[0]], "next"]


def check_refusals(program: Path, folder: Path) -> None:
    (folder / "cut").write_bytes((folder / "ring").read_bytes()[:-1])
    (folder / "saved").write_bytes(HashRing(["a"]).to_bytes())
    (folder / "empty").touch()
    os.mkfifo(folder / "pipe")
    for name, number, words in [
        ("cut", errno.EINVAL, "the mapped ring file is truncated"),
        ("saved", errno.EINVAL, "this file has the bytes of to_bytes()"),
        ("empty", errno.EINVAL, "this is not a mapped ring file"),
        ("pipe", errno.EINVAL, "this is not a mapped ring file"),
        ("missing", errno.ENOENT, os.strerror(errno.ENOENT)),
        (".", errno.EISDIR, os.strerror(errno.EISDIR)),
    ]:
        (said,) = run(program, name, "next", "key", cwd=folder, status=1)
        assert said.startswith(f"{number} {name}: {words}")


def check_the_program_of_the_manual(built: Path, folder: Path) -> None:
    page = PAGE.read_text(encoding="utf-8")
    ((command, shown),) = re.findall(r"^\$ (\./owner .*?)\n(.*?)```", page, re.S | re.M)
    save_files(folder, "owner.c")
    run("cc", *FLAGS, "-o", "owner", "owner.c", *built.glob("*.o"), cwd=folder)
    save_mapped(HashRing(["cache-1", "cache-2", "cache-3"]), folder / "ring.mapped")
    assert run(*command.split(), cwd=folder) == shown.splitlines()


def test_the_public_header_agrees_with_the_definitions() -> None:
    """The sources do not include it, so nothing else would notice a difference."""
    (source,) = (path for path in ringleader.get_c_sources() if path.endswith("mapped_open.c"))
    run("cc", *FLAGS, "-fsyntax-only", "-D_DEFAULT_SOURCE", "-include", "ringleader.h", source)
