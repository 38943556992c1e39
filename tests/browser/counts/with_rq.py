"""Runs RQ for counts.test.js."""

import json
import os
import sys
import time
from datetime import timedelta

import redis
import rq

queue = rq.Queue("reports", connection=redis.Redis.from_url(os.environ["REDIS_URL"]))


def hang():
    print("busy", flush=True)
    time.sleep(3600)


if sys.argv[1] == "count":
    # Count the started jobs first, because counting them moves the abandoned jobs to the failed jobs.
    states = ["started", "deferred", "scheduled", "finished", "failed", "canceled"]
    counts = {state: getattr(queue, f"{state}_job_registry").count for state in states}
    print(json.dumps({queue.name: {**counts, "queued": queue.count}}))
else:
    for ttl in [100, 3600]:
        queue.enqueue("operator.add", 1, 2, result_ttl=ttl)
        queue.enqueue("operator.truediv", 1, 0, failure_ttl=ttl)
    queue.enqueue("operator.add", 1, 2, result_ttl=-1)
    queue.enqueue("__main__.hang", job_timeout=100)
    waiting = queue.enqueue("operator.add", 1, 2)
    queue.enqueue("operator.add", 1, 2, depends_on=waiting)
    queue.enqueue("operator.add", 1, 2).cancel()
    queue.enqueue_in(timedelta(hours=1), "operator.add", 1, 2)
    rq.SimpleWorker([queue], connection=queue.connection).work(logging_level="CRITICAL")
