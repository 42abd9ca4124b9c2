"""One SET and one GET cost a bounded number of turns and interpreted calls.

Three nodes run on one event loop. Ticks and periodic jobs add to some commands, so the test takes
the cheapest of many. The ticks are long, so that even on a slow disk most commands meet none.
"""

import asyncio
import sys
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
from support.ports import free_ports

import ringleader
from ringleader.node.node import Node
from ringleader.runtime import turn
from ringleader.runtime.config.parse import parse_config
from ringleader.runtime.host import Host
from ringleader.runtime.monitor.logs import get_logger

PACKAGE = str(Path(ringleader.__file__).parent)
SET = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n", b"+OK\r\n"
GET = b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n", b"$1\r\nv\r\n"


async def cheapest(nodes, port, command, reply):
    """Return the fewest turns, and the fewest calls, that a command took on all nodes together."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    costs, calls = [], []

    def count(frame, event, _):
        if event == "call" and frame.f_code.co_filename.startswith(PACKAGE):
            calls.append(frame.f_code)

    for _ in range(200):
        calls.clear()
        turns = sum(node.turn.count for node in nodes)
        sys.setprofile(count)
        try:
            writer.write(command)
            answer = await reader.readexactly(len(reply))
        finally:
            sys.setprofile(None)
        assert answer == reply
        costs.append((sum(node.turn.count for node in nodes) - turns, len(calls)))
    writer.close()
    return tuple(map(min, zip(*costs, strict=True)))


async def measure(directory):
    ports = iter(free_ports(9))
    listed = [
        {"name": name, "host": "127.0.0.1"}
        | {kind: next(ports) for kind in ("port", "peer_port", "http_port")}
        for name in ("n1", "n2", "n3")
    ]
    timing = {"tick_ms": 100, "heartbeat_ms": 200, "election_ms": 1500}
    settings = {"timing": timing, "limits": {"patience_ms": 60_000}}
    config = parse_config(
        {"name": "steady", "shards": 1, "replicas": 3, "nodes": listed} | settings
    )
    async with AsyncExitStack() as stops, asyncio.timeout(120):
        nodes, host, logger = [], Host(), get_logger("node")
        host.has_signals = False
        for each in config.nodes:
            nodes.append(node := Node(config, each.name, directory / each.name, logger, host=host))
            stops.push_async_callback(node.stop)
            await node.start()
        leader = next(it for it in nodes if it.name == config.layout.shards[0].replicas[0])
        while not all(it.agent_host.is_settled and it.shards for it in nodes):
            await asyncio.sleep(0.01)
        follower = next(it for it in nodes if it is not leader)
        cases = (leader, SET), (leader, GET), (follower, GET)
        shard = leader.shards[0]
        while True:  # A stalled disk can cause an election, and that is no steady state.
            while not shard.leads:
                await asyncio.sleep(0.01)
            term = shard.term
            costs = [await cheapest(nodes, node.own.port, *command) for node, command in cases]
            if shard.leads and shard.term == term:
                return costs


@pytest.mark.ci
@pytest.mark.skipif(
    turn.__file__.endswith(".py"),
    reason="The counts are those of the compiled modules.",
)
def test_a_command_takes_few_turns_and_interpreted_calls(tmp_path):
    (set_turns, set_calls), (get_turns, get_calls), forwarded = asyncio.run(measure(tmp_path))
    # A quorum needs one follower, and then a SET takes 5 turns and about 100 calls. On a slow disk,
    # the other follower takes part in each SET too.
    assert 3 <= set_turns <= 8
    assert 0 < set_calls <= 160
    assert (get_turns, get_calls) == (0, 0)
    # A lone GET through a follower takes 3 turns and about 50 calls, most of them for its frames.
    # If the shard has quiesced by then, setting the timers of the sleeping nodes adds about 15.
    assert 2 <= forwarded[0] <= 3
    assert 0 < forwarded[1] <= 80
