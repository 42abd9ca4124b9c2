"""Short runs of both cores with all faults."""

from collections.abc import Iterable, Iterator

import pytest
from support.rare_events import reach
from support.scale import seeds

from ringleader.sim.runner import Report, Settings, Total, run

pytestmark = pytest.mark.ci

#: How many new seeds of Raft a search runs. Multi-Paxos gets half as many.
SOAK_SEEDS = 400
#: These seeds always run. Further ones follow until all states below are reached.
FIRST = {
    "raft": {"wan-3dc": [1, 2, 3], "wan-5dc": [1], "lan-3": [1], "lan-5": [1, 8]},
    "paxos": {"wan-3dc": [1, 2, 8], "wan-5dc": [1, 6], "lan-3": [1], "lan-5": [1]},
}

#: How the seeds are shared out: the wide-area profile is what this is for, and the cheapest.
SHARES = {"wan-3dc": 0.5, "wan-5dc": 0.2, "lan-3": 0.2, "lan-5": 0.1}
#: Local networks do a hundred times as much in a second.
DURATION_US = {"wan-3dc": 12_000_000, "wan-5dc": 12_000_000, "lan-3": 4_000_000, "lan-5": 3_000_000}
#: What the seeds must have seen, on one profile or another.
MUST_REACH = {
    "conflicting tails replaced",
    "crashes inside a step",
    "restarts that lost unsynced writes",
    "snapshots installed",
    "snapshots resumed after a restart",
    "joint configurations entered",
    "joint configurations left",
    "transfers completed",
    "reads at followers",
    "reads under a lease",
    "leaders that stepped down",
    "nodes stopped by their disk",
    "leaders lost after healing",
    "lost nodes replaced",
    "members with witnesses",
    "groups with flexible quorums",
    "groups found quiesced",
    "disks hung",
}

#: The same for Multi-Paxos, of half as many seeds.
PAXOS_SHARE = 0.5
PAXOS_MUST_REACH = {
    "refused for a higher promise",
    "refused for what is chosen",
    "prepares answered in parts",
    "slots proposed again",
    "accepted past a gap",
    "entries set aside",
    "entries back from aside",
    "slots chosen past a gap",
    "entries learned",
    "window full",
    "crashes inside a step",
    "restarts that lost unsynced writes",
    "snapshots installed",
    "configurations chosen",
    "transfers completed",
    "reads at followers",
    "reads under a lease",
    "leaders that stepped down",
    "nodes stopped by their disk",
    "leaders lost after healing",
    "lost nodes replaced",
    "disks hung",
}
MUST_REACH_OF = {"raft": MUST_REACH, "paxos": PAXOS_MUST_REACH}


@pytest.mark.parametrize("consensus", MUST_REACH_OF)
def test_seeds(consensus: str) -> None:
    """One test for all profiles: separate tests could run in separate processes, and only their
    sum reaches every state."""

    def runs(profile: str, chosen: Iterable[int]) -> Iterator[Report]:
        for seed in chosen:
            settings = Settings(
                seed, profile, duration_us=DURATION_US[profile], consensus=consensus
            )
            report = run(settings)
            failure = report.failure
            assert failure is None, "\n".join([settings.command, failure.text, *failure.story])
            yield report

    total = Total()
    for profile, share in SHARES.items():
        more = round(SOAK_SEEDS * share * (PAXOS_SHARE if consensus == "paxos" else 1))
        for report in runs(profile, seeds(FIRST[consensus][profile], soak=more)):
            total.add(report)
    further = (it for seed in range(9, 60) for profile in SHARES for it in runs(profile, [seed]))
    reach(MUST_REACH_OF[consensus], further, total)


@pytest.mark.soak
@pytest.mark.parametrize(
    ("consensus", "seed"),
    [
        # The nemesis erased the last full voter in step, because it counted on a learner to lead.
        ("raft", 1268),
        ("raft", 2000),
        # A removed node knows the leader only as a learner, and so never asks it for a vote.
        ("raft", 2156),
    ],
)
def test_seeds_that_failed(consensus: str, seed: int) -> None:
    assert run(Settings(seed, consensus=consensus)).failure is None
