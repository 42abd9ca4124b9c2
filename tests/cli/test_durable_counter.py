"""examples/durable_counter.py does what docs/reference/driver.md says."""

import asyncio
import re
import runpy
import signal
import socket
import subprocess
import sys
import textwrap
from collections.abc import Callable
from pathlib import Path

import pytest
from support.ports import free_ports

ROOT = Path(__file__).parents[2]
EXAMPLE = ROOT / "examples" / "durable_counter.py"
PAGE = (ROOT / "docs" / "reference" / "driver.md").read_text(encoding="utf-8")


def test_the_page_quotes_the_example() -> None:
    quotes = re.findall(r"^```python\n(.*?)^```$", PAGE, re.M | re.S)
    assert quotes
    source = EXAMPLE.read_text(encoding="utf-8")
    for quote in quotes:
        assert any(textwrap.indent(quote, " " * depth) in source for depth in (0, 4, 8)), quote


@pytest.mark.soak
@pytest.mark.ci("Raft")
@pytest.mark.parametrize("algorithm", ["Raft", "MultiPaxos"])
def test_the_counter_survives_kills(
    algorithm: str,
    start: Callable[..., subprocess.Popen[bytes]],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    source = EXAMPLE.read_text(encoding="utf-8")
    if algorithm == "MultiPaxos":
        source = source.replace("Raft", algorithm).replace("consensus.raft", "consensus.paxos")
    program = tmp_path / EXAMPLE.name
    program.write_text(source, encoding="utf-8")
    example = runpy.run_path(str(program))
    ports = dict(zip((1, 2, 3), free_ports(3), strict=True))
    command = [str(program), "--port", str(ports[1])]
    nodes: dict[int, subprocess.Popen[bytes]] = {}

    def run(*args: str) -> tuple[str, int]:
        """Start a node, or run a client and return its total and the node that answered."""
        if args[0] == "serve":
            nodes[int(args[1])] = start(*command, *args)
            return "", 0
        monkeypatch.setattr(sys, "argv", [*command, *args])
        runpy.run_path(str(program), run_name="__main__")  # a process would cost more CPU
        shown = re.fullmatch(r"(\d+) \(from node (\d)\)\n", capsys.readouterr().out)
        assert shown
        return shown[1], int(shown[2])

    def kill(*numbers: int) -> None:
        for number in numbers:
            node = nodes.pop(number)
            node.kill()
            assert node.communicate() == (b"", b"")

    steps = re.findall(r"^\$ (.*?)(?: &)?\n(?:(\d+) \(from)?", PAGE, re.M)
    assert [total for _, total in steps if total] == ["5", "15", "15"]
    leader = behind = 0
    for line, shown in steps:
        words = line.split()
        if words[0] == "python":
            assert ROOT / words[1] == EXAMPLE
            total, leader = run(*words[2:])
            assert total == shown
        elif len(nodes) == 3:
            kill(behind := leader)
        else:
            # Let the log pass a snapshot, so that the node that is down needs to be sent one.
            for number in (1, -1) * 50:
                request = example["ADD"] + number.to_bytes(8, "big", signed=True)
                asyncio.run(example["call"](request, dict.fromkeys(ports, ports[leader])))
            kill(*nodes)
            saved = {path.parent.name for path in tmp_path.glob("counter-*/*.snapshot")}
            assert saved == {f"counter-{number}" for number in ports if number != behind}

    # Each of these ends its connection, and changes nothing.
    only_behind = dict.fromkeys(ports, ports[behind])
    assert asyncio.run(example["call"](example["GET"], only_behind)).startswith("15 ")
    for frame in (b"\xff\xff\xff\xff", b"\0\0\0\2m?", b"\0\0\0\2a\1"):
        with socket.create_connection(("127.0.0.1", ports[behind]), timeout=30) as connection:
            connection.sendall(frame)
            assert connection.recv(1) == b""
    assert asyncio.run(example["call"](example["GET"], only_behind)).startswith("15 ")

    nodes[behind].send_signal(signal.SIGINT)
    errors = nodes[behind].communicate(timeout=30)[1].decode().splitlines()
    assert [line.split(":")[0] for line in errors] == [f"node {behind} closes a connection"] * 3
    assert nodes.pop(behind).returncode == 0

    # A node shuts down in order while a client is connected.
    for number, node in nodes.items():
        with socket.create_connection(("127.0.0.1", ports[number]), timeout=30) as connection:
            connection.sendall(b"\0\0\0\1" + example["GET"])
            assert connection.recv(1)
            node.terminate()
            assert node.communicate(timeout=30) == (b"", b"")
        assert node.returncode == 0
