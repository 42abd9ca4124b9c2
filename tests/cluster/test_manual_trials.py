"""The numbered steps under "Try it on one machine" work as the operator's pages print them.

The reader differs from the page only in its ports, and in the join command and the restore token,
which it copies from earlier output, as the pages tell it to.
"""

import itertools
import re
import signal
import subprocess

import pytest
from cluster.processes import wait_until
from cluster.test_manual_commands import Reader, tokens, write_inputs
from support.needs import needs

pytestmark = pytest.mark.soak


def trial(page):
    """Return the paragraphs and the blocks of the page's trial, in order."""
    if page == "docs/howto/datacenters.md":  # the whole page is one trial
        return [it for it in tokens(page) if it.type == "fence"]
    found = iter(tokens(page))
    next(it for it in found if it.content == "Try it on one machine")
    section = itertools.takewhile(lambda it: it.type != "heading_open", found)
    return [it for it in section if it.type in ("inline", "fence")]


def shape(text):
    """Remove what differs between runs: secrets, directories, numbers and the width of columns."""
    text = re.sub(r"rl1-\w+|/\S*/(?=ringleader-data)|─+", "", text)
    return " ".join(re.sub(r"\d[\d,.]*", "0", text).split())


class Operator(Reader):
    def __init__(self, folder):
        super().__init__(folder)
        self.said, self.up = "", None

    def leave_running(self, line, sign):
        log = self.folder / f"terminal-{len(self.running)}"
        with log.open("wb") as file:
            self.running.append(self.shell(f"exec {line}", stdout=file, stderr=subprocess.STDOUT))
        wait_until(lambda: sign in log.read_text("utf-8"), f"{line} prints {sign}", step=0.2)
        return log.read_text("utf-8")

    def run(self, line):
        if line.startswith("ringleader up"):
            ports = "" if self.up else f" --base-port {self.port}"
            said = self.leave_running(line + ports, "Ready")
            self.up = self.running[-1]
            return said
        if line.startswith("ringleader join"):
            return self.leave_running(re.findall("ringleader join .*", self.said)[0], " joined ")
        line = re.sub(r"--token \d+", lambda _: re.findall(r"--token \d+", self.said)[0], line)
        line = re.sub(r"-p 700(\d)", lambda it: f"--no-raw -p {self.port + int(it[1])}", line)
        process = self.shell(line, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        said = process.communicate(timeout=120)[0]
        assert process.returncode == 0, f"{line}\n{said}"
        self.said += said
        return said


@pytest.mark.parametrize(
    "page", ["operations.md", "howto/grow.md", "howto/backup.md", "howto/datacenters.md"]
)
def test_a_trial_runs_as_printed(page, tmp_path, monkeypatch):
    needs("redis-cli")
    monkeypatch.delenv("RINGLEADER_DIR", raising=False)
    write_inputs(tmp_path)
    operator, said, compared = Operator(tmp_path), "", 0
    try:
        for step in trial(f"docs/{page}"):
            if step.info == "sh":
                said = "".join(map(operator.run, step.content.splitlines()))
            elif step.info == "text":
                for line in step.content.splitlines():
                    assert shape(line) in shape(said), said
                compared += 1
            elif step.content.startswith("Press Ctrl-C"):
                operator.up.send_signal(signal.SIGINT)
                assert operator.up.wait(60) == 0
    finally:
        for process in operator.running:
            process.terminate()
        for process in operator.running:
            process.wait(60)
    assert compared
