"""The page on several datacenters works as it is printed, on other ports."""

import subprocess

import pytest
from cluster.processes import wait_until
from cluster.test_manual_commands import Reader, shape, tokens, write_inputs

pytestmark = pytest.mark.soak


def test_the_datacenters_run_as_printed(tmp_path, monkeypatch):
    monkeypatch.delenv("RINGLEADER_DIR", raising=False)
    write_inputs(tmp_path)
    first, *blocks = (it for it in tokens("docs/howto/datacenters.md") if it.type == "fence")
    reader, log, said, compared = Reader(tmp_path), tmp_path / "terminal", "", 0
    with log.open("wb") as file:
        line = f"exec {first.content.strip()} --base-port {reader.port}"
        up = reader.shell(line, stdout=file, stderr=subprocess.STDOUT)
    try:
        wait_until(lambda: "Ready" in log.read_text("utf-8"), "the cluster is ready", step=0.2)
        for block in blocks:
            if block.info == "sh":
                process = reader.shell(
                    block.content, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
                )
                said = process.communicate(timeout=240)[0]
                assert process.returncode == 0, said
            else:
                for line in block.content.splitlines():
                    assert shape(line) in shape(said), said
                compared += 1
    finally:
        up.terminate()
        up.wait(60)
    assert compared
