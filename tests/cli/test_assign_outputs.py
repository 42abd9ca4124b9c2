"""The output of `ringleader assign` is whole or absent, and its text stays text."""

import os
import signal
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

import pytest
from click.testing import Result

from ringleader import limits
from ringleader.cli.files.atomic import replacing

Run = Callable[..., Result]
Start = Callable[..., "subprocess.Popen[bytes]"]
ASSIGN = ("assign", "-", "--nodes", "a")
posix = pytest.mark.skipif(os.name == "nt", reason="POSIX signals and modes")


def writing(start: Start, hangup: str = "SIG_DFL") -> subprocess.Popen[bytes]:
    """A run that has begun its output and waits for more input."""
    program = f"import signal as s, ringleader.cli as c; s.signal(s.SIGHUP, s.{hangup}); c.main()"
    process = start("-c", program, *ASSIGN, "-o", "o.csv")
    assert process.stdin is not None
    process.stdin.write(b"the key\n" * (limits.FILE_BLOCK_BYTES // 7))
    process.stdin.flush()
    while not any(map(os.path.getsize, os.listdir())):
        assert process.poll() is None
        time.sleep(0.02)
    return process


@pytest.mark.ci
@posix
@pytest.mark.parametrize("name", ["SIGTERM", "SIGHUP"])
def test_a_signal_leaves_nothing(run: Run, start: Start, name: str) -> None:
    process = writing(start)
    process.send_signal(signal.Signals[name])
    assert process.wait(60) == 128 + signal.Signals[name]
    assert os.listdir() == []


@pytest.mark.ci
@posix
def test_nohup_holds(run: Run, start: Start) -> None:
    process = writing(start, "SIG_IGN")
    process.send_signal(signal.SIGHUP)
    process.stdin.close()
    process.stdin = None
    assert process.wait(60) == 0
    assert os.listdir() == ["o.csv"]


@pytest.mark.ci
@posix
def test_only_the_file_of_a_dead_run_is_cleared(run: Run, start: Start) -> None:
    process = writing(start)
    assert run(*ASSIGN, "-o", "o.csv", input=b"k").exit_code == 0
    assert len(os.listdir()) == 2
    process.kill()
    process.wait()
    assert run(*ASSIGN, "-o", "o.csv", "--force", input=b"k").exit_code == 0
    assert os.listdir() == ["o.csv"]


@posix
def test_mode_and_owner_stay(tmp_path: Path) -> None:
    path = tmp_path / ("long" * 62)
    path.touch()
    path.chmod(0o640)
    if os.geteuid() == 0:
        os.chown(path, 1234, 4321)
    old = path.stat()
    with replacing(str(path)) as file:
        assert os.fstat(file.fileno()).st_mode & 0o077 == 0
    new = path.stat()
    assert (new.st_mode, new.st_uid, new.st_gid) == (old.st_mode, old.st_uid, old.st_gid)


@pytest.mark.ci
@pytest.mark.parametrize(("stream", "args"), [("stdin", "- -o k.csv"), ("stdout", "k.csv -o -")])
def test_a_redirection_hides_no_input(start: Start, tmp_path: Path, stream: str, args: str) -> None:
    path = tmp_path / "k.csv"
    path.write_text("id\n1\n", encoding="utf-8")
    with path.open("r+") as file:
        command = f"-m ringleader assign {args} --nodes a --force"
        process = start(*command.split(), **{stream: file})
    assert b"is also the input file" in process.communicate()[1]
    assert path.read_text("utf-8") == "id\n1\n"


@pytest.mark.parametrize("arrow", [True, False])
def test_formulas_are_guarded(run: Run, without: Callable[[str], None], arrow: bool) -> None:
    if not arrow:
        without("pyarrow")
    args = (*ASSIGN, "--guard-formulas", "--node-column", "=n", "-o", "-")
    told = run(*args, input=b"=f(1,2)\n+1\n-x\n@y\na-b\nx;=1\n").stdout
    assert told == "key,'=n\n\"'=f(1,2)\",a\n'+1,a\n'-x,a\n'@y,a\na-b,a\n\"x;=1\",a\n"
    assert run(*args, "--key-type", "int", input=b"-1").stdout.endswith("\n-1,a\n")


@pytest.mark.parametrize("name", ["o.tsv", "o.feather", "o.xlsx"])
def test_what_is_written_reads_back(run: Run, name: str) -> None:
    if name == "o.xlsx":
        pytest.importorskip("openpyxl")
    keys = b'=1+1\n007\n a \na\tb\nx\ry\x01\n_x000D_\n"\n'
    done = run(*ASSIGN, "--spaces=keep", "--keep-formulas", "-o", name, input=keys)
    assert done.exit_code == 0
    again = run("assign", name, "--column", "key", "--spaces=keep", "--nodes", "a", "-o", "-")
    assert again.stdout_bytes == run(*ASSIGN, "--spaces=keep", "-o", "-", input=keys).stdout_bytes


def test_the_cells_of_a_sheet(
    run: Run, refused: Callable[..., str], monkeypatch: pytest.MonkeyPatch
) -> None:
    openpyxl = pytest.importorskip("openpyxl")
    row = b'{"id": "=1+1", "error": "#N/A", "n": 5, "long": 1234567890123456789}'
    run(*ASSIGN, "--column", "id", "--keep-columns", "-o", "o.xlsx", input=row)
    cells = openpyxl.load_workbook("o.xlsx").active[2]
    assert [cell.value for cell in cells] == ["=1+1", "#N/A", 5, "1234567890123456789", "a"]
    assert "".join(cell.data_type for cell in cells) == "ssnss"
    assert "row 2: a cell holds" in refused(*ASSIGN, "-o", "p.xlsx", input=b"x" * 40_000)
    monkeypatch.setattr(limits, "SHEET_ROWS_MAX", 2)
    assert "a sheet holds" in refused(*ASSIGN, "-o", "p.xlsx", input=b"1\n2\n")
