"""`salvage` gives the newest run of entries that it can prove, and says what is lost."""

import contextlib
import errno
import itertools
import os
import warnings
from random import Random

import pytest
from support.durable_logs import content, random_change, reopened
from support.scale import seeds

from ringleader.consensus import Log
from ringleader.errors import LogDamagedError, SettingError, SettingTypeError, StorageError
from ringleader.storage import DurableLog, SalvageWarning, examine


def entry(at):
    return b"entry %d." % at


def write(folder, count=30, base=0):
    with DurableLog(folder) as log:
        for at in range(1, count + 1):
            log.append(1, [entry(at)])
        log.compact(base)


def flip(path, at):
    data = bytearray(path.read_bytes())
    data[at] ^= 4
    path.write_bytes(data)


def damage(folder, payload):
    (path,) = (it for it in folder.glob("*.log") if payload in it.read_bytes())
    flip(path, path.read_bytes().index(payload))


def salvaged(folder, **how):
    with pytest.warns(SalvageWarning) as said:
        log = DurableLog(folder, salvage=True, **how)
    assert str(log.loss) in str(said[0].message)
    return log


def span(log):
    assert list(log) == [(at, entry(at)) for at in range(log.first, log.last + 1)]
    return log.first, log.last


@pytest.mark.parametrize("base", [0, 10, 30])
def test_a_whole_log_has_no_loss(tmp_path, small, base):
    write(tmp_path, base=base)
    log = DurableLog(tmp_path, salvage=True)
    assert (span(log), log.loss) == ((base + 1, 30), None)


def test_the_newest_run_is_saved_and_an_older_one_on_request(tmp_path, small):
    write(tmp_path / "log", base=12)
    damage(tmp_path / "log", entry(20))
    with pytest.raises(LogDamagedError):
        DurableLog(tmp_path / "log", read_only=True)
    log = salvaged(tmp_path / "log")
    assert (span(log), log.loss.missing) == ((21, 30), (range(13, 21),))
    assert log.loss.runs == (range(13, 20), range(21, 31))
    assert (log.loss.is_end_known, log.loss.is_confirmed) == (True, True)
    assert ".log at byte" in log.loss.reasons[0]
    log.copy_to(tmp_path / "saved")
    assert reopened(tmp_path / "saved") == content(log)
    older = salvaged(tmp_path / "log", before=20)
    assert (span(older), older.loss.missing) == ((13, 19), (range(20, 31),))


def test_entries_that_lost_records_may_have_replaced_are_not_joined_to_later_ones(tmp_path):
    with DurableLog(tmp_path) as log:
        log.append(1, [entry(1), b"replaced"])
        log.truncate(2)
        log.append(1, [entry(2)])
        log.append(1, [entry(3)])
    told = [it for it in examine.dump(tmp_path) if it.kind in ("block", "hard state")]
    for it in told[2:4]:  # the truncation, and the block after it
        flip(tmp_path / it.file, it.at)
    assert span(salvaged(tmp_path)) == (3, 3)
    assert not salvaged(tmp_path, before=3).loss.is_confirmed


def test_a_bad_bound_is_refused(tmp_path):
    with pytest.raises(SettingError, match="salvage=True"):
        DurableLog(tmp_path, before=5)
    for before, error in (0, SettingError), (2.0, SettingTypeError), (True, SettingTypeError):
        with pytest.raises(error, match="before is"):
            DurableLog(tmp_path, salvage=True, before=before)
    assert not os.listdir(tmp_path)


def test_damage_to_compacted_entries_costs_nothing(tmp_path):
    write(tmp_path, base=12)
    for at in 3, 12:
        damage(tmp_path, entry(at))
    log = salvaged(tmp_path)
    assert (span(log), log.loss.missing, log.loss.is_confirmed) == ((13, 30), (), True)


@pytest.mark.parametrize("number", [errno.EIO, errno.EACCES])
def test_a_bad_sector_costs_only_its_records(tmp_path, monkeypatch, number):
    def read_at(fd, count, at):
        if at < 8192 and at + count > 4096:
            raise OSError(number, os.strerror(number))
        return pread(fd, count, at)

    if (pread := getattr(os, "pread", None)) is None:
        pytest.skip("this system has no pread")
    write(tmp_path, count=80)
    monkeypatch.setattr(os, "pread", read_at)
    if number == errno.EACCES:
        with pytest.raises(StorageError, match="cannot be read"):
            DurableLog(tmp_path, salvage=True)
        return
    log = salvaged(tmp_path)
    older, newer = log.loss.runs
    assert (span(log), older.start) == ((newer.start, 80), 1)
    assert newer.start - older.stop <= 4096 // 144 + 2
    assert "4096 bytes cannot be read, first at byte 4096: EIO" in log.loss.reasons[0]


