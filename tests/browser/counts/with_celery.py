"""Runs Celery for counts.test.js."""

import json
import os
import sys
import time

import celery

app = celery.Celery(broker=os.environ["REDIS_URL"])
app.conf.update(task_acks_late=True, worker_prefetch_multiplier=1, worker_redirect_stdouts=False)


@app.task(name="hang")
def hang():
    print("busy", flush=True)
    time.sleep(3600)


if sys.argv[1] == "count":
    with app.connection() as connection:
        channel = connection.default_channel
        counts = {it: {"waiting": channel.queue_declare(it, passive=True).message_count} for it in ["celery", "shop"]}
        counts["All queues"] = {"unacknowledged": channel.client.hlen(channel.unacked_key)}
    print(json.dumps(counts))
else:
    for priority in [0, 3, 9]:
        hang.apply_async(priority=priority)
        hang.apply_async(priority=priority, queue="shop")
    options = "--pool=solo --concurrency=1 --queues=celery --without-mingle --without-gossip --loglevel=CRITICAL"
    app.worker_main(["--quiet", "worker", *options.split()])
