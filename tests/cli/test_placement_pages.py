"""The commands on the manual's pages about placement print what the pages show."""

import doctest
import re
import shlex
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
from click.testing import Result

HOWTO = Path(__file__).parents[2] / "docs" / "howto"


@pytest.mark.ci
@pytest.mark.daily("files.md")
@pytest.mark.parametrize("page", ["files.md", "keys.md", "move-data.md"])
def test_the_commands_of_a_page(page: str, run: Callable[..., Result]) -> None:
    """`cat` of a file that no command has written gives the reader's input, and `...` stands for
    output that the page leaves out."""
    pytest.importorskip("pyarrow")
    pytest.importorskip("matplotlib")
    blocks = re.findall(r"^```console\n(.*?)^```", (HOWTO / page).read_text("utf-8"), re.M | re.S)
    steps = re.findall(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", "".join(blocks), re.M)
    assert steps
    for command, shown in steps:
        program, *args = shlex.split(command.removesuffix(" 2>/dev/null"))
        if program == "ringleader":
            result = run(*args)
            assert result.exit_code == 0, result.output
            printed = result.stdout
        elif program == "cat" and not Path(args[0]).exists():
            Path(args[0]).write_text(shown, encoding="utf-8")
            continue
        else:
            printed = subprocess.check_output(["sh", "-c", command], encoding="utf-8")
        printed = re.sub(r" +$", "", printed, flags=re.M)
        assert doctest.OutputChecker().check_output(shown, printed, doctest.ELLIPSIS), printed
