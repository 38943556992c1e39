"""RQ: a job is marked as failed if its worker disappears before starting it."""

import redis
import rq

from record import ROLE, URL, produce

queue = rq.Queue(connection=redis.Redis.from_url(f"{URL}/4"))

if ROLE == "produce":
    # RQ workers send about 20 sequential commands per job, so produce jobs more slowly.
    produce(lambda job: queue.enqueue("record.done", job), pause=2)
rq.SimpleWorker([queue], connection=queue.connection).work(logging_level="ERROR")
