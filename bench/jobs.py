"""The load `jobs` of the benchmark: BullMQ's producers and its worker in one process.

Usage: jobs.py PORT JOBS AT_ONCE
Prints the seconds for all jobs, then for each job the seconds from its `add` until it was completed.
"""

import asyncio
import sys
import time

from bullmq import Job, Queue, Worker

# A lost job would otherwise keep the benchmark waiting for ever.
JOB_SECONDS_MAX = 30


async def run(port: int, jobs: int, at_once: int) -> None:
    connection = {"host": "127.0.0.1", "port": port}
    waiting: dict[int, asyncio.Future[None]] = {}
    delays: list[float] = []

    async def work(job: Job, _token: str) -> int:
        return job.data["number"]

    async def produce(queue: Queue, numbers: range) -> None:
        for number in numbers:
            began, done = time.monotonic(), asyncio.get_running_loop().create_future()
            waiting[number] = done
            await queue.add("job", {"number": number}, {"removeOnComplete": True})
            await asyncio.wait_for(done, JOB_SECONDS_MAX)
            delays.append(time.monotonic() - began)

    # A queue sends one command at a time, so each producer has its own.
    queues = [Queue("jobs", {"connection": connection}) for _ in range(at_once)]
    worker = Worker("jobs", work, {"connection": connection, "concurrency": at_once})
    worker.on("completed", lambda _job, number: waiting.pop(number).set_result(None))
    start = time.monotonic()
    await asyncio.gather(*(produce(it, range(first, jobs, at_once)) for first, it in enumerate(queues)))
    print(time.monotonic() - start, *delays)
    await worker.close(force=True)
    for queue in queues:
        await queue.close()


asyncio.run(run(*map(int, sys.argv[1:])))
