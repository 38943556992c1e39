#!/usr/bin/env python3
"""check_stored.py BINARY: checks that BINARY reads all data of every type that releases have stored in tests/data/*/types.
Replaying their logs must also produce the same digest, or a mixed-version cluster would stop on the mismatch. The same checks cover the backups
and archived logs in tests/data/archives, the sharded clusters in tests/data/*/shards, the unfinished splits in tests/data/*/splits,
and the directories in tests/data/*/redis-server.

Prints one line per difference and a summary. The exit code is 0 if there was no difference, and 1 otherwise.

check_stored.py BINARY PREFIX: checks only the cases whose name starts with PREFIX, such as 3c7b5cab/shards.
check_stored.py --make BINARY FOLDER: adds the archives that FOLDER lacks, with the binary of a release.
check_stored.py --shards BINARY FOLDER: stores a sharded cluster of each engine, with encrypted backups, in the new FOLDER.
check_stored.py --splits BINARY FOLDER: stores three-node clusters that were killed during a split in the new FOLDER.
check_stored.py --redis BINARY FOLDER: stores the directory of a node that was started as redis-server in the new FOLDER.
check_stored.py --archive BINARY FOLDER: makes a backup and an archived log of every command in the new FOLDER."""

import glob
import hashlib
import json
import os
import re
import shutil
import struct
import subprocess
import sys
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

sys.path.insert(0, os.path.dirname(os.path.dirname(os.path.abspath(__file__))))

import exchanges
from kit.cluster import Cluster
from kit.commands import output_of
from kit.errors import Dead, Failed
from kit.folders import home, run_suite
from kit.http import http_
from kit.node import ALONE, Node
from kit.polling import until
from kit.ports import port
from kit.resp import ReplyError, Resp
from parallel import concurrently

HERE = os.path.dirname(os.path.abspath(__file__))
ENGINES = ("memory", "disk")
FAR_MS = 4_000_000_000_000
SCRIPT = "return redis.call('HGET', KEYS[1], ARGV[1])"
LIBRARY = "#!lua name=kept\nredis.register_function('field', function(keys, args) return redis.call('HGET', keys[1], args[1]) end)"
# The archives are older than the default history retention, which would compact their history.
KEEP_HISTORY = ["--history-time", "36500d"]
# `stopped` and `killed` have every type, small and large; `stopped` also has a backup. `commands` is a log of every
# command, of which only the digest is compared.
CASES = [(engine, kind) for engine in ENGINES for kind in ("stopped", "killed", "commands")]
# Even with --force, a split by prefix or database first watches the traffic, for one minute by default.
SPLIT_AT_ONCE = ["--yes", "--force", "--watch", "1ms"]
# Moving a database to its own shard takes two splits: shard 1 takes all keys from the root group, and shard 2 takes the database from shard 1.
# While a new shard is `copying`, its parent serves the keys. While it is `forking`, the parent has given them up.
INTERRUPTIONS = {f"shard-{child}-{step}": (child, step) for child in (1, 2) for step in ("copying", "forking")}
Command = Sequence[str | bytes | float]
SEARCHES: list[Command] = [
    ("orders", "@state:{paid}"), ("orders", "@count:[10 (20]"), ("orders", "@name:cups"), ("people", "@city:{c3}"),
    ("orders", "*=>[KNN 3 @v $q AS d]", "PARAMS", 2, "q", struct.pack("<2f", 7.2, 1))]
PHRASES = ("österreich", "harbour", "green tea", "the quiet harbour of a quiet town")


def send(link: Resp, commands: Iterable[Command]) -> None:
    listed = list(commands)
    for command, reply in zip(listed, link.pipe(listed), strict=True):
        if isinstance(reply, ReplyError):
            raise Failed(f"{command[:2]}: {reply}")


def collections(name: str, size: int) -> Iterator[Command]:
    for n in range(size):
        yield "HSET", f"hash:{name}", f"field {n}", n
        yield "SADD", f"set:{name}", f"member {n}"
        yield "SADD", f"numbers:{name}", n * 7
        yield "ZADD", f"zset:{name}", n % 97 / 3, f"member {n}"
        yield "RPUSH" if n % 3 else "LPUSH", f"list:{name}", f"element {n}"
        yield "XADD", f"stream:{name}", f"{n + 1}-1", "n", n, f"field {n % 5}", "v"
        yield "PFADD", f"hll:{name}", n
    yield "HPEXPIREAT", f"hash:{name}", FAR_MS, "FIELDS", 2, "field 1", "field 2"
    yield "LINSERT", f"list:{name}", "BEFORE", "element 1", "inserted"
    yield "ZADD", f"zset:{name}", "-inf", "lowest", "inf", "highest"
    yield "XGROUP", "CREATE", f"stream:{name}", "workers", 0
    yield "XREADGROUP", "GROUP", "workers", "first", "COUNT", size // 2, "STREAMS", f"stream:{name}", ">"
    yield "XACK", f"stream:{name}", "workers", "1-1"
    yield "XCLAIM", f"stream:{name}", "workers", "second", 0, "2-1"
    yield "XDEL", f"stream:{name}", "3-1"
    yield "PEXPIREAT", f"set:{name}", FAR_MS


