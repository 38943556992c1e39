"""Creates the values on which the tables of commands run. Each fill function accepts a key, a size, and the index of the first element."""

import json
from collections.abc import Iterator

from ..clients import Command
from ..table import member
from ..values import filled, pick, position, text

Commands = Iterator[Command]
# The scripts of the tables contain no spaces, because a table splits commands at spaces.
WRITE = "return(redis.call('SET',KEYS[1],ARGV[1]))"
READ = "return(redis.call('GET',KEYS[1]))"
LIBRARY = """#!lua name=tables
redis.register_function('write', function(keys, arguments) return redis.call('SET', keys[1], arguments[1]) end)
redis.register_function{function_name = 'read', callback = function(keys) return redis.call('GET', keys[1]) end, flags = {'no-writes'}}"""


def nothing(key: str, size: int, first: int) -> Commands:
    yield from ()


def string(key: str, size: int, first: int) -> Commands:
    yield f"SET {key} {text(size + first)[:size]}"


def scripted_string(key: str, size: int, first: int) -> Commands:
    yield from string(key, size, first)
    if key == "k:0":
        yield from [("SCRIPT", "LOAD", WRITE), ("SCRIPT", "LOAD", READ), ("FUNCTION", "LOAD", "REPLACE", LIBRARY)]


def counter(key: str, size: int, first: int) -> Commands:
    yield f"SET {key} {'5' * size}"


def last_bit(key: str, size: int, first: int) -> Commands:
    yield f"SETBIT {key} {size * 8 - 1} 1"


def sketch(key: str, size: int, first: int) -> Commands:
    return filled(f"PFADD {key}", member, size, first)


def hash_(key: str, size: int, first: int) -> Commands:
    return filled(f"HSET {key}", lambda index: f"{member(index)} {text(20)}", size, first)


def expiring_hash(key: str, size: int, first: int) -> Commands:
    step = min(size, 200)
    return filled(f"HSETEX {key} EX 7200 FIELDS {step}", lambda index: f"{member(index)} {text(20)}", size, first)


def expiring_key(key: str, size: int, first: int) -> Commands:
    yield from hash_(key, size, first)
    yield f"EXPIRE {key} 7200"


def list_(key: str, size: int, first: int) -> Commands:
    return filled(f"RPUSH {key}", member, size, first)


def set_(key: str, size: int, first: int) -> Commands:
    return filled(f"SADD {key}", member, size, first)


def sorted_set(key: str, size: int, first: int) -> Commands:
    return filled(f"ZADD {key}", lambda index: f"{index} {member(index)}", size, first)


def equal_scores(key: str, size: int, first: int) -> Commands:
    return filled(f"ZADD {key}", lambda index: f"0 {member(index)}", size, first)


def places(key: str, size: int, first: int) -> Commands:
    return filled(f"GEOADD {key}", lambda index: f"{position()} {member(index)}", size, first)


def stream(key: str, size: int, first: int) -> Commands:
    """All entries are pending in the group `workers`, and the group `tail` reads only new entries."""
    yield from (f"XADD {key} {index}-1 field {text(20)}" for index in range(size))
    yield f"XGROUP CREATE {key} workers 0"
    yield f"XREADGROUP GROUP workers worker STREAMS {key} >"
    yield f"XGROUP CREATE {key} tail $"


def keyspace(key: str, size: int, first: int) -> Commands:
    return filled("MSET", lambda index: f"{member(index)} {text(20)}", size)


def document(key: str, size: int, first: int) -> Commands:
    """Half of the elements are in an object, and the other half in an array."""
    half = range(size // 2)
    value = {"count": 1, "flag": True, "name": "a", "object": {f"f{index}": text(20) for index in half}, "array": list(map(member, half))}
    yield f"JSON.SET {key} $ {json.dumps(value, separators=(',', ':'))}"


def document_by_hand(key: str, size: int, first: int) -> Commands:
    yield f"HSET {key} count 1 flag true name a"
    yield from filled(f"HSET {key}", lambda index: f"f{index} {text(20)}", size // 2)
    yield from list_(f"{key}:array", size // 2, first)


def products(size: int) -> Commands:
    return (f"HSET product:{index} colour c{index % 10} price {pick(10_000)} name word{index}" for index in range(size))


def indexed_products(key: str, size: int, first: int) -> Commands:
    yield "FT.CREATE products ON HASH PREFIX 1 product: SCHEMA colour TAG price NUMERIC name TEXT"
    yield from products(size)


def products_by_hand(key: str, size: int, first: int) -> Commands:
    yield from products(size)
    for index in range(size):
        yield from [f"SADD colour:c{index % 10} product:{index}", f"SADD word{index} product:{index}", f"ZADD prices {pick(10_000)} product:{index}"]


def versioned_key(key: str, size: int, first: int) -> Commands:
    yield f"VKV.PUT {key} {text(size)}"


def versioned_key_by_hand(key: str, size: int, first: int) -> Commands:
    yield f"SET {key} {text(size)}"
    yield f"XADD {key}:history * value {text(size)}"
