"""Dramatiq's actor for test_backlog.py. `drama.py fill COUNT` enqueues jobs, some with a delay."""

import os
import sys
from concurrent.futures import ThreadPoolExecutor

import dramatiq
from dramatiq.brokers.redis import RedisBroker

dramatiq.set_broker(RedisBroker(url=os.environ["REDIS_URL"]))


@dramatiq.actor
def note(number):
    with open("ran", "a", encoding="ascii") as file:
        file.write(f"{number}\n")


def enqueue(number):
    note.send_with_options(args=(number,), delay=None if number % 5 else 50)


if __name__ == "__main__":
    with ThreadPoolExecutor(16) as pool:
        list(pool.map(enqueue, range(int(sys.argv[2]))))
