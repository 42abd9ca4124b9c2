"""A peak of overload with clients that time out and retry, beside Redis and etcd."""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tests"))
