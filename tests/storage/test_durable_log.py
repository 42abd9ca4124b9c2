"""A `DurableLog` keeps each change that has returned, and never a part of one."""

import base64
import contextlib
import copy
import errno
import gc
import inspect
import itertools
import json
import os
import pickle
import shutil
import struct
import subprocess
import sys
import threading
import warnings
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import numpy as np
import pytest
from support.durable_logs import content, reopened

from ringleader import kernels
from ringleader._internal import descriptors
from ringleader.consensus import Log
from ringleader.errors import (
    LogDamagedError,
    LogError,
    LogIndexError,
    MisuseError,
    SettingTypeError,
    StorageError,
)
from ringleader.limits import BLOCK_ENTRIES_MAX, DURABLE_LOG_RECYCLED_MAX
from ringleader.storage import (
    DurableLog,
    durable_folder,
    durable_log,
    examine,
    freeing,
    record,
    recovery,
)
from ringleader.storage.directory import Directory
from ringleader.storage.wal import GroupStorage

RELEASED = json.loads((Path(__file__).parents[1] / "vectors/durable-log.json").read_text("utf-8"))


def files_in(folder):
    return {path.name: path.read_bytes() for path in folder.iterdir()}


def bytes_in(folder):
    return sum(path.stat().st_size for path in folder.iterdir())


def test_changes_are_found_again(tmp_path, small):
    numbers = np.arange(10)
    with DurableLog(tmp_path / "new") as log:
        assert (log.first, log.last, len(log)) == (1, 0, 0)
        assert (log.append(1, numbers), log.append(2, []), log.append(2, numbers)) == (1, 11, 11)
        log.truncate(14)
        log.compact(8)
    with DurableLog(tmp_path / "new") as log:
        rows = log.rows(numbers.dtype)
        assert (log.first, log.last, log.term(10), log.term(11)) == (9, 13, 1, 2)
        assert list(log.ragged()) == log.entries(9, 14).commands() == [*map(bytes, rows[:, None])]
        assert list(reversed(log))[::-1] == list(log.block(9, 14)) == list(log)
        assert (log[9], len(log.block(9, 14, 0))) == (rows[0].tobytes(), 1)
    assert rows.tolist() == [8, 9, 0, 1, 2]
    assert examine.verify(tmp_path / "new").groups[0].commit == 13
    for call in partial(log.append, 2, numbers), log.rows, partial(log.truncate, 9):
        with pytest.raises(MisuseError, match="closed"):
            call()


@pytest.mark.skipif(kernels.PURE, reason="only the kernel's views share the log's memory")
def test_an_append_after_a_truncation_does_not_copy_the_log(tmp_path):
    with DurableLog(tmp_path) as log:
        log.append(1, [b"x" * 50] * 100)
        before = log.entries(1, 2).payload.ctypes.data
        log.truncate(50)
        log.append(1, [b"y"])
        assert log.entries(1, 2).payload.ctypes.data == before


def test_refused_arguments_change_nothing(tmp_path, small):
    with DurableLog(tmp_path) as log:
        log.append(2, [b"a", b"b"])
        log.compact(1)
        for call, error in [
            (partial(log.append, 1, [b"c"]), LogError),
            (partial(log.append, 2, [b"c", "text"]), SettingTypeError),
            (partial(log.truncate, 1), LogError),
            (partial(log.compact, 3), LogError),
            (partial(log.compact, -1), LogIndexError),
            (partial(log.compact, 2.0), SettingTypeError),
            (partial(log.truncate, True), SettingTypeError),
        ]:
            with pytest.raises(error):
                call()
        log.append(2, [b"c"])
    with DurableLog(tmp_path) as log:
        assert list(log) == [(2, b"b"), (3, b"c")]


def test_a_folder_in_use_or_of_a_replica_is_refused(tmp_path, small):
    with DurableLog(tmp_path / "own"), pytest.raises(StorageError, match="this process is using"):
        DurableLog(tmp_path / "own")
    with Directory(tmp_path / "other", segment_bytes=0) as disk:
        GroupStorage(disk, record.LogIdentity("bank", 1)).load()
    for _ in range(2):  # the first refusal has freed the folder
        with pytest.raises(StorageError, match="belongs to"):
            DurableLog(tmp_path / "other")


