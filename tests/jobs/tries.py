"""Prepares hundreds of queues and workers for a single fault, and counts the queues that break a rule."""

import collections
import contextlib
import random
import re
import time
from collections.abc import Sequence
from typing import Any

from kit.errors import Failed
from kit.http import http_
from kit.node import Node
from kit.polling import until
from kit.process import clock
from kit.resp import ReplyError, Resp

from .cluster import TAG, QueueCluster
from .queues import POPS, BlockingConsumer, Queue

TRIES_PER_COMMAND = 24
# A connection moves to a front thread after 64 consecutive data commands.
WARM_UP_COMMANDS = 70
POLL_SECONDS = 0.25
# How long the nodes may take to deliver or return a job, and how long the correct state must then last.
SETTLE_SECONDS_MAX = 15
STABLE_SECONDS = 2
EXAMPLES_MAX = 3


class RoleChanged(Exception):
    """Leadership moved before the fault, so the case would not test the role that its name states."""


def execute(node: Node, commands: Sequence[Sequence[object]]) -> list[Any]:
    """Repeats idempotent commands until all of them succeed."""
    def attempt() -> list[Any]:
        with contextlib.closing(node.resp()) as connection:
            replies = connection.pipe(commands)
        for reply in replies:
            if isinstance(reply, ReplyError) and not reply.startswith("BUSYGROUP"):
                raise Failed(reply)
        return replies
    return until(f"{node.name} executes {commands[0][0]}", attempt)


def push(node: Node, queues: list[Queue]) -> None:
    """Pushes until each queue has one more acknowledged job."""
    remaining = list(queues)

    def attempt() -> bool:
        with contextlib.closing(node.resp()) as connection:
            connection.socket.sendall(b"".join(Resp.pack(queue.next_push()) for queue in remaining))
            for queue in list(remaining):
                if not isinstance(connection.read(), ReplyError):
                    queue.acknowledged.append(queue.last_job)
                    remaining.remove(queue)
        return not remaining
    until(f"{node.name} acknowledges the pushes", attempt)


def blocked_clients(node: Node) -> int:
    return int(re.findall(rb"\nblocked_clients:(\d+)", execute(node, [["INFO", "clients"]])[0])[0])


def front_connections(node: Node) -> int:
    return int(re.findall(rb"\nquorate_redis_front_connections\S* (\d+)", http_("GET", node.port, "/metrics").body)[0])


