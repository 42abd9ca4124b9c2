"""The outcomes of calls, while a burst of responses waits for its turn."""

import asyncio
from itertools import count

from runtime.peers.test_peers import cluster, request
from support.waiting import until

from ringleader.runtime.base.scheduler import Scheduler
from ringleader.runtime.peers.codec import PeerResponse


def test_unsent_is_reported_before_a_new_link_takes_requests() -> None:
    async def test() -> None:
        async with cluster("eu-1", "+us-1") as made:
            no_time = Scheduler(lambda call: None, clock_s=count().__next__)
            eu, us = await made.start("eu-1", scheduler=no_time), made.nodes["us-1"]
            await made.connected()
            answers: list[PeerResponse] = []
            eu.call("us-1", request(b"a"), answers.append)
            eu.flush()
            await until(lambda: made.requests["us-1"])
            ((_, asked, respond),) = made.requests["us-1"]
            respond(PeerResponse(asked.id, "done"))
            us.flush()
            await until(lambda: answers)
            eu.call("us-1", request(b"b"), answers.append)
            await us.stop()
            await until(lambda: eu.counters("us-1").requests_unsent)
            assert [answer.status for answer in answers] == ["done", "unsent"]

    asyncio.run(test())