def test_a_process_with_the_same_id_is_not_taken_for_this_one(tmp_path):
    """In two containers, both have the id 1."""
    DurableLog(tmp_path).close()
    with (tmp_path / "LOCK").open("r+b") as other:
        assert int(other.read()) == os.getpid()
        descriptors.try_lock(other.fileno())
        with pytest.raises(StorageError, match=r"another process .* of another container"):
            DurableLog(tmp_path)


@pytest.mark.skipif(sys.platform == "win32", reason="rights of POSIX")
def test_the_owners_permissions_stay_and_pass_to_new_files(tmp_path, small):
    def rights():
        files = [*tmp_path.glob("0*"), tmp_path / "watermark"]
        return {(path.stat().st_mode & 0o777, path.stat().st_gid) for path in files}

    DurableLog(tmp_path).close()
    assert {mode for mode, _ in rights()} == {0o600}
    for mode, group in (0o640, os.getegid() or 4321), (0o600, os.getegid()):
        for path in tmp_path.iterdir():
            os.chown(path, -1, group)
            path.chmod(mode)
        with DurableLog(tmp_path) as log:
            for _ in range(3):
                log.append(1, np.arange(40))
                log.compact(log.last - 20)
                assert rights() == {(mode, group)}


@pytest.mark.skipif(sys.platform != "linux", reason="access control lists of Linux")
def test_an_access_control_list_passes_to_new_segments(tmp_path, small):
    name, anyone = "system.posix_acl_access", 2**32 - 1
    rules = (1, 6, anyone), (2, 4, 4321), (4, 0, anyone), (16, 4, anyone), (32, 0, anyone)
    acl = struct.pack("<I", 2) + b"".join(struct.pack("<HHI", *rule) for rule in rules)
    with DurableLog(tmp_path) as log:
        try:
            os.setxattr(next(tmp_path.glob("*.log")), name, acl)
        except OSError:
            pytest.skip("this file system has no access control lists")
        log.append(1, np.arange(40))
    assert [os.getxattr(path, name) for path in tmp_path.glob("*.log")].count(acl) > 2


def test_a_log_that_is_dropped_frees_its_folder(tmp_path, small):
    DurableLog(tmp_path).append(1, np.arange(3))
    rows = DurableLog(tmp_path).rows(int)
    with DurableLog(tmp_path) as log:
        assert log.rows(int).tolist() == rows.tolist() == [0, 1, 2]


@pytest.mark.parametrize("duplicate", [copy.copy, copy.deepcopy, pickle.dumps])
def test_a_log_has_no_copy_that_shares_its_folder(tmp_path, small, duplicate):
    with DurableLog(tmp_path) as log, pytest.raises(TypeError, match="owns its folder"):
        duplicate(log)


def test_a_folder_of_other_files_is_left_alone(tmp_path, small):
    files = dict.fromkeys([f"{1:016}.part", "LOCK", "notes.txt", "spare", "watermark"], "precious")
    for name, text in files.items():
        (tmp_path / name).write_text(text, "utf-8")
    with pytest.raises(StorageError, match=r"has 'notes\.txt' and no log"):
        DurableLog(tmp_path)
    assert {file.name: file.read_text("utf-8") for file in tmp_path.iterdir()} == files


def test_files_of_the_system_or_beside_a_log_are_no_obstacle(tmp_path, small):
    (tmp_path / "lost+found").mkdir()
    (tmp_path / ".gitkeep").touch()
    Directory(tmp_path, segment_bytes=4096).close()  # as after a kill during the first opening
    with DurableLog(tmp_path) as log:
        log.append(1, [b"kept"])
    (tmp_path / "notes.txt").touch()
    with DurableLog(tmp_path) as log:
        assert list(log) == [(1, b"kept")]


