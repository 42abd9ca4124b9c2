"""Pottery's README: its containers, its lock, its ids, its cache and its probabilistic sets."""

import pottery
from common import URL
from redis import Redis

redis = Redis.from_url(URL)

tel = pottery.RedisDict({"jack": 4098, "sape": 4139}, redis=redis, key="tel")
tel["guido"] = 4127
del tel["sape"]
assert dict(tel) == {"jack": 4098, "guido": 4127}

basket = pottery.RedisSet({"apple", "orange", "pear"}, redis=redis, key="basket")
assert "orange" in basket
assert set(basket - pottery.RedisSet({"pear"}, redis=redis)) == {"apple", "orange"}

squares = pottery.RedisList([1, 4, 9, 16, 25], redis=redis, key="squares")
squares[0] = 0
squares.insert(1, 1)
assert (squares[-1], squares[:3]) == (25, [0, 1, 4])

counter = pottery.RedisCounter("gallahad", redis=redis, key="counter")
assert counter.most_common(1) == [("a", 3)]

letters = pottery.RedisDeque("ghi", redis=redis, key="letters")
letters.appendleft("f")
letters.rotate(1)
assert (letters.popleft(), letters.pop()) == ("i", "h")

cars = pottery.RedisSimpleQueue(redis=redis, key="cars")
cars.put("Jeep")
cars.put("Honda")
assert (cars.get(), cars.qsize()) == ("Jeep", 1)

with pottery.Redlock(key="printer", masters={redis}, auto_release_time=10) as lock:
    assert lock.locked()

ids = pottery.NextID(key="tweet-ids", masters={redis})
assert (next(ids), next(ids)) == (1, 2)

double = pottery.redis_cache(redis=redis, key="double")(lambda n: 2 * n)
assert (double(5), double(5), double.cache_info().hits) == (10, 10, 1)

names = pottery.BloomFilter(num_elements=100, false_positives=0.01, redis=redis, key="names")
names.add("rajiv")
assert ("rajiv" in names, "raj" in names, len(names)) == (True, False, 1)

searches = pottery.HyperLogLog(redis=redis, key="searches")
searches.add("sonic the hedgehog")
assert len(searches) == 1
