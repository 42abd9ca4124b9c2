"""Puts a data directory back as a snapshot of its volume would, which keeps the inodes."""

import shutil
from pathlib import Path

from ringleader.runtime.datadir import addresses, mark


def restore(image: Path, directory: Path) -> None:
    """Move the content of `image`, a copy of a node's directory, back into that directory."""
    (present,), (earlier,) = mark.files(directory), mark.files(image)
    present.replace(earlier)
    for path in directory.iterdir():
        path.unlink() if path.is_file() else shutil.rmtree(path)
    for path in image.iterdir():
        path.rename(directory / path.name)
    assert not addresses.is_copy(directory), "the inodes give the image away"