def test_damage_to_the_last_append_is_reported(tmp_path, small):
    with DurableLog(tmp_path) as log:
        log.append(1, [b"precious"])
    (segment,) = tmp_path.glob("*.log")
    segment.write_bytes(segment.read_bytes().replace(b"precious", b"previous"))
    with pytest.raises(LogDamagedError):
        DurableLog(tmp_path)


def test_the_advice_of_a_failed_disk_names_no_node(tmp_path, small, monkeypatch):
    def fail(fd, data_only=False):
        raise OSError(errno.EIO, "Input/output error")

    DurableLog(tmp_path).close()
    monkeypatch.setattr(descriptors, "sync", fail)
    with pytest.raises(StorageError, match=r"before you open the folder again$") as raised:
        DurableLog(tmp_path)
    assert raised.value.errno == errno.EIO


def test_a_failed_write_closes_the_log(tmp_path, small):
    log = DurableLog(tmp_path)
    log.append(1, [b"kept"])
    (file,) = log._disk._files.values()
    with open(os.devnull, "rb") as unwritable:
        os.dup2(unwritable.fileno(), file.fd)
    with pytest.raises(StorageError, match="cannot be made durable"):
        log.append(1, np.arange(20))
    with pytest.raises(MisuseError, match="closed"):
        log.rows()
    assert reopened(tmp_path) == (1, 1, [(1, 1, b"kept")])


# --- what release 0.9.0 wrote -------------------------------------------------------------------

RELEASED_CONTENT = 3, 6, [(at, term, text.encode()) for at, term, text in RELEASED["entries"]]


def test_a_released_folder_opens(tmp_path):
    for name, file in RELEASED["folder"].items():
        (tmp_path / name).write_bytes(base64.b64decode(file["start"]))
        os.truncate(tmp_path / name, file["bytes"])
    assert reopened(tmp_path, read_only=True) == reopened(tmp_path) == RELEASED_CONTENT
    with DurableLog(tmp_path) as log:
        log.append(3, [b"seven", b"eight"])
        log.compact(7)
    assert reopened(tmp_path) == (8, 8, [(8, 3, b"eight")])
    assert len([*tmp_path.glob("*.log")]) == 1
    assert bytes_in(tmp_path) < 2**21


@pytest.mark.parametrize("kind", ["reference"] if kernels.PURE else RELEASED["pickles"])
def test_a_released_pickle_of_a_log_loads(kind):
    log = pickle.loads(base64.b64decode(RELEASED["pickles"][kind]))
    assert (content(log), log.base_term) == (RELEASED_CONTENT, 1)
    assert log.append(3, [b"seven"]) == 7


# --- the space and the cost of an opening -------------------------------------------------------


def test_an_opening_costs_the_same_each_time(tmp_path, monkeypatch):
    syncs, replayed, costs = [], [], set()
    replay = recovery.GroupState.replay
    monkeypatch.setattr(descriptors, "sync", lambda fd, data_only=False: syncs.append(fd))
    monkeypatch.setattr(recovery.GroupState, "replay", lambda *it: replayed.append(replay(*it)))
    for number in range(12):
        del syncs[:], replayed[:]
        with DurableLog(tmp_path) as log:
            log.append(1, [b"event"])
            log.compact(1)
        if number > 2:
            costs.add((len(syncs), len(replayed), len(os.listdir(tmp_path))))
    assert len(costs) == 1
    assert len([*tmp_path.glob("*.log")]) == 1
    assert bytes_in(tmp_path) < 2**18
    before = files_in(tmp_path)
    assert reopened(tmp_path)[:2] == (2, 12)
    assert files_in(tmp_path) == before


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has /proc")
@pytest.mark.parametrize("change", ["compact", "truncate"])
def test_dropped_entries_give_their_memory_back(tmp_path, monkeypatch, change):
    monkeypatch.setattr(durable_log, "DURABLE_LOG_KEPT_BYTES", 2**16)
    rows = np.arange(2**16).reshape(-1, 64)
    with DurableLog(tmp_path) as log:
        log.append(1, rows)
        view = log.rows(rows.dtype)
        getattr(log, change)(1022 if change == "compact" else 3)
        assert log._log.nbytes < 2**16
        log.append(2, rows[:1])
        kept = rows[-2:] if change == "compact" else rows[:2]
        assert (log.rows(rows.dtype) == [*kept, rows[0]]).all()
        assert (view == rows).all()
        expected = content(log)
    assert reopened(tmp_path) == expected


