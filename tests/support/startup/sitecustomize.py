"""Makes every large disk seem empty, and as large as its free space.

A node warns if less than a tenth of its disk is free, and then also keeps less of its log. No test
may depend on how full the disk of its machine is. The tests of full disks mount small ones.

`conftest.py` imports this file, and puts its folder on the PYTHONPATH of the tests' programs.
"""

import os

SMALL_BYTES_MAX = 2**30


def as_empty(found):
    if found.f_blocks * found.f_frsize <= SMALL_BYTES_MAX:
        return found
    free = found.f_bavail
    return os.statvfs_result((found.f_bsize, found.f_frsize, free, free, *found[4:]))


if measure := getattr(os, "statvfs", None):  # Windows has none
    os.statvfs = lambda path: as_empty(measure(path))
