"""`ringleader ring save-mapped` and `ring check-mapped`."""

import re
from collections.abc import Callable
from pathlib import Path

import pytest
from click.testing import Result
from support.user_code import PAGE

from ringleader import HashRing, open_mapped

Run = Callable[..., Result]
Refused = Callable[..., str]


@pytest.fixture(autouse=True)
def _ring(tmp_path: Path) -> None:
    text = "".join(f'[[node]]\nname = "cache-{number}"\n' for number in (1, 2, 3))
    (tmp_path / "ring.toml").write_text(text, encoding="utf-8")


def test_the_commands_of_the_manual(run: Run) -> None:
    steps = re.findall(r"^\$ ringleader (ring .*)\n([^$`]*)", PAGE.read_text("utf-8"), re.M)
    assert len(steps) == 2
    for command, shown in steps:
        assert run(*command.split()).stdout == shown


def test_only_a_mapped_ring_file_is_replaced_without_force(run: Run, refused: Refused) -> None:
    Path("saved").write_bytes(HashRing(["other"]).to_bytes())
    for source in ("ring.toml", "saved"):
        assert run("ring", "save-mapped", source, "-o", "out").exit_code == 0
    assert open_mapped("out").names == ("other",)
    assert "--force" in refused("ring", "save-mapped", "ring.toml", "-o", "saved")
    assert run("ring", "save-mapped", "ring.toml", "-o", "saved", "--force").exit_code == 0
    assert len(open_mapped("saved")) == 3


def test_wrong_files_are_refused(run: Run, refused: Refused) -> None:
    text = '[ring]\nalgorithm = "jump"\n[[node]]\nname = "a"\n'
    Path("jump.toml").write_text(text, encoding="utf-8")
    assert "JumpHash" in refused("ring", "save-mapped", "jump.toml", "-o", "out")
    assert "not a mapped ring file" in refused("ring", "check-mapped", "ring.toml")
    run("ring", "save-mapped", "ring.toml", "-o", "out")
    assert "for lookups" in refused("ring", "show", "out")
    Path("cut").write_bytes(Path("out").read_bytes()[:-64])
    assert "truncated" in refused("ring", "check-mapped", "cut")
