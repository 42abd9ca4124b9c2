"""The files of docs/reference/compiled.md, and a way to run Python beside them as a user would."""

import os
import re
import subprocess
import sys
from pathlib import Path

import ringleader
from support.startup import python_path

PAGE = Path(__file__).parents[2] / "docs" / "reference" / "compiled.md"
#: A block of code that has the name of its file in its first line, and its output if that follows.
FILE = re.compile(
    r"^```\w+\n((?:#|/\*) (\w+\.\w+)\b.*?)^```\n(?:\n```text\n(.*?)^```$)?", re.M | re.S
)


def save_files(folder: Path, *names: str) -> str:
    """Save these files of the page, and return the output that it shows for the last one."""
    found = {name: (code, said) for code, name, said in FILE.findall(PAGE.read_text("utf-8"))}
    for name in names:
        (folder / name).write_text(found[name][0], encoding="utf-8")
    return str(found[names[-1]][1])


def run_python(folder: Path, *arguments: str, **variables: str) -> subprocess.CompletedProcess[str]:
    """Run Python in `folder`, with the same ringleader that the tests have imported."""
    home = python_path(Path(ringleader.__file__).parents[1])
    return subprocess.run(
        [sys.executable, *arguments],
        cwd=folder,
        env={**os.environ, "PYTHONPATH": home, **variables},
        capture_output=True,
        encoding="utf-8",
        check=False,
    )
