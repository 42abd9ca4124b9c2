"""The branches for macOS and Windows, run on a Linux that pretends to be them.

`.ci/platforms` runs many more tests on the pretended macOS, and runs Windows under Wine.
"""

import ast
import errno
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from ringleader._internal import descriptors

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="it takes calls away from Linux")

ROOT = Path(__file__).parents[2]
COUNTER = """
from dataclasses import dataclass
from ringleader.replicated import command, replicate

@dataclass
class Counter:
    total: int = 0

    @command
    def add(self, number: int) -> int:
        self.total += number
        return self.total

with replicate(Counter, directory="data") as member:
    print(member.get().add(5))
    member.backup("backup")
"""


def output_on(system: str, source: str, folder: Path) -> str:
    env = {"PYTHONPATH": str(Path(__file__).with_name("pretend")), "PRETENDED_SYSTEM": system}
    env |= {"PRETENDED_SYNCS": str(folder / "syncs")}
    (folder / "program.py").write_text(source, "utf-8")
    done = subprocess.run(
        [sys.executable, "program.py"],
        cwd=folder,
        env=os.environ | env,
        capture_output=True,
        encoding="utf-8",
        timeout=300,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.ci
def test_on_macos_every_sync_is_a_full_one(tmp_path: Path) -> None:
    more = """
from ringleader.storage.directory import Directory
with Directory("other") as disk:
    disk.create("settled")
    disk.settle()
"""
    assert output_on("darwin", COUNTER + more, tmp_path) == "5\n"
    lines = (tmp_path / "syncs").read_text("utf-8").splitlines()
    assert {line.split()[0] for line in lines} == {"full"}
    for name in ("backup", "other/settled"):
        assert any(name in line.removeprefix(f"full {tmp_path}") for line in lines), name


@pytest.mark.ci
def test_on_windows_a_member_can_only_be_alone(tmp_path: Path) -> None:
    more = """
from ringleader.errors import SettingError
try:
    replicate(Counter, me="a", members={"a": "127.0.0.1:1", "b": "127.0.0.1:2"}, directory="two")
except SettingError as error:
    print(error)
"""
    total, refusal = output_on("win32", COUNTER + more, tmp_path).splitlines()
    assert total == "5"
    assert refusal.startswith("on Windows, a member can only be a cluster of one")
    assert not (tmp_path / "two").exists()


#: For each error of F_FULLFSYNC, whether a plain fsync takes its place.
FALLS_BACK = {errno.ENOTSUP: True, errno.ENOTTY: True, errno.EIO: False, errno.ENOSPC: False}


@pytest.mark.parametrize("number", FALLS_BACK, ids=errno.errorcode.get)
def test_python_hides_no_error_of_a_full_sync(number: int, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(fd: int, command: int) -> None:
        raise OSError(number, os.strerror(number))

    plain: list[int] = []
    with monkeypatch.context() as patch:
        patch.setattr(sys, "platform", "darwin")
        patch.setattr("fcntl.F_FULLFSYNC", 51, raising=False)
        patch.setattr("fcntl.fcntl", fail)
        patch.setattr(os, "fsync", plain.append)
        try:
            descriptors.sync(7)
            reported = 0
        except OSError as error:
            reported = error.errno
    assert (reported, plain) == ((0, [7]) if FALLS_BACK[number] else (number, []))


@pytest.mark.skipif(not shutil.which("cc"), reason="it needs a C compiler")
def test_c_hides_no_error_of_a_full_sync(tmp_path: Path) -> None:
    program, source = tmp_path / "writer", ROOT / "tests/c/macos_writer.c"
    subprocess.run(["cc", "-pthread", f"-I{ROOT / 'csrc'}", source, "-o", program], check=True)
    for number, falls_back in {0: False, **FALLS_BACK}.items():
        said = subprocess.check_output([program, tmp_path / f"{number}", str(number)])
        assert tuple(map(int, said.split())) == ((0, 1) if falls_back else (number, 0))
        assert (tmp_path / f"{number}").read_bytes() == b"two pieces"


@pytest.mark.ci
def test_only_one_module_syncs_or_selects() -> None:
    forbidden = {"os.fsync", "os.fdatasync", "fcntl.F_FULLFSYNC", "select.select"}
    users = {
        path.name
        for path in (ROOT / "python").rglob("*.py")
        if any(name in path.read_text("utf-8") for name in forbidden)
        for node in ast.walk(ast.parse(path.read_bytes()))
        if isinstance(node, ast.Attribute) and ast.unparse(node) in forbidden
    }
    assert users == {"descriptors.py"}
