"""The compiled core, log and quorums against the plain Python: the same run, to the byte."""

import json
import os
import subprocess
import sys

import pytest

RUN = """
import json, sys
from ringleader.sim.runner import Settings, run
report = run(Settings(**json.loads(sys.argv[1])))
print(json.dumps([report.digest, report.messages]))
"""


def digest(settings: dict[str, object], pure: bool) -> list[object]:
    environment = {**os.environ, "RINGLEADER_PURE": "1" if pure else "0", "PYTHONHASHSEED": "7"}
    environment["PYTHONPATH"] = os.pathsep.join(path for path in sys.path if path)
    done = subprocess.run(
        [sys.executable, "-c", RUN, json.dumps(settings)],
        capture_output=True,
        encoding="utf-8",
        check=True,
        env=environment,
    )
    answer: list[object] = json.loads(done.stdout)
    return answer


@pytest.mark.soak
@pytest.mark.ci("raft-3-wan-3dc", "paxos-3-wan-3dc")
@pytest.mark.parametrize("profile", ["lan-3", "wan-3dc"])
@pytest.mark.parametrize("seed", [3, 8])
@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_both_forms_make_the_same_run(consensus: str, profile: str, seed: int) -> None:
    settings: dict[str, object] = {"seed": seed, "profile": profile, "consensus": consensus}
    native, pure = digest(settings, False), digest(settings, True)
    assert native == pure
    assert int(str(native[1])) > 500
