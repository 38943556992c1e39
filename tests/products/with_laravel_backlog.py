"""A mailing falls due at once. Before each pop, Laravel's worker moves all due jobs with one script, which also returns them.

Laravel ignores the script's errors. If the script fails, it fails before every later pop too, and no delayed job ever runs again."""

import json
import re
import time

import laravel
from kit.commands import output_of
from kit.node import Node
from kit.polling import eventually
from laravel import DELAYED, READY, RESERVED
from outages import TwoFollowerStore

STORE = TwoFollowerStore
JOBS, JOB_BYTES = 100_000, 1200
# The number of jobs to run. Running all jobs would take minutes, so the remaining jobs only have to become ready.
JOBS_RUN = 500
PAGE = 5000


def artisan(store: TwoFollowerStore, node: Node, *arguments: str) -> str:
    return output_of("env", f"REDIS_URL=redis://{node.addr}/0", *laravel.command(store.work), *arguments).decode()


def ready_jobs(store: TwoFollowerStore) -> list[int]:
    numbers = []
    for first in range(0, store.command("LLEN", READY), PAGE):
        for payload in store.command("LRANGE", READY, str(first), str(first + PAGE - 1)):
            assert len(payload) >= JOB_BYTES, f"a job has only {len(payload)} bytes"
            numbers += re.findall(r'"number";i:(\d+);', json.loads(payload)["data"]["command"])
    return list(map(int, numbers))


def run(store: TwoFollowerStore) -> str:
    artisan(store, store.sender, "backlog", str(JOBS))
    assert store.command("ZCARD", DELAYED) == JOBS
    eventually("all jobs are due", lambda: store.command("ZCOUNT", DELAYED, "-inf", str(int(time.time()))) == JOBS)
    store.restore_roles()
    store.leader_index()
    terms, started = store.terms(), time.monotonic()
    printed = artisan(store, store.receiver, "work", str(JOBS_RUN))
    seconds = time.monotonic() - started
    done = [int(number) for number in re.findall(r"^done (\d+)$", printed, re.MULTILINE)]
    assert len(done) == JOBS_RUN, f"the worker ran {len(done)} jobs, and {store.command('ZCARD', DELAYED)} due jobs are still delayed"
    assert store.command("EXISTS", DELAYED, RESERVED) == 0
    assert sorted(done + ready_jobs(store)) == list(range(1, JOBS + 1)), "jobs are missing or duplicated"
    assert store.terms() == terms, f"there was an election: the terms grew from {terms} to {store.terms()}"
    return f"{JOBS} due jobs became ready without an election, and the first {JOBS_RUN} ran within {seconds:.1f} s"
