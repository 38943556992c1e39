"""The non-cluster clients of one node. They never retry automatically, so every error is visible."""

import collections
import http.client
import random
import re
import subprocess
import threading
import time
from collections.abc import Callable
from typing import Any

import redis
from kit.cluster import Cluster
from kit.errors import Failed
from kit.http import http_
from kit.node import Node
from kit.polling import PATIENCE
from kit.process import clock
from kit.resp import NOT_APPLIED
from redis.backoff import NoBackoff
from redis.cache import CacheConfig
from redis.exceptions import BusyLoadingError, ClusterDownError, TryAgainError
from redis.retry import Retry


# Each client pauses this long per node in the cluster, so the total load stays constant as the cluster grows.
PAUSE_SECONDS = 0.1
# How long a message, an event or an invalidation may take.
DELIVERY_SECONDS = 20
# A removed node exits within this time after it has stopped serving.
ENDING_SECONDS = 10
# The errors that are acceptable while a node is down. BullMQ retries completing a job that it has already completed, and then reports the job as
# missing.
EXCUSABLE = re.compile("|".join([*NOT_APPLIED, "UNKNOWN|ClusterDown|TryAgain|Loading|HTTP 503", "Connection|ECONN|EPIPE|RemoteDisconnected",
                                 "Missing (key|lock) for job"]))
APPEND = "return redis.call('RPUSH', KEYS[1], ARGV[1])"


class Book:
    """The replies and errors that all clients have received."""

    def __init__(self, kills: bool) -> None:
        self.kills, self.lock = kills, threading.Lock()
        self.faults: list[str] = []
        self.errors: collections.Counter[str] = collections.Counter()
        self.rounds: collections.Counter[str] = collections.Counter()
        # The expected value of each key, or None for a write that was not applied.
        self.values: dict[str, bytes | None] = {}
        # For each list, the numbers that were appended and whether each append was applied. None means an unknown outcome.
        self.lists: dict[str, dict[int, bool | None]] = collections.defaultdict(dict)

    def fault(self, who: str, what: str) -> None:
        self.faults.append(f"{clock()} {who}: {what}")
        print(f"    FAULT {self.faults[-1][:300]}")

    def error(self, who: str, what: str) -> None:
        if self.kills and EXCUSABLE.search(what):
            with self.lock:
                self.errors[re.sub(r"\d+", "N", what)[:130]] += 1
        else:
            self.fault(who, what)


def connect(node: Node, **options: Any) -> Any:
    return redis.Redis("127.0.0.1", node.port, socket_timeout=PATIENCE, retry=Retry(NoBackoff(), 0), **options)


def is_applied(reply: object) -> bool | None:
    """Returns whether a write was applied, or None if the outcome is unknown."""
    if not isinstance(reply, Exception):
        return True
    is_refused = isinstance(reply, BusyLoadingError | ClusterDownError | TryAgainError) or str(reply).startswith(NOT_APPLIED)
    return False if is_refused else None


def is_soon(is_true: Callable[[], object]) -> bool:
    deadline = time.monotonic() + DELIVERY_SECONDS
    while not is_true():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.01)
    return True


class User(threading.Thread):
    """A client that stays connected to `home` until an error occurs. It triggers the notifications that it expects through any node."""

    def __init__(self, machines: Cluster, home: Node, book: Book, seed: int) -> None:
        super().__init__(daemon=True, name=f"{type(self).__name__.lower()}:{home.name}")
        self.machines, self.home, self.book, self.chance = machines, home, book, random.Random(seed)
        self.number, self.is_over = 0, threading.Event()
        self.others: dict[Node, Any] = {}

    def open(self) -> None:
        """Opens the client's connections, at the start and after an error."""

    def work(self) -> None:
        raise NotImplementedError

    def other(self) -> Any:
        node = self.chance.choice(self.machines.staying())
        if node not in self.others:
            self.others[node] = connect(node)
        return self.others[node]

    def expect(self, what: str, found: object, wanted: object) -> None:
        if found != wanted:
            self.book.fault(self.name, f"{what} is {found!r}, not {wanted!r}")

    def run(self) -> None:
        is_open = False
        while not self.is_over.wait(self.chance.uniform(0, 2 * PAUSE_SECONDS * len(self.machines.members))):
            self.number += 1
            try:
                if not is_open:
                    self.open()
                is_open = True
                self.work()
                with self.book.lock:
                    self.book.rounds[type(self).__name__] += 1
            except (redis.RedisError, OSError, http.client.HTTPException, Failed) as error:
                if self.has_lost_its_home():
                    return
                self.book.error(self.name, f"{type(error).__name__}: {error}")
                is_open, self.others = False, {}
            except Exception as error:
                self.book.fault(self.name, f"has ended with {error!r}")
                raise

    def has_lost_its_home(self) -> bool:
        """Returns True once the home node has been removed and has exited. Clients stay connected while the node is drained."""
        if self.home in self.machines.staying():
            return False
        try:
            self.home.process.wait(ENDING_SECONDS)
        except subprocess.TimeoutExpired:
            return False
        return True


