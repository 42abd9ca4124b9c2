"""The shell commands of the README and the manual work as they are written.

Every line of a shell block runs, beside the cluster that the quick start's `ringleader up` makes,
unless `NOT_RUN` or `PAGES_NOT_RUN` says why it cannot.  Every `ringleader` command is also parsed,
even one within a sentence.
"""

import contextlib
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import click
import openpyxl
import pytest
from click.testing import CliRunner
from cluster.processes import ROOT, wait_until
from markdown_it import MarkdownIt
from support.ports import free_ports
from support.startup import python_path

import ringleader
from ringleader.cli.app import app
from ringleader.cli.cluster import readdress, settings
from ringleader.runtime.peers import rpc, secret

pytestmark = pytest.mark.ci

NOT_RUN = {
    r"(sudo )?apt-get |(RINGLEADER_PURE=\w+ )?pip |python3? -m (venv|pip) ": "it installs software",
    r"make |git clone |cd ringleader": "it makes or builds a clone",
    r"ringleader demo": "tests/cli/test_demo.py runs it",
    r"\.ci/frameworks --install|sudo \S+ -m bench": "it installs software, or needs root",
    r"ringleader up$": "the fixture runs it, once for all pages",
}
PAGES_NOT_RUN = {
    "docs/reference/driver.md": "it starts its own nodes: cli/test_durable_counter.py runs it",
    "docs/start/consensus.md": "it needs several terminals: replicated/test_manual.py runs it",
    "docs/howto/objects.md": "it starts its own members: replicated/test_manual.py runs it",
    **{
        f"docs/howto/{page}.md": "it needs systemd and several machines: test_operations.py runs it"
        for page in ("deploy", "backup", "change", "repair")
    },
    "docs/reference/certificates.md": "it needs OpenSSL: monitor/test_certificates.py runs it",
    "docs/howto/failover.md": "it needs three machines: frameworks/test_failover.py runs it",
    "docs/howto/owners.md": "it needs workers: test_owners.py and test_owners_web.py run it",
    "docs/howto/datacenters.md": "it starts its own cluster: test_manual_trials.py runs it",
    **{
        f"docs/howto/{page}.md": "it shows outputs, which cli/test_placement_pages.py compares"
        for page in ("files", "keys", "move-data")
    },
    "docs/reference/compiled.md": "it needs a compiler: capi/ and cli/test_ring_mapped.py run it",
    "deploy/README.md": "it needs containers: test_compose.py and kubernetes/test_guide.py run it",
    "docs/reference/environment.md": "it needs more nodes: test_environment.py has these commands",
    "docs/upgrade.md": "it needs systemd and two releases: test_operations.py runs it",
}
#: Long runs are cut short.
SHORTER = {
    r"^(ringleader simulate)( --seeds \d+)?": r"\1 --seeds 1",
    r"^ringleader compare --nodes \d+": "ringleader compare --nodes 10",
    r"--seconds \d+": "--requests 50",
}
PAGES = [
    "README.md",
    "deploy/README.md",
    *sorted(p.relative_to(ROOT).as_posix() for p in ROOT.glob("docs/**/*.md")),
]
COMMAND = re.compile(r"(?:^\s*|-- |/bin/|&& )ringleader ((?:[a-z]|--)[^#|>&\n]*)", re.MULTILINE)


def tokens(page):
    return MarkdownIt().parse((ROOT / page).read_text(encoding="utf-8"))


def shape(text):
    """Remove from an output what differs between runs: its numbers and its line breaks."""
    return " ".join(re.sub(r"\d[\d,.]*", "0", text).split())


def lines_to_run(page):
    """Those of blocks marked as shell, and of unmarked blocks that have a `ringleader` command."""
    blocks = [
        token.content
        for token in tokens(page)
        if token.type in ("fence", "code_block")
        and (
            token.info in ("sh", "bash", "shell", "console")
            or (not token.info and COMMAND.search(token.content))
        )
    ]
    lines = "".join(blocks).replace("\\\n", "").splitlines()
    commands = [tuple(map(str.strip, f" {line}".partition(" # ")[::2])) for line in lines]
    return [it for it in commands if it[0] and not any(re.match(rule, it[0]) for rule in NOT_RUN)]


def parse(words, *, is_whole):
    """Check the words as the command line would, and run nothing."""
    command, context = app, click.Context(app)
    while isinstance(command, click.Group) and words and not words[0].startswith("-"):
        name, *words = words
        command = command.get_command(context, name)
        assert command is not None, f"there is no command {name}"
    allowed = (
        (click.exceptions.Exit,)
        if is_whole
        else (click.exceptions.Exit, click.MissingParameter, click.exceptions.NoArgsIsHelpError)
    )
    with contextlib.suppress(*allowed):
        given = command.make_context(command.name, words).params
        if is_whole and command.name == "readdress":
            readdress._parsed(given["words"])
        elif is_whole and "words" in given and given.get("database") is not None:
            settings.parse_database_request(given["database"], given["words"])
        elif is_whole and "words" in given:
            settings.parse_request(given["words"])


