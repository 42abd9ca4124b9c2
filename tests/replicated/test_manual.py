"""The pages about replicated objects are true: their programs run, and print what they show."""

import doctest
import os
import re
import select
import shlex
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from support.ports import free_ports
from support.startup import python_path

import ringleader
from ringleader import errors, replicated

DOCS = Path(__file__).parents[2] / "docs"
QUICK_START = "start/consensus.md"
FILE = re.compile(r"^```python\n(# (\w+\.py)\n.*?)^```$", re.M | re.S)
CONSOLE = re.compile(r"^```console\n(.*?)^```$", re.M | re.S)
#: A prompt, what is typed after it, and the output up to the next prompt.
EXCHANGE = re.compile(r"^(\$|\w>) (.*)\n((?:(?!\$ |\w> ).*\n)*)", re.M)
PID = re.compile(r"(?<=process )\d+")
WAIT_S = 60


def save_files(text: str, folder: Path) -> list[str]:
    """Save each program under the name in its first line, and return the names of the modules."""
    for source, name in FILE.findall(text):
        (folder / name).write_text(source, encoding="utf-8")
    return [name.removesuffix(".py") for _, name in FILE.findall(text)]


def read_page(page: str) -> str:
    """Return a page in which free ports replace those that it names."""
    text = (DOCS / page).read_text(encoding="utf-8")
    named = sorted(set(re.findall(r"\b(?:7[56]0\d|8000)\b", text)))
    for old, new in zip(named, free_ports(len(named) + 1), strict=False):
        text = re.sub(rf"\b{old}\b", str(new), text)
    return text


class Terminals:
    """Types the console blocks of a page, and compares the output with the page's."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.folder, self.stack = folder, stack
        self.members: dict[str, subprocess.Popen[bytes]] = {}
        self.by_shown_pid: dict[str, subprocess.Popen[bytes]] = {}
        path = python_path(Path(ringleader.__file__).parents[1], *sys.path)
        self.environment = os.environ | {"PYTHONPATH": path, "no_proxy": "*"}

    def start(self, line: str) -> subprocess.Popen[bytes]:
        line = re.sub(r"^(ringleader|uvicorn) ", r"python -m \1 ", line)
        line = re.sub(r"^python ", f"{shlex.quote(sys.executable)} ", line)
        process = subprocess.Popen(
            ["bash", "-ec", f"exec {line}"],
            cwd=self.folder,
            env=self.environment,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            bufsize=0,
        )
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        return process

    def read_to_prompt(self, name: str) -> str:
        output, said = self.members[name].stdout, ""
        assert output is not None
        while not said.endswith(f"{name}> "):
            assert select.select([output], [], [], WAIT_S)[0], f"{name} is silent after {said!r}"
            more = output.read(4096)
            assert more, f"{name} has ended after {said!r}"
            said += more.decode()
        return said.removesuffix(f"{name}> ")

    def type(self, prompt: str, line: str, shown: str) -> None:
        said = ""
        if prompt != "$":
            keyboard = self.members[prompt[0]].stdin
            assert keyboard is not None
            keyboard.write(f"{line}\n".encode())
            said = self.read_to_prompt(prompt[0])
        elif line.startswith("python member.py "):
            (pid,) = PID.findall(shown)
            process = self.members[line[-1]] = self.by_shown_pid[pid] = self.start(line)
            said, shown = self.read_to_prompt(line[-1]), PID.sub(str(process.pid), shown)
        elif line.startswith("kill -9 "):
            process = self.by_shown_pid[line.split()[-1]]
            process.kill()
            assert process.wait(WAIT_S) == -signal.SIGKILL
        elif line.endswith(" &"):
            server = self.start(line.removesuffix(" &"))
            self.stack.callback(server.wait, WAIT_S)
            self.stack.callback(server.terminate)  # it must stop its own workers
        else:
            process = self.start(line)
            said = process.communicate(timeout=WAIT_S)[0].decode()
            assert process.returncode == 0, line
        assert said.strip() == shown.strip(), line

    def follow(self, page: str) -> int:
        """Save the page's programs, type its commands, and return how many those were."""
        text = read_page(page)
        save_files(text, self.folder)
        exchanges = EXCHANGE.findall("".join(CONSOLE.findall(text)).replace("\\\n", ""))
        for exchange in exchanges:
            self.type(*exchange)
        return len(exchanges)


@pytest.fixture
def terminals(tmp_path: Path) -> Iterator[Terminals]:
    with ExitStack() as stack:
        yield Terminals(tmp_path, stack)


@pytest.mark.ci
def test_the_quick_start(terminals: Terminals) -> None:
    assert terminals.follow(QUICK_START) == 13
    for member in terminals.members.values():  # an empty line ends it
        member.communicate(b"\n", timeout=WAIT_S)
        assert member.returncode == 0


@pytest.mark.soak
@pytest.mark.skipif(not shutil.which("curl"), reason="needs curl")
def test_the_web_workers(terminals: Terminals) -> None:
    pytest.importorskip("fastapi")
    pytest.importorskip("uvicorn")
    save_files(read_page(QUICK_START), terminals.folder)
    assert terminals.follow("howto/objects.md") == 9


def test_every_public_name_is_in_the_reference() -> None:
    reference = read_page("reference/api/replicated.md")
    for name in set(replicated.__all__) - set(vars(errors)):
        assert f"\nfrom ringleader.replicated import {name}\n" in reference, name


@pytest.mark.ci
@pytest.mark.parametrize("page", ["howto/objects.md", "howto/backup.md"])
def test_the_python_of_a_page(page: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    text = read_page(page)
    modules = save_files(read_page(QUICK_START) + text, tmp_path)
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    try:
        failed, tried = doctest.testfile(str(DOCS / page), module_relative=False, encoding="utf-8")
    finally:
        for name in modules:
            sys.modules.pop(name, None)
    assert failed == 0
    assert tried == len(re.findall(r"^>>> ", text, re.M)) > 0
