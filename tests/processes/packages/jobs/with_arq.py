"""arq: a job stays in the queue until it is done, and is reserved for its timeout plus 10 seconds."""

import asyncio

import arq
from arq.connections import RedisSettings

from record import ROLE, URL, done, produce

settings = RedisSettings.from_dsn(f"{URL}/9")


async def job(_context, number):
    done(number)


if ROLE == "produce":
    loop = asyncio.new_event_loop()
    pool = loop.run_until_complete(arq.create_pool(settings))
    produce(lambda number: loop.run_until_complete(pool.enqueue_job("job", number)))
arq.Worker([job], redis_settings=settings, job_timeout=5, max_jobs=2).run()
