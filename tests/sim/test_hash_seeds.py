"""`simulate` finds machines that differ between processes, or says why it could not look."""

import math
import os
import subprocess
import sys
import threading

import pytest

from ringleader.errors import SettingError
from ringleader.sim.user import simulate

SCRIPT = """
import dataclasses, pickle
from ringleader.sim.user import simulate

@dataclasses.dataclass(frozen=True)
class Job:
    name: str

class Jobs:
    def __init__(self):
        self.waiting = set()
    def apply(self, entries):
        return [self.run(bytes(command).decode()) for _, command in entries]
    def run(self, name):
        if name != "take":
            return self.waiting.add(Job(name))
        return self.waiting.pop() if self.waiting else None
    def snapshot(self):
        return pickle.dumps(sorted(self.waiting, key=repr))
    def restore(self, source):
        self.waiting = set(pickle.loads(source.read(0, source.total_bytes)))

print("the script runs")
command = lambda random: random.choice([b"ann", b"bob", b"eve", b"take"])
print(simulate(lambda: Jobs(), command, seeds=[1]))
"""


class Names:
    """A sound machine whose results are sets, which are equal in any order."""

    def __init__(self):
        self.names = set()

    def apply(self, entries):
        return [self.run(bytes(command).decode()) for _, command in entries]

    def run(self, name):
        self.names.add(name)
        return frozenset(self.names)

    def snapshot(self):
        return " ".join(sorted(self.names)).encode()

    def restore(self, source):
        self.names = set(source.read(0, source.total_bytes).decode().split())


def find(machine, hash_seeds=(1, 2)):
    def name(random):
        return random.choice([b"ann", b"bob", b"eve", b"joe"])

    return simulate(machine, name, seeds=[7], duration_s=0.2, faults="none", hash_seeds=hash_seeds)


@pytest.mark.ci
def test_a_script_without_a_main_guard_gets_the_same_finding_with_any_hash_seed(tmp_path):
    (tmp_path / "jobs.py").write_text(SCRIPT, encoding="utf-8")
    first, second = (
        subprocess.check_output(
            [sys.executable, tmp_path / "jobs.py"],
            env=os.environ | {"PYTHONHASHSEED": seed},
            encoding="utf-8",
        )
        for seed in ("1", "99")
    )
    assert first == second
    assert first.startswith("the script runs\nseed 1: two processes disagree on the last ")
    assert "with PYTHONHASHSEED=1: " in first
    assert "Job(name=" in first
    assert "Use sorted(items)" in first


@pytest.mark.ci
def test_the_hash_of_a_string_is_found():
    class Hashes(Names):
        def run(self, name):
            return hash(name) % 4

    findings = find(Hashes)
    assert not findings.ok
    assert (findings.smallest.failure.number, findings.failed.settings.seed) == (5, 7)
    assert "zlib.crc32" in str(findings)


@pytest.mark.ci
def test_a_snapshot_in_the_order_of_a_set_is_found():
    class Unsorted(Names):
        def snapshot(self):
            return " ".join(self.names).encode()

    assert "two processes disagree on snapshot() after" in str(find(Unsorted))


@pytest.mark.soak
def test_the_process_id_is_not_blamed_on_the_hash_seed():
    class Pid(Names):
        def run(self, name):
            return os.getpid()

    assert "even with the same hash seed" in str(find(Pid))


@pytest.mark.soak
def test_equal_sets_are_no_difference():
    findings = find(Names)
    assert (findings.ok, findings.unchecked) == (True, "")


@pytest.mark.ci
def test_a_result_with_nan_is_no_difference():
    class Mean(Names):
        def run(self, name):
            return math.nan, 0

    findings = find(Mean)
    assert findings.ok, str(findings)
    assert "is not equal to the original" in findings.unchecked


def test_a_machine_that_cannot_be_pickled_is_simulated_and_the_result_says_so():
    lock = threading.Lock()
    findings = find(lambda: lock and Names())
    assert (findings.ok, findings.total.runs) == (True, 1)
    assert "not checked for hash() and the order of sets: the machine cannot be" in str(findings)
    assert "lock" in findings.unchecked


def test_without_cloudpickle_the_result_names_the_extra(monkeypatch):
    monkeypatch.setitem(sys.modules, "cloudpickle", None)
    findings = find(lambda: Names())
    assert findings.ok
    assert 'pip install "ringleader[sim]"' in findings.unchecked


def test_the_check_can_be_left_out():
    assert find(Names, hash_seeds=()).unchecked == "hash_seeds is empty"


@pytest.mark.parametrize("hash_seeds", [[1], [1, 1], [1, -1], [1, 2**32], "12"])
def test_unusable_hash_seeds_are_refused(hash_seeds):
    with pytest.raises(SettingError, match="two or more different integers"):
        find(Names, hash_seeds)
