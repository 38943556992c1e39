"""walrus' consumer groups: a worker claims entries that were not acknowledged within 10 seconds."""

import os

import walrus

from record import ROLE, URL, done, produce, work

consumer = str(os.getpid())
group = walrus.Database.from_url(f"{URL}/12").consumer_group("workers", ["jobs"], consumer=consumer)


def step():
    abandoned = group.jobs.autoclaim(consumer, 10_000, count=1)[1]
    for entry, fields in abandoned or group.jobs.read(count=1, block=2000):
        done(int(fields[b"number"]))
        group.jobs.ack(entry)


if ROLE == "produce":
    group.create(mkstream=True)
    produce(lambda number: group.jobs.add({"number": number}))
work(step)
