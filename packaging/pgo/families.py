"""The workloads of `compare`. Their keys, values, scripts and dimensions differ from the training's, so a profile that fits only `train` fails.

Most steps remove as much as they add, so that all runs of a family cost about the same."""

import json
import random
import struct

from counts import loads
from family_clients import Command, Commands, Family, Grpc, Http, PubSub

WORDS = "river mountain harbour forest island valley bridge castle market garden desert".split()
VECTOR_TYPES = {"FLOAT32": ("f", 768), "FLOAT64": ("d", 512)}
METRICS = ["L2", "IP", "COSINE"]
DISK_KEYS_PER_SIZE = 50
LIBRARY = """#!lua name=stock
redis.register_function('reserve', function(keys, args) return {redis.call('HINCRBY', keys[1], args[1], -1), redis.call('HLEN', keys[1])} end)"""


def text(number: int, length: int = 64) -> str:
    return random.Random(number).randbytes(length // 2).hex()


def strings(n: int, size: int) -> list[Command]:
    key, other = f"cache/{n % size}", f"cache/{n * 7 % size}"
    return [f"SET {key} {text(n, 256)}", f"GET {key}", f"GET {other}", f"SET token/{n} {text(n)} EX 9000", f"MGET {key} {other} token/{n}",
            f"APPEND token/{n} suffix", f"GETRANGE token/{n} 4 40", f"DEL token/{n}", f"INCR hits/{n % 9}", f"MSET left/a {n} right/a {n}"]


def hashes(n: int, size: int) -> list[Command]:
    key = f"account/{n}"
    return [f"HSET {key} mail {text(n, 24)} plan basic logins 4", f"HINCRBY {key} logins 2", f"HMGET {key} mail plan", f"HGETALL {key}",
            f"HEXPIRE {key} 9000 FIELDS 1 plan", f"DEL {key}", f"HSET directory entry-{n} {text(n)}", f"HGET directory entry-{n - 3}",
            f"HDEL directory entry-{n - size}"]


def lists(n: int, size: int) -> list[Command]:
    return [f"LPUSH outbox {text(n)}", f"RPUSH outbox {text(n + 1)} {n}", "LRANGE outbox 0 19", "LINDEX outbox 5", "LLEN outbox", "RPOP outbox",
            "BLMOVE outbox sending LEFT RIGHT 1", "LPOP sending", "BRPOP outbox 1", f"LTRIM outbox 0 {size}"]


def sets(n: int, size: int) -> list[Command]:
    key = f"roles/{n}"
    return [f"SADD online device-{n}", f"SISMEMBER online device-{n - 2}", f"SREM online device-{n - size}", "SCARD online",
            f"SADD {key} admin device-{n} device-{n - 1}", f"SMEMBERS {key}", f"SINTER {key} online", f"SPOP {key}", f"DEL {key}"]


def sorted_sets(n: int, size: int) -> list[Command]:
    return [f"ZADD ranking {n} team-{n}", f"ZINCRBY ranking 0.5 team-{n - 1}", f"ZRANK ranking team-{n - 5}", "ZRANGE ranking 0 14 WITHSCORES",
            f"ZRANGEBYSCORE ranking {n - 8} +inf LIMIT 0 5", "ZCARD ranking", "ZPOPMIN ranking", f"ZADD due {n} task", "BZPOPMIN due 1"]


def streams(n: int, size: int) -> list[Command]:
    return [f"XADD audit MAXLEN ~ {size} {n}-1 actor {text(n, 16)} action login", "XREADGROUP GROUP mailers first COUNT 1 STREAMS audit >",
            "XPENDING audit mailers - + 5", f"XACK audit mailers {n}-1", "XRANGE audit - + COUNT 5", f"XREAD COUNT 5 STREAMS audit {n - 4}-0"]


def bitmaps(n: int, size: int) -> list[Command]:
    return [f"SETBIT present {n * 37 % 16000} {n % 2}", f"GETBIT present {n % 16000}", "BITCOUNT present", "BITPOS present 1",
            f"BITFIELD gauges INCRBY u8 #{n % 50} 3 GET u4 8", "BITOP OR combined present gauges"]


def hyperloglogs(n: int, size: int) -> list[Command]:
    return [*(f"PFADD readers reader-{n}-{offset}" for offset in range(20)), f"PFADD today {n} {n + 1}", "PFCOUNT today", "PFCOUNT readers",
            "PFMERGE week readers today", "DEL today week"]


def sparse_hyperloglogs(n: int, size: int) -> list[Command]:
    return [*(f"PFADD page:{page} reader-{n}-{page} reader-{n} guest-{n}" for page in range(3)), "PFCOUNT page:0", "PFCOUNT page:1 page:2",
            "PFMERGE pages page:0 page:1 page:2", "DEL pages page:0 page:1 page:2"]


def station(n: int) -> str:
    return f"GEOADD stations {-74 + n * 37 % 100 / 100} {40 + n * 61 % 97 / 100} station-{n}"


def geo(n: int, size: int) -> list[Command]:
    return [station(n % size), f"GEOPOS stations station-{n % size}", f"GEODIST stations station-0 station-{n % size} km",
            "GEOSEARCH stations FROMLONLAT -73.5 40.5 BYRADIUS 15 km ASC COUNT 5 WITHDIST"]


def keyspace(n: int, size: int) -> list[Command]:
    return [f"COPY file/{n % size} scratch", "EXPIRE scratch 9000", "TTL scratch", "RENAME scratch moved", "TYPE moved",
            f"EXISTS moved file/{n % size}", "UNLINK moved", "SCAN 0 COUNT 10", "SORT grades DESC"]


def transactions(n: int, size: int) -> list[Command]:
    key = f"balance/{n % size}"
    return [f"WATCH {key}", f"GET {key}", "MULTI", f"INCR {key}", f"EXPIRE {key} 9000", f"HSET ledger last {n}", "EXEC"]


def scripts(n: int, size: int) -> list[Command]:
    def run(script: str, argument: object) -> Command:
        return ["EVAL", script, len(loads.KEYS), *loads.KEYS, loads.OPTIONS, 1_800_000_000_000, argument]
    # The added job's ID equals `n`, because `script_data` initializes the job ID counter to `size - 1`.
    return [run(loads.ADD, '{"number":5}'), run(loads.TAKE, ""), run(loads.END, n), *[f"FCALL reserve 1 shelf item-{n % 9}"] * 5]


def script_data(size: int) -> list[Command]:
    return [["FUNCTION", "LOAD", LIBRARY], f"SET {loads.KEYS[-1]} {size - 1}"]


def trip(n: int) -> str:
    stops = [{"place": WORDS[(n + offset) % len(WORDS)], "nights": offset, "booked": offset % 2 == 0} for offset in range(4)]
    return json.dumps({"traveller": {"name": f"Zoë {n}", "phone": None}, "price": n % 900 + 0.75, "stops": stops})


def documents(n: int, size: int) -> list[Command]:
    key = f"trip/{n}"
    return [["JSON.SET", key, "$", trip(n)], f"JSON.GET {key}", f"JSON.GET {key} '$.stops[?(@.nights >= 2)].place'", f"JSON.MGET {key} $..nights",
            f"JSON.NUMINCRBY {key} $.price 12", f"JSON.SET {key} $.traveller.phone 5550100", f"JSON.ARRAPPEND {key} $.stops '{{}}'",
            f"""JSON.MERGE {key} $.traveller '{{"seat":14}}'""", f"JSON.DEL {key} $.stops[0]", f"JSON.DEL {key}"]


def search(name: str, schema: str, *queries: str) -> Commands:
    """Searches and updates one field, in an index of hashes and in an index of JSON documents."""
    def write(n: int, size: int) -> list[Command]:
        # Adding the number of passes over the keys changes the indexed value when a key is written again.
        turn = n + n // size
        values = {"TAG": WORDS[turn % 5], "NUMERIC": turn % 50, "TEXT": " ".join(WORDS[(turn + offset) % len(WORDS)] for offset in range(6))}
        value = values[schema]
        return [["HSET", f"{name}/hash/{n % size}", "field", value], ["JSON.SET", f"{name}/json/{n % size}", "$", json.dumps({"field": value})]]

    def stored(size: int) -> list[Command]:
        return [f"FT.CREATE {name}-hash ON HASH PREFIX 1 {name}/hash/ SCHEMA field {schema}",
                f"FT.CREATE {name}-json ON JSON PREFIX 1 {name}/json/ SCHEMA $.field AS field {schema}",
                *(command for n in range(size) for command in write(n, size))]

    def step(n: int, size: int) -> list[Command]:
        return [*write(n, size), *(f"FT.SEARCH {name}-{kind} {query} DIALECT 2" for kind in ("hash", "json") for query in queries)]
    return Commands(step, stored, weight=20)


def nearest(element: str, metric: str, *, in_json: bool = False) -> Commands:
    """The distance loops are compiled separately for each element type and metric."""
    index = f"embeddings-{element}-{metric}-{'json' if in_json else 'hash'}"
    code, dimension = VECTOR_TYPES[element]

    def vector(n: int) -> list[float]:
        generator = random.Random(n)
        return [round(generator.uniform(-1, 1), 6) for _ in range(dimension)]

    def packed(n: int) -> bytes:
        return struct.pack(f"<{dimension}{code}", *vector(n))

    def write(n: int) -> Command:
        return ["JSON.SET", f"{index}/{n}", "$", json.dumps({"v": vector(n)})] if in_json else ["HSET", f"{index}/{n}", "v", packed(n)]

    def stored(size: int) -> list[Command]:
        source = f"ON JSON PREFIX 1 {index}/ SCHEMA $.v AS v" if in_json else f"ON HASH PREFIX 1 {index}/ SCHEMA v"
        return [f"FT.CREATE {index} {source} VECTOR FLAT 6 TYPE {element} DIM {dimension} DISTANCE_METRIC {metric}", *map(write, range(size))]

    def step(n: int, size: int) -> list[Command]:
        return [["FT.SEARCH", index, "*=>[KNN 5 @v $query]", "PARAMS", 2, "query", packed(n), "NOCONTENT", "DIALECT", 2]]
    return Commands(step, stored, weight=100 if in_json else 25)


def versioned(n: int, size: int) -> list[Command]:
    key = f"/flags/{n:08}"
    return [f"VKV.PUT {key} {text(n)}", f"VKV.RANGE {key}", f"VKV.RANGE /flags/{n // 10:07} PREFIX LIMIT 5",
            f"VKV.TXN IF {key} CREATE = 0 THEN PUT {key} new ELSE PUT {key} changed", f"VKV.DEL /flags/{n - 5:08}"]


def administration(n: int, size: int) -> list[Command]:
    return ["PING", "PING", "SELECT 0", "SLOWLOG GET 0"] * 3


def disk_strings(n: int, size: int) -> list[Command]:
    """Steps through all keys, so that most reads miss the cache."""
    first, second, third = (f"blob/{(n * 3 + offset) * 7919 % (size * DISK_KEYS_PER_SIZE)}" for offset in range(3))
    return [f"GET {first}", f"GET {second}", f"GET {first}", f"GET absent/{n}", f"SET {third} {text(n, 700)}"]


def disk_collections(n: int, size: int) -> list[Command]:
    return [*loads.step(n)]


# The families of one engine run in this order on one node.
FAMILIES: dict[str, Family] = {
    "strings": Commands(strings, lambda size: [f"SET cache/{n} {text(n, 256)}" for n in range(size)]),
    "hashes": Commands(hashes, lambda size: [f"HSET directory entry-{n} {text(n)}" for n in range(size)]),
    "lists": Commands(lists, lambda size: [f"RPUSH outbox {text(n)}" for n in range(size)], weight=2),
    "sets": Commands(sets, lambda size: [f"SADD online device-{n}" for n in range(size)]),
    "sorted-sets": Commands(sorted_sets, lambda size: [f"ZADD ranking {n} team-{n}" for n in range(size)], weight=2),
    "streams": Commands(streams, lambda _: ["XGROUP CREATE audit mailers 0 MKSTREAM"], weight=2),
    "bitmaps": Commands(bitmaps, lambda _: [f"SETRANGE present 1500 {text(0, 500)}"], weight=2),
    "hyperloglog": Commands(hyperloglogs, lambda size: [["PFADD", "readers", *range(size * 25)]], weight=20),
    "hyperloglog-sparse": Commands(sparse_hyperloglogs, weight=20),
    "geo": Commands(geo, lambda size: [station(n) for n in range(size)], weight=4),
    "keyspace": Commands(keyspace, lambda size: ["RPUSH grades 3 1 4 1 5 9", *(f"SET file/{n} {text(n)}" for n in range(size))], weight=2),
    "pubsub": PubSub(),
    "transactions": Commands(transactions),
    "scripts": Commands(scripts, script_data, weight=20),
    "administration": Commands(administration),
    "json": Commands(documents, weight=4),
    "search-tag": search("tags", "TAG", "'@field:{river}'", "'@field:{forest | island}' NOCONTENT", "'-@field:{river}' LIMIT 0 3"),
    "search-number": search("numbers", "NUMERIC", "'@field:[5 25]'", "'@field:[(3 +inf]' SORTBY field DESC LIMIT 0 5"),
    "search-text": search("texts", "TEXT", "'@field:castle'", "'@field:mou*' NOCONTENT", "'@field:\"harbour forest\"'", "'market -desert'"),
    **{f"knn-{element}-{metric}".lower(): nearest(element, metric) for element in VECTOR_TYPES for metric in METRICS},
    "knn-json": nearest("FLOAT32", "COSINE", in_json=True),
    "versioned": Commands(versioned, weight=2),
    "grpc": Grpc(),
    "http": Http(),
    "disk-strings": Commands(disk_strings, lambda size: [("SET", f"blob/{n}", text(n, 700)) for n in range(size * DISK_KEYS_PER_SIZE)],
                             engine="disk"),
    "disk-collections": Commands(disk_collections, lambda _: ["XGROUP CREATE events g 0 MKSTREAM"], weight=4, engine="disk"),
}
