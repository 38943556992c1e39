"""python-redis-lock: the workers read the same list, so only the lock keeps them from doing a job twice."""

import time

import redis
import redis_lock

from record import ROLE, URL, done, produce, work

# A wait for the lock may be longer than redis-py's default timeout.
client = redis.Redis.from_url(f"{URL}/11", socket_timeout=60)


def step():
    with redis_lock.Lock(client, "jobs", expire=10):
        jobs = client.lrange("jobs", 0, -1)
        time.sleep(1)  # A second holder would read the same jobs now.
        for job in jobs:
            done(int(job))
            client.lrem("jobs", 1, job)


if ROLE == "produce":
    produce(lambda number: client.rpush("jobs", number))
work(step)