def orders(numbers: range) -> Iterator[Command]:
    for n in numbers:
        document: object = {"state": ("open", "paid")[n % 2], "count": n, "name": ("cup", "green tea", "Käse")[n % 3], "v": [n, 1.0],
                            "rest": [None, True, -2**63, 0.1, {"": []}]}
        yield "JSON.SET", f"order:{n}", "$", json.dumps(document)


def documents() -> Iterator[Command]:
    """Creates one index after its documents, and one index before its hashes."""
    yield from orders(range(40))
    yield ("FT.CREATE orders ON JSON PREFIX 1 order: SCHEMA $.state AS state TAG $.count AS count NUMERIC $.name AS name TEXT "
           "$.v AS v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2").split()
    yield "FT.CREATE", "people", "ON", "HASH", "PREFIX", 1, "person:", "SCHEMA", "city", "TAG"
    for n in range(20):
        yield "HSET", f"person:{n}", "city", f"c{n % 7}"
    yield "JSON.SET", "large document", "$", json.dumps({f"member {n}": [n] * 9 for n in range(5000)})
    yield "PEXPIREAT", "order:3", FAR_MS


def fill(node: Node, large: int = 9000) -> None:
    link = node.resp()
    send(link, [*collections("small", 8), *collections("middle", 300), *collections("large", large)])
    send(link, [
        ("SET", b"bytes \x00\xff", bytes(range(256))), ("SETBIT", "bits", 3_000_000, 1), ("GEOADD", "places", 13.4, 52.5, "here"),
        ("SADD", "long member", "m" * 200_000), ("SCRIPT", "LOAD", SCRIPT), ("CONFIG", "SET", "notify-keyspace-events", "Ex"),
        ("ACL", "SETUSER", "reader", "on", ">sesame", "%R~hash:*", "&news", "+@read", "(~list:* +lrange)"),
        ("ZUNIONSTORE", "union", 2, "zset:large", "zset:small"), ("COPY", "hash:large", "copy", "DB", 5),
        ("COPY", "list:large", "deleted"), ("DEL", "deleted"), ("EVAL", "return redis.call('LPUSH', 'by script', 'x')", 0)])
    for _ in range(5):
        link.must("SPOP", "set:large", 10)
    send(link, [
        ("FUNCTION", "LOAD", LIBRARY), ("CONFIG", "SET", "maxmemory-policy", "volatile-lfu"),
        ("ACL", "SETUSER", "patroni", "on", ">sesame", "~/service/*", "+@versioned"),
        ("VKV.LEASE", "GRANT", 8_000_000_000, "ID", 7), ("VKV.LEASE", "GRANT", 8_000_000_000, "ID", 8),
        *[("VKV.PUT", f"/registry/{n % 700:04}", f"value {n}" * (n % 40 + 1)) for n in range(3000)],
        ("VKV.PUT", "/service/leader", "first", "LEASE", 7), ("VKV.PUT", "/service/gone", "x", "LEASE", 8), ("VKV.LEASE", "REVOKE", 8),
        ("VKV.PUT", b"/bytes \x00\xff", bytes(range(256)) * 4000), ("VKV.DEL", "/registry/06", "PREFIX"),
        ("VKV.TXN", "IF", "/lock", "CREATE", "=", 0, "THEN", "PUT", "/lock", "me", "LEASE", 7, "THEN", "DEL", "/registry/0001")])
    send(link, [*documents(), *[("SET", f"cache:{n}", n) for n in range(20)]])
    output_of(node.binary, "cache", "add", "--prefix", "cache:", "--addr", node.addr)
    send(node.resp(7), [
        ("FT.CREATE", "notes", "ON", "HASH", "PREFIX", 1, "note:", "SCHEMA", "body", "TEXT"),
        *[("HSET", f"note:{n}", "body", f"{PHRASES[n % 4]} " * (1 + n % 5) + "filler " * n) for n in range(60)]])


