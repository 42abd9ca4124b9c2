"""The manual's Celery application, with the benchmark's job.

The file `steps` gets what kombu does with each job, as bench/failover/redelivery.py describes.
"""

import json
import re
import time
import zlib

from drive import job, note
from kombu.transport import redis
from tasks import app

task = app.task(name="job")(job)


def trace(owner: type, method: str, describe) -> None:
    """Note each call of a method, and its failure. `describe` gets the same arguments, and returns
    the step's name and its message."""
    original = getattr(owner, method)

    def traced(*args, **kwargs):
        step, message = describe(*args)
        tokens = re.findall(r"<celery-\d+>", str(message))[:1]
        for token in tokens:
            note("steps", f"{token}{step}")
        try:
            return original(*args, **kwargs)
        except Exception as error:
            for token in tokens:
                note("steps", f"{token}{step.partition('=')[0]}:{type(error).__name__}")
            raise

    setattr(owner, method, traced)


def read(_: object, message: dict, queue: str) -> tuple[str, dict]:
    return f"read={zlib.crc32(json.dumps(message).encode()):x}", message


def restore(_: object, message: dict, *rest: object) -> tuple[str, dict]:
    message["headers"]["restored_at"] = time.time()  # so that each push is another element
    return "restore", message


trace(redis.Transport, "_deliver", read)
trace(redis.QoS, "append", lambda _, message, tag: ("record", message.headers))
trace(redis.Channel, "_do_restore_message", restore)
