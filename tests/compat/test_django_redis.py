"""The recipe for django-redis in docs/howto/switch.md, against real Redis servers."""

import re
import sys
from contextlib import ExitStack
from pathlib import Path
from types import ModuleType

import pytest
import redis
from django.conf import settings
from django.core.cache import CacheHandler
from support.store_parts import redis_server

PAGE = Path(__file__).parents[2] / "docs" / "howto" / "switch.md"


# `ShardClient.get_many` passes an argument that its own `get` warns about.
@pytest.mark.filterwarnings("ignore:.* on sharded client should not specify client")
def test_the_recipe_finds_every_key_with_one_command_for_each_server(
    tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    (source,) = re.findall(r"```python\n(# sharding\.py\n.*?)```", PAGE.read_text("utf-8"), re.S)
    monkeypatch.setitem(sys.modules, "sharding", ModuleType("sharding"))
    exec(source, vars(sys.modules["sharding"]))
    if not settings.configured:
        settings.configure()
    data = {key: [key] for number in range(40) for key in (f"ключ:{number}", f"{{tag}}{number}")}
    with ExitStack() as stack:
        paths = [stack.enter_context(redis_server(tmp_path_factory.mktemp("r"))) for _ in range(2)]
        shared = {
            "BACKEND": "django_redis.cache.RedisCache",
            "LOCATION": [f"unix://{path}" for path in paths],
        }
        classes = {"old": "django_redis.client.ShardClient", "new": "sharding.BatchedShardClient"}
        caches = CacheHandler(
            {name: {**shared, "OPTIONS": {"CLIENT_CLASS": each}} for name, each in classes.items()}
        )
        old, new = caches["old"], caches["new"]
        for server in old.client._serverdict.values():
            stack.callback(server.connection_pool.disconnect)
        old.set_many(data, version=2)
        assert new.get_many([*data, "missing"], version=2) == data
        for path in paths:
            with redis.Redis(unix_socket_path=str(path)) as server:
                commands = server.info("commandstats")
            assert (commands["cmdstat_mget"]["calls"], "cmdstat_get" in commands) == (1, False)
        assert new.get_many(data) == new.get_many([]) == {}
        old.set("nothing", None)
        assert (old.get_many(["nothing"]), new.get_many(["nothing"])) == ({}, {"nothing": None})
