"""Names this installation's command, for a unit file or a line that a user pastes."""

import sys
import sysconfig
from functools import cache
from pathlib import Path


@cache
def program() -> tuple[str, ...]:
    """Return the words that run this ringleader in any directory, and with any PATH."""
    script = Path(sysconfig.get_path("scripts"), "ringleader")
    return (str(script),) if script.exists() else (sys.executable, "-P", "-m", "ringleader")
