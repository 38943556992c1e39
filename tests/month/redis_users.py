"""The Redis clients that run throughout the simulated month: a job queue, subscribers and a cache. Each is set up only once."""

import random
import sys
from collections.abc import Callable
from typing import Any, TypeVar

import redis
import rq
from kit.polling import DEADLINE_SECONDS, eventually
from kit.process import spawn
from nodes import DAY, MIB, PASSWORD, Nodes

T = TypeVar("T")

# The approximate memory that a key with a TTL uses in addition to its value.
KEY_BYTES = 160
BATCH_BYTES = MIB // 4
# The sizes of the cache's values in each season (a phase of the run). A short run skips the last season, which takes minutes with a debug build.
SEASONS: list[tuple[str, Callable[[random.Random], int]]] = [
    ("small", lambda chance: chance.randint(1500, 3500)),
    ("large", lambda chance: chance.randint(20_000, 100_000)),
    ("mixed", lambda chance: int(2 ** chance.uniform(4, 18))),
    ("medium", lambda chance: 4096),
    ("tiny", lambda chance: chance.randint(16, 400)),
]


def connect(port: int, database: int = 0) -> Any:
    return redis.Redis("127.0.0.1", port, database, password=PASSWORD, socket_timeout=DEADLINE_SECONDS)


def persist(what: str, action: Callable[[], T]) -> T:
    """Retries an idempotent action, because a cluster on a slow machine can lose its leader at any time."""
    def attempt() -> list[T]:
        try:
            return [action()]
        except redis.RedisError as error:
            raise OSError(repr(error)) from error
    return eventually(what, attempt)[0]


def do_job(record: str, number: int) -> None:
    with open(record, "a") as file:
        file.write(f"{number}\n")


class Jobs:
    """RQ, with a worker at each node."""

    def __init__(self, nodes: Nodes, chance: random.Random) -> None:
        self.chance, self.record, self.sent = chance, nodes.work / "jobs", 0
        self.record.touch()
        # RQ uses cross-slot commands, so with shards it runs in database 1.
        database = 1 if nodes.shards else 0
        self.queues = [rq.Queue(connection=connect(node.port, database)) for node in nodes.all]
        self.workers = [spawn(nodes.work, f"worker-{node.name}", ["env", f"PYTHONPATH={':'.join(sys.path)}", sys.executable, "-B", __file__,
                                                                    str(node.port), str(database)]) for node in nodes.all]

    def work(self) -> None:
        # Jobs go to the workers that have waited longest, so each worker gets one job.
        for _ in self.workers:
            queue = self.chance.choice(self.queues)
            persist("a job is queued", lambda: queue.enqueue("redis_users.do_job", str(self.record), self.sent))
            self.sent += 1
        eventually("every job is done", lambda: self.done() == set(range(self.sent)))
        eventually("every worker waits", self.are_idle)

    def done(self) -> set[int]:
        for worker in self.workers:
            worker.check()
        return set(map(int, self.record.read_text().split()))

    def are_idle(self) -> bool:
        self.done()
        return all(persist("INFO answers", queue.connection.info)["blocked_clients"] == 1 for queue in self.queues)

    def summary(self) -> str:
        return f"{self.sent} jobs were done"


class Subscribers:
    """One subscriber per node. redis-py resubscribes after its connection closes."""

    def __init__(self, nodes: Nodes, chance: random.Random) -> None:
        self.chance, self.rounds = chance, 0
        self.publishers = [connect(node.port) for node in nodes.all]
        self.subscribers = [client.pubsub(ignore_subscribe_messages=True) for client in self.publishers]
        for subscriber in self.subscribers:
            subscriber.subscribe("news")

    def work(self) -> None:
        self.rounds += 1
        publisher, greeting = self.chance.choice(self.publishers), f"hello {self.rounds}"
        heard: list[list[str]] = [[] for _ in self.subscribers]

        def have_heard(text: str) -> bool:
            for subscriber, texts in zip(self.subscribers, heard, strict=True):
                while message := persist("a subscriber reads", lambda: subscriber.get_message(timeout=0.01)):
                    texts.append(message["data"].decode())
            return all(text in texts for texts in heard)

        def greet() -> bool:
            persist("a message is published", lambda: publisher.publish("news", greeting))
            return have_heard(greeting)

        # Messages are not buffered while a subscriber's node restarts. After reconnecting, the subscriber must receive every message.
        eventually("every subscriber listens", greet)
        news = [f"news {self.rounds}.{number}" for number in range(5)]
        for text in news:
            publisher.publish("news", text)
        eventually("every subscriber has the news", lambda: have_heard(news[-1]))
        assert all([text for text in texts if text.startswith("news")] == news for texts in heard), heard

    def summary(self) -> str:
        return f"subscribers heard {5 * self.rounds} messages"


class Cache:
    """A cache in which some early small values stay hot all month. They remain scattered over the memory that later values need."""

    def __init__(self, nodes: Nodes, chance: random.Random) -> None:
        self.chance, self.client, self.written = chance, connect(nodes.oldest.port), 0
        self.hot: list[str] = []

    def write(self, season: int, total: int) -> None:
        size_of = SEASONS[season % len(SEASONS)][1]
        for batch in range(total // BATCH_BYTES):
            values: dict[str, int] = {}
            left = BATCH_BYTES
            while left > 0:
                key = f"cache:{self.chance.getrandbits(48):012x}"
                values[key] = size_of(self.chance)
                left -= values[key] + KEY_BYTES
            persist("the cache is written", lambda: self.store(values))
            self.written += len(values)
            if season in (0, len(SEASONS) - 1):
                self.hot += list(values)[::20]
            if batch % 32 == 0:
                for at in range(0, len(self.hot), 1000):
                    persist("hot keys are read", lambda: self.client.touch(*self.hot[at:at + 1000]))

    def store(self, values: dict[str, int]) -> None:
        pipeline = self.client.pipeline(transaction=False)
        for key, size in values.items():
            pipeline.set(key, bytes(size), ex=1000 * DAY)
        pipeline.execute()

    def summary(self) -> str:
        kept = persist("hot keys are counted", lambda: self.client.exists(*self.hot))
        return f"the cache got {self.written} values and kept {kept} of {len(self.hot)} hot ones"


if __name__ == "__main__":
    rq.SimpleWorker(["default"], connection=connect(*map(int, sys.argv[1:]))).work(logging_level="WARNING")