class Tries:
    def __init__(self, cluster: QueueCluster, role: str, has_front_threads: bool, chance: random.Random) -> None:
        self.cluster = cluster
        self.role = role
        self.has_front_threads = has_front_threads
        self.chance = chance
        self.node = cluster.with_role(role)
        # A voter other than the workers' node. It is the leader, unless the workers use the leader.
        self.other = cluster.other_voters(self.node)[-1]
        self.prefix = f"{TAG}{chance.getrandbits(16):04x}"
        self.groups: dict[str, list[Queue]] = {}
        self.workers: list[BlockingConsumer] = []

    def queues(self, group: str, *, may_stay_pending: bool = False) -> list[Queue]:
        """Creates the empty queues for one line of the report, in random order."""
        prefix = f"{self.prefix}:{len(self.groups)}"
        queues = [Queue(pop, f"{prefix}:{pop.name}:{number}", may_stay_pending) for pop in POPS for number in range(TRIES_PER_COMMAND)]
        self.chance.shuffle(queues)
        execute(self.other, [["XGROUP", "CREATE", it.key, "workers", 0, "MKSTREAM"] for it in queues if it.pop.kind == "stream"])
        self.groups[group] = queues
        return queues

    def move_to_front_threads(self, node: Node, connections: list[Resp]) -> None:
        if not self.has_front_threads:
            return
        for connection in connections:
            connection.pipe([["EXISTS", TAG]] * WARM_UP_COMMANDS)
            connection("EXISTS", TAG)
        expected = {*connections, *(it.connection for it in self.workers if it.node is node and it.is_connected)}

        def have_moved() -> bool:
            if front_connections(node) >= len(expected):
                return True
            # A connection moves before a command, and only once the node has confirmed its login.
            for connection in connections:
                connection("EXISTS", TAG)
            return False
        until(f"front threads serve {len(expected)} connections of {node.name}", have_moved)

    def connect(self, node: Node, queues: list[Queue], timeouts: Sequence[int] = (0,)) -> list[BlockingConsumer]:
        """Connects a worker for each queue. The workers use the timeouts in turn."""
        workers = [BlockingConsumer(node, queue, timeouts[index % len(timeouts)]) for index, queue in enumerate(queues)]
        self.workers += workers
        self.move_to_front_threads(node, [worker.connection for worker in workers])
        return workers

    def block(self, workers: list[BlockingConsumer]) -> None:
        """Sends the commands of one node's workers, and waits until the workers are blocked."""
        node = workers[0].node
        for worker in workers:
            worker.send()

        def are_blocked() -> bool:
            self.poll()
            return blocked_clients(node) >= len(workers)
        until(f"{len(workers)} workers are blocked on {node.name}", are_blocked)
        # The first write follows the workers' initial attempts, and the second follows their registration with the leader.
        self.write_through(node)
        self.write_through(node)

    def write_through(self, node: Node) -> None:
        execute(node, [["SET", f"{self.prefix}:barrier", time.time_ns()]])

    def confirm_role(self) -> None:
        if self.cluster.role_of(self.node) != self.role:
            raise RoleChanged(f"{self.node.name} is no longer a {self.role}")
        print(f"{clock()} the fault begins, with the workers on {self.node.name}")

    def poll(self) -> None:
        for worker in self.workers:
            worker.poll()

    def keep_waiting(self, seconds: float) -> None:
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            self.poll()
            time.sleep(max(0, min(POLL_SECONDS, end - time.monotonic())))

    def violations(self) -> dict[Queue, tuple[str, str]]:
        self.poll()
        queues = [queue for group in self.groups.values() for queue in group]
        replies = execute(self.other, [command for queue in queues for command in queue.reads()])
        verdicts = {queue: queue.violation(*replies[2 * index:2 * index + 2]) for index, queue in enumerate(queues)}
        return {queue: verdict for queue, verdict in verdicts.items() if verdict}

    def settle(self) -> dict[Queue, tuple[str, str]]:
        """Returns the violations that remain at the deadline. A single correct reading is not enough, because a pop can commit late."""
        deadline = time.monotonic() + SETTLE_SECONDS_MAX
        was_correct = False
        while True:
            violations = self.violations()
            is_final = time.monotonic() > deadline if violations else was_correct
            if is_final:
                return violations
            was_correct = not violations
            self.keep_waiting(STABLE_SECONDS if was_correct else 1)

    def judge(self) -> bool:
        """Prints a line for each group of queues, and returns whether every queue is correct."""
        violations = self.settle()
        with open(f"{self.cluster.folder}/violations.log", "a") as log:
            log.writelines(f"{queue.key} {rule}: {where}\n" for queue, (rule, where) in violations.items())
        for group, queues in self.groups.items():
            wrong = [queue for queue in queues if queue in violations]
            counts = collections.Counter({"lost": 0})
            counts.update(violations[queue][0] for queue in wrong)
            summary = ", ".join(f"{count} {rule}" for rule, count in counts.items())
            print(f"{group}: {len(queues)} tries, {sum(bool(it.delivered) for it in queues)} delivered, {summary}")
            if wrong:
                print(f"    by command: {dict(collections.Counter(sorted(queue.pop.name for queue in wrong)))}")
            for queue in wrong[:EXAMPLES_MAX]:
                print(f"    {queue.key} {': '.join(violations[queue])}")
        return not violations
