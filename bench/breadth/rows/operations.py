"""The operations that are too long for a line in the list of core rows."""

import base64
import json
import random

from ..data import UNLOCK, evalsha
from ..grpc_client import Message
from ..values import fields, pick, serial, spaced, text


def web_request() -> str:
    """One command of an application that caches pages, keeps sessions and counts events. A fifth of the commands are writes."""
    return random.choices([
        lambda: f"GET key:{pick(150_000)}",
        lambda: f"MGET {spaced(lambda _: f'key:{pick(150_000)}', 10)}",
        lambda: f"HGETALL user:{pick(20_000)}",
        lambda: f"LRANGE feed:{pick(10_000)} 0 9",
        lambda: f"SISMEMBER roles:{pick(10_000)} role:3",
        lambda: "ZREVRANGE board 0 9 WITHSCORES",
        lambda: f"SETEX key:{pick(150_000)} 3600 {text(200)}",
        lambda: f"HSET user:{pick(20_000)} field3 {text(20)}",
        lambda: f"ZINCRBY board 1 player:{pick(50_000)}",
    ], weights=[50, 5, 10, 5, 5, 5, 10, 5, 5])[0]()


def sliding_window() -> str:
    """A rate limiter that keeps about 100 requests for each of 20 users."""
    now, key = 1_700_000_000_000 + serial(), f"limit:{pick(20)}"
    return f"MULTI; ZREMRANGEBYSCORE {key} 0 {now - 2000}; ZADD {key} {now} request:{now}; ZCARD {key}; EXPIRE {key} 60; EXEC"


def consume(acknowledge: str = "XACK {} workers {}-1") -> str:
    number = serial()
    key = f"tasks:{number % 128}"
    add = f"XADD {key} MAXLEN ~ 100 {number}-1 {fields(4)}"
    return f"{add}; XREADGROUP GROUP workers worker COUNT 1 STREAMS {key} >; {acknowledge.format(key, number)}"


def queue_job() -> str:
    return "RPUSH queue:{0} {1}; LPOP queue:{0}".format(pick(4), text(300))


def check_and_set() -> str:
    key = f"user:{serial() % 20_000}"
    return f"WATCH {key} | HGET {key} field1 | MULTI; HSET {key} field1 {text(20)}; EXEC"


def compare_and_put() -> Message:
    key = pod()
    exists: Message = [(1, 1), (2, 2), (3, key), (6, 0)]  # The key's modification revision is greater than 0.
    return [(1, exists), (2, [(2, [(1, key), (2, text(200))])])]


def lock_and_unlock() -> str:
    key = f"lock:{serial()}"
    return f"SET {key} token NX PX 30000 | {evalsha(UNLOCK)} 1 {key} token"


def pod() -> str:
    return f"/pods/{pick(2000):04}"


def gateway_put() -> tuple[str, ...]:
    key, value = (base64.b64encode(word.encode()).decode() for word in (pod(), text(200)))
    return "POST", "/v3/kv/put", json.dumps({"key": key, "value": value})
