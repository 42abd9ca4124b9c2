"""An interrupted `with` statement leaves no lock held, on any Python."""

import signal
import threading
from random import Random

import pytest

from ringleader import forks
from ringleader._internal.mutex import _SafeLock, interrupt_safe
from ringleader.storage.turns import Turn, Turns


def test_the_wrapper_acts_as_its_lock() -> None:
    lock = _SafeLock(threading.RLock())
    with lock, lock:
        assert lock._is_owned()
    assert not lock._is_owned()
    with pytest.raises(KeyError), lock:
        raise KeyError
    assert not lock._is_owned()


def is_free(lock) -> bool:
    if is_owned := getattr(lock, "_is_owned", None):
        return not is_owned()
    return not lock.locked()


@pytest.mark.skipif(not hasattr(signal, "setitimer"), reason="needs an interval timer")
@pytest.mark.parametrize("name", ["plain", "reentrant", "gate", "line", "exclusive", "locator"])
def test_a_signal_never_leaves_a_lock_held(name: str) -> None:
    lock = {
        "plain": interrupt_safe(threading.Lock()),
        "reentrant": interrupt_safe(threading.RLock()),
        "gate": Turn(False).gate,
        "line": Turns().lock,
        "exclusive": Turns().exclusive,
        "locator": forks.Lock(),
    }[name]
    random = Random(1)
    # The timer of CPU time leaves SIGALRM to the timeouts of the tests.
    before = signal.signal(signal.SIGVTALRM, signal.default_int_handler)
    try:
        for _ in range(15):
            try:
                signal.setitimer(signal.ITIMER_VIRTUAL, random.uniform(1e-5, 1e-4))
                while True:
                    with lock:
                        pass
            except KeyboardInterrupt:
                assert is_free(lock._lock if name == "locator" else lock)
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, before)
