"""Power cuts below the real `Directory`, on real files.

Only the worker's threads and the system's sync are replaced. A sync notes what is durable. After a
cut, each sector of a file has its durable or its newest content, the file has its durable or its
newest size, and the folder has any of its states since its last sync.
"""

import os
import stat
from collections import deque

from ringleader._internal import descriptors
from ringleader.kernels import writer
from ringleader.storage import directory

SECTOR_BYTES = 512


class Crash(BaseException):
    pass


class Machine:
    """Watches one folder. It crashes after `steps` more steps, and calls `on_step` at each one."""

    def __init__(self, folder, random, monkeypatch):
        self.folder, self.random = folder, random
        self.steps, self.is_down, self.on_step = -1, False, lambda: None
        #: By inode. An open file keeps its inode from being used again.
        self._files, self._durable = {}, {}
        self._listings = [{}]
        self._left = None
        #: The jobs that were done on their caller's thread.
        self.runs = 0
        monkeypatch.setattr(descriptors, "sync", self.sync)
        monkeypatch.setattr(descriptors, "wait_readable", lambda fd, seconds=None: True)
        monkeypatch.setattr(writer, "Writer", lambda lanes=1: Worker(self, lanes))
        monkeypatch.setattr(descriptors, "is_waiting_cooperative", lambda: random.random() < 0.3)
        # A flag without an effect lets direct writes run on any file system.
        monkeypatch.setattr(directory, "_DIRECT", os.O_NOCTTY * (random.random() < 0.7))
        monkeypatch.setattr(descriptors, "bypass_cache", lambda fd: None)
        for name in "rename", "replace", "unlink", "truncate":
            monkeypatch.setattr(os, name, self._between_steps(getattr(os, name)))

    def _between_steps(self, call):
        def stepping(*arguments, **how):
            self.step()
            call(*arguments, **how)
            self.step()

        return stepping

    def step(self):
        if self.is_down:
            return
        self._list()
        self.on_step()
        self.steps -= 1
        if self.steps == 0:
            self.is_down, self._left = True, self.after_a_cut()
            raise Crash

    def _list(self):
        listing = {path.name: path.stat().st_ino for path in sorted(self.folder.iterdir())}
        for name, inode in listing.items():
            if inode not in self._files:
                self._files[inode] = os.open(self.folder / name, os.O_RDONLY)
        if listing != self._listings[-1]:
            self._listings.append(listing)

    def _newest(self, inode):
        return os.pread(self._files[inode], os.fstat(self._files[inode]).st_size, 0)

    def sync(self, fd, data_only=False):
        self.step()
        if self.is_down:
            return
        found = os.fstat(fd)
        if stat.S_ISDIR(found.st_mode):
            if os.path.samestat(found, self.folder.stat()):
                del self._listings[:-1]
        elif found.st_ino in self._files:
            self._durable[found.st_ino] = self._newest(found.st_ino)
        self.step()

    def after_a_cut(self):
        """The files that a power cut might leave now."""
        self._list()
        return {
            name: self._torn(inode) for name, inode in self.random.choice(self._listings).items()
        }

    def _torn(self, inode):
        old, new = self._durable.get(inode, b""), self._newest(inode)
        if old == new:
            return old
        size, share = len(self.random.choice([old, new])), self.random.choice([0, 0.5, 0.5, 1])
        old, new = old.ljust(size, b"\0"), new + old[len(new) :]
        sectors = (
            (new if self.random.random() < share else old)[at : at + SECTOR_BYTES]
            for at in range(0, size, SECTOR_BYTES)
        )
        return b"".join(sectors)[:size]

    def stop(self):
        """From now on, nothing becomes durable."""
        if not self.is_down:
            self.is_down, self._left = True, self.after_a_cut()

    def restart(self, power):
        """Go on after a power cut, or after a kill, which leaves what is not durable as it is."""
        if power:
            self.close()
            for path in [*self.folder.iterdir()]:
                path.unlink()
            for name, data in self._left.items():
                (self.folder / name).write_bytes(data)
            self._list()
            del self._listings[:-1]
            self._durable = {inode: self._newest(inode) for inode in self._files}
        self.is_down = False

    def close(self):
        self.is_down = True
        while self._files:
            os.close(self._files.popitem()[1])


class Worker:
    """A `Writer` whose lanes take random turns, on the thread that polls."""

    def __init__(self, machine, lanes):
        self._machine, self._lanes = machine, [deque() for _ in range(lanes)]

    def fileno(self):
        return -1

    @property
    def pending(self):
        return sum(map(len, self._lanes))

    def submit(self, token, fd, offset, buffers, flush=writer.DATA, lane=0, then=None):
        self._lanes[lane].append((token, fd, offset, b"".join(buffers), flush, then))

    def poll(self):
        lane = self._machine.random.choice([*filter(None, self._lanes)])
        token, fd, offset, data, flush, then = lane.popleft()
        self._do(fd, offset, data, flush, then)
        return [(token, 0, 0)]

    def run(self, fd, offset, buffers, flush, then):
        self._machine.runs += 1
        self._do(fd, offset, b"".join(buffers), flush, then)
        return 0, 0

    def _do(self, fd, offset, data, flush, then):
        if flush & writer.DIRECT:
            assert offset % writer.BLOCK_BYTES == 0
            data += bytes(-len(data) % writer.BLOCK_BYTES)
        if data:
            os.pwrite(fd, data, offset)
        if flush & ~writer.DIRECT != writer.NONE:
            self._machine.sync(fd)
        if then is not None:
            os.pwrite(then[0], then[1], 0)

    def close(self):
        while self.pending and not self._machine.is_down:
            self.poll()