def changes(name: str) -> Iterator[Command]:
    """Writes at both ends and in the middle of `collections`."""
    a_list, a_set, zset, stream = (f"{kind}:{name}" for kind in ("list", "set", "zset", "stream"))
    for count in (1, -1, 0):
        yield "LINSERT", a_list, "AFTER", "element 4", "again"
        yield "RPUSH", a_list, "again", "last"
        yield "LREM", a_list, count, "again"
    yield "LSET", a_list, 3, "set"
    yield "LTRIM", a_list, 2, -3
    yield "LMOVE", a_list, a_list, "LEFT", "RIGHT"
    yield "SORT", a_list, "ALPHA", "LIMIT", 1, 5, "STORE", "sorted"
    yield "SPOP", a_set, 3
    for operation in ("SINTERSTORE", "SUNIONSTORE", "SDIFFSTORE"):
        yield operation, "result", a_set, "set:small"
    for operation in ("ZINTERSTORE", "ZUNIONSTORE", "ZDIFFSTORE"):
        yield operation, "result", 2, zset, "zset:small"
    yield "ZRANGESTORE", "result", zset, 2, -2
    yield "ZREMRANGEBYRANK", zset, 2, 4
    yield "ZREMRANGEBYSCORE", zset, 5, 9
    yield "ZPOPMAX", zset, 2
    yield "XAUTOCLAIM", stream, "workers", "third", 0, 0, "COUNT", 5
    yield "XGROUP", "CREATE", stream, "late", 0
    yield "XTRIM", stream, "MAXLEN", "~", 150
    yield "XTRIM", stream, "MAXLEN", 3
    for group in ("workers", "late"):
        yield "XREADGROUP", "GROUP", group, "first", "COUNT", 1, "STREAMS", stream, ">"
        yield "XREADGROUP", "GROUP", group, "first", "STREAMS", stream, ">"
    yield "XGROUP", "DELCONSUMER", stream, "workers", "first"
    yield "COPY", f"hash:{name}", "result", "REPLACE"
    yield "RENAME", zset, "result"
    yield "EVAL", "return redis.call('SET', KEYS[1], math.random(1000000))", 1, "result"


def send_every_command(node: Node) -> None:
    for _, commands in exchanges.sessions():
        link = node.resp()
        for _, words in commands:
            link(*words)
    link = node.resp()
    for name, size in (("small", 8), ("large", 1500)):
        send(link, collections(name, size))
        for command in changes(name):
            link.must(*command)
    # A replay ends at the commit index stored in the log, which lags behind the last entry.
    for turn in range(3):
        link.must("SET", "last", turn)


def content(link: Resp, key: bytes, kind: str) -> object:
    if kind == "hash":
        flat = link.must("HGETALL", key)
        return sorted(zip(flat[::2], flat[1::2], strict=True)), link.must("HPEXPIRETIME", key, "FIELDS", 2, "field 1", "field 3")
    if kind == "stream":
        pending = [(it[0], it[1], it[3]) for it in link.must("XPENDING", key, "workers", "-", "+", 100_000)]
        return link.must("XRANGE", key, "-", "+"), link.must("XINFO", "GROUPS", key)[0][:8], pending
    if kind == "set":
        return sorted(link.must("SMEMBERS", key))
    words = {"string": ("GET", key), "list": ("LRANGE", key, 0, -1), "zset": ("ZRANGE", key, 0, -1, "WITHSCORES"),
             "ReJSON-RL": ("JSON.GET", key)}
    return link.must(*words[kind])


def hashed(value: object) -> str:
    return hashlib.sha256(repr(value).encode()).hexdigest()[:24]


def read(node: Node) -> dict[str, Any]:
    found: dict[str, Any] = {}
    for db in (0, 5):
        link = node.resp(db)
        for key in link.must("KEYS", "*"):
            kind = link.must("TYPE", key)
            found[f"{db} {key!r}"] = [kind, hashed(content(link, key, kind)), link.must("PEXPIRETIME", key)]
    link = node.resp()
    found["script"] = repr(link("EVALSHA", hashlib.sha1(SCRIPT.encode()).hexdigest(), 1, "hash:small", "field 3"))
    found["events"] = sorted(link.must("CONFIG", "GET", "notify-keyspace-events")[1].decode())
    asked = [("AUTH", "reader", "sesame"), ("HLEN", "hash:small"), ("LRANGE", "list:small", 0, 0), ("DEL", "hash:small"), ("GET", "bits")]
    found["user"] = [repr(link(*words))[:7] for words in asked]
    return found


def read_format_3(node: Node) -> dict[str, Any]:
    link = node.resp()
    keys = next(part for part in link.must("VKV.RANGE", "/", "PREFIX") if isinstance(part, list))
    found: dict[str, Any] = {"versioned keys": [len(keys), hashed(keys)]}
    found["leases"] = repr([part for part in link.must("VKV.LEASE", "LIST") if isinstance(part, list)])
    found["function"] = repr(link("FCALL", "field", 1, "hash:small", "field 3"))
    found["policy"] = repr(link("CONFIG", "GET", "maxmemory-policy"))
    found["history"] = [hashed(link("VKV.RANGE", "/", "PREFIX", "REV", revision)) for revision in (2, 1500, 3003, 3005)]
    asked = [("AUTH", "patroni", "sesame"), ("VKV.RANGE", "/service/leader"), ("VKV.RANGE", "/lock")]
    found["user of versioned keys"] = ["NOPERM" in repr(link(*words)) for words in asked]
    return found


