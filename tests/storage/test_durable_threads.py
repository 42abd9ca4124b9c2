"""Threads share the syncs of a `DurableLog`, and bad input or an interrupt loses no append."""

import contextlib
import errno
import gc
import inspect
import itertools
import os
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import numpy as np
import pytest
from support.durable_logs import content, reopened

from ringleader.errors import LogError, LogIndexError, MisuseError, SettingTypeError, StorageError
from ringleader.storage import DurableLog


def until(condition):
    end = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < end
        time.sleep(0.001)


@contextlib.contextmanager
def queued(log, *calls):
    """A thread waits for the sync of the entry b"slow" until the end of the block, and the calls
    wait behind it in this order. Gives their futures, and the list of commit indices."""
    may_end, write_end, ends = threading.Event(), log._write_end, []

    def slowly(last):
        ends.append(last)
        may_end.wait()
        write_end(last)

    log._write_end, futures = slowly, []
    with ThreadPoolExecutor(len(calls) + 1) as pool:
        try:
            slow = pool.submit(log.append, 1, [b"slow"])
            until(lambda: ends)
            for call in calls:
                count = len(log._turns._threads)
                futures.append(pool.submit(call))
                until(lambda: futures[-1].done() or len(log._turns._threads) > count)  # noqa: B023
                with log._turns.lock:
                    pass
            yield futures, ends
        finally:
            may_end.set()
        slow.result()


def test_appends_that_wait_share_one_sync(tmp_path):
    with DurableLog(tmp_path) as log:
        forms = [b"a"], [b"b", b"c"], np.arange(2), iter([bytearray(b"d")]), [], (b"e",)
        calls = [partial(log.append, np.int8(2), payloads) for payloads in forms]
        with queued(log, *calls) as (futures, ends):
            assert not any(future.done() for future in futures)
        assert ([future.result() for future in futures], ends) == ([2, 3, 5, 7, 8, 8], [1, 8])
        assert (log[4], log[7], log.term(8)) == (b"c", b"d", 2)
        expected = content(log)
    assert reopened(tmp_path) == expected


def test_changes_are_made_in_the_order_of_arrival(tmp_path):
    with DurableLog(tmp_path) as log:
        a, b, c = (partial(log.append, 1, [name]) for name in (b"a", b"b", b"c"))
        with queued(log, a, b, partial(log.truncate, 3), c, partial(log.compact, 1)):
            pass
    assert reopened(tmp_path) == (2, 3, [(2, 1, b"a"), (3, 1, b"c")])


@pytest.mark.parametrize("place", [0, 1, 2])
@pytest.mark.parametrize(
    ("term", "payloads", "error"),
    [(0, [b"x"], LogError), (1, [b"x", "text"], SettingTypeError), (1.0, [b"x"], SettingTypeError)],
)
def test_bad_input_fails_only_its_caller(tmp_path, place, term, payloads, error):
    with DurableLog(tmp_path) as log:
        calls = [partial(log.append, 1, [b"good"])] * 2
        calls.insert(place, partial(log.append, term, payloads))
        with queued(log, *calls) as (futures, _):
            pass
        assert isinstance(futures.pop(place).exception(), error)
        assert sorted(future.result() for future in futures) == [2, 3]
    assert [it[2] for it in reopened(tmp_path)[2]] == [b"slow", b"good", b"good"]


@pytest.mark.parametrize("place", [0, 1])
def test_an_append_that_does_not_fit_fails_alone(tiny, place):
    with DurableLog(tiny) as log:
        calls = [partial(log.append, 1, [b"good"])] * 2
        calls.insert(place, partial(log.append, 1, [bytes(2**21)]))
        with queued(log, *calls) as (futures, _):
            pass
        assert futures.pop(place).exception().errno == errno.ENOSPC
        assert sorted(future.result() for future in futures) == [2, 3]
    assert [it[2] for it in reopened(tiny)[2]] == [b"slow", b"good", b"good"]


def test_a_failed_sync_fails_all_that_shared_it(tmp_path):
    def write_end(last):
        (file,) = log._disk._files.values()
        with open(os.devnull, "rb") as unwritable:
            if last > 1:
                os.dup2(unwritable.fileno(), file.fd)
        DurableLog._write_end(log, last)

    log = DurableLog(tmp_path)
    log._write_end = write_end
    with queued(log, *[partial(log.append, 1, [b"lost"])] * 3) as (futures, _):
        pass
    for future in futures:
        with pytest.raises(StorageError, match="cannot be made durable") as raised:
            future.result()
        assert raised.value.errno == errno.EBADF
    assert reopened(tmp_path) == (1, 1, [(1, 1, b"slow")])