def test_only_a_large_append_takes_another_thread(tmp_path, monkeypatch):
    waits, wait_readable = [], descriptors.wait_readable
    with DurableLog(tmp_path) as log:
        log.append(1, [b"first"])
        monkeypatch.setattr(
            descriptors, "wait_readable", lambda *it: waits.append(it) or wait_readable(*it)
        )
        for _ in range(20):
            log.append(1, [b"small"])
        assert not waits
        log.append(1, [bytes(2**18)])
        assert waits


@pytest.mark.ci
def test_other_greenlets_run_during_a_sync(tmp_path):
    pytest.importorskip("gevent")
    program = """if True:
        from gevent import monkey, sleep, spawn
        monkey.patch_all()
        import sys
        from ringleader.storage import DurableLog
        turns = []
        def other():
            while True:
                turns.append(sleep(0))
        with DurableLog(sys.argv[1]) as log:
            log.append(1, [b"first"])
            spawn(other)
            for _ in range(20):
                log.append(1, [b"small"])
            assert turns
    """
    subprocess.run([sys.executable, "-c", program, tmp_path], check=True, timeout=60)


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has /proc")
def test_a_closed_log_has_no_file_open(tmp_path, small):
    for base in 1, 2, 2:
        with DurableLog(tmp_path) as log:
            log.append(1, [b"a"])
            log.compact(base)
        links = [os.path.realpath(link) for link in Path("/proc/self/fd").iterdir()]
        assert not [link for link in links if link.startswith(str(tmp_path))]


def test_only_a_busy_log_has_spares_and_only_a_few(tmp_path, small, monkeypatch):
    def spares():
        log._disk._await_spare()
        return len([*tmp_path.glob("kept.*"), *tmp_path.glob("spare")])

    monkeypatch.setattr(durable_log, "WAL_SEGMENT_BYTES", 5000)
    with DurableLog(tmp_path) as log:
        log.append(1, [bytes(1000)])
        assert spares() == 0
        log.append(1, [bytes(1000)] * 3)
        assert spares() == 1
        log.append(1, [bytes(1000)] * 40)
        log.compact(log.last)
        assert len([*tmp_path.glob("*.log")]) == 1
        assert spares() == 1 + DURABLE_LOG_RECYCLED_MAX * (sys.platform != "win32")
        log.append(1, [bytes(1000)] * 12)
        expected = content(log)
    assert spares() == 0
    assert reopened(tmp_path) == expected


def test_a_torn_end_is_wiped_before_the_segment_goes_on(tmp_path):
    """Otherwise an intact record behind the torn one could come into sequence again."""
    with DurableLog(tmp_path) as log:
        log.append(1, [b"kept"])
        before = files_in(tmp_path)
        log.append(1, [b"torn"])
    (segment,) = tmp_path.glob("*.log")
    segment.write_bytes(segment.read_bytes().replace(b"torn", b"worn"))
    (tmp_path / "watermark").write_bytes(before["watermark"])
    assert reopened(tmp_path) == (1, 1, [(1, 1, b"kept")])
    assert segment.read_bytes().rstrip(b"\0") == before[segment.name].rstrip(b"\0")
    assert segment.stat().st_size >= len(before[segment.name])


# --- a full disk --------------------------------------------------------------------------------


def fill(disk):
    """Take all free space, as another program would."""
    with contextlib.suppress(OSError), (disk / "other").open("ab", buffering=0) as file:
        while file.write(bytes(2**16)):
            pass
    assert shutil.disk_usage(disk).free == 0


def append_until_refused(log, size):
    while True:
        before = content(log) if size > 10_000 else log.last
        try:
            log.append(1, [bytes(size)])
        except StorageError as error:
            refusal = error
            break
    assert refusal.errno == errno.ENOSPC
    assert str(refusal).endswith("enlarge the disk, then try again")
    assert before == (content(log) if size > 10_000 else log.last)


