"""Huey: a task is removed from the queue as soon as a worker fetches it."""

import huey

from record import ROLE, URL, done, produce

queue = huey.RedisHuey("jobs", url=f"{URL}/3")
job = queue.task()(done)

if ROLE == "produce":
    produce(job)
queue.create_consumer(workers=1, periodic=False).run()
