"""What the quick starts share: the server's URL, and workers in processes of their own."""

import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from urllib.parse import urlsplit

URL = os.environ["REDIS_URL"]
HOST, PORT, DB = urlsplit(URL).hostname, urlsplit(URL).port, int(urlsplit(URL).path[1:])
#: The longest wait for a worker, which must first start.
SECONDS_MAX = 30


@contextmanager
def worker(command: str) -> Iterator[None]:
    """Run `python -m COMMAND` during the block, and fail if it exits before the block ends."""
    with subprocess.Popen([sys.executable, "-m", *command.split()]) as process:
        try:
            yield
            assert process.poll() is None, f"The worker exited with status {process.returncode}."
        finally:
            process.kill()  # run.py kills its children


def until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + SECONDS_MAX
    while not condition():
        assert time.monotonic() < deadline, f"The condition did not hold within {SECONDS_MAX} s."
        time.sleep(0.05)
