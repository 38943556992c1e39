"""The cases with raw sockets. A case is named `counts/SETUP/ROLE/FAULT`, where ROLE is the role of the workers' node."""

import contextlib
import functools
import random
import time
from collections.abc import Callable, Iterator, Sequence

from kit.errors import Failed
from kit.faults import frozen, partitioned
from kit.node import Node
from kit.resp import ReplyError, Resp

from .cluster import QueueCluster
from .queues import BlockingConsumer, Queue
from .tries import RoleChanged, Tries, execute, push

SETUPS = {
    "plain": [],
    "io-threads": ["--io-threads", "2"],
    "shards": ["--front-threads", "0"],
    "front-threads": ["--front-threads", "4"],
}
SHARDED_SETUPS = ["shards", "front-threads"]
ATTEMPTS_MAX = 5
SILENCE_SECONDS = 1.5
# Timeouts that are infinite (0), expire during either stall (4), or expire after it (60).
TIMEOUTS = (0, 4, 0, 60)
# How long a node gets to read commands or notice closed connections. Without a majority, no write can confirm either.
NOTICE_SECONDS = 0.7


def failure_of_node(tries: Tries, failure: str) -> contextlib.AbstractContextManager[None]:
    if failure == "frozen":
        return frozen([tries.node])
    if failure == "cut-off":
        return partitioned([tries.node], tries.cluster.others(tries.node))
    tries.node.kill()
    return contextlib.nullcontext()


def block_on_two_nodes(tries: Tries) -> list[Queue]:
    """Blocks a worker for each queue. Half of the queues get a second worker on a node that does not fail."""
    queues = tries.queues("pushed after the failure")
    tries.block(tries.connect(tries.node, queues))
    tries.block(tries.connect(tries.other, queues[::2]))
    for queue in queues[::2]:
        queue.has_living_worker = True
    tries.confirm_role()
    return queues


def no_job_is_popped_for_the_workers_of_a_failed_node(tries: Tries, failure: str) -> bool:
    queues = block_on_two_nodes(tries)
    with failure_of_node(tries, failure):
        push(tries.other, queues)
        tries.keep_waiting(SILENCE_SECONDS)
        # The node must not get the chance to deliver or return a job later.
        tries.node.kill()
    for worker in tries.workers:
        if worker.node is tries.node:
            worker.leave()
    if not tries.judge():
        return False
    print(f"after {tries.node.name} has restarted:")
    tries.write_through(tries.node.start().ready())
    return tries.judge()


def each_job_is_delivered_once_when_a_failed_node_recovers(tries: Tries, failure: str) -> bool:
    queues = block_on_two_nodes(tries)
    with failure_of_node(tries, failure):
        push(tries.other, queues)
        tries.keep_waiting(2 * SILENCE_SECONDS)
    for queue in queues:
        queue.has_living_worker = True
    tries.write_through(tries.node)
    return tries.judge()


def a_push_does_not_overtake_a_disconnection(tries: Tries) -> bool:
    for group, node in [("pushed through the same node", tries.node), ("pushed through another node", tries.other)]:
        workers = tries.connect(tries.node, tries.queues(group))
        tries.block(workers)
        with contextlib.closing(node.resp()) as producer:
            tries.move_to_front_threads(node, [producer])
            tries.confirm_role()
            for worker in workers:
                command = Resp.pack(worker.queue.next_push())
                worker.disconnect()
                producer.socket.sendall(command)
                if isinstance(producer.read(), ReplyError):
                    push(node, [worker.queue])
                else:
                    worker.queue.acknowledged.append(worker.queue.last_job)
    return tries.judge()


@contextlib.contextmanager
def stalled_majority(tries: Tries) -> Iterator[Node]:
    """Freezes two voters other than the workers' node, and yields the third voter.

    A stalled leader proposes some entries only if all earlier entries are applied. Pops and pushes therefore get separate stalls."""
    majority = tries.cluster.other_voters(tries.node)[:2]
    tries.confirm_role()
    with frozen(majority):
        yield next(node for node in tries.cluster.members if node not in majority)
    for node in tries.cluster.members:
        tries.write_through(node)


@contextlib.contextmanager
def popping_during_stall(tries: Tries, workers: list[BlockingConsumer]) -> Iterator[None]:
    with stalled_majority(tries):
        for worker in workers:
            worker.send()
        yield


@contextlib.contextmanager
def pushing_during_stall(tries: Tries, queues: list[Queue]) -> Iterator[None]:
    """The pushes can time out and still commit, so their transaction sets a key that replaces the acknowledgement."""
    marker = f"{tries.prefix}:committed"
    transaction: list[Sequence[object]] = [["MULTI"], *(queue.next_push() for queue in queues), ["SET", marker, 1], ["EXEC"]]
    with stalled_majority(tries) as voter:
        producer = voter.resp()
        producer.socket.sendall(b"".join(map(Resp.pack, transaction)))
        yield
    producer.close()
    if execute(voter, [["EXISTS", marker]])[0]:
        for queue in queues:
            queue.acknowledged.append(queue.last_job)
    else:
        print("the pushes during the stall have not committed, and are repeated")
        push(voter, queues)


