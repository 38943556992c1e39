"""channels_redis: a message to a group reaches the channel that belongs to the group."""

import asyncio

from channels_redis.core import RedisChannelLayer

from record import ROLE, URL, done, produce, work

# The layer waits 5 seconds for a message, which is also redis-py's default timeout.
layer = RedisChannelLayer(hosts=[{"address": f"{URL}/10", "socket_timeout": 60}])
run = asyncio.new_event_loop().run_until_complete

if ROLE == "produce":
    run(layer.group_add("workers", "jobs"))
    produce(lambda number: run(layer.group_send("workers", {"type": "job", "number": number})))
work(lambda: done(run(layer.receive("jobs"))["number"]))
