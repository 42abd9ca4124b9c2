"""What each Python process of the tests runs first."""

import os
from pathlib import Path


def python_path(*folders):
    """Return a PYTHONPATH with these folders, with which a process runs `sitecustomize.py` too."""
    return os.pathsep.join(map(str, [Path(__file__).parent, *folders]))
