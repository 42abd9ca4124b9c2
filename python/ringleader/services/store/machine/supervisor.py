"""Stops the scripts of a node at their budget of time or on request, and reports each stop."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Final, final

from ringleader.limits import SCRIPT_KILL_SECONDS, SCRIPT_SHORT_SECONDS
from ringleader.runtime.base.replies import CommandError
from ringleader.services.store.machine.internal import Steps
from ringleader.services.store.machine.script_calls import ScriptCalls
from ringleader.services.store.machine.scripts import stopped

#: The name of the call that makes a leader run `Supervisor.kill`.
KILL: Final = b"SCRIPT.KILL"
KILLED: Final = "ERR Script killed by user with SCRIPT KILL. It has changed nothing."
_NOT_UPGRADED: Final = (
    f"it ran for more than {SCRIPT_SHORT_SECONDS:g} s, "
    "which needs `ringleader cluster upgrade --finish`"
)


@final
class Supervisor:
    """Counts the CPU time of the scripts that run on one node.

    Args:
        budget_s: the CPU time of one script, with its calls.
        cpu_s: returns the CPU time of this thread.
        warn: writes a line to the node's log.
        may_run_long: returns whether the feature level allows more than `SCRIPT_SHORT_SECONDS`.
            Otherwise the commands of other nodes would time out behind the script.

    Attributes:
        stopped_count: the scripts that a limit or SCRIPT KILL has stopped.
    """

    def __init__(
        self,
        budget_s: float = math.inf,
        cpu_s: Callable[[], float] = lambda: 0.0,
        warn: Callable[..., object] = lambda event, **fields: None,
        may_run_long: Callable[[], bool] = lambda: True,
    ) -> None:
        self._may_run_long = may_run_long
        self._budget_s, self._cpu_s, self._warn = budget_s, cpu_s, warn
        self._used_s: dict[ScriptCalls, float] = {}
        self.stopped_count = 0

    def watching(self, calls: ScriptCalls, steps: Steps, most_s: float = math.inf) -> Steps:
        """Run the steps of `calls.running`, and return their result.

        The clock costs a system call. Most scripts have only one step, so the first is not counted.
        `most_s` is the caller's own budget, if that is lower.

        Raises:
            CommandError: the script was stopped.
        """
        used_s = 0.0
        try:
            step = next(steps)
            while True:
                yield step
                began_s = self._cpu_s()
                step = next(steps)
                used_s = self._used_s[calls] = used_s + self._cpu_s() - began_s
                if used_s > self._budget_s:
                    why = f"it ran for more than {self._budget_s:g} s (limits.script_ms_max)"
                    calls.stop_error = stopped(why)
                elif used_s > most_s:
                    calls.stop_error = stopped(f"it ran for more than {most_s:g} s")
                elif used_s > SCRIPT_SHORT_SECONDS and not self._may_run_long():
                    calls.stop_error = stopped(_NOT_UPGRADED)
        except StopIteration as end:
            return end.value
        finally:
            self._used_s.pop(calls, None)
            steps.close()

    def kill(self) -> int:
        """Stop the scripts that have run for long, and return their number."""
        long = [calls for calls, used_s in self._used_s.items() if used_s >= SCRIPT_KILL_SECONDS]
        for calls in long:
            calls.stop_error = CommandError(KILLED)
        return len(long)

    def report(self, sha: bytes, error: CommandError) -> None:
        """Count and log a script that was stopped."""
        self.stopped_count += 1
        self._warn("script stopped", sha1=sha.decode(errors="replace"), error=error.reply.text)
