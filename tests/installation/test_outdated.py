"""An edit that is not compiled yet gives a warning at import."""

import os
from importlib.machinery import EXTENSION_SUFFIXES

import pytest

from ringleader._internal.outdated import warn_if_outdated


@pytest.mark.parametrize(
    "source", ["csrc/a.c", "pyx/a.pyx", "pyx/a.h", "python/ringleader/consensus/raft/core.py"]
)
def test_an_edit_warns(source, tmp_path):
    compiled = [str(tmp_path / "python/ringleader/consensus/raft/core")]
    built = f"python/ringleader/_native/ring{EXTENSION_SUFFIXES[0]}"
    for time, name in enumerate((source, built), start=1):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
        os.utime(tmp_path / name, (time, time))
    warn_if_outdated(str(tmp_path), compiled)  # a warning would be an error
    (tmp_path / source).touch()
    with pytest.warns(RuntimeWarning, match="was edited after ringleader was compiled"):
        warn_if_outdated(str(tmp_path), compiled)
