"""What holds on every screen.  The tests walk the tree of commands, so a new one is held to it."""

import ast
import inspect
import io
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import threading
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import click
import pytest
from click.testing import Result
from support.needs import needs

from ringleader import cli
from ringleader.cli import progress
from ringleader.cli.app import app
from ringleader.cli.as_json import json_text
from ringleader.cli.completion import SHELLS, tree_of
from ringleader.cli.tables import console
from ringleader.runtime.monitor import logs

Run = Callable[..., Result]
Refused = Callable[..., str]

TREE = tree_of(app)
GROUPS = {path: it for path, it in TREE.items() if isinstance(it, click.Group)}
LEAVES = {p: it for p, it in TREE.items() if p not in GROUPS or GROUPS[p].invoke_without_command}
CLI = Path(cli.__file__).parent
COLOUR = re.compile(r"\x1b\[(?:\d+;)*(?:[349]\d|10\d)[;m]")

WITHOUT_TABLE = {
    "cell rm", "cell set", "completion", "install", "join", "lock", "plot", "ring check-mapped",
    "ring plot", "ring save-mapped", "serve",
}  # fmt: skip
#: `serve` logs its steps instead, and the others wait for nothing.
WITHOUT_BAR = {"completion", "init", "readdress", "secret", "serve", "token"}
RING = (
    '[[node]]\nname = "alpha"\ndc = "europe"\n[[node]]\nname = "beta"\ndc = "europe"\nweight = 0\n'
)


def words_of(path: str) -> list[str]:
    return path.split()[1:]


def strict(text: str) -> Any:
    return json.loads(text, parse_constant=pytest.fail)


class Terminal(io.StringIO):
    """Tells when "left" or "so far" was drawn."""

    def __init__(self) -> None:
        super().__init__()
        self.drawn = threading.Event()

    def isatty(self) -> bool:
        return True

    def write(self, text: str) -> int:
        count = super().write(text)
        if re.search("left|so far", text):
            self.drawn.set()
        return count


