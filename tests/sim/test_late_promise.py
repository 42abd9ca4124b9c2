"""A Multi-Paxos promise may wait for the disk while its node goes on."""

from ringleader.consensus.message import Message
from ringleader.consensus.paxos.config import Config
from ringleader.consensus.paxos.messages import Learn
from ringleader.sim.cluster import Cluster
from ringleader.sim.profiles import FAULTS, MS, PROFILES, SECOND


def test_a_promise_need_not_report_what_is_learned_while_it_waits_for_the_disk() -> None:
    config = Config(pre_vote=False, check_quorum=False, election_ticks=1000)
    cluster = Cluster(PROFILES["lan-5"], FAULTS["none"], 1, consensus="paxos", config=config)
    leader, candidate, acceptor = (cluster.nodes[id] for id in (1, 2, 3))

    def campaign(id: int) -> None:
        node = cluster.nodes[id]
        node.run(lambda _: (node.core.campaign(), node.driver.pump()), None)
        cluster.clock.run(cluster.clock.now_us + 50 * MS)

    cluster.network.partition([1, 4, 5], [2, 3])
    campaign(leader.id)
    cluster.clock.run(SECOND)
    assert leader.core.commit > acceptor.core.commit == 0
    held: list[Message] = []
    cluster.network.attach(acceptor.id, held.append)
    campaign(candidate.id)
    ballot, block = candidate.core.term, leader.core.log.block(1, 2, 2**20)
    assert block.last_term < ballot
    held.append(Learn(candidate.id, acceptor.id, ballot, 1, block))
    acceptor.run(acceptor.driver.receive_all, held)  # one write has the promise and the entry
    cluster.clock.run(cluster.clock.now_us + 50 * MS)
    assert acceptor.core.commit == 1
    assert acceptor.id in candidate.core.promised_by
