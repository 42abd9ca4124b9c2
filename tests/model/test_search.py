"""Spin visits every state of the models within small bounds, and finds each deliberate fault."""

from pathlib import Path

import pytest
from model import spin

pytestmark = [pytest.mark.ci, pytest.mark.needs("spin", "cc")]

# Each search is a model with its bounds.
RAFT = "raft", "TERMS=3 ENTRIES=3 LOSSES=1 ELECTIONS"
RAFT_CHANGE = "raft", "TERMS=2 ENTRIES=3 LOSSES=1 CHANGES ELECTIONS"
RAFT_JOINT = "raft", "TERMS=3 ENTRIES=2 LOSSES=0 CHANGES"
RAFT_RECOVERY = "raft", "TERMS=2 ENTRIES=2 LOSSES=0 RECOVERY"
PAXOS_BALLOTS = "paxos", "BALLOTS=3 SLOTS=2 WINDOW=1 LOSSES=0"
PAXOS_WINDOW = "paxos", "BALLOTS=2 SLOTS=3 WINDOW=2 LOSSES=1"
PAXOS_RECOVERY = "paxos", "BALLOTS=2 SLOTS=2 WINDOW=1 LOSSES=0 RECOVERY"
FOUNDING = "founding", "LOSSES=2"
COUNTERS = "counters", "PEERS=2 IMAGES=1 RISES=3"
COUNTERS_IMAGES = "counters", "PEERS=1 IMAGES=2 RISES=4"
COUNTERS_JUMPS = "counters", "PEERS=1 IMAGES=1 RISES=4 CLOCK_JUMPS"
SEARCHES = [
    RAFT,
    RAFT_CHANGE,
    RAFT_JOINT,
    RAFT_RECOVERY,
    PAXOS_BALLOTS,
    PAXOS_WINDOW,
    PAXOS_RECOVERY,
    FOUNDING,
    COUNTERS,
    COUNTERS_IMAGES,
    COUNTERS_JUMPS,
]

#: Each fault, the search that must find it, and the property that it violates.
FAULTS = [
    ("AN_ID_IS_REUSED", *RAFT, "committed_entries_survive"),
    ("DAMAGE_IS_A_TORN_WRITE", *RAFT, "committed_entries_survive"),
    ("THE_LONGEST_LOG_IS_THE_BEST", *RAFT, "the_best_survivor_has_the_commits_of_the_others"),
    ("A_CHANGE_IS_NOT_JOINT", *RAFT_CHANGE, "committed_entries_survive"),
    ("A_CHANGE_IS_NOT_JOINT", *RAFT_JOINT, "committed_entries_survive"),
    ("A_LEARNER_NEVER_LEADS", *RAFT_CHANGE, "an_intact_majority_can_elect"),
    ("THE_SURVIVOR_DOES_NOT_WAIT", *RAFT_RECOVERY, "only_one_group_works"),
    ("ANY_VALUE_IS_SAFE", *PAXOS_BALLOTS, "one_value_is_chosen"),
    ("AN_ID_IS_REUSED", *PAXOS_WINDOW, "one_value_is_chosen"),
    ("DAMAGE_IS_A_TORN_WRITE", *PAXOS_WINDOW, "one_value_is_chosen"),
    ("A_CHANGE_TAKES_EFFECT_AT_ONCE", *PAXOS_WINDOW, "one_value_is_chosen"),
    ("THE_SURVIVOR_DOES_NOT_WAIT", *PAXOS_RECOVERY, "only_one_group_works"),
    ("A_MAJORITY_FOUNDS", *FOUNDING, "first_ids_stay_on_one_disk"),
    ("THE_LISTS_ARE_NOT_COMPARED", *FOUNDING, "first_ids_stay_on_one_disk"),
    ("NEW_NODES_RECORD_DISKS", *FOUNDING, "no_node_is_lost_before_the_founding"),
    ("NEW_VOUCHES_ONLY_FOR_ONE_NODE", *FOUNDING, "first_ids_stay_on_one_disk"),
    ("A_COUNTER_IS_SENT_BEFORE_ITS_SYNC", *COUNTERS_JUMPS, "only_a_restored_node_is_doubted"),
    ("A_COUNTER_RISES_WITHOUT_ITS_PEER", *COUNTERS_IMAGES, "an_image_is_noticed_by_its_witness"),
    ("ONE_COUNTER_FOR_ALL", *COUNTERS, "an_image_is_noticed_by_its_witness"),
    ("THE_COUNTER_IGNORES_THE_CLOCK", *COUNTERS_IMAGES, "an_image_is_noticed_by_its_witness"),
    ("THE_DOUBT_IS_NOT_SYNCED_FIRST", *COUNTERS_IMAGES, "an_image_is_noticed_by_its_witness"),
    ("THE_NUMBER_IS_NOT_ADOPTED", *COUNTERS_IMAGES, "an_ended_doubt_stays_ended"),
]


@pytest.mark.parametrize(("model", "bounds"), SEARCHES)
def test_every_state_keeps_the_properties(model: str, bounds: str, tmp_path: Path) -> None:
    verifier = spin.build(model, bounds, tmp_path, "-O1")
    result = spin.verify(verifier)
    assert not result.violated, spin.counterexample(verifier)
    print(f"{model} {bounds}: {result.states:,} states")


@pytest.mark.parametrize(("fault", "model", "bounds", "violated"), FAULTS)
def test_a_fault_gives_a_counterexample(
    fault: str, model: str, bounds: str, violated: str, tmp_path: Path
) -> None:
    verifier = spin.build(model, f"{bounds} {fault}", tmp_path)
    assert spin.verify(verifier).violated == violated
    print(spin.counterexample(verifier))
