"""examples/growing_fleet moves the data of real processes, and notices a wrong read."""

import re
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

EXAMPLE = Path(__file__).parents[2] / "examples" / "growing_fleet"
Start = Callable[..., "subprocess.Popen[bytes]"]


@pytest.mark.ci
def test_the_fleet_grows(start: Start) -> None:
    process = start("-u", "-W", "error", str(EXAMPLE / "grow.py"))
    out, err = process.communicate(timeout=120)
    assert (process.returncode, err.decode()) == (0, "")
    assert out.count(b"reads were right") == 3
    line = rb"(?m)^([\w-]+): all \d+ reads were right; refusals: (\d+)\r?$"
    refusals = dict(re.findall(line, out))
    assert refusals.keys() == {b"busy", b"paused-reader", b"paused-writer"}
    assert refusals[b"paused-reader"] == refusals[b"paused-writer"] == b"1"
    assert out.decode().endswith("All 300 keys are on exactly their new replicas.\n")


#: The check of the token, and the first words of the request that follows it.
CHECK = "self._check(token)\n            "


@pytest.mark.soak
@pytest.mark.parametrize(
    ("file", "right", "wrong", "noticed"),
    [
        ("grow.py", "fleet[source].read(token, keys)", "{}", "was not copied"),
        ("storage.py", f"{CHECK}return", "return", "has None for paused-reader"),
        ("storage.py", f"{CHECK}for key, entry", "for key, entry", "for paused-writer"),
    ],
    ids=["no copies", "reads are not checked", "writes are not checked"],
)
def test_the_routers_notice_a_broken_rule(
    start: Start, tmp_path: Path, file: str, right: str, wrong: str, noticed: str
) -> None:
    folder = Path(shutil.copytree(EXAMPLE, tmp_path / "example"))
    text = (folder / file).read_text("utf-8")
    assert text.count(right) == 1
    (folder / file).write_text(text.replace(right, wrong), "utf-8")
    process = start(str(folder / "grow.py"))
    _, err = process.communicate(timeout=120)
    assert process.returncode == 1
    assert noticed in err.decode()