def read_format_5(node: Node) -> dict[str, Any]:
    link = node.resp()
    found: dict[str, Any] = {"caches": prefixes_of(request_json(node, "/v1/cluster/caches"))}
    for search in SEARCHES:
        count, *keys = link.must("FT.SEARCH", *search, "NOCONTENT", "LIMIT", 0, 1000, "DIALECT", 2)
        found[f"search {search[1]!r}"] = [count, hashed(sorted(keys))]
    return found


def read_format_6(node: Node) -> dict[str, Any]:
    link = node.resp(7)
    queries = ("Österreich", "harbour", '"quiet town"')
    rankings = [link.must("FT.SEARCH", "notes", query, "NOCONTENT", "LIMIT", 0, 100) for query in queries]
    quotas = request_json(node, "/v1/cluster/quotas")["quotas"]
    return {"rankings": [[count, hashed(keys)] for count, *keys in rankings],
            "quotas": [[prefixes_of(quota), quota["quota_bytes"]] for quota in quotas]}


def prefixes_of(listing: dict[str, Any]) -> list[str]:
    return [f"{row['database']} {row['prefix']}" for row in listing["prefixes"]]


def unpack(data: str, name: str) -> str:
    folder = home()
    output_of("tar", "-xf", os.path.join(data, name + ".tar.zst"), "-C", folder)
    return folder


def replay(binary: str, folder: str, *flags: str) -> dict[str, Any]:
    said = json.loads(output_of(binary, "inspect", "engine", "--data-dir", os.path.join(folder, "n1"), "--output", "json", *flags))
    return {key: said[key] for key in ("applied", "digest")}


def load(data: str, name: str) -> dict[str, Any]:
    with open(os.path.join(data, name)) as file:
        return json.load(file)


def save(data: str, name: str, value: dict[str, Any]) -> None:
    with open(os.path.join(data, name), "w") as file:
        file.write(json.dumps(value, indent=1, sort_keys=True) + "\n")


def make(binary: str, data: str) -> None:
    os.makedirs(data, exist_ok=True)
    manifest = load(data, "manifest.json") if os.path.exists(os.path.join(data, "manifest.json")) else {}
    digests = {}
    for engine, kind in CASES:
        name = f"{engine}-{kind}"
        archive = os.path.join(data, name + ".tar.zst")
        if not os.path.exists(archive):
            folder = home()
            node = Node(binary, "n1", os.path.join(folder, "n1"), "--engine", engine).start("--bootstrap").ready()
            if kind == "commands":
                send_every_command(node)
            else:
                fill(node)
                manifest[name] = read(node) | read_format_3(node) | read_format_5(node) | read_format_6(node)
            if kind == "stopped":
                with open(os.path.join(folder, "backup"), "wb") as backup:
                    backup.write(http_("GET", node.port, "/v1/backup").body)
                node.stop()
            else:
                node.kill()
            output_of("tar", "-I", "zstd -19", "--sparse", "--exclude=n1.log", "-cf", archive, "-C", folder, ".")
        digests[name] = replay(binary, unpack(data, name))
    save(data, "manifest.json", manifest)
    save(data, "digests.json", digests)


def send_other_entries(binary: str, node: Node) -> None:
    """Produces the kinds of log entries and parts that `send_every_command` does not."""
    link, waiter = node.resp(), node.resp()
    waiter.send("BLPOP", "awaited", 0)
    until("a client waits", lambda: b"blocked_clients:1" in link.must("INFO", "clients"))
    link.must("RPUSH", "awaited", "element")
    link.must("EVAL", "for n = 1, 20000 do redis.call('SADD', 'to stage', n) end", 0)
    link.must("SUNIONSTORE", "staged", "to stage")
    send(link, documents())
    link.must("RESTORE", "order:restored", 0, link.must("DUMP", "order:1"))
    link.must("SET", "expires", "v", "PX", 1)
    link.must("VKV.LEASE", "GRANT", 2, "ID", 77)
    link.must("VKV.PUT", "leased", "v", "LEASE", 77)
    link.must("ACL", "SETUSER", "writer", "on", ">sesame", "~*", "+@all")
    send(node.resp(), [("AUTH", "writer", "sesame"), ("SET", "by a user", "v")])
    for method, path, body, headers in (
        ("PUT", "/v1/kv/once", b"v", {"Idempotency-Key": "once"}),
        ("DELETE", "/v1/kv/once", None, None),
        ("POST", "/v1/cluster/caches/add", b'{"prefixes": [{"database": 0, "prefix": "a:"}, {"database": 0, "prefix": "b:"}]}', None),
        ("POST", "/v1/cluster/caches/remove", b'{"prefixes": [{"database": 0, "prefix": "a:"}]}', None),
        ("POST", "/v3/auth/role/add", b'{"name": "role"}', None),
        ("POST", "/v3/maintenance/alarm", b'{"action": "ACTIVATE", "alarm": "NOSPACE"}', None),
        ("POST", "/v3/maintenance/alarm", b'{"action": "DEACTIVATE", "alarm": "NOSPACE"}', None),
    ):
        if (answer := http_(method, node.port, path, body, headers)).status >= 300:
            raise Failed(f"{method} {path}: {answer.body!r}")
    other = Node(binary, "n2", os.path.join(home(), "n2"), "--join", node.addr).start().ready()
    other.resp().must("SET", "forwarded", "v")
    output_of(binary, "member", "remove", "n2", "--addr", node.addr)
    until("the lease ends", lambda: "leased" not in repr(link.must("VKV.RANGE", "leased")))


