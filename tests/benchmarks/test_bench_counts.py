"""The gate on the cost of an operation notices a slower SET, and only a change of the source."""

import importlib
import json
import shutil
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
HERE = {"python": "3.11"}
#: This makes the leader add up some numbers for each entry of its log.
SLOWER = """
_encode = Store.encode_linked
Store.encode_linked = lambda *arguments: sum(range(1000)) and _encode(*arguments)
"""


@pytest.fixture
def gate(monkeypatch):
    monkeypatch.syspath_prepend(ROOT)
    return importlib.import_module("bench.counts.__main__")


@pytest.fixture
def judge(gate, monkeypatch, tmp_path):
    """Return a function that runs the gate with given counts, against a record of 1,000 cycles."""
    case = {"cycles": 1000, "instructions": 500, "why": "It began so."}
    record = {"toolchain": HERE, "cases": {"set": case, "get": case}}
    monkeypatch.setattr(gate, "RECORD", tmp_path / "recorded.json")
    gate.RECORD.write_text(json.dumps(record), encoding="utf-8")

    def run(cycles, *arguments, toolchain=HERE, recorded_here=1000):
        def costs(of_set, of_get):
            return {"set": gate.Cost(of_set, of_set // 2), "get": gate.Cost(of_get, of_get // 2)}

        now = gate.Counts(costs(cycles, recorded_here), toolchain)
        monkeypatch.setattr(gate, "count", lambda *_: now)
        again = costs(recorded_here, recorded_here)
        monkeypatch.setattr(gate, "count_recording_commit", lambda cases: again)
        return gate.main(arguments)

    return run


@pytest.mark.parametrize(("cycles", "status"), [(1030, 0), (970, 0), (1031, 1), (969, 1)])
def test_a_change_of_over_three_percent_fails(judge, capsys, cycles, status):
    assert judge(cycles) == status
    assert ("--record" in capsys.readouterr().out) == bool(status)


def test_a_change_passes_once_it_is_recorded_with_its_reason(gate, judge):
    with pytest.raises(SystemExit):
        judge(1100, "--record", " ")
    assert judge(1100) == 1
    assert judge(1100, "--record", "It checks a quota.") == judge(1100) == 0
    cases = json.loads(gate.RECORD.read_text("utf-8"))["cases"]
    assert (cases["set"]["why"], cases["get"]["why"]) == ("It checks a quota.", "It began so.")


def test_another_layout_of_the_memory_alone_is_no_change(gate):
    assert not gate.has_changed(gate.Cost(1040, 1005), gate.Cost(1000, 1000))
    assert gate.has_changed(gate.Cost(1040, 1015), gate.Cost(1000, 1000))


def test_a_record_does_not_absorb_small_steps(judge):
    assert judge(1020, "--record", "Another case has changed.") == 0
    assert judge(1040) == 1


@pytest.mark.parametrize(
    ("cycles", "recorded_here", "status"), [(2000, 2000, 0), (2100, 2000, 1), (1000, 800, 1)]
)
def test_another_machine_counts_the_recording_commit_itself(judge, cycles, recorded_here, status):
    assert judge(cycles, toolchain={"python": "3.14"}, recorded_here=recorded_here) == status


@pytest.mark.soak
@pytest.mark.needs("valgrind", "cc")
def test_a_slower_set_is_counted_and_the_same_source_counts_the_same(gate, tmp_path):
    before = gate.count(ROOT / "python", ["set-1"]).costs
    copy = shutil.copytree(ROOT / "python", tmp_path / "python")
    assert gate.compare(gate.count(copy, ["set-1"]).costs, before) == []
    with (copy / "ringleader/services/store/machine/store.py").open(
        "a", encoding="utf-8"
    ) as source:
        source.write(SLOWER)
    after = gate.count(copy, ["set-1"]).costs
    assert gate.compare(after, before) == ["set-1"]
    assert after["set-1"].cycles > before["set-1"].cycles
