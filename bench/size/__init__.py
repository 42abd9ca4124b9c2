"""Memory, disk, snapshots, restarts and rebuilds at several sizes of data, beside Valkey."""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tests"))