def test_a_read_neither_waits_for_a_sync_nor_sees_its_entries(tmp_path):
    with DurableLog(tmp_path) as log:
        log.append(1, [b"old"])
        with queued(log):
            assert (len(log), log.last, list(log.ragged())) == (1, 1, [b"old"])
            assert list(log) == list(reversed(log)) == list(log.block(1, 2)) == [(1, b"old")]
            assert repr(log).endswith("entries 1 ... 1>>")
            for read in log.__getitem__, log.term:
                with pytest.raises(LogIndexError, match="the last one is 1"):
                    read(2)
            for read in log.entries, log.block:
                with pytest.raises(LogIndexError, match="the last one is 1"):
                    read(1, 3)
        assert log[2] == b"slow"


def test_a_close_ends_the_write_and_refuses_those_that_wait(tmp_path):
    log = DurableLog(tmp_path)
    with queued(log, *[partial(log.append, 1, [b"late"])] * 2) as (futures, _):
        (closer := threading.Thread(target=log.close)).start()
        until(lambda: "closed>" in repr(log))
    closer.join()
    assert all(isinstance(future.exception(), MisuseError) for future in futures)
    assert reopened(tmp_path) == (1, 1, [(1, 1, b"slow")])


def test_a_signal_handler_amid_a_read_never_waits_for_itself(tmp_path):
    with DurableLog(tmp_path) as log:
        with log._turns.lock:
            assert log.append(1, [b"alone"]) == 1
        with queued(log), log._turns.lock, pytest.raises(MisuseError, match="signal handler"):
            log.append(1, [b"behind another thread"])


def interrupting(call, step):
    """Raise `KeyboardInterrupt` at the `step`th point where a signal could. Returns if it was."""
    steps = itertools.count()

    def profile(frame, event, argument):
        code = frame.f_code
        is_ours = f"ringleader{os.sep}storage" in code.co_filename
        is_step = event in ("call", "c_return") and not code.co_flags & inspect.CO_GENERATOR
        if is_ours and is_step and next(steps) == step:
            raise KeyboardInterrupt

    sys.setprofile(profile)
    try:
        call()
    except KeyboardInterrupt:
        return True
    finally:
        sys.setprofile(None)
    return False


@pytest.mark.ci
@pytest.mark.parametrize("place", [0, 3], ids=["leader", "follower"])
def test_an_interrupt_at_any_point_leaves_no_thread_waiting(tmp_path, place):
    gc.collect()  # a finalizer would ignore the interrupt
    for step in itertools.count():
        with DurableLog(tmp_path / str(step)) as log:
            names = [b"%d" % number for number in range(7)]
            calls = [partial(log.append, 1, [name, name]) for name in names]
            calls[place] = partial(interrupting, calls[place], step)
            with queued(log, *calls) as (futures, _):
                pass
        found = [it[2] for it in reopened(tmp_path / str(step))[2]]
        assert found[1::2] == found[2::2] == [*dict.fromkeys(found[1:])]
        del names[place]
        was_interrupted = futures.pop(place).result()
        for name, future in zip(names, futures, strict=True):
            if (error := future.exception()) is None:
                assert found[future.result() - 1] == name
            else:
                assert place == 0
                assert isinstance(error, StorageError) or name not in found
        if not was_interrupted:
            break
    assert step > 10


WRITERS = """
import os, sys, threading
from ringleader.errors import MisuseError, StorageError
from ringleader.storage import DurableLog
def write():
    try:
        while True:
            name = os.urandom(8).hex().encode()
            os.write(1, b"%d %s\\n" % (log.append(1, [name] * 3), name))
    except (MisuseError, StorageError):
        pass
with DurableLog(sys.argv[1]) as log:
    for _ in range(7):
        threading.Thread(target=write).start()
    write()
"""


@pytest.mark.ci
@pytest.mark.skipif(sys.platform == "win32", reason="signals of POSIX")
@pytest.mark.parametrize("name", ["SIGKILL", "SIGINT"])
def test_signals_lose_no_append_of_eight_threads(tmp_path, name):
    lines, command = [], [sys.executable, "-c", WRITERS, tmp_path]
    restore = partial(signal.signal, signal.SIGINT, signal.SIG_DFL)  # a shell may ignore it
    for count in 50, 200, 333:
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL}
        with subprocess.Popen(command, preexec_fn=restore, bufsize=0, **pipes) as writers:
            try:
                lines += [writers.stdout.readline() for _ in range(count)]
                writers.send_signal(getattr(signal, name))
                lines += writers.communicate(timeout=60)[0].splitlines()
            finally:
                writers.kill()
        found = [it[2] for it in reopened(tmp_path)[2]]
        assert found[::3] == found[1::3] == found[2::3]
        assert all(found[int(at) - 1] == payload for at, payload in map(bytes.split, lines))