@pytest.fixture(autouse=True)
def _surroundings(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    for name in ("NO_COLOR", "FORCE_COLOR", "TTY_COMPATIBLE", "TTY_INTERACTIVE"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("TERM", "xterm-256color")
    monkeypatch.setenv("COLUMNS", "80")
    (tmp_path / "ring.toml").write_text(RING, encoding="utf-8")
    (tmp_path / "keys.csv").write_text("user,city\nada,Rome\nbob,Oslo\n", encoding="utf-8")


@pytest.mark.parametrize(
    ("pattern", "allowed"),
    [
        (r"rich\.progress|\.status\(\"", {"progress.py"}),
        (r"\bLive\(", {"progress.py", "up.py"}),  # `up` has a live table
        (r"Console\(|\\x1b|\\033|click\.(style|secho)", {"tables.py"}),
        (r"echo\(json\.dumps", set()),
        (r"\"--json\"", {"as_json.py", "wal.py"}),  # `wal dump` prints lines
    ],
)
def test_there_is_one_way_to_do_it(pattern: str, allowed: set[str]) -> None:
    assert {
        it.name for it in CLI.rglob("*.py") if re.search(pattern, it.read_text("utf-8"))
    } == allowed


# --- bars ---------------------------------------------------------------------------------------


@pytest.mark.ci
def test_every_command_has_a_bar_at_hand() -> None:
    def has_bar(command: click.Command) -> bool:
        assert command.callback is not None
        file = Path(inspect.getfile(inspect.unwrap(command.callback)))
        shared = {
            "cluster.py": "admin_client.py",
            "demo.py": "demo_placement.py",
            "fork.py": "backup.py",
            "install.py": "installing.py",
        }
        file = file.with_name(shared.get(file.name, file.name))
        names = ast.walk(ast.parse(file.read_text("utf-8")))
        return any(isinstance(name, ast.Name) and name.id == "working" for name in names)

    assert {" ".join(words_of(p)) for p, it in LEAVES.items() if not has_bar(it)} == WITHOUT_BAR


def test_the_time_left(monkeypatch: pytest.MonkeyPatch) -> None:
    now = [100.0]
    monkeypatch.setattr(progress, "time", SimpleNamespace(monotonic=lambda: now[0]))
    bar, timed = progress.Bar("", None, False, False), progress.Bar("", 7200, True, False)
    now[0] += 5
    assert bar.state() == (None, "0:05 so far")
    bar.update(0, 100)
    now[0] += 10
    bar.update(10, 100)
    assert bar.state() == (0.1, "1:30 left")
    now[0] += 21
    bar.update(10, 100)
    assert bar.state() == (0.1, "1:09 left")
    assert timed.state() == (0.005, "at most 1:59:24 left")
    bar.update(0, 100)  # the next phase has another pace
    now[0] += 2
    bar.update(50, 100)
    assert bar.state() == (0.5, "0:02 left")


@pytest.mark.parametrize("no_color", ["", "1"])
def test_a_bar_is_drawn_on_a_terminal(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], no_color: str
) -> None:
    monkeypatch.setenv("NO_COLOR", no_color)
    monkeypatch.setattr(progress, "DELAY_S", 0)
    monkeypatch.setattr(sys, "stderr", terminal := Terminal())
    with progress.working("long words " * 20, seconds=600):
        assert terminal.drawn.wait(60)
        print("data")
    assert capsys.readouterr().out == "data\n"
    drawn = terminal.getvalue()
    assert bool(COLOUR.search(drawn)) != bool(no_color)
    assert drawn.endswith("\x1b[2K")  # erased
    lines = re.sub(r"\x1b\[[\d;?]*\w", "", drawn).splitlines()
    assert 40 < max(map(len, lines)) < 80


def test_no_bar_for_short_work_or_without_a_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(progress, "DELAY_S", 600)
    monkeypatch.setattr(sys, "stderr", terminal := Terminal())
    with progress.working("short") as bar:
        assert bar.is_shown
    assert terminal.getvalue() == ""
    monkeypatch.setenv("FORCE_COLOR", "1")
    monkeypatch.setattr(sys, "stderr", io.StringIO())
    with progress.working("piped") as bar:
        assert not bar.is_shown


# --- JSON ---------------------------------------------------------------------------------------


def test_every_command_with_a_table_has_json() -> None:
    lacking = [p for p, it in LEAVES.items() if all("--json" not in o.opts for o in it.params)]
    assert {" ".join(words_of(path)) for path in lacking} == WITHOUT_TABLE


def test_json_has_no_nan() -> None:
    value = {"a": [float("nan"), (float("inf"), 1.5)], "b": "NaN"}
    assert strict(json_text(value)) == {"a": [None, [None, 1.5]], "b": "NaN"}


@pytest.mark.parametrize(
    ("line", "holds"),
    [
        ("assign keys.csv --column user --ring ring.toml",
         lambda it: [(n["keys"], n["load"]) for n in it["nodes"]] == [(2, 1), (0, None)]),
        ("ring show ring.toml", lambda it: it["nodes"][1]["load"] is None),
        ("balance ring.toml", lambda it: it["loads"][1]["load"] is None),
        ("plan ring.toml ring.toml", lambda it: it["steps"] == []),
        ("availability --policy eu=3 --node 1 --sample 9",
         lambda it: it["sampled"]["read"]["samples"] == 9),
        ("simulate --seed 1 --profile lan-3 --duration 1",
         lambda it: (it["runs"], it["failure"]) == (1, None) and it["states"][0]["times"] >= 0),
    ],
)  # fmt: skip
def test_json_is_all_that_is_printed(run: Run, line: str, holds: Callable[[Any], bool]) -> None:
    result = run(*line.split(), "--json")
    assert result.exit_code == 0, result.output
    assert holds(strict(result.stdout))


def test_json_and_rows_do_not_share_the_output(refused: Refused) -> None:
    assert "give -o a file" in refused("assign", "keys.csv", "--nodes", "a", "-o", "-", "--json")


# --- NO_COLOR -----------------------------------------------------------------------------------


@pytest.mark.parametrize("no_color", ["", "1"])
def test_no_color(monkeypatch: pytest.MonkeyPatch, no_color: str) -> None:
    monkeypatch.setenv("NO_COLOR", no_color)
    monkeypatch.setattr(sys, "stdout", terminal := Terminal())
    console().print("down", style="red")
    assert bool(COLOUR.search(terminal.getvalue())) != bool(no_color)


@pytest.mark.ci
@pytest.mark.skipif(sys.platform == "win32", reason="structlog needs colorama there")
def test_no_color_in_the_log(start: Callable[..., subprocess.Popen[bytes]]) -> None:
    code = f"""if True:
        import io, os, {logs.__name__} as logs
        for os.environ["NO_COLOR"] in ("", "1"):
            out = type("Terminal", (io.StringIO,), {{"isatty": lambda self: True}})()
            logs.configure(stream=out).error("down")
            print("down" in out.getvalue(), chr(27) in out.getvalue())
    """
    assert start("-c", code).communicate() == (b"True True\nTrue False\n", b"")


# --- wrong words --------------------------------------------------------------------------------


def is_suggested(right: str, message: str) -> bool:
    return repr(right) in message.lower().partition("did you mean")[2]


@pytest.mark.ci
@pytest.mark.daily(every=7)
@pytest.mark.parametrize("path", TREE)
def test_every_wrong_word_suggests_the_right_one(run: Run, path: str) -> None:
    def said(*words: str) -> str:
        result = run(*words)
        assert result.exit_code == 2, result.output
        return result.stderr

    words = words_of(path)
    if words:
        assert is_suggested(words[-1], said(*words[:-1], words[-1] + "x"))
    for parameter in TREE[path].params:
        flag = [each for each in parameter.opts if each.startswith("--")][:1]
        if flag:
            assert is_suggested(flag[0], said(*words, flag[0] + "x"))
        if isinstance(parameter.type, click.Choice):
            for choice in parameter.type.choices:
                assert is_suggested(choice, said(*words, *flag, choice.upper() + "x"))


@pytest.mark.parametrize(
    ("line", "right"),
    [
        ("rebalance", "cluster rebalance"),
        ("simulate --profile wan3dc", "wan-3dc"),
        ("simulate --faults network,crsh", "crash"),
        ("compare --only maglve", "maglev"),
        ("bench --mix sett=1", "set"),
        ("availability --policy eu=3 --node 0.9 --read majorty", "majority"),
        ("assign keys.csv --nodes a --column usr", "user"),
        ("plan ring.toml ring.toml --down alpah", "alpha"),
        ("balance ring.toml --policy europa=1", "europe"),
    ],
)
def test_a_wrong_name_suggests_the_right_one(refused: Refused, line: str, right: str) -> None:
    assert is_suggested(right, refused(*line.split()))


@pytest.mark.parametrize(
    ("line", "right"),
    [('hash = "xx3"', "xxh3"), ('algorithm = "maglve"', "maglev"), ("vnode = 3", "vnodes")],
)
def test_a_wrong_name_in_a_ring_file(refused: Refused, line: str, right: str) -> None:
    Path("ring.toml").write_text(f"[ring]\n{line}\n{RING}", encoding="utf-8")
    assert is_suggested(right, refused("ring", "show", "ring.toml"))


def test_nothing_is_suggested_for_a_far_word(refused: Refused) -> None:
    assert "mean" not in refused("qqqq") + refused("assign", "keys.csv", "--hash", "qqqq")


# --- completion ---------------------------------------------------------------------------------


def expectations() -> dict[str, set[str]]:
    """Lines that end at the cursor, and what has to be offered there."""
    lines = {
        "ringleader simulate --faults cra": {"crash"},
        "ringleader cluster re": {"rebalance", "recover", "remove", "replace", "resume"},
        "ringleader completion ": set(SHELLS),
    }
    for path, command in TREE.items():
        options = [it for it in command.params if isinstance(it, click.Option) and not it.hidden]
        flags = {flag for it in options for flag in (*it.opts, *it.secondary_opts)}
        lines[f"{path} --"] = {flag for flag in flags if flag.startswith("--")} | {"--help"}
        if path in GROUPS:
            lines[f"{path} "] = set(GROUPS[path].list_commands(click.Context(command)))
        for option in options:
            if choices := getattr(option.type, "choices", ()):
                lines[f"{path} {option.opts[-1]} "] = set(choices)
    return lines


@pytest.mark.ci
@pytest.mark.daily("fish")
@pytest.mark.parametrize("shell", ["bash", "fish"])
def test_the_shell_completes_every_word(run: Run, shell: str) -> None:
    needs(shell)
    lines, script = expectations(), run("completion", shell).stdout
    if shell == "bash":  # it splits words at "="
        lines["ringleader assign --hash = xxh"] = {"xxh3", "xxh64"}
        lines["ringleader simulate --faults network,cra"] = {"network,crash"}
        lines["ringleader assign - --hash m"] = {"murmur3"}
        lines["ringleader assign - "] = lines["ringleader status --config "] = {"default"}
        lines["ringleader lock /a -- ls --"] = {"default"}
        lines["ringleader cluster add --dir "] = {"dirnames"}
        script += "compopt() { printf '%s ' $2; }\n"
    for line in lines:
        words = line.split(" ")
        script += {
            "bash": f"COMP_WORDS=({shlex.join(words)}); COMP_CWORD={len(words) - 1}; "
            '_ringleader; echo "${COMPREPLY[@]}"\n',
            "fish": f"echo (complete -C {shlex.quote(line)} | string split -f1 \\t)\n",
        }[shell]
    done = subprocess.run([shell], input=script, capture_output=True, encoding="utf-8", check=True)
    assert done.stderr == ""
    offered = [set(line.split()) for line in done.stdout.splitlines()]
    assert dict(zip(lines, offered, strict=True)) == lines


@pytest.mark.parametrize("shell", SHELLS)
def test_every_script_has_every_word(run: Run, shell: str) -> None:
    script = run("completion", shell).stdout
    for words in expectations().values():
        assert not [word for word in words if word.lstrip("-") not in script]
    if os.name == "posix" and shutil.which(shell):
        subprocess.run([shell, "-n"], input=script, encoding="utf-8", check=True)
