"""Every example runs, by itself, and says something."""

import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

EXAMPLES = sorted((Path(__file__).parents[2] / "examples").glob("*.py"))
NEEDS = {"columns": ["pyarrow", "polars"]}
#: The counter needs three processes, which test_durable_counter.py starts.
ALONE = [path for path in EXAMPLES if path.stem != "durable_counter"]


@pytest.mark.ci
@pytest.mark.daily("adversarial_keys", "one_group_by_hand", "replicated_machine")
@pytest.mark.parametrize("path", ALONE, ids=lambda path: path.stem)
def test_example(start: Callable[..., subprocess.Popen[bytes]], path: Path) -> None:
    for package in NEEDS.get(path.stem, []):
        pytest.importorskip(package)
    process = start("-W", "error", str(path))
    out, err = process.communicate(timeout=120)
    assert process.returncode == 0, err.decode()
    assert err == b""
    assert out.count(b"\n") >= 1
    if path.stem == "gateway":
        assert b"acknowledged: True, copies: 3000, down: ['eu-1', 'us-0']" in out
    if path.stem == "simulated_machine":  # it plants a mistake
        sound, broken = out.decode().split("ForgetfulBank:")
        assert "nothing was found" in sound
        assert "invariant 5 (state machine safety)" in broken


def test_there_are_examples() -> None:
    assert len(EXAMPLES) >= 9
    # These have a network of their own.
    room = {"replicated_machine": 85, "decide_one_value": 65, "durable_counter": 170}
    room["gateway"] = 90
    room["async_appends"] = 60  # a class to copy, and a program that uses it
    for path in EXAMPLES:
        assert len(path.read_text("utf-8").splitlines()) <= room.get(path.stem, 50)
