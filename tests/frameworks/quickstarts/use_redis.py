"""redis-py's README: commands, a pipeline and pub/sub. Also its lock and its scripts."""

import redis
from common import URL

for protocol in (2, 3):
    client = redis.Redis.from_url(URL, decode_responses=True, protocol=protocol)
    assert client.set("foo", "bar")
    assert client.get("foo") == "bar"
    client.hset("user", mapping={"name": "John", "age": 29})
    assert client.hgetall("user") == {"name": "John", "age": "29"}
    pipeline = client.pipeline().set("foo", 5).set("bar", 18.5).set("blee", "hello world!")
    assert pipeline.execute() == [True, True, True]

    with client.pubsub() as subscriber:
        subscriber.subscribe("my-first-channel")
        assert subscriber.get_message(timeout=10)["type"] == "subscribe"
        client.publish("my-first-channel", "some data")
        assert subscriber.get_message(timeout=10)["data"] == "some data"

    with client.lock("lock", timeout=10) as lock:
        assert lock.extend(10)
    multiply = client.register_script("return tonumber(redis.call('GET', KEYS[1])) * ARGV[1]")
    assert multiply(keys=["foo"], args=[5]) == 25