@pytest.mark.parametrize("kind", ["block", "hard state"])
def test_a_backup_with_a_damaged_end_keeps_the_rest(tmp_path, kind):
    with DurableLog(tmp_path / "live") as log:
        log.append(1, [entry(at) for at in range(1, 1001)])
        log.copy_to(tmp_path / "backup")
    *_, told = (it for it in examine.dump(tmp_path / "backup") if it.kind == kind)
    flip(tmp_path / "backup" / told.file, told.at + 40)
    log = salvaged(tmp_path / "backup")
    assert span(log) == (1, told.fields.get("first", 1001) - 1)
    assert (log.last > 930, log.loss.is_confirmed) == (True, False)
    assert log.loss.missing == ((range(log.last + 1, 1001),) if kind == "block" else ())


def test_an_unfinished_copy_does_not_pass_for_a_backup(tmp_path, small, monkeypatch):
    def die(log, last):
        raise KeyboardInterrupt

    write(tmp_path / "live")
    monkeypatch.setattr(DurableLog, "_write_end", die)
    with pytest.raises(KeyboardInterrupt):
        DurableLog(tmp_path / "live", read_only=True).copy_to(tmp_path / "backup")
    log = salvaged(tmp_path / "backup")
    assert (len(log), "never finished" in str(log.loss)) == (0, True)


@pytest.mark.ci
def test_the_entry_that_frees_an_empty_logs_segments_is_never_saved(tmp_path, small):
    write(tmp_path)
    with DurableLog(tmp_path) as log:
        log.compact(4)
        log.truncate(5)
        log.append(1, [entry(5)])
    told = [it for it in examine.dump(tmp_path) if it.kind != "end"]
    assert any(it.fields.get("payload_bytes") == 0 for it in told)
    for pair in itertools.combinations(told, 2):
        for it in pair:
            flip(tmp_path / it.file, it.at)
        with contextlib.suppress(LogDamagedError), warnings.catch_warnings(action="ignore"):
            span(DurableLog(tmp_path, salvage=True))
        for it in pair:
            flip(tmp_path / it.file, it.at)


def test_nothing_to_save_is_an_error(tmp_path):
    write(tmp_path, count=1)
    damage(tmp_path, entry(1))
    with pytest.raises(LogDamagedError, match="no entry can be saved: entries 1 to 1 are missing"):
        DurableLog(tmp_path, salvage=True)


def test_an_end_that_is_lost_with_the_watermark_is_reported(tmp_path, small):
    write(tmp_path)
    for path in max(tmp_path.glob("*.log")), tmp_path / "watermark":
        path.unlink()
    log = salvaged(tmp_path)
    assert (span(log) < (1, 30), log.loss.is_end_known) == (True, False)


def test_a_missing_file_is_named(tmp_path, small):
    write(tmp_path)
    (path := sorted(tmp_path.glob("*.log"))[2]).unlink()
    log = salvaged(tmp_path)
    assert (span(log)[1], len(log.loss.runs)) == (30, 2)
    assert log.loss.reasons[0] == f"{path.name}: there is no such file"


def test_an_entry_that_holds_another_log_is_not_taken_for_records(tmp_path):
    write(tmp_path / "inner")
    inner = next(tmp_path.glob("inner/*.log")).read_bytes()
    with DurableLog(tmp_path / "log") as log:
        for payload in entry(1), b"a file: " + inner, entry(3):
            log.append(1, [payload])
    damage(tmp_path / "log", b"a file: ")
    assert salvaged(tmp_path / "log").loss.runs == (range(1, 2), range(3, 4))


@pytest.mark.ci
@pytest.mark.parametrize("seed", seeds(range(6), 500))
def test_the_report_is_true_after_any_damage(tmp_path, small, seed):
    random, model, written = Random(seed), Log(), set()
    with DurableLog(tmp_path) as log:
        for _ in range(40):
            kind, *arguments = random_change(model, random)
            if kind == "append" or random.random() < 0.3:
                for each in log, model:
                    getattr(each, kind)(*arguments)
                written.update(content(model)[2])
    files = {path: path.read_bytes() for path in sorted(tmp_path.glob("*.log"))}
    final = {it[0]: it for it in content(model)[2]}
    for _ in range(60):
        for path in random.choices([*files], k=random.choice([1, 1, 2, 4])):
            data = bytearray(path.read_bytes())
            at, count = random.randrange(len(files[path].rstrip(b"\0"))), random.choice([1, 1, 200])
            data[at : at + count] = bytes(byte ^ 1 for byte in data[at : at + count])
            path.write_bytes(data)
        before = random.choice([None, None, random.randint(1, model.last + 1)])
        with contextlib.suppress(LogDamagedError), warnings.catch_warnings(action="ignore"):
            log = DurableLog(tmp_path, salvage=True, before=before)
            saved = content(log)[2]
            assert set(saved) <= written
            if log.loss is None:
                assert saved == [*final.values()]
            elif log.loss.is_confirmed:
                assert all(it == final.get(it[0]) for it in saved if it[0] > model.base)
            if log.loss is not None and log.loss.is_end_known:
                missing = {at for each in log.loss.missing for at in each}
                assert {*final} <= missing | {it[0] for it in saved}
        for path, data in files.items():
            path.write_bytes(data)