@pytest.mark.parametrize("page", PAGES)
def test_the_commands_of_a_page_parse(page, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_inputs(tmp_path)
    for token in tokens(page):
        if token.type in ("fence", "code_block") and token.info not in ("python", "text"):
            for line in COMMAND.findall(token.content.replace("\\\n", "")):
                parse(shlex.split(line), is_whole=True)
        for span in token.children or ():
            for line in COMMAND.findall(span.content) if span.type == "code_inline" else ():
                try:
                    parse(shlex.split(line), is_whole=False)
                except click.BadOptionUsage as error:  # a sentence may name a flag alone
                    if "requires an argument" not in error.message:
                        raise


@pytest.mark.parametrize("line", ["stats", "status --dri x", "cluster split", "up --shards many"])
def test_a_wrong_command_does_not_parse(line):
    with pytest.raises((AssertionError, click.UsageError)):
        parse(line.split(), is_whole=True)


def write_inputs(folder):
    """The files that the pages assume their reader has."""
    nodes = [f'[[node]]\nname = "{n}"\ndc = "{n[:2]}"\n' for n in ("eu-1", "eu-2", "us-1", "eu-3")]
    for name, text in {
        "users.csv": "id,name\n1,ann\n2,bob\n",
        "old.toml": "".join(nodes[:3]),
        "new.toml": "".join(nodes),
        "job.sh": '#!/bin/sh\ntest -n "$RINGLEADER_SEQUENCER"\n',
        "ringleader": f'#!/bin/sh\nexec {shlex.quote(sys.executable)} -m ringleader "$@"\n',
    }.items():
        (folder / name).write_text(text, encoding="utf-8")
        (folder / name).chmod(0o700)


class Reader:
    """Types commands in the directory where `ringleader up` runs."""

    def __init__(self, folder):
        self.folder, self.port, self.running = folder, free_ports(403)[0], []
        self.environment = os.environ | {
            "PATH": f"{folder}{os.pathsep}{os.environ['PATH']}",
            "PYTHONPATH": python_path(Path(ringleader.__file__).parents[1]),
            "HOME": str(folder),
        }

    def invoke(self, *words):
        with contextlib.chdir(self.folder):
            return CliRunner().invoke(app, words, catch_exceptions=False)

    def status(self):
        return json.loads(self.invoke("status", "--json").stdout)

    def shell(self, line, **options):
        return subprocess.Popen(
            ["bash", "-ec", line],
            cwd=self.folder,
            env=self.environment,
            encoding="utf-8",
            **options,
        )

    def start(self, line):
        """Leave a command running, as in a terminal of its own."""
        self.running.append(self.shell(f"exec {line}", stdout=subprocess.DEVNULL))
        wait_until(lambda: self.invoke("status", "--check").exit_code == 0, "all serve", step=0.2)

    def has_leaders_without(self, name):
        seen = self.status()
        return not {it["leader"] for it in (*seen["shards"], seen["locks"])} & {None, name}

    def type(self, line, comment):
        for pattern, shorter in SHORTER.items():
            line = re.sub(pattern, shorter, line)
        line = re.sub(r"-p 700(\d)", lambda it: f"--no-raw -p {self.port + int(it[1])}", line)
        if line.startswith("ringleader serve"):
            self.start(line)
        elif line.endswith(" PID"):
            (node,) = (it for it in self.status()["nodes"] if comment == f"of {it['name']}")
            self.type(line.replace("PID", str(node["pid"])), "")
            wait_until(lambda: self.has_leaders_without(node["name"]), "others lead", step=0.2)
        elif re.fullmatch(r"ringleader (?!lock )[^$|<>&;*~]*", line):  # saves starting Python
            result = self.invoke(*shlex.split(line)[1:])
            assert result.exit_code == 0, f"{line}\n{result.output}"
        else:
            process = self.shell(line, stdout=subprocess.PIPE)
            said = process.communicate(timeout=120)[0].strip()
            assert process.returncode == 0, line
            assert not said.startswith("(error)"), line
            if comment.startswith(('"', "(integer)")):  # the page shows the answer
                assert said == comment, line


@pytest.fixture(scope="module")
def reader(tmp_path_factory):
    folder = tmp_path_factory.mktemp("manual")
    write_inputs(folder)
    book = openpyxl.Workbook()
    for row in (("id", "name"), (1, "ann"), (2, "bob")):
        book.active.append(row)
    book.save(folder / "users.xlsx")
    with pytest.MonkeyPatch.context() as patch:
        patch.delenv("RINGLEADER_DIR", raising=False)
        made = Reader(folder)
        try:
            made.start(f"ringleader up --base-port {made.port}")
            wait_until(lambda: made.invoke("cluster", "status").exit_code == 0, "a map", step=0.2)
            yield made
        finally:
            for process in made.running:
                process.terminate()
            for process in made.running:
                process.wait(60)


@pytest.mark.parametrize(
    "page", [it for it in PAGES if it not in PAGES_NOT_RUN and lines_to_run(it)]
)
def test_the_commands_of_a_page_run(page, reader):
    lines = lines_to_run(page)
    possible = [it for it in lines if shutil.which("redis-cli") or "redis-cli" not in it[0]]
    for line, comment in possible:
        reader.type(line, comment)
    if possible != lines:
        pytest.skip("needs redis-cli")


@pytest.mark.parametrize(
    ("offset", "words"),
    [
        (0, "is a port for Redis clients, but a node joins at a peer port: use 127.0.0.1:{}"),
        (200, "is an HTTP port, but a node joins at a peer port: use 127.0.0.1:{}"),
        (300, "is the port of the lock service, but a node joins at a peer port"),
    ],
)
def test_join_at_a_wrong_port_says_which_to_use(offset, words, reader, monkeypatch):
    monkeypatch.setattr(rpc, "PEER_HANDSHAKE_SECONDS", 0.2)
    address = f"127.0.0.1:{reader.port + offset}"
    result = reader.invoke("join", address, "--secret", secret.new(), "--dir", "newcomer")
    assert result.exit_code == 2
    assert f"{address} {words.format(reader.port + 100)}" in result.stderr
    assert not (reader.folder / "newcomer").exists()