def replay_archive(binary: str, place: str, engine: str) -> dict[str, Any]:
    said = json.loads(output_of(binary, "backup", "verify", place, "--replay", "--engine", engine, "--output", "json"))
    restore = ["backup", "restore", place, "--until", "end", "--id", "r1", "--data-dir", os.path.join(home(), "r1"), "--engine", engine]
    restored = json.loads(output_of(binary, *restore, "--output", "json"))
    writes = len(output_of(binary, "backup", "log", place).splitlines())
    return {key: said[key] for key in ("entries", "backups", "digest")} | {"restored": restored["digest"], "entries with writes": writes}


def make_archive(binary: str, data: str) -> None:
    place = os.path.join(home(), "place")
    flags = ["--backup-to", place, "--backup-every", "999999d", "--archive-every", "1s"]
    node = Node(binary, "n1", os.path.join(home(), "n1"), *flags).start("--bootstrap").ready()
    until("a backup", lambda: glob.glob(os.path.join(glob.escape(place), "*.qbk")))
    send_other_entries(binary, node)
    send_every_command(node)
    node.stop()
    shutil.copytree(place, data)
    save(data, "digests.json", replay_archive(binary, data, "memory"))


def request_json(node: Node, path: str, body: dict[str, Any] | None = None) -> Any:
    """Sends a GET, or a POST if there is a body. Returns the JSON response without etcd's header."""
    response = http_("GET", node.port, path) if body is None else http_("POST", node.port, path, json.dumps(body))
    if response.status != 200:
        raise Failed(f"{path}: {response.body!r}")
    return {name: value for name, value in response.json().items() if name != "header"}


def read_sharded(node: Node, format_: int = 6) -> dict[str, Any]:
    """Reads the state that a backup of a sharded cluster of that cluster format preserves."""
    found = read(node) | read_format_3(node)
    layout = shard_changes(node)
    found["slots"] = layout["slots"]
    found["role"] = request_json(node, "/v3/auth/role/get", {"role": "services"})
    found["roles of a user"] = request_json(node, "/v3/auth/user/get", {"name": "operator"})
    if format_ >= 6:
        found |= read_format_6(node)
    if format_ >= 5:
        found |= read_format_5(node)
        found["namespaces"] = [[prefixes_of(namespace), namespace["shards"]] for namespace in layout["namespaces"]]
    return found


def read_configuration(node: Node) -> dict[str, Any]:
    """Reads the settings that an operator has stored in the node and its cluster."""
    policy = request_json(node, "/v1/cluster/policy")
    return {
        "stored setting": next(row["value"] for row in request_json(node, "/v1/settings")["settings"] if row["name"] == "max-memory"),
        "member policy": [policy[name] for name in ("voters", "replace_after", "forget_after", "lead_in", "vote_in")],
        "alarms": request_json(node, "/v3/maintenance/alarm", {}),
    }


def sharded_node(binary: str, folder: str, engine: str) -> Node:
    return Node(binary, "n1", os.path.join(folder, "n1"), *ALONE, *KEEP_HISTORY, "--engine", engine, "--zone", "a")


def key_flag(folder: str) -> list[str]:
    return ["--backup-key-file", os.path.join(folder, "key")]


def archived_flushes(binary: str, folder: str) -> list[str]:
    """Returns SHARD:INDEX of each FLUSHALL in the archive."""
    lines = output_of(binary, "backup", "log", os.path.join(folder, "backups"), "--command", "flushall", *key_flag(folder))
    return [line.split()[0] for line in lines.decode().splitlines()]


def replay_shards(binary: str, folder: str, count: int) -> dict[str, Any]:
    """Replays the log of the root group and of each shard."""
    shards = {f"shard {number}": replay(binary, folder, "--shard", str(number)) for number in range(1, count + 1)}
    return {"root": replay(binary, folder), **shards}


