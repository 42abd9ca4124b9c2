"""Power cuts and kills at any step of a `DurableLog` and its `Directory` lose no change."""

import contextlib
import copy
import sys
from concurrent.futures import ThreadPoolExecutor
from random import Random

import pytest
from support.durable_logs import content, random_change, reopened
from support.power_cuts import Crash, Machine
from support.scale import seeds

from ringleader.consensus import Log
from ringleader.errors import MisuseError, StorageError
from ringleader.storage import DurableLog, durable_log

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="it renames files that are open")


@pytest.fixture
def machine(tmp_path, small, monkeypatch, seed):
    (tmp_path / "log").mkdir()
    random = Random(seed)
    # Only a segment that is about as large as a spare is used again.
    monkeypatch.setattr(durable_log, "WAL_SEGMENT_BYTES", random.choice([600, 3000]))
    with contextlib.closing(Machine(tmp_path / "log", random, monkeypatch)) as it:
        yield it


def restarted(machine, log):
    """Open the log again. The recovery may crash too."""
    for steps in machine.random.randint(1, 30), -1:
        machine.stop()
        log.close()
        machine.restart(power=machine.random.random() < 0.7)
        machine.steps = steps
        with contextlib.suppress(Crash):
            log = DurableLog(machine.folder)
    return log


@pytest.mark.ci
@pytest.mark.parametrize("seed", seeds(range(4), 500))
def test_a_crash_leaves_all_of_a_change_or_nothing(machine):
    random, model, crashes = machine.random, Log(), set()
    log = DurableLog(machine.folder)
    for _ in range(150):
        before = copy.copy(model)
        kind, *arguments = random_change(model, random)
        getattr(model, kind)(*arguments)
        machine.steps = random.choice([-1, -1, random.randint(1, 3), random.randint(1, 24)])
        try:
            getattr(log, kind)(*arguments)
            before = model
            if random.random() < 0.9:
                assert content(log) == content(model)
                continue
        except Crash:
            crashes.add(kind)
        log = restarted(machine, log)
        if content(log) != content(model):
            model = before
        assert (content(log), log.term(model.base)) == (content(model), model.base_term)
    machine.stop()
    log.close()
    assert {"append", "compact"} <= crashes
    assert machine.runs


@pytest.mark.ci
@pytest.mark.parametrize("seed", seeds(range(2), 200))
def test_eight_threads_lose_no_acknowledged_append(machine):
    def write(name):
        with contextlib.suppress(Crash, StorageError, MisuseError):
            for number in range(1000):
                payloads = [b"%d %d %d" % (life, name, number)] * 3
                acknowledged[log.append(1, payloads)] = payloads[0]

    acknowledged, log = {}, DurableLog(machine.folder)
    for life in range(10):  # noqa: B007
        machine.steps = machine.random.randint(1, 80)
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(write, range(8)))
        assert machine.is_down
        log = restarted(machine, log)
        found = [payload for _, payload in log]
        assert found[::3] == found[1::3] == found[2::3]
        assert len(set(found)) * 3 == len(found)
        assert acknowledged.items() <= dict(iter(log)).items()
    machine.stop()
    log.close()
    assert acknowledged


@pytest.mark.ci
@pytest.mark.parametrize("seed", seeds(range(2), 50))
def test_an_unfinished_copy_has_no_entries(machine, tmp_path, seed):
    cuts, counts = [], set()
    with DurableLog(tmp_path / "live") as log:
        log.append(1, [b"%20d" % at for at in range(20)])
        log.compact(seed % 2 * 5)
        machine.on_step = lambda: cuts.append(machine.after_a_cut())
        log.copy_to(machine.folder)
        machine.stop()
        for number, files in enumerate([*cuts, machine.after_a_cut()]):
            (folder := tmp_path / str(number)).mkdir()
            for name, data in files.items():
                (folder / name).write_bytes(data)
            machine.on_step, machine.is_down = lambda: None, False
            found = reopened(folder)
            assert found == content(log) or not found[2]
            counts.add(len(found[2]))
        assert (found, counts) == (content(log), {0, len(log)})
