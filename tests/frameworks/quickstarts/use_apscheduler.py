"""APScheduler, whose jobs in Redis outlive the scheduler that added them."""

from apscheduler.events import EVENT_JOB_EXECUTED
from apscheduler.schedulers.background import BackgroundScheduler
from common import DB, HOST, PORT, until


def scheduler():
    made = BackgroundScheduler(timezone="UTC")
    made.add_jobstore("redis", host=HOST, port=PORT, db=DB)
    return made


first = scheduler()
first.start(paused=True)
first.add_job("operator:add", "interval", seconds=0.2, args=(1, 2), id="add")
first.shutdown()

second, results = scheduler(), []
second.add_listener(lambda event: results.append(event.retval), EVENT_JOB_EXECUTED)
second.start()
until(lambda: results[:2] == [3, 3])
second.pause_job("add")
second.remove_job("add")
assert second.get_jobs() == []
second.shutdown()
