"""Celery: a task is acknowledged when it completes, and is redelivered after a minute without an acknowledgement."""

import os

import celery

from record import ROLE, URL, done, produce

app = celery.Celery("jobs", broker=f"{URL}/1")
app.conf.update(
    task_acks_late=True,
    task_ignore_result=True,
    worker_prefetch_multiplier=1,
    broker_connection_max_retries=None,
    broker_connection_retry_on_startup=True,
    broker_transport_options={"visibility_timeout": 60},
)
job = app.task(name="job")(done)

if ROLE == "produce":
    produce(job.delay)
app.worker_main(["worker", "--pool=threads", "--concurrency=2", "--loglevel=ERROR", f"--hostname={os.getpid()}@"])
