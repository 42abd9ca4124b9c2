"""Huey, with results, a schedule, pipelines, locks and priorities."""

from common import SECONDS_MAX, URL, worker
from huey import PriorityRedisHuey, RedisHuey

huey = RedisHuey("plain", url=URL)
by_priority = PriorityRedisHuey("priority", url=URL)


@huey.task()
@huey.lock_task("add")
def add(a, b):
    return a + b


@by_priority.task(priority=10)
def negate(a):
    return -a


if __name__ == "__main__":
    import use_huey as tasks  # a task's name includes its module

    wait = {"blocking": True, "timeout": SECONDS_MAX}
    with worker("huey.bin.huey_consumer use_huey.huey"):
        assert tasks.add(1, 2)(**wait) == 3
        assert tasks.add.schedule((3, 4), delay=0.5)(**wait) == 7
        assert tasks.huey.enqueue(tasks.add.s(1, 2).then(tasks.add, 3))(**wait) == [3, 6]
    with worker("huey.bin.huey_consumer use_huey.by_priority"):
        assert tasks.negate(1)(**wait) == -1
