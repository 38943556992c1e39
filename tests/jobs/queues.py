"""A queue for each blocking command, workers on raw sockets, and the rules for where a job may be. Jobs are numbered from 1 in each queue."""

import dataclasses
import select
import time
from collections.abc import Callable
from typing import Any

from kit.errors import Failed
from kit.node import Node
from kit.resp import NOT_APPLIED, ReplyError, Resp

RECONNECT_SECONDS = 1
TRANSIENT_ERRORS = (*NOT_APPLIED, "UNKNOWN")


@dataclasses.dataclass(frozen=True)
class Pop:
    """A blocking command, the type of its key, and a function that extracts the jobs from its reply."""

    template: str
    kind: str
    jobs_in: Callable[[Any], list[bytes]]

    @property
    def name(self) -> str:
        return self.template.split()[0]


POPS = [
    Pop("BLPOP {key} {seconds}", "list", lambda reply: [reply[1]]),
    Pop("BRPOP {key}:empty {key} {seconds}", "list", lambda reply: [reply[1]]),
    Pop("BLMPOP {seconds} 1 {key} LEFT COUNT 2", "list", lambda reply: reply[1]),
    Pop("BLMOVE {key} {key}:taken LEFT RIGHT {seconds}", "list", lambda reply: [reply]),
    Pop("BRPOPLPUSH {key} {key}:taken {seconds}", "list", lambda reply: [reply]),
    Pop("BZPOPMIN {key} {seconds}", "zset", lambda reply: [reply[1]]),
    Pop("BZPOPMAX {key} {seconds}", "zset", lambda reply: [reply[1]]),
    Pop("BZMPOP {seconds} 1 {key} MAX COUNT 2", "zset", lambda reply: [member for member, _ in reply[1]]),
    Pop("XREADGROUP GROUP workers worker COUNT 1 BLOCK {ms} STREAMS {key} >", "stream", lambda reply: [it[1][1] for it in reply[0][1]]),
]


@dataclasses.dataclass(eq=False)
class Queue:
    """The queue of one trial, which has its own key."""

    pop: Pop
    key: str
    # Whether a stream entry may be pending for a worker that received no reply. The worker must have been alive at the XADD.
    may_stay_pending: bool
    last_job: int = 0
    acknowledged: list[int] = dataclasses.field(default_factory=list)
    delivered: list[int] = dataclasses.field(default_factory=list)
    has_living_worker: bool = False
    # Whether the waiting jobs must be in order. Each pop is undone by a separate write, so only jobs that one pop has taken keep their order.
    keeps_order: bool = True

    def next_push(self) -> list[object]:
        """Returns the command that adds a new job. A retry uses a new job too, so that only the server can create a duplicate."""
        self.last_job += 1
        if self.pop.kind == "list":
            return ["RPUSH", self.key, self.last_job]
        if self.pop.kind == "zset":
            return ["ZADD", self.key, self.last_job, self.last_job]
        return ["XADD", self.key, f"{self.last_job}-0", "job", self.last_job]

    def reads(self) -> list[list[object]]:
        """Returns the two commands whose replies `violation` needs."""
        if self.pop.kind == "stream":
            return [["XRANGE", self.key, "-", "+"], ["XPENDING", self.key, "workers", "-", "+", 100]]
        source: list[object] = ["LRANGE", self.key, 0, -1] if self.pop.kind == "list" else ["ZRANGE", self.key, 0, -1, "WITHSCORES"]
        return [source, ["LRANGE", f"{self.key}:taken", 0, -1]]

    def violation(self, source: Any, destination: Any) -> tuple[str, str] | None:
        """Returns the broken rule, if any, and a description of where the jobs are."""
        if self.pop.kind == "stream":
            taken = [int(entry[0].split(b"-")[0]) for entry in destination]
            # A consumer group delivers only the entries after its last delivered entry.
            waiting = [job for _, fields in source if (job := int(fields[1])) > max(taken, default=0)]
        else:
            taken = [int(job) for job in destination]
            waiting = [int(job) for job in (source[::2] if self.pop.kind == "zset" else source)]
        pending = set(taken) if self.pop.kind == "stream" and self.may_stay_pending else set()
        found = self.delivered + waiting
        keeps_jobs = self.pop.name in ("BLMOVE", "BRPOPLPUSH", "XREADGROUP")
        rules = {
            "lost": set(self.acknowledged) - set(found) - pending,
            "duplicated": len(found) > len(set(found)),
            "wrong in the destination": keeps_jobs and sorted(taken) != sorted({*self.delivered, *pending}),
            "reordered": self.keeps_order and (known := [job for job in waiting if job in self.acknowledged]) != sorted(known),
            "with a wrong score": self.pop.kind == "zset" and source[::2] != source[1::2],
            "withheld from a living worker": self.has_living_worker and waiting and not self.delivered,
        }
        where = f"acknowledged {self.acknowledged}, delivered {self.delivered}, in the queue {waiting}, moved or pending {taken}"
        return next(((rule, where) for rule, is_broken in rules.items() if is_broken), None)


class BlockingConsumer:
    """Waits for one delivery. While `poll` is called, the worker repeats its command after a timeout, an error or a closed connection."""

    def __init__(self, node: Node, queue: Queue, timeout_seconds: int = 0) -> None:
        self.node = node
        self.queue = queue
        self.command = queue.pop.template.format(key=queue.key, seconds=timeout_seconds, ms=timeout_seconds * 1000).split()
        self.connection = Resp(node.port)
        self.is_connected = True
        self.reconnect_at: float | None = None
        self.interruptions = 0

    def send(self) -> None:
        self.connection.send(*self.command)

    def disconnect(self) -> None:
        self.connection.close()
        self.is_connected = False
        self.reconnect_at = None

    def leave(self) -> None:
        """Records a reply that has already arrived, and disconnects."""
        if self.is_connected:
            self.poll()
        self.disconnect()

    def poll(self) -> None:
        try:
            if self.reconnect_at is not None and time.monotonic() > self.reconnect_at:
                self.connection = Resp(self.node.port)
                self.is_connected = True
                self.reconnect_at = None
                self.send()
            if self.is_connected and self.is_readable():
                self.handle(self.connection.read())
        except ConnectionError:
            self.reconnect_later()

    def is_readable(self) -> bool:
        poller = select.poll()
        poller.register(self.connection.socket, select.POLLIN)
        return bool(poller.poll(0))

    def handle(self, reply: Any) -> None:
        if reply is None:
            self.send()
        elif not isinstance(reply, ReplyError):
            self.queue.delivered += map(int, self.queue.pop.jobs_in(reply))
            # Disconnecting right after a delivery must not return the job to the queue.
            self.disconnect()
        elif reply.startswith(TRANSIENT_ERRORS):
            self.reconnect_later()
        else:
            raise Failed(f"{' '.join(self.command)}: {reply}")

    def reconnect_later(self) -> None:
        self.disconnect()
        self.interruptions += 1
        self.reconnect_at = time.monotonic() + RECONNECT_SECONDS
