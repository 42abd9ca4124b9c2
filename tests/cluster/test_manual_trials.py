"""What the guides propose to try with `ringleader up` works, on other ports."""

import re
import subprocess

import pytest
from cluster.processes import wait_until
from cluster.test_manual_commands import Reader, shape, tokens, write_inputs

pytestmark = pytest.mark.soak


class Operator(Reader):
    def leave_running(self, line, sign):
        log = self.folder / f"terminal-{len(self.running)}"
        with log.open("wb") as file:
            self.running.append(self.shell(f"exec {line}", stdout=file, stderr=subprocess.STDOUT))
        wait_until(lambda: sign in log.read_text("utf-8"), f"{line} prints {sign}", step=0.2)

    def run(self, commands):
        process = self.shell(commands, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        said = process.communicate(timeout=240)[0]
        assert process.returncode == 0, f"{commands}\n{said}"
        return said


@pytest.fixture
def operator(tmp_path, monkeypatch):
    monkeypatch.delenv("RINGLEADER_DIR", raising=False)
    write_inputs(tmp_path)
    made = Operator(tmp_path)
    yield made
    for process in made.running:
        process.terminate()
    for process in made.running:
        process.wait(60)


def test_the_datacenters_run_as_printed(operator):
    up, *blocks = (it for it in tokens("docs/howto/datacenters.md") if it.type == "fence")
    operator.leave_running(f"{up.content.strip()} --base-port {operator.port}", "Ready")
    said, compared = "", 0
    for block in blocks:
        if block.info == "sh":
            said = operator.run(block.content)
        else:
            for line in block.content.splitlines():
                assert shape(line) in shape(said), said
            compared += 1
    assert compared


def test_a_node_joins_with_the_printed_command(operator):
    operator.leave_running(
        f"ringleader up --dcs eu --nodes-per-dc 3 --shards 4 --base-port {operator.port}", "Ready"
    )
    said = operator.run("ringleader cluster add eu-4")
    assert "in another terminal" in said
    operator.leave_running(*re.findall("ringleader join .*", said), " joined ")
    assert "add eu-4  done" in operator.run("ringleader cluster status --watch")
    assert "safe to shut down" in operator.run("ringleader cluster remove eu-4")
    assert operator.running[-1].wait(60) == 0
