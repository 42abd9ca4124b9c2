"""A planned change of leader leaves no proposal with an unknown outcome."""

from support.core_group import work
from support.paxos_group import accepted, kinds, leading

from ringleader.consensus.paxos.messages import Accepted


def test_a_transfer_waits_for_the_quorum() -> None:
    core = leading(5)
    core.propose([b"a"])
    work(core)
    core.transfer(2)
    assert "TimeoutNow" not in kinds(accepted(core, 2))
    assert kinds(accepted(core, 3)).count("TimeoutNow") == 1


def test_a_transfer_waits_for_the_own_disk() -> None:
    core = leading()
    core.propose([b"a"])
    writing = core.ready()
    core.transfer(2)
    core.step(Accepted(2, 1, core.term, 1, core.commit + 1, core.commit))
    waiting = core.ready()
    assert "TimeoutNow" not in kinds(waiting.messages)
    core.persisted(writing)
    assert kinds(work(core)).count("TimeoutNow") == 1