def make_sharded(binary: str, data: str, engine: str) -> dict[str, Any]:
    """Stores a node that was split and then killed, its encrypted backups and archive, and their key. Returns the expected contents."""
    folder, kept = home(), home()
    backups = os.path.join(kept, "backups")
    output_of(binary, "backup", "keygen", os.path.join(kept, "key"))
    flags = ["--backup-to", backups, "--backup-every", "999999d", "--archive-every", "1s", *key_flag(kept)]
    node = sharded_node(binary, folder, engine).start(*flags).ready()
    until("a backup", lambda: glob.glob(os.path.join(glob.escape(backups), "*.qbk*")))
    # Smaller than in the other cases, because encrypted files do not compress.
    fill(node, large=1500)
    for line in ("split --prefix order:", "split --database 5", "grow 2 --prefix cache:"):
        output_of(binary, "shard", *line.split(), *SPLIT_AT_ONCE, "--addr", node.addr)
    if engine == "memory":
        output_of(binary, "quota", "set", "300mb", "--prefix", "order:", "--addr", node.addr)
    for line in ("shard balance", "config set max-memory 777mb",
                 "member policy --voters 5 --replace-after 7m --forget-after 2d --lead-in a --vote-in a,b"):
        output_of(binary, *line.split(), "--addr", node.addr)
    request_json(node, "/v3/auth/role/add", {"name": "services"})
    request_json(node, "/v3/auth/role/grant", {"name": "services", "perm": {"permType": "READWRITE", "key": "Lw==", "range_end": "MA=="}})
    request_json(node, "/v3/auth/user/add", {"name": "operator", "password": "sesame"})
    request_json(node, "/v3/auth/user/grant", {"user": "operator", "role": "services"})
    output_of(binary, "backup", "create", backups + "/", *key_flag(kept), "--addr", node.addr)
    # A restore finds these writes only in the archive.
    send(node.resp(), [*collections("after the backup", 8), *[("SET", f"after the backup {n}", n) for n in range(20)]])
    send(node.resp(), [*orders(range(40, 50)), ("JSON.SET", "order:0", "$.state", '"paid"'), ("JSON.DEL", "order:11")])
    request_json(node, "/v3/maintenance/alarm", {"action": "ACTIVATE", "alarm": "NOSPACE"})
    expected: dict[str, Any] = {"contents": read_sharded(node), "configuration": read_configuration(node)}
    count = len(expected["contents"]["slots"])
    node.kill()
    output_of("cp", "-a", "--sparse=always", node.dir, kept)
    node.start(*flags).ready().resp().must("FLUSHALL")
    until("the flush of every shard is archived", lambda: len(archived_flushes(binary, kept)) >= count)
    node.stop()
    output_of("tar", "-I", "zstd -19", "--sparse", "-cf", os.path.join(data, engine + ".tar.zst"), "-C", kept, ".")
    return expected | {"digests": replay_shards(binary, kept, count), "flushes": archived_flushes(binary, kept)}


def make_shards(binary: str, data: str) -> None:
    os.makedirs(data)
    save(data, "manifest.json", {engine: make_sharded(binary, data, engine) for engine in ENGINES})


def mixed_cluster(binary: str, folder: str) -> Cluster:
    """Returns three nodes with both engines, which discover each other's current addresses. They are not started yet."""
    cluster = Cluster(binary, "--max-memory", "1gb", *KEEP_HISTORY, folder=folder)
    for engine in ("memory", "disk", "memory"):
        cluster.add("--engine", engine)
    cluster.expect_members()
    return cluster


def shard_changes(node: Node) -> Any:
    return request_json(node, "/v1/cluster/shards/changes")


def increment_until_failure(node: Node) -> int:
    """Increments a counter in database 5, and returns the last acknowledged value. The increment that fails may have been applied too."""
    link, count = node.resp(5), 0
    try:
        while not isinstance(link("INCR", "counter"), ReplyError):
            count += 1
    except OSError:
        pass
    return count


def make_interrupted(binary: str, data: str, name: str) -> dict[str, Any]:
    """Stores a cluster whose nodes were all killed during a split, under writes. Returns the expected contents."""
    child, step = INTERRUPTIONS[name]
    cluster = mixed_cluster(binary, home())
    cluster.start()
    cluster.wait()
    node = cluster.members[0]
    fill(node, large=400)
    contents = read(node) | read_format_3(node)

    def has_reached_step() -> bool:
        changes = shard_changes(node)
        return bool(changes["split"] and changes["progress"]) and (changes["split"]["child"], changes["progress"]["step"]) == (child, step)

    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(increment_until_failure, node)
        try:
            until("the split starts", lambda: cluster.order(f"shard split --database 5 --no-wait {' '.join(SPLIT_AT_ONCE)}") is not None)
            until(name, has_reached_step, pause=0.002)
        finally:
            cluster.kill()
    logs = "".join(member.said() for member in cluster.members)
    reached = [len(set(re.findall(rf"{event} .*(shard \d+)", logs))) for event in ("split-made", "split-ended")]
    if reached != [child - (step == "copying"), child - 1]:
        raise Failed(f"{name}: the split continued before the nodes were killed; delete {data} and try again")
    names = [member.name for member in cluster.members]
    output_of("tar", "-I", "zstd -19 --long", "--sparse", "-cf", os.path.join(data, name + ".tar.zst"), "-C", cluster.folder, *names)
    return {"contents": contents, "acknowledged": writer.result()}


def make_splits(binary: str, data: str) -> None:
    os.makedirs(data)
    save(data, "manifest.json", {name: make_interrupted(binary, data, name) for name in INTERRUPTIONS})


