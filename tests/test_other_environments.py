"""The checks that build an environment of their own. They are tests, so that the soak runs them."""

import os
import subprocess
from pathlib import Path

import pytest
from support.needs import needs_root

pytestmark = pytest.mark.soak

ROOT = Path(__file__).parents[1]


def check(*command: str) -> None:
    own = ("PYTEST_", "MAKE", "RINGLEADER_SOAK", "RINGLEADER_SEED", "RINGLEADER_NEEDS_ALL")
    env = {name: value for name, value in os.environ.items() if not name.startswith(own)}
    # `timeout` also ends the script's children, before pytest gives up on the test.
    command = ("timeout", "23m", *command)
    assert subprocess.run(command, cwd=ROOT, env=env, stdin=subprocess.DEVNULL).returncode == 0


def test_the_lowest_versions_of_all_dependencies():
    check(".ci/lowest", ".venv/bin/python")


def test_the_long_cases_under_the_sanitizers():
    check(".ci/sanitize", "-m", "soak")


def test_installing_on_other_pythons():
    check(".ci/pythons")


def test_other_platforms():
    needs_root()
    check(".ci/platforms", "--quick")


@pytest.mark.needs("java")
@pytest.mark.parametrize("options", [(), ("--lowest",)], ids=["newest", "lowest"])
def test_engines(options):
    check(".ci/engines", *options)