def judge_waiting_workers(tries: Tries) -> bool:
    for worker in tries.workers:
        worker.queue.has_living_worker = True
    print(f"{sum(it.interruptions > 0 for it in tries.workers)} of {len(tries.workers)} workers had to reconnect")
    return tries.judge()


def a_worker_that_pops_during_an_outage_gets_its_job(tries: Tries, seconds: int) -> bool:
    present, later = (tries.queues(group, may_stay_pending=True) for group in ["present before the pop", "pushed after the stall"])
    push(tries.other, present)
    with popping_during_stall(tries, tries.connect(tries.node, present + later, TIMEOUTS)):
        tries.keep_waiting(seconds)
    push(tries.other, later)
    return judge_waiting_workers(tries)


def a_worker_that_is_blocked_before_an_outage_gets_its_job(tries: Tries, seconds: int) -> bool:
    meanwhile, later = (tries.queues(group, may_stay_pending=True) for group in ["pushed during the stall", "pushed after the stall"])
    tries.block(tries.connect(tries.node, meanwhile + later, TIMEOUTS))
    with pushing_during_stall(tries, meanwhile):
        tries.keep_waiting(seconds)
    push(tries.other, later)
    return judge_waiting_workers(tries)


def abandon_pops(tries: Tries) -> None:
    time.sleep(NOTICE_SECONDS)
    for worker in tries.workers:
        worker.leave()
    time.sleep(NOTICE_SECONDS)


def jobs_return_in_order_if_their_workers_leave_before_the_commit(tries: Tries) -> bool:
    single, shared = (tries.queues(group, may_stay_pending=True) for group in ["one worker, five jobs", "two workers, five jobs"])
    for queue in shared:
        queue.keeps_order = False
    for _ in range(5):
        push(tries.other, single + shared)
    workers = tries.connect(tries.node, single + shared + shared)
    tries.chance.shuffle(workers)
    with popping_during_stall(tries, workers):
        abandon_pops(tries)
    return tries.judge()


def a_job_returns_if_its_blocked_worker_leaves_before_the_commit(tries: Tries) -> bool:
    queues = tries.queues("pushed during the stall", may_stay_pending=True)
    tries.block(tries.connect(tries.node, queues))
    with pushing_during_stall(tries, queues):
        abandon_pops(tries)
    return tries.judge()


FAULTS: dict[str, Callable[[Tries], bool]] = {
    "killed": functools.partial(no_job_is_popped_for_the_workers_of_a_failed_node, failure="killed"),
    "frozen": functools.partial(no_job_is_popped_for_the_workers_of_a_failed_node, failure="frozen"),
    "cut-off": functools.partial(no_job_is_popped_for_the_workers_of_a_failed_node, failure="cut-off"),
    "thawed": functools.partial(each_job_is_delivered_once_when_a_failed_node_recovers, failure="frozen"),
    "healed": functools.partial(each_job_is_delivered_once_when_a_failed_node_recovers, failure="cut-off"),
    "disconnected": a_push_does_not_overtake_a_disconnection,
    "stall-6s/pop": functools.partial(a_worker_that_pops_during_an_outage_gets_its_job, seconds=6),
    "stall-6s/push": functools.partial(a_worker_that_is_blocked_before_an_outage_gets_its_job, seconds=6),
    "stall-25s/pop": functools.partial(a_worker_that_pops_during_an_outage_gets_its_job, seconds=25),
    "stall-25s/push": functools.partial(a_worker_that_is_blocked_before_an_outage_gets_its_job, seconds=25),
    "abandoned/pop": jobs_return_in_order_if_their_workers_leave_before_the_commit,
    "abandoned/push": a_job_returns_if_its_blocked_worker_leaves_before_the_commit,
}
CASES = [
    f"counts/{setup}/{role}/{fault}"
    for setup in SETUPS
    for role in ["leader", "follower", "router"]
    for fault in FAULTS
    if role != "router" or setup in SHARDED_SETUPS
]


def run(case: str, binary: str, engine: str, chance: random.Random) -> bool:
    _, setup, role, fault = case.split("/", 3)
    cluster = QueueCluster(binary, "--engine", engine, *SETUPS[setup]).form_for_growth()
    if setup in SHARDED_SETUPS:
        cluster.add_shards()
    if role == "router":
        cluster.join()
    for _ in range(ATTEMPTS_MAX):
        tries = Tries(cluster, role, setup == "front-threads", chance)
        try:
            return FAULTS[fault](tries)
        except RoleChanged as change:
            print(f"starting again, because {change}")
            if not tries.judge():
                return False
            for worker in tries.workers:
                worker.disconnect()
    raise Failed(f"leadership moved before the fault in {ATTEMPTS_MAX} attempts: use a less busy host, or --parallel 1")