@pytest.mark.parametrize("size", [3000, 300_000])
def test_a_log_that_filled_its_disk_goes_on_after_a_compaction(tiny, size):
    for _ in range(3):
        with DurableLog(tiny) as log:
            last = log.last
            append_until_refused(log, size)
            assert log.last > last
            expected = content(log)
        with DurableLog(tiny) as log:
            assert content(log) == expected
            log.compact(log.last - (size < 10_000))


def test_a_disk_that_another_program_keeps_full_refuses_only_appends(tiny):
    folder, model = tiny / "log", Log()
    with DurableLog(folder) as log:
        for each in log, model:
            each.append(1, np.arange(100))
    for step in range(1, 4):
        fill(tiny)
        with DurableLog(folder) as log:
            for kind, index in ("compact", 9 * step), ("truncate", 100 - step):
                fill(tiny)
                for each in log, model:
                    getattr(each, kind)(index)
            fill(tiny)
            with pytest.raises(StorageError, match="the log is unchanged: No space left"):
                log.append(2, [bytes(20_000)])
            assert content(log) == reopened(folder, read_only=True) == content(model)
    with DurableLog(folder) as log:
        (tiny / "other").unlink()
        assert log.append(1, [bytes(20_000)]) == model.last + 1


def test_small_changes_leave_room_for_one_that_frees_space(tiny, monkeypatch):
    def truncate_one_by_one():
        while True:
            log.truncate(log.last)

    monkeypatch.setattr(durable_log, "DURABLE_LOG_HEADROOM_BYTES", 8192)
    with DurableLog(tiny) as log:
        while len([*tiny.glob("*.log")]) < 3:
            log.append(1, np.arange(4000))
    fill(tiny)
    with DurableLog(tiny) as log:
        with pytest.raises(StorageError, match="the log is unchanged"):
            truncate_one_by_one()
        with pytest.raises(StorageError, match="the log is unchanged"):
            log.compact(1)
        log.compact(log.last - 1)
        log.append(1, np.arange(4000))


@pytest.mark.parametrize("base", [0, 2])
def test_an_empty_log_frees_its_truncated_entries(tiny, base):
    with DurableLog(tiny) as log:
        append_until_refused(log, 30_000)
        log.truncate(base + 1)
        log.compact(base)
        assert len([*tiny.glob("*.log")]) == 1
    with DurableLog(tiny) as log:
        assert (log.first, log.last, log.term(base)) == (base + 1, base, min(base, 1))
        log.append(1, [bytes(300_000)])


@pytest.mark.parametrize("is_foreseen", [True, False])
def test_a_refused_append_of_many_blocks_leaves_no_entry(tiny, monkeypatch, is_foreseen):
    monkeypatch.setattr(durable_log, "DURABLE_LOG_BLOCK_BYTES", 100_000)
    if not is_foreseen:  # as with a quota
        monkeypatch.setattr(DurableLog, "_check_fits", lambda self, log, first: None)
    with DurableLog(tiny) as log:
        log.append(1, [b"kept"])
        before = files_in(tiny)
        with pytest.raises(StorageError, match="the log is unchanged"):
            log.append(2, [bytes(50_000)] * 30)
        assert (files_in(tiny) == before) == is_foreseen
        assert content(log) == reopened(tiny, read_only=True) == (1, 1, [(1, 1, b"kept")])
        log.truncate(1)
        log.append(1, [b"next"])
    assert reopened(tiny) == (1, 1, [(1, 1, b"next")])


@pytest.mark.parametrize("base", [0, 2])
def test_a_copy_that_found_the_disk_full_can_be_tried_again(tiny, tmp_path_factory, base):
    (tiny / "other").write_bytes(bytes(700_000))
    with DurableLog(tmp_path_factory.mktemp("live")) as log:
        log.append(1, [bytes(50_000)] * 10)
        log.compact(base)
        with pytest.raises(StorageError, match=r"the log is unchanged: No space left.*try again"):
            log.copy_to(tiny / "backup")
        assert reopened(tiny / "backup", read_only=True) == (1, 0, [])
        (tiny / "other").unlink()
        log.copy_to(tiny / "backup")
        assert reopened(tiny / "backup") == content(log)


