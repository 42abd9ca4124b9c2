"""dogpile.cache, with its distributed lock."""

from itertools import count

from common import URL
from dogpile.cache import make_region

calls = count()
region = make_region().configure(
    "dogpile.cache.redis",
    expiration_time=3600,
    arguments={
        "url": URL,
        "redis_expiration_time": 7200,
        "distributed_lock": True,
        "thread_local_lock": False,
    },
)


@region.cache_on_arguments()
def load_user(user_id):
    return user_id, next(calls)


assert load_user(7) == load_user(7) == (7, 0)
load_user.invalidate(7)
assert load_user(7) == (7, 1)
values = {f"key{i}": i for i in range(20)}
region.set_multi(values)
assert region.get_multi(list(values)) == list(values.values())
