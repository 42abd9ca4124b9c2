"""What the tests and their programs run first, except in containers and simulated machines."""

import os
from pathlib import Path


def python_path(*folders):
    """Return a PYTHONPATH with these folders, with which a process runs `sitecustomize.py` too."""
    return os.pathsep.join(map(str, [Path(__file__).parent, *folders]))
