"""The library's threads leave signals to the main thread."""

import signal
import subprocess
import sys

import pytest

from ringleader._internal.threads import start_thread

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="Windows has no signal masks")

#: A signal arrives while a thread starts, and the main thread is slow to take it.
SLOW_MAIN = """
import os, signal, threading, time
from ringleader._internal.threads import start_thread

signal.signal(signal.SIGTERM, lambda *_: print("handled"))
start = threading.Thread.start

def start_slowly(thread):
    os.kill(os.getpid(), signal.SIGTERM)
    start(thread)
    time.sleep(0.05)
    print(signal.SIGTERM in signal.sigpending())

threading.Thread.start = start_slowly
start_thread(bool, "test").result()
"""


def test_a_thread_that_starts_takes_no_pending_signal():
    said = subprocess.check_output([sys.executable, "-c", SLOW_MAIN], encoding="utf-8", timeout=60)
    assert said == "True\nhandled\n"


def test_threads_and_their_processes_have_the_mask_of_the_program():
    def mask():
        return signal.pthread_sigmask(signal.SIG_BLOCK, ())

    before = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
    try:
        assert start_thread(mask, "test").result() == mask() == before | {signal.SIGUSR1}
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)