def start_as_redis_server(binary: str, folder: str) -> Node:
    link, number = os.path.join(home(), "redis-server"), port()
    os.symlink(binary, link)
    node = Node(link, "", folder, "--port", str(number), "--dir", folder, port_=number, is_control=True,
                env={"QUORATE_LISTEN": f"127.0.0.1:{port()}"}).start()
    until("redis-server accepts commands", lambda: node.resp().must("DBSIZE") >= 0)
    return node


def read_redis_server(node: Node) -> dict[str, Any]:
    link = node.resp()
    return {"keys": [repr(link.must(*words)) for words in (("GET", "saved"), ("LRANGE", "after the save", 0, -1))]}


def make_redis_server(binary: str, data: str) -> None:
    """Stores a killed node whose dump.rdb is older than its log."""
    os.makedirs(data)
    folder = home()
    os.mkdir(os.path.join(folder, "data"))
    node = start_as_redis_server(binary, os.path.join(folder, "data"))
    for words in (("SET", "saved", 1), ("SAVE",), ("RPUSH", "after the save", "a", "b")):
        node.resp().must(*words)
    save(data, "manifest.json", read_redis_server(node))
    node.kill()
    output_of("tar", "-I", "zstd -19", "--sparse", "-cf", os.path.join(data, "killed.tar.zst"), "-C", folder, "data")


def differences(where: str, wanted: dict[str, Any], found: dict[str, Any]) -> Iterator[str]:
    for key in sorted(wanted.keys() | found.keys()):
        if wanted.get(key) != found.get(key):
            yield f"{where}{key} was {wanted.get(key)}, is {found.get(key)}"


def other_engine(engine: str) -> str:
    return next(one for one in ENGINES if one != engine)


def check_case(binary: str, data: str, engine: str, kind: str) -> Iterator[str]:
    name = f"{engine}-{kind}"
    folder = unpack(data, name)
    yield from differences("after a replay, ", load(data, "digests.json")[name], replay(binary, folder))
    nodes = {"": Node(binary, "n1", os.path.join(folder, "n1"), "--engine", engine)}
    if kind == "stopped":
        other = other_engine(engine)
        node = nodes[f"restored into {other}, "] = Node(binary, "r1", os.path.join(folder, "r1"), "--engine", other)
        output_of(binary, "backup", "restore", os.path.join(folder, "backup"), "--id", "r1", "--data-dir", node.dir, "--engine", other)
    for where, node in nodes.items():
        node.start(*KEEP_HISTORY).ready()
        if kind != "commands":
            wanted = load(data, "manifest.json")[name]
            found = read(node) | (read_format_3(node) if "history" in wanted else {}) | (read_format_5(node) if "caches" in wanted else {})
            found |= read_format_6(node) if "rankings" in wanted else {}
            # A restore compacts the history.
            yield from differences(where, wanted, found | {"history": wanted.get("history")} if where else found)
        node.kill()


def check_split(binary: str, data: str, engine: str) -> Iterator[str]:
    """Upgrades a node of a release, and then moves database 5 to its own shard."""
    folder = unpack(data, f"{engine}-stopped")
    node = Node(binary, "n1", os.path.join(folder, "n1"), "--engine", engine).start().ready()
    wanted = read(node)
    until("the format is raised", lambda: http_("GET", node.port, "/v1/node").json()["format"] >= 5)
    # A node that has just started refuses a split until it has measured its free space.
    until("the split", lambda: output_of(binary, "shard", "split", "--database", "5", *SPLIT_AT_ONCE, "--addr", node.addr) is not None)
    yield from differences("after the split, ", wanted, read(node))
    node.kill()
    yield from differences("after the split and a restart, ", wanted, read(node.start().ready()))
    node.kill()


def check_archive(binary: str, place: str, engine: str) -> Iterator[str]:
    yield from differences("after a replay, ", load(place, "digests.json"), replay_archive(binary, place, engine))


def check_sharded(binary: str, data: str, engine: str) -> Iterator[str]:
    folder, wanted, other = unpack(data, engine), load(data, "manifest.json")[engine], other_engine(engine)
    yield from differences("after a replay, ", wanted["digests"], replay_shards(binary, folder, len(wanted["contents"]["slots"])))
    format_ = 6 if "rankings" in wanted["contents"] else 5 if "caches" in wanted["contents"] else 4
    node = sharded_node(binary, folder, engine).start().ready()
    yield from differences("", wanted["contents"] | wanted["configuration"], read_sharded(node, format_) | read_configuration(node))
    node.kill()

    yield from differences("in the archive, ", {"flushes": wanted["flushes"]}, {"flushes": archived_flushes(binary, folder)})
    source = [os.path.join(folder, "backups"), *key_flag(folder), "--engine", other]
    # This replays the archive from before the first split, and fails unless it reproduces the digest in every file.
    output_of(binary, "backup", "verify", *source, "--replay")
    node = Node(binary, "r1", os.path.join(folder, "r1"), "--engine", other)
    output_of(binary, "backup", "restore", *source, "--before", wanted["flushes"][0], "--id", "r1", "--data-dir", node.dir)
    # A restore compacts the history.
    found = read_sharded(node.start().ready(), format_) | {"history": wanted["contents"]["history"]}
    yield from differences(f"restored into {other}, ", wanted["contents"], found)
    node.kill()


