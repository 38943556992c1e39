"""Finds the acknowledged jobs that an application has not executed, and separates a backlog from a loss."""

import contextlib
import dataclasses
import enum
import time
from typing import Any

from .application import JOB_SECONDS_MAX, Application
from .node import Node
from .polling import until
from .process import clock
from .resp import Resp

# A worker that keeps running eventually executes the jobs in these keys. BullMQ retries its active jobs when their locks expire.
BACKLOG_KEYS = {"queue:default", "retry", "celery", "rq:queue:default", "bull:mail:wait", "bull:mail:active"}
# RQ and BullMQ store each job in a hash with this prefix, and only the job's ID in their lists.
HASH_PREFIXES = {"rq": "rq:job:", "bullmq": "bull:mail:"}
READS: dict[str, list[Any]] = {"list": ["LRANGE", 0, -1], "zset": ["ZRANGE", 0, -1], "set": ["SMEMBERS"], "hash": ["HVALS"]}
# How long a worker may take to execute a job that it has fetched.
EXECUTION_SECONDS_MAX = 10
POLL_SECONDS = 2
# Concurrent deliveries can finish out of order by this much.
REORDERING_SECONDS_MAX = 1


class Verdict(enum.Enum):
    BACKLOG = "not lost, but still in the backlog"
    IN_DELIVERY = "was being delivered when a node died"
    LOST = "LOST"


@dataclasses.dataclass
class MissingJob:
    application: str
    job: int
    keys: list[str]
    received_at: str | None
    verdict: Verdict

    def __str__(self) -> str:
        location = f"in {', '.join(self.keys)}" if self.keys else "nowhere"
        receipt = f" and received by the worker at {self.received_at}" if self.received_at else ""
        return f"{self.application} job {self.job}, sent at {clock(self.job / 1000)}{receipt}, is {location}: {self.verdict.value}"


def read_collections(connection: Resp, pattern: str) -> dict[str, list[bytes]]:
    keys = connection.must("KEYS", pattern)
    kinds = connection.pipe([["TYPE", key] for key in keys])
    commands = [[READS[kind][0], key, *READS[kind][1:]] for key, kind in zip(keys, kinds, strict=True) if kind not in ("string", "stream", "none")]
    replies = zip(commands, connection.pipe(commands), strict=True)
    return {command[1].decode(): reply if isinstance(reply, list) else connection.must(*command) for command, reply in replies}


def locate(application: Application, node: Node, jobs: list[int]) -> dict[int, list[str]]:
    """Returns the keys that contain each job or its ID."""
    prefix = HASH_PREFIXES.get(application.name)
    with contextlib.closing(node.resp(application.database)) as connection:
        contents = read_collections(connection, f"{prefix.split(':')[0]}:*" if prefix else "*")
    # The counters in BullMQ's job hashes look like IDs.
    id_collections = {key: values for key, values in contents.items() if not key.rpartition(":")[2].isdigit()}
    locations = {}
    for job in jobs:
        # BullMQ's timestamps look like job numbers, so its producer puts the number into a JSON array.
        text = (f"[{job}]" if application.name == "bullmq" else str(job)).encode()
        keys = [key for key, values in contents.items() if any(text in value for value in values)]
        if prefix:
            ids = {key.removeprefix(prefix).encode() for key in keys}
            keys += [key for key, values in id_collections.items() if any(value.split(b":")[0] in ids for value in values)]
        locations[job] = keys
    return locations


def was_in_delivery(job: int, done: dict[int, float], death: float) -> bool:
    """A delivery cannot have been in progress if the job was created after the death, or if newer jobs had long been executed."""
    was_overtaken = any(other > job and moment < death - REORDERING_SECONDS_MAX for other, moment in done.items())
    return job / 1000 <= death and not was_overtaken


def drain(application: Application, node: Node, deaths: list[float]) -> list[MissingJob]:
    """Waits until the worker has no backlog, and returns the jobs that have not run. The producer must have stopped."""
    began = last_backlog = time.monotonic()
    locations: dict[int, list[str]] = {}
    while jobs := application.missing():
        locations = until(f"{node.name} returns the keys of {application.name}", lambda: locate(application, node, jobs))
        now = time.monotonic()
        if any(BACKLOG_KEYS.intersection(keys) for keys in locations.values()):
            last_backlog = now
        if now > min(last_backlog + EXECUTION_SECONDS_MAX, began + JOB_SECONDS_MAX):
            break
        time.sleep(POLL_SECONDS)
    done = dict(application.jobs["done"])

    def verdict(job: int) -> Verdict:
        if BACKLOG_KEYS.intersection(locations[job]):
            return Verdict.BACKLOG
        return Verdict.IN_DELIVERY if any(was_in_delivery(job, done, death) for death in deaths) else Verdict.LOST
    return [MissingJob(application.name, job, keys, application.received_at(job), verdict(job))
            for job, keys in locations.items() if job not in done]