# --- threads, interrupts and forks --------------------------------------------------------------


def test_threads_take_turns(tmp_path, small):
    def work(name):
        indices = [log.append(1, [name, name]) for _ in range(10)]
        assert [bytes(log[at + 1]) for at in indices] == [name] * 10
        return indices

    with DurableLog(tmp_path) as log, ThreadPoolExecutor(4) as pool:
        indices = itertools.chain(*pool.map(work, [b"a", b"b", b"c", b"d"]))
        assert sorted(indices) == [*range(1, 81, 2)]
        expected = content(log)
    assert reopened(tmp_path) == expected


@contextlib.contextmanager
def amid_an_append(log, monkeypatch):
    """Another thread has an entry in memory, and waits for its sync until the end of the block."""
    has_begun, may_end, write_end = threading.Event(), threading.Event(), log._write_end

    def slowly(last):
        has_begun.set()
        may_end.wait()
        write_end(last)

    monkeypatch.setattr(log, "_write_end", slowly)
    with ThreadPoolExecutor(1) as pool:
        appended = pool.submit(log.append, 1, [b"late"])
        try:
            assert has_begun.wait(60)
            yield
        finally:
            may_end.set()
        appended.result()


def test_a_signal_handler_cannot_disturb_a_change(tmp_path, small, monkeypatch):
    def handler_and_wait():
        for call in partial(log.append, 1, [b"nested"]), partial(log.truncate, 1):
            with pytest.raises(MisuseError, match="amid a change"):
                call()
        assert b"b" not in log.ragged()
        wait()

    with DurableLog(tmp_path) as log:
        log.append(1, [b"a", b"a"])
        log.append(1, (bytes(payload) for _, payload in log))
        wait = log._wait
        monkeypatch.setattr(log, "_wait", handler_and_wait)
        log.compact(1)
        log.append(1, [b"b"])
    assert reopened(tmp_path)[:2] == (2, 5)


@pytest.mark.skipif(not hasattr(os, "fork"), reason="this system cannot fork")
def test_a_forked_child_can_only_read(tmp_path, small, monkeypatch):
    def in_child():
        for call in partial(log.append, 1, [b"x"]), partial(log.truncate, 1):
            with pytest.raises(MisuseError, match="forked child"):
                call()
        assert content(log) == expected
        log.close()
        assert (tmp_path / "spare").exists()

    with DurableLog(tmp_path) as log:
        log.append(1, [bytes(3000)])
        log._disk._spares.want()
        log._disk._await_spare()
        monkeypatch.setattr(log._wal, "_segment_bytes_full", 10_000, raising=False)
        expected = content(log)
        with amid_an_append(log, monkeypatch):
            with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
                pid = os.fork()
            if not pid:
                try:
                    in_child()
                    os._exit(0)
                finally:
                    os._exit(1)
            assert os.waitpid(pid, 0)[1] == 0
        with pytest.raises(StorageError, match="is using"):
            DurableLog(tmp_path)
    assert reopened(tmp_path)[:2] == (1, 2)


CALLS = {"open": (), "append": (1, np.arange(9)), "truncate": (9,), "compact": (19,), "close": ()}


def interrupted(call, step):
    """Raise `KeyboardInterrupt` at the `step`th point where a signal could: as a function begins,
    or as one of C returns. Returns it, with the frames that an interpreter's prompt would keep."""
    steps = itertools.count()

    def profile(frame, event, argument):
        code = frame.f_code
        is_ours = f"{os.sep}storage{os.sep}" in code.co_filename and code.co_filename != __file__
        # Python ignores an exception in a finalizer, or in a generator that is being closed.
        is_finalizer = code is freeing.close.__code__ or code.co_name == "__del__"
        is_ignored = is_finalizer or code.co_flags & inspect.CO_GENERATOR
        is_step = event in ("call", "c_return") and not is_ignored
        if is_step and (is_ours or code.co_name in ("sync", "unlock")) and next(steps) == step:
            raise KeyboardInterrupt

    gc.disable()
    sys.setprofile(profile)
    try:
        result = call()
    except KeyboardInterrupt as interrupt:
        return interrupt
    finally:
        sys.setprofile(None)
        gc.enable()
    del result  # only now, because a finalizer ignores an interrupt
    return None