def check_interrupted(binary: str, data: str, name: str) -> Iterator[str]:
    """Upgrades a cluster with a full restart. The split must finish without a new command, and every node must serve all acknowledged writes."""
    cluster, wanted = mixed_cluster(binary, unpack(data, name)), load(data, "manifest.json")[name]

    def has_finished(node: Node) -> bool:
        node.check()
        changes = shard_changes(node)
        return len(changes["slots"]) == 2 and not changes["split"] and not changes["progress"]

    for where in ("after the upgrade", "after another restart"):
        cluster.start()
        cluster.wait()
        for node in cluster.members:
            until(f"{node.name} finishes the split", lambda: has_finished(node))
        # Deleting the counter also shows that the new shard accepts and keeps writes.
        counter = cluster.members[0].resp(5).must("GETDEL", "counter")
        allowed = [b"%d" % (wanted["acknowledged"] + unknown) for unknown in (0, 1)] if where == "after the upgrade" else [None]
        if counter not in allowed:
            yield f"{where}, the counter is {counter!r} instead of one of {allowed}"
        for node in cluster.members:
            yield from differences(f"{where}, on {node.name}, ", wanted["contents"], read(node) | read_format_3(node))
        cluster.kill()


def check_redis_server(binary: str, data: str) -> Iterator[str]:
    node = start_as_redis_server(binary, os.path.join(unpack(data, "killed"), "data"))
    yield from differences("", load(data, "manifest.json"), read_redis_server(node))
    node.kill()


def folders_in_data(pattern: str) -> list[tuple[str, str]]:
    """Returns the relative name and the path of each matching folder in tests/data."""
    data = os.path.join(os.path.dirname(HERE), "data")
    names = sorted(glob.glob(pattern, root_dir=data))
    if not names:
        sys.exit(f"FAILED: there is no tests/data/{pattern}")
    return [(name, os.path.join(data, name)) for name in names]


def check(binary: str, prefix: str = "") -> bool:
    # The checks are generators, so each one starts when a worker thread consumes it. The longest come first.
    checks: dict[str, Iterator[str]] = {}
    for pattern, check_folder in (("*/shards", check_sharded), ("archives/*", check_archive)):
        for name, folder in folders_in_data(pattern):
            checks |= {f"{name}, {engine}": check_folder(binary, folder, engine) for engine in ENGINES}
    for name, folder in folders_in_data("*/splits"):
        checks |= {f"{name}/{case}": check_interrupted(binary, folder, case) for case in INTERRUPTIONS}
    for name, folder in folders_in_data("b901d0c6/types"):
        checks |= {f"{name}, split, {engine}": check_split(binary, folder, engine) for engine in ENGINES}
    for name, folder in folders_in_data("*/types"):
        checks |= {f"{name}/{engine}-{kind}": check_case(binary, folder, engine, kind) for engine, kind in CASES}
    checks |= {name: check_redis_server(binary, folder) for name, folder in folders_in_data("*/redis-server")}
    checks = {name: case for name, case in checks.items() if name.startswith(prefix)}
    if not checks:
        sys.exit(f"FAILED: no case starts with {prefix}: specify a path relative to tests/data")

    def findings(name: str) -> list[str]:
        try:
            return list(checks[name])
        except (Dead, Failed, OSError, subprocess.TimeoutExpired) as error:
            return [f"can't be opened: {error}"]

    wrong = 0
    for name, lines in concurrently(findings, list(checks)):
        wrong += len(lines)
        for line in lines:
            print(f"{name}: {line}", flush=True)
    print(f"FAILED: {wrong} things are not as they were stored" if wrong else f"PASSED: {len(checks)} archives open whole")
    return not wrong


def main() -> None:
    match sys.argv[1:]:
        case ["--make", binary, data]:
            make(os.path.abspath(binary), os.path.abspath(data))
        case ["--shards", binary, data]:
            make_shards(os.path.abspath(binary), os.path.abspath(data))
        case ["--splits", binary, data]:
            make_splits(os.path.abspath(binary), os.path.abspath(data))
        case ["--redis", binary, data]:
            make_redis_server(os.path.abspath(binary), os.path.abspath(data))
        case ["--archive", binary, data]:
            make_archive(os.path.abspath(binary), os.path.abspath(data))
        case [binary, *prefix] if len(prefix) <= 1 and not binary.startswith("-"):
            sys.exit(not check(os.path.abspath(binary), *prefix))
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    run_suite(main)
