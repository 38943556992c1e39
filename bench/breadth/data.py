"""The data sets and scripts of the core rows and the interfaces' rows."""

import functools
import hashlib
import json
import random
from collections.abc import Iterator

from .clients import Command
from .servers import Data
from .values import fields, filled, pick, position, spaced, text


@functools.cache
def strings(count: int, size: int) -> Data:
    if size > 1000:
        return lambda: (f"SET key:{number} {text(size)}" for number in range(count))
    return lambda: filled("MSET", lambda number: f"key:{number} {text(size)}", count)


def hashes() -> Iterator[Command]:
    yield from (f"HSET user:{number} {fields(10)}" for number in range(20_000))
    yield from (f"HSET profile:{number} {fields(100)}" for number in range(2000))
    yield from (f"HSET wide:{number} {fields(1000)}" for number in range(100))


def lists() -> Iterator[Command]:
    yield from (f"RPUSH feed:{number} {spaced(lambda n: f'{text(30)}{n}', 100)}" for number in range(2000))
    yield from (f"RPUSH long:{number} {spaced(lambda n: f'job:{n}', 1000)}" for number in range(100))


def sets() -> Iterator[Command]:
    yield from filled("SADD seen", lambda number: f"visitor:{number}", 200_000)
    yield from (f"SADD tag:{number} {spaced(lambda n: f'item:{n}', random.sample(range(10_000), 1000))}" for number in range(100))
    yield from (f"SADD friends:{number} {spaced(str, random.sample(range(1_000_000), 100))}" for number in range(2000))


def leaderboard() -> Iterator[Command]:
    return filled("ZADD board", lambda number: f"{pick(10**7)} player:{number}", 1_000_000)


def sorted_sets() -> Iterator[Command]:
    yield from (f"ZADD scores:{number} {spaced(lambda n: f'{pick(10**6)} item:{n}', random.sample(range(5000), 500))}" for number in range(100))
    yield from filled("ZADD due", lambda number: f"{number} old:{number}", 10_000)
    yield from filled("GEOADD places", lambda number: f"{position()} place:{number}", 50_000)


def streams() -> Iterator[Command]:
    yield from (f"XADD history {number + 1}-1 {fields(4)}" for number in range(20_000))
    yield from (f"XADD log:{number % 20} * {fields(4)}" for number in range(20_000))
    yield from (f"XGROUP CREATE tasks:{number} workers $ MKSTREAM" for number in range(128))


def sketches() -> Iterator[Command]:
    yield from (f"SET bits:{number} {text(131_072)}" for number in range(20))
    for number in range(20):
        yield from filled(f"PFADD visitors:{number}", lambda _: str(pick(10**9)), 5000)


def application() -> Iterator[Command]:
    """200,000 keys of all types."""
    yield from strings(150_000, 200)()
    yield from (f"HSET user:{number} {fields(10)}" for number in range(20_000))
    yield from (f"RPUSH feed:{number} {spaced(lambda n: f'post:{n}', 20)}" for number in range(10_000))
    yield from (f"SADD roles:{number} {spaced(lambda n: f'role:{n}', 10)}" for number in range(10_000))
    yield from (f"ZADD recent:{number} {spaced(lambda n: f'{pick(10**6)} item:{n}', 20)}" for number in range(9999))
    yield from filled("ZADD board", lambda number: f"{pick(10**7)} player:{number}", 50_000)


def document(number: int) -> str:
    return json.dumps({"id": number, "visits": 0, **{f"field{n}": text(20) for n in range(20)}}, separators=(",", ":"))


def product(number: int) -> str:
    return f"HSET product:{number} colour c{number % 100} price {pick(10_000)} name {text(20)}"


def documents() -> Iterator[Command]:
    yield from (f"JSON.SET doc:{number} $ {document(number)}" for number in range(10_000))
    yield "FT.CREATE products ON HASH PREFIX 1 product: SCHEMA colour TAG price NUMERIC"
    yield from map(product, range(10_000))


def documents_by_hand() -> Iterator[Command]:
    yield from (f"HSET doc:{number} id {number} visits 0 {fields(20)}" for number in range(10_000))
    yield from map(product, range(10_000))
    yield from (f"SADD colour:c{number % 100} product:{number}" for number in range(10_000))


UNLOCK = "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0"
READ = "return redis.call('HMGET', KEYS[1], 'field1', 'field2')"
MANY_CALLS = "for i = 1, 100 do redis.call('HINCRBY', KEYS[1], 'counter' .. i, 1) end return 1"
CJSON = "local t = {} for i = 1, 100 do t[i] = {id = i, name = 'item' .. i} end return #cjson.decode(cjson.encode(t))"
PATTERNS = "local n = 0 for w in string.gmatch(string.rep('alpha beta 42 ', 50), '%a+') do n = n + #string.format('%s:%d', w, n) end return n"
LIBRARY = "#!lua name=breadth\nredis.register_function('bump', function(keys) return redis.call('HINCRBY', keys[1], 'visits', 1) end)"


def scripts() -> Iterator[Command]:
    yield from (f"HSET user:{number} {fields(10)}" for number in range(20_000))
    yield from (("SCRIPT", "LOAD", script) for script in (UNLOCK, READ, MANY_CALLS, CJSON, PATTERNS))
    yield "FUNCTION", "LOAD", "REPLACE", LIBRARY


@functools.cache
def evalsha(script: str, command: str = "EVALSHA") -> str:
    return f"{command} {hashlib.sha1(script.encode()).hexdigest()}"


def logins() -> Iterator[Command]:
    yield from strings(10_000, 200)()
    yield "ACL SETUSER app on >secret ~* +@all"


def cold_data() -> Iterator[Command]:
    """About three times the disk engine's cache."""
    yield from strings(150_000, 500)()
    yield from (f"HSET user:{number} {fields(10)}" for number in range(20_000))
    yield from filled("ZADD board", lambda number: f"{pick(10**7)} player:{number}", 100_000)