@pytest.mark.ci
@pytest.mark.soak(*[f"{kind}-1" for kind in CALLS])
@pytest.mark.filterwarnings("ignore::ResourceWarning")  # a file that `with` has not taken yet
@pytest.mark.parametrize("stride", [1, 11])
@pytest.mark.parametrize("kind", CALLS)
def test_an_interrupt_leaves_the_folder_usable(tmp_path, small, kind, stride):
    arguments, model = CALLS[kind], Log()
    with DurableLog(tmp_path / "start") as log:
        for each in log, model:
            each.append(1, np.arange(20))
    states = [content(model)]
    if arguments:
        getattr(model, kind)(*arguments)
        states.append(content(model))
    for step in itertools.count(0, stride):
        folder = shutil.copytree(tmp_path / "start", tmp_path / str(step))
        if kind == "open":
            interrupt = interrupted(partial(DurableLog, folder), step)
        else:
            with DurableLog(folder) as log:
                interrupt = interrupted(partial(getattr(log, kind), *arguments), step)
                with contextlib.suppress(MisuseError):  # it may have closed itself
                    assert content(log) == reopened(folder, read_only=True)
        with DurableLog(folder) as log:
            assert content(log) in states
            log.append(1, [b"more"])
        if interrupt is None:
            break
    assert step > 0


# --- reading without writing, and copying -------------------------------------------------------


def test_a_read_only_log_changes_nothing(tmp_path, small):
    with DurableLog(tmp_path) as log:
        log.append(1, np.arange(30))
        log.compact(9)
        log._disk._await_spare()
        before, expected = files_in(tmp_path), content(log)
        reader = DurableLog(tmp_path, read_only=True)
        for call in partial(reader.append, 1, [b"a"]), partial(reader.compact, 20):
            with pytest.raises(MisuseError, match="read-only"):
                call()
        assert files_in(tmp_path) == before
        log.truncate(12)
    assert content(reader) == expected


def test_a_reader_needs_a_log(tmp_path):
    absent = "cannot be read" if sys.platform == "win32" else "No such file"
    for folder, words in (tmp_path, "no log here"), (tmp_path / "typo", absent):
        with pytest.raises(StorageError, match=words):
            DurableLog(folder, read_only=True)
    assert not os.listdir(tmp_path)


def test_a_read_only_mount_can_be_read(tiny):
    with DurableLog(tiny) as log:
        log.append(1, [b"kept"])
    (tiny / "watermark").unlink()  # so the reader tries to sync
    subprocess.run(["mount", "-o", "remount,ro", tiny], check=True)
    assert reopened(tiny, read_only=True) == (1, 1, [(1, 1, b"kept")])


def test_a_reader_syncs_only_what_the_watermark_does_not_cover(tmp_path, small, monkeypatch):
    with DurableLog(tmp_path) as log:
        earlier = (tmp_path / "watermark").read_bytes()
        log.append(1, [b"written"])
    synced = []
    monkeypatch.setattr(descriptors, "sync", lambda fd, **how: synced.append(os.fstat(fd).st_ino))
    assert (reopened(tmp_path, read_only=True)[1], synced) == (1, [])
    (tmp_path / "watermark").write_bytes(earlier)
    assert reopened(tmp_path, read_only=True)[1] == 1
    assert synced[0] == next(tmp_path.glob("*.log")).stat().st_ino


