"""Dramatiq: the unfinished jobs of a dead worker are requeued after 20 seconds."""

import time

import dramatiq
from dramatiq.brokers.redis import RedisBroker

from record import ROLE, URL, done, produce

# `maintenance_chance` is the number of fetches per million that check for dead workers.
broker = RedisBroker(url=f"{URL}/2", heartbeat_timeout=20_000, maintenance_chance=100_000)
dramatiq.set_broker(broker)
job = dramatiq.actor(done)

if ROLE == "produce":
    produce(job.send)
dramatiq.Worker(broker, worker_threads=1).start()
while True:
    time.sleep(1)
