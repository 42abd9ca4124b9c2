"""Flask-Caching, with a cached view and a memoized function."""

from itertools import count

from common import URL
from flask import Flask
from flask_caching import Cache

app, calls = Flask(__name__), count()
cache = Cache(app, config={"CACHE_TYPE": "RedisCache", "CACHE_REDIS_URL": URL})


@app.route("/")
@cache.cached(timeout=50)
def index():
    return str(next(calls))


@cache.memoize(timeout=50)
def add(a, b):
    return a + b, next(calls)


assert [app.test_client().get("/").text for _ in range(2)] == ["0", "0"]
with app.app_context():
    assert add(1, 2) == add(1, 2) == (3, 1)
    cache.delete_memoized(add)
    assert add(1, 2) == (3, 2)
    cache.set_many({"a": 1, "b": 2, "c": 3})
    assert cache.get_many("a", "b", "c") == [1, 2, 3]
    assert cache.clear()
    assert cache.get("a") is None
