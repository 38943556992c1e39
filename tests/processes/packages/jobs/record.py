"""Shared code of the Python programs: argument parsing, producer and worker loops, and the record that `verdict.py`
reads."""

import random
import sys
import time
import traceback

import redis

ROLE, ADDR, RECORD = sys.argv[1:]
URL = f"redis://{ADDR}"


def note(event, job, why=""):
    """Appends an event to the record with a single write, so that lines from different programs never interleave."""
    with open(RECORD, "ab", buffering=0) as record:
        record.write(f"{event} {job} {' '.join(str(why).split())}\n".encode())


def done(job):
    note("done", job)


def produce(send, pause=1):
    """Sends a job about every `pause` seconds. Its number is the time in milliseconds."""
    while True:
        job = time.time_ns() // 1_000_000
        try:
            send(job)
            note("sent", job)
        except Exception as error:
            note("doubt", job, repr(error))
        time.sleep(pause * random.uniform(0.5, 1.5))


def work(step):
    """Runs a worker loop for packages that do not provide one."""
    while True:
        try:
            step()
        except redis.RedisError:
            traceback.print_exc(limit=0)
            time.sleep(0.5)
