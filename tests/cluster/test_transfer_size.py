"""`import` says before it copies whether the data will fit."""

import re

import pytest
from click.testing import CliRunner
from cluster.processes import Cluster
from cluster.redis_servers import connect, redis_on_port

from ringleader.cli.app import app

FILL = """for i = ARGV[1] + 1, ARGV[2] do
  redis.call('set', 'string' .. i, ('x'):rep(300))
  for n = 10, 19 do
    redis.call('sadd', 'set' .. i, n)
    redis.call('hset', 'hash' .. i, 'field' .. n, ('x'):rep(40))
    redis.call('rpush', 'list' .. i, ('x'):rep(40))
    redis.call('zadd', 'zset' .. i, n, 'member' .. n)
    redis.call('xadd', 'stream' .. i, '*', 'field', ('x'):rep(40))
  end
end"""


@pytest.mark.ci
@pytest.mark.usefixtures("journals")
def test_the_size_is_announced(tmp_path):
    settings = {"shards": 1, "limits": {"memory_bytes_max": 4_000_000, "patience_ms": 60_000}}
    with (
        Cluster(tmp_path / "cluster", {"eu": 1}, settings) as cluster,
        redis_on_port(tmp_path) as port,
        connect(port) as source,
    ):
        cluster.start()
        urls = [f"redis://127.0.0.1:{it}/0" for it in (port, cluster.nodes["eu-1"].port)]
        command = ["import", urls[0], "--to", urls[1]]
        source.call("EVAL", FILL, 0, 0, 1000)
        assert "It does not fit" in CliRunner().invoke(app, [*command, "--check"]).output
        source.call("FLUSHDB")
        keys = {b"%d" % number for number in range(1500)}
        source.call("MSET", *(part for key in keys for part in (key, "x")))
        unsampled = min(keys.difference(source.call("SCAN", 0, "COUNT", 1200)[1]))
        source.call("SETRANGE", unsampled, 5_000_000, "x")
        into_unused = [*command[:-1], urls[1].removesuffix("0") + "2", "--check"]
        output = CliRunner().invoke(app, into_unused).output
        assert ("It may not fit" in output, "Stopped" in output) == (True, False), output
        source.call("DEL", unsampled)
        assert "It fits" not in CliRunner().invoke(app, into_unused).output
        source.call("FLUSHDB")
        source.call("EVAL", FILL, 0, 0, 160)
        done = CliRunner().invoke(app, command)
        assert (done.exit_code, "It fits" in done.output) == (0, True), done.output
        used = int(re.search(rb"used_memory:(\d+)", cluster.call("eu-1", "INFO", "memory"))[1])
        assert float(re.search(r"about (\S+) MB", done.output)[1]) == pytest.approx(used / 1e6, 0.1)
