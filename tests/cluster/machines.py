"""What the tests need that run this code on the fresh machines of machines.sh."""

import subprocess
import sys
from pathlib import Path

import pytest
from support.needs import NEEDS_ROOT, needs, needs_root

import ringleader

PRIVATE = ("unshare", "--mount-proc", "--net", "--pid", "--kill-child")
MACHINES_SH = Path(__file__).with_name("machines.sh")
CODE = Path(ringleader.__file__).parents[1]
#: The folders with Python and the code under test.
FOLDERS = sorted({sys.prefix, sys.base_prefix, str(CODE)} - {"/usr", "/usr/local"})
#: The exit code of machines.sh if it cannot mount a machine's root.
NO_OVERLAY = 77
RINGLEADER = f'PYTHONPATH="{CODE}" exec "{sys.executable}" -m ringleader "$@"'


def need(*programs: str) -> None:
    needs_root()
    needs("unshare", *programs)
    if subprocess.run([*PRIVATE, "true"], capture_output=True).returncode:
        pytest.skip(NEEDS_ROOT)


def install(folder: Path, scripts: dict[str, str]) -> None:
    folder.mkdir()
    for name, text in scripts.items():
        (folder / name).write_text(f"#!/bin/bash -eu\n{text}\n", encoding="utf-8")
        (folder / name).chmod(0o755)
