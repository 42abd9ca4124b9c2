"""An edit that is not compiled yet gives a warning at import."""

import os
from importlib.machinery import EXTENSION_SUFFIXES

import pytest

from ringleader import kernels


@pytest.mark.parametrize(
    "source", ["csrc/a.c", "pyx/a.pyx", "pyx/a.h", "python/ringleader/consensus/raft/core.py"]
)
def test_an_edit_warns(source, tmp_path, monkeypatch):
    monkeypatch.setattr(kernels, "__file__", str(tmp_path / "python/ringleader/kernels.py"))
    monkeypatch.setattr(kernels, "PURE", False)
    monkeypatch.setattr(kernels, "_RUNS_SOURCE", False)
    built = f"python/ringleader/_native/ring{EXTENSION_SUFFIXES[0]}"
    for time, name in enumerate(("setup.py", source, built), start=1):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
        os.utime(tmp_path / name, (time, time))
    kernels._warn_if_outdated()  # a warning would be an error
    (tmp_path / source).touch()
    with pytest.warns(RuntimeWarning, match="was edited after ringleader was compiled"):
        kernels._warn_if_outdated()
