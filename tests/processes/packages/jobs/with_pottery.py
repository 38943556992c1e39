"""pottery's queue: `get` removes an item, under WATCH, before it returns it."""

import contextlib

import pottery
import redis

from record import ROLE, URL, done, produce, work

queue = pottery.RedisSimpleQueue(redis=redis.Redis.from_url(f"{URL}/13"), key="jobs")


def step():
    with contextlib.suppress(pottery.QueueEmptyError):
        done(queue.get())


if ROLE == "produce":
    produce(queue.put)
work(step)
