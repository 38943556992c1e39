"""taskiq on a stream: unacknowledged jobs are redelivered to another worker after 10 seconds."""

import asyncio

from taskiq.api import run_receiver_task
from taskiq_redis import RedisStreamBroker

from record import ROLE, URL, done, produce

broker = RedisStreamBroker(url=f"{URL}/5", idle_timeout=10_000, xread_count=1, unacknowledged_batch_size=1)


@broker.task(task_name="job")
async def job(number: int):
    done(number)


async def work():
    await broker.startup()
    await run_receiver_task(broker, max_async_tasks=1)


if ROLE == "produce":
    loop = asyncio.new_event_loop()
    loop.run_until_complete(broker.startup())
    produce(lambda number: loop.run_until_complete(job.kiq(number)))
asyncio.run(work())