@pytest.mark.parametrize("disturbances", [1, 2, 3])
def test_a_reader_begins_again_after_a_compaction(tmp_path, small, monkeypatch, disturbances):
    def names_and_compact(disk):
        found = names(disk)
        if next(calls) in range(1, disturbances + 1):
            log.append(1, np.arange(20))
            log.compact(log.last - 1)
        return found

    names, calls = examine.ExaminedDisk.names, itertools.count()
    monkeypatch.setattr(durable_folder, "DURABLE_LOG_READS_MAX", 3)
    monkeypatch.setattr(examine.ExaminedDisk, "names", names_and_compact)
    with DurableLog(tmp_path) as log:
        log.append(1, np.arange(20))
        if disturbances < 3:
            assert reopened(tmp_path, read_only=True) == content(log)
        else:
            with pytest.raises(StorageError, match="the writer changed the files"):
                DurableLog(tmp_path, read_only=True)


@pytest.mark.parametrize("base", [0, 25, 30])
def test_a_copy_has_the_same_indices_and_terms(tmp_path, small, base):
    with DurableLog(tmp_path / "live") as log:
        for term in 1, 3, 4:
            log.append(term, np.arange(10))
        log.compact(base)
        DurableLog(tmp_path / "live", read_only=True).copy_to(tmp_path / "backup")
        with pytest.raises(StorageError, match="there is a log already"):
            log.copy_to(tmp_path / "backup")
        with DurableLog(tmp_path / "backup") as backup:
            assert (content(backup), backup.term(base)) == (content(log), log.term(base))
            assert backup.append(4, [b"more"]) == 31
    assert reopened(tmp_path / "backup")[:2] == (base + 1, 31)


# --- kills --------------------------------------------------------------------------------------

QUEUE = """
import sys, numpy as np
from functools import partial
from random import Random
from ringleader.storage import DurableLog, durable_log
durable_log.DURABLE_LOG_BLOCK_BYTES, durable_log.DURABLE_LOG_HEADROOM_BYTES = 1000, 0
durable_log.WAL_SEGMENT_BYTES = 5000
durable_log.Directory = partial(durable_log.Directory, segment_bytes=8192)
random = Random(1)
with DurableLog(sys.argv[1]) as log:
    while True:
        log.append(1, np.arange(log.last, log.last + 200))
        print(log.first, log.last - 100, flush=True)
        log.truncate(log.last - 99)
        log.compact(max(0, log.last - 100 * random.randrange(6)))
"""


@pytest.mark.ci
def test_readers_and_kills_find_whole_changes(tmp_path):
    def check(log):
        assert log.first >= first
        assert log.last >= last
        assert (log.first % 100, log.last % 100) == (1, 0)
        assert np.array_equal(log.rows(int), np.arange(log.first - 1, log.last))

    for _ in range(3):
        with subprocess.Popen(
            [sys.executable, "-c", QUEUE, tmp_path], stdout=subprocess.PIPE
        ) as it:
            try:
                for _ in range(25):
                    first, last = map(int, it.stdout.readline().split())
                    try:
                        check(DurableLog(tmp_path, read_only=True))
                    except StorageError as error:
                        if "the writer changed the files" not in str(error):
                            raise
            finally:
                it.kill()
            for line in it.stdout:
                if line.endswith(b"\n"):
                    first, last = map(int, line.split())
        with DurableLog(tmp_path) as log:
            check(log)


WRITER = """
import sys, numpy as np
from ringleader.storage import DurableLog
count = int(sys.argv[2])
with DurableLog(sys.argv[1]) as log:
    while True:
        log.append(1, np.arange(log.last, log.last + count, dtype="<u4"))
        print(log.last, flush=True)
"""


@pytest.mark.ci
def test_appends_of_more_than_a_block_survive_kills(tmp_path):
    count = BLOCK_ENTRIES_MAX + 5
    command = [sys.executable, "-c", WRITER, tmp_path, str(count)]
    for _ in range(2):
        with subprocess.Popen(command, stdout=subprocess.PIPE) as writer:
            try:
                acknowledged = int(writer.stdout.readline())
            finally:
                writer.kill()
        with DurableLog(tmp_path) as log:
            assert log.last >= acknowledged
            assert log.last % count == 0
            assert np.array_equal(log.rows("<u4"), np.arange(log.last))