class Writer(User):
    """Pipelines new keys in random slots, reads across slots, and appends with a command, a transaction and a script."""

    def open(self) -> None:
        self.client, self.second = connect(self.home), connect(self.home, db=1)
        self.script = self.client.script_load(APPEND)
        self.recent: collections.deque[str] = collections.deque(maxlen=2000)

    def work(self) -> None:
        value, pipeline = str(self.number).encode(), self.client.pipeline(transaction=False)
        keys = [f"{self.name}:{self.number}:{at}" for at in range(6)]
        queue = f"{self.name}:list:{self.chance.randrange(16)}"
        numbers = range(4 * self.number, 4 * self.number + 3)
        self.book.lists[queue].update(dict.fromkeys(numbers))
        for key in keys:
            pipeline.set(key, value)
        pipeline.rpush(queue, numbers[0]).evalsha(self.script, 1, queue, numbers[1]).mget(keys)
        replies = pipeline.execute(raise_on_error=False)
        for key, outcome in zip(keys, map(is_applied, replies), strict=False):
            if outcome is not None:
                self.book.values[key] = value if outcome else None
        self.book.lists[queue].update(zip(numbers, map(is_applied, replies[len(keys):-1]), strict=False))
        for reply in replies:
            if isinstance(reply, Exception):
                raise reply
        self.expect("what it has just written", replies[-1], [value] * len(keys))
        self.client.pipeline().rpush(queue, numbers[2]).llen(queue).execute()
        self.book.lists[queue][numbers[2]] = True
        self.recent += keys
        earlier = self.chance.sample(self.recent, len(keys))
        self.expect(f"MGET {earlier}", self.other().mget(earlier), [self.book.values[key] for key in earlier])
        if self.number % 8 == 0:
            self.second.set(self.name, value)
            self.expect("its key in database 1", self.second.get(self.name), value)
            self.expect("a DBSIZE that covers its own keys", self.client.dbsize() >= len(self.recent), True)


class Blocked(User):
    """Blocks many connections on lists and streams, and unblocks one of them in each round."""

    def open(self) -> None:
        self.waiting = collections.deque(self.block(redis.Connection(host="127.0.0.1", port=self.home.port, protocol=2, socket_timeout=PATIENCE), at)
                                         for at in range(12))

    def block(self, connection: Any, at: int) -> tuple[Any, int, str]:
        key = f"{self.name}:{self.number}:{at}"
        connection.send_command(*(["BLPOP", key, 0] if at % 2 else ["XREAD", "BLOCK", 0, "STREAMS", key, "0-0"]))
        return connection, at, key

    def work(self) -> None:
        (connection, at, key), other = self.waiting.popleft(), self.other()
        if at % 2:
            other.rpush(key, "v")
            self.expect("BLPOP", connection.read_response(), [key.encode(), b"v"])
        else:
            entry = other.xadd(key, {"f": "v"})
            self.expect("XREAD", connection.read_response(), [[key.encode(), [[entry, [b"f", b"v"]]]]])
        self.expect(f"the number of keys {key}", other.delete(key), 1 - at % 2)
        self.number += 1
        self.waiting.append(self.block(connection, at))


class Subscriber(User):
    """Checks that each message and each keyspace event is received exactly once."""

    def open(self) -> None:
        self.heard: collections.Counter[str] = collections.Counter()
        self.listener = connect(self.home).pubsub()
        self.listener.subscribe(self.name)
        self.listener.psubscribe(f"__keyspace@0__:{self.name}:*")
        for _ in range(2):
            self.listener.get_message(timeout=PATIENCE)

    def has_heard(self, text: str) -> bool:
        while message := self.listener.get_message():
            said = message["data" if message["type"] == "message" else "channel"].decode()
            self.heard[said] += 1
            self.expect(f"how often it has heard {said}", self.heard[said], 1)
        return text in self.heard

    def work(self) -> None:
        key, text, other = f"{self.name}:{self.number}", f"message {self.number}", self.other()
        other.set(key, "v")
        if not is_soon(lambda: self.has_heard(f"__keyspace@0__:{key}")):
            self.book.fault(self.name, f"has missed the event of {key}")
        # Messages are not buffered for a disconnected node.
        if other.publish(self.name, text) or not self.book.kills:
            if not is_soon(lambda: self.has_heard(text)):
                raise ConnectionError(f"{text} was lost")


class Cache(User):
    """Checks redis-py's client-side cache, which uses CLIENT TRACKING. A key is changed many rounds after it was cached."""

    def open(self) -> None:
        self.client = connect(self.home, protocol=3, cache_config=CacheConfig())
        self.keys = [f"{self.name}:{at}" for at in range(24)]
        for key in self.keys:
            self.client.get(key)

    def work(self) -> None:
        key, value = self.keys[self.number % len(self.keys)], str(self.number).encode()
        self.other().set(key, value)
        if not is_soon(lambda: self.client.get(key) == value):
            self.book.fault(self.name, f"{key} stays in the cache")


class Repeater(User):
    """Creates keys over HTTP, and sends old requests again. Without its idempotency key, a repetition would get 412."""

    def __init__(self, machines: Cluster, home: Node, book: Book, seed: int) -> None:
        super().__init__(machines, home, book, seed)
        self.etags: dict[str, str | None] = {}

    def put(self, node: Node, key: str) -> None:
        answer = http_("PUT", node.port, f"/v1/kv/{key}", b"v", {"Idempotency-Key": key, "If-None-Match": "*"})
        if answer.status >= 300:
            raise Failed(f"HTTP {answer.status} {answer.json().get('detail')}")
        self.etags[key] = self.etags[key] or answer.headers["etag"]
        self.expect(f"the ETag of {key}", answer.headers["etag"], self.etags[key])
        self.book.values[key] = b"v"

    def work(self) -> None:
        key = f"{self.name}:{self.number}"
        self.etags[key] = None
        self.put(self.home, key)
        # The cluster remembers idempotency keys for 15 minutes.
        self.put(self.chance.choice(self.machines.staying()), self.chance.choice(list(self.etags)[-500:]))


KINDS: list[type[User]] = [Writer, Blocked, Subscriber, Cache, Repeater]
