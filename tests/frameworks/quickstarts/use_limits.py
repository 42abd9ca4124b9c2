"""limits, with each of its strategies."""

from common import URL
from limits import parse, storage, strategies

redis, limit = storage.storage_from_string(URL), parse("2/day")
assert redis.check()
for name, strategy in strategies.STRATEGIES.items():
    limiter = strategy(redis)
    assert [limiter.hit(limit, name) for _ in range(3)] == [True, True, False]
    assert not limiter.test(limit, name)
    assert limiter.get_window_stats(limit, name).remaining == 0
    limiter.clear(limit, name)
    assert limiter.hit(limit, name)
assert redis.reset() >= 3
