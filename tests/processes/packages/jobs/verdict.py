"""Defines each package's delivery guarantees when connections break, and checks its record against them.

A record has a line for each event. The number of a job is the time at which it was sent, in milliseconds.

    sent 7        the package has accepted job 7
    doubt 7 why   it has answered with an error: job 7 may be done or not
    done 7        a worker has begun job 7
"""

import collections
import typing


class Promise(typing.NamedTuple):
    """The number of in-flight jobs that one kill may lose or repeat."""

    # Jobs that a worker has removed from the queue without leaving a copy in the store.
    popped: int = 0
    # Jobs that a worker holds and has not acknowledged: the package delivers them again.
    unacknowledged: int = 0
    # 1 if the producer's client sends a command again when it gets no reply.
    resent: int = 0
    workers: int = 2

    @property
    def lost_max(self):
        return self.workers * self.popped

    @property
    def repeated_max(self):
        return self.workers * self.unacknowledged + self.resent


# `unacknowledged` follows from the concurrency and the prefetch that the package's program sets.
PROMISES = {
    "apalis": Promise(unacknowledged=2),
    "arq": Promise(unacknowledged=2),
    "bee_queue": Promise(unacknowledged=1),
    "bullmq": Promise(unacknowledged=1, resent=1),
    "bullmq_queues": Promise(unacknowledged=1, resent=1),
    # Celery stores its copy of a job only after BRPOP.
    "celery": Promise(popped=1, unacknowledged=2, resent=1),
    # channels_redis stores its backup copy of a message only after BZPOPMIN. A second receiver would requeue the first receiver's copy even without a
    # failure.
    "channels_redis": Promise(popped=1, unacknowledged=1, workers=1),
    "dramatiq": Promise(unacknowledged=2),
    "huey": Promise(popped=1),
    "pottery": Promise(popped=1),
    "redis_lock": Promise(unacknowledged=1),
    # RQ lists a job that was lost in flight as failed, and does not run it.
    "rq": Promise(popped=1),
    # Every receiver gets every broadcast, so the test uses only one worker.
    "socket_io": Promise(resent=1, workers=1),
    "taskiq": Promise(unacknowledged=2),
    "walrus": Promise(unacknowledged=1),
}


class Record:
    """One package's jobs that were sent before `end`, a time in milliseconds."""

    def __init__(self, path, end):
        events = {event: collections.Counter() for event in ("sent", "doubt", "done")}
        # The last line may be half written.
        for line in path.read_text().split("\n")[:-1]:
            event, job = line.split(" ")[:2]
            events[event][int(job)] += 1
        self.promise = PROMISES[path.name]
        self.sent, self.doubt, done = ({job for job in jobs if job < end} for jobs in events.values())
        self.lost = sorted(self.sent - done)
        self.repeated = [job for job in sorted(done) for _ in range(events["done"][job] - 1)]
        # Queues preserve order, so a completed later job shows that the earlier jobs have been dispatched.
        self.has_caught_up = any(job >= end for job in events["done"])

    def is_settled(self, kills):
        """True if the package has completed every job that it guarantees to run."""
        return self.has_caught_up and not excess(self.lost, kills, self.promise.lost_max)

    def faults(self, kills):
        if not self.has_caught_up:
            yield "it does no new jobs after the last kill"
        if len(self.sent) <= max(len(self.doubt), len(kills)):
            yield "it has accepted too few jobs for a verdict"
        for jobs in excess(self.lost, kills, self.promise.lost_max):
            yield f"one kill may lose {self.promise.lost_max} jobs, but has lost {jobs}"
        for jobs in excess(self.repeated, kills, self.promise.repeated_max):
            yield f"one kill may repeat {self.promise.repeated_max} jobs, but has repeated {jobs}"


def excess(jobs, kills, limit):
    """Groups jobs by the nearest kill, and returns the groups that exceed the limit. One kill's unused allowance does not cover another kill."""
    groups = collections.defaultdict(list)
    for job in jobs:
        groups[min(kills, key=lambda kill: abs(kill - job))].append(job)
    return [group for group in groups.values() if len(group) > limit]
