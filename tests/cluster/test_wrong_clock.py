"""A node that starts with a wrong clock.  Only its process sees that clock."""

import sys
import time
from pathlib import Path

import pytest
from cluster.pages import get, status
from cluster.processes import Cluster, Node, wait_until

SHIFTED = """
import runpy, time
real = time.time_ns
time.time_ns = lambda: real() + {} * 10**9
time.time = lambda: time.time_ns() / 1e9
runpy.run_module("ringleader", run_name="__main__")
"""


class Shifting(Cluster):
    #: The error of the clocks of nodes that start from now on.
    ahead_s = 0

    def command(self, node: Node) -> list[str]:
        return [sys.executable, "-c", SHIFTED.format(self.ahead_s), *super().command(node)[3:]]


@pytest.mark.soak
@pytest.mark.ci("600-down0")
@pytest.mark.parametrize(("ahead_s", "down"), [(600, []), (-600, ["us-2"])])
def test_keys_live_as_long_as_asked(tmp_path: Path, ahead_s: int, down: list[str]) -> None:
    settings = {"shards": 1, "leaders": ["eu"]}
    with Shifting(tmp_path / "c", dcs={"eu": 1, "us": 2}, settings=settings) as cluster:
        cluster.start()
        began_s = time.monotonic()
        wait_until(lambda: cluster.call("us-1", "SET", "before", "v", "EX", 300), "it is written")
        cluster.kill("eu-1", *down)
        cluster.ahead_s = ahead_s
        cluster.start("eu-1")
        wait_until(lambda: status(cluster, "eu-1")["shards"][0]["role"] == "leader", "it leads")
        wait_until(lambda: cluster.call("eu-1", "SET", "after", "v", "EX", 300), "it is written")
        for key in ("before", "after"):
            left_s = wait_until(lambda key=key: cluster.call("eu-1", "TTL", key), "it is read")
            assert 298 - (time.monotonic() - began_s) <= left_s <= 301
        own = status(cluster, "eu-1")
        assert own["clock_ahead_s"] == pytest.approx(ahead_s, abs=2)
        assert "check NTP" in own["timing_warning"]
        page = get(cluster, "eu-1", "/metrics")[1]
        shown = page.split("\nringleader_clock_ahead_seconds ")[1].split()[0]
        assert float(shown) == pytest.approx(ahead_s, abs=2)
