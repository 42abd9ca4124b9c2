"""How the mutants of Raft and Multi-Paxos are run, and the settings that their tables share.

The tables are in mutants.py and paxos_mutants.py, and the harness is tests/support/mutants.py.
"""

from collections.abc import Iterable
from dataclasses import dataclass, replace
from random import Random
from types import ModuleType
from typing import Any

from support.injection import Changes, changes_in, load
from support.mutants import Mutant, Outcome

import ringleader.sim.cluster
from ringleader.errors import InvariantViolation
from ringleader.sim.profiles import MS, PROFILES, SECOND, Faults, LossFaults, faults

#: Files that bugs of both tables are put into.
CONFIG = "consensus/config.py"
CORE_BASE = "consensus/core.py"
DRIVER = "consensus/driver.py"
WAL = "storage/wal.py"
GROUP_LOG = "storage/group_log.py"
RECORD = "storage/record.py"
RECOVERY = "storage/recovery.py"
REFERENCE_LOG = "_reference/log.py"

OWN = "not known from a tracker"

#: What mutants are run in, unless they say otherwise: so their seeds mean what they always did.
USUAL = faults("network,crash,disk,clock,membership")
USUAL = replace(USUAL, name="all", disk=replace(USUAL.disk, hang_every_us=0))


@dataclass(frozen=True)
class Setting:
    """What a mutant is run in."""

    profile: str = "wan-3dc"
    faults: Faults = USUAL
    seconds: float = 12.0
    clients: int = 6
    #: Settings of the nodes that are not left to the seed; a quorum system by its name in
    #: `ringleader.sim.family`.
    config: tuple[tuple[str, Any], ...] = ()
    consensus: str = "raft"

    def __str__(self) -> str:
        words = [self.profile, self.faults.name, f"{self.seconds:g} s"]
        words += [f"{name}={value}" for name, value in self.config]
        return ", ".join(words)


#: The history was too long a puzzle: it breaks nothing, and proves nothing.
UNDECIDED = -1
#: A mutant that raises one of these is broken itself.
_BROKEN = ("NameError", "UnboundLocalError", "AttributeError", "ImportError", "SyntaxError")


#: The cores stop at some bugs by themselves. Without that, the simulator has to find them.
UNCHECKED = changes_in(
    "consensus/pointers.py",
    ("        if self.failure is None:\n", "        return\n        if self.failure is None:\n"),
)


def run(changes: Changes, setting: Setting, seed: int) -> Outcome:
    """Run one seed of the simulator with `changes` made."""
    if any(file == REFERENCE_LOG or file.startswith("consensus/") for file, _, _ in changes):
        changes += UNCHECKED
    module = load(ringleader.sim.cluster, changes)
    chosen = PROFILES[setting.profile]
    config = replace(
        module.draw_config(chosen, setting.faults, Random(f"{seed}:cluster"), setting.consensus),
        **{name: _value(module, name, value) for name, value in setting.config},
    )
    number: int | None = None
    text = ""
    cluster = None
    try:
        cluster = module.Cluster(
            chosen,
            setting.faults,
            seed,
            config=config,
            duration_us=int(setting.seconds * SECOND),
            clients=setting.clients,
            consensus=setting.consensus,
        )
        cluster.run()
    except InvariantViolation as violation:
        number, text = violation.number, str(violation)
    except Exception as error:
        number, text = 0, f"{type(error).__name__}: {error}"
    if number == 13 and "unknown, since" in text:
        number = UNDECIDED
    if number == 14 and any(f"raises {name}" in text for name in _BROKEN):
        number = 0
    messages = cluster.network.counters.delivered if cluster is not None else 0
    return Outcome(seed, frozenset(() if number is None else {number}), text, messages)


def _value(module: ModuleType, name: str, value: Any) -> Any:
    """Return the value of a setting. A quorum system is looked up in the changed code."""
    return module.family.__globals__[value] if name == "quorum" else value


def row(
    name: str,
    caught_by: Iterable[int],
    bug: str,
    seen: str,
    changes: Changes,
    setting: Setting | None = None,
    budget: int | None = None,
) -> Mutant:
    setting = setting or Setting()
    return Mutant(
        changes, frozenset(caught_by), setting, budget=budget, name=name, bug=bug, seen=seen
    )


# --- what both tables have --------------------------------------------------------------------

#: A disk is lost every second.
FORGETFUL = Setting(
    profile="lan-5",
    faults=replace(
        faults("network,crash,disk,clock,membership,loss"),
        name="all and loss, a disk lost every second",
        loss=LossFaults(disk_every_us=1 * SECOND, disk_us=(100 * MS, 1 * SECOND)),
    ),
    seconds=5.0,
)

#: A node whose disk was lost starts again as the voter that it was.
RETURNS = changes_in(
    "sim/world.py",
    (
        "        node.disk.wipe()\n        node.lost = True\n",
        "        node.disk.wipe()\n"
        "        self.checker.shadows[node.id] = self.checker._new_shadow(node.id)\n"
        "        self.checker.rolled_back.add(node.id)\n"
        "        self._restart_later(node, self.election_us)\n",
    ),
)

#: Followers' disks are reverted to older images, and a leader that is cut off goes on leading.
ROLLED_BACK = Setting(
    profile="lan-3",
    faults=faults("rollback"),
    seconds=2.0,
    clients=2,
    config=(("lease", False), ("pre_vote", True), ("check_quorum", False)),
)

#: The leader repairs a member without asking the other voters for their terms.
REPAIRS_AT_ONCE = changes_in(
    CORE_BASE, (" and is_told and self._others_answered(peer):", " and is_told:")
)

#: Leases in use, and clocks that drift so far that a lease which ignores it is no lease.
DRIFTING = Setting(
    profile="lan-3",
    faults=replace(
        USUAL,
        name="all but changes of membership, clocks +-40 %, partitions every 0.5 s",
        network=replace(
            USUAL.network, partition_every_us=500 * MS, partition_us=(200 * MS, 400 * MS)
        ),
        clock=replace(USUAL.clock, drift_ppm_max=400_000, redraw_every_us=1 * SECOND),
        membership=replace(USUAL.membership, change_every_us=0),
    ),
    seconds=6.0,
    clients=40,
    config=(
        ("lease", True),
        ("pre_vote", True),
        ("check_quorum", True),
        ("clock_drift", 0.7),
        ("heartbeat_ticks", 1),
    ),
)

#: A lease lasts until the leader's own clock says that it has to step down.
DRIFT_IGNORED = changes_in(
    CONFIG,
    (
        "return int((self.election_ticks - 1) / slack) - 1",
        "return int(2 * self.election_ticks + 0 * slack)",
    ),
)
