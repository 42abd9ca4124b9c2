"""The manual's Celery application, with the benchmark's job."""

from drive import job
from tasks import app

task = app.task(name="job")(job)
