"""The core rows: workloads of typical applications. The set is fixed, so that its geometric mean is comparable between releases."""

import json
import random
from collections.abc import Callable

from ..data import (CJSON, MANY_CALLS, PATTERNS, READ, application, cold_data, documents, documents_by_hand, evalsha, hashes, leaderboard, lists,
                    logins, scripts, sets, sketches, sorted_sets, streams, strings)
from ..files import importing, restart, saving
from ..loads import Calls, Commands, Publishing, Reconnecting, Requests, Scanning, WorkerWakeups
from ..resources import each_side, idle_cpu, mass_expiry, memory_per_connection, memory_per_key
from ..rounds import cpu_per_operation
from ..row import FIXED, HEARTBEATS, LOGGED, NEAREST, ON_DISK, OWN_LOGS, ROUND_TRIP, UNCACHED, Row
from ..servers import nothing
from ..values import fields, pick, position, serial, spaced, text
from .builders import commands, over_http, versioned
from .operations import check_and_set, compare_and_put, consume, gateway_put, lock_and_unlock, pod, queue_job, sliding_window, web_request


def memory(name: str, command: Callable[[str], str], keys: int = 150_000) -> Row:
    return Row(name, memory_per_key(command, keys), "one node", "one Valkey", "bytes", needs_new_servers=True)


def on_documents(name: str, depth: int, operation: Callable[[], str], equivalent: Callable[[], str]) -> Row:
    loads = Commands(operation, depth=depth, data=documents), Commands(equivalent, depth=depth, data=documents_by_hand)
    return Row(name, cpu_per_operation(*loads), limit=NEAREST)


GET = Commands(lambda: f"GET key:{pick(10_000)}", connections=50, depth=1, data=strings(10_000, 200))
SET = Commands(lambda: f"SET key:{pick(10_000)} {text(200)}", connections=50, depth=1, data=strings(10_000, 200))

ROWS = [
    Row("idle-memory", each_side(lambda servers: servers.meter.resident_bytes() / 2**20), unit="MiB", limit=FIXED, needs_new_servers=True),
    Row("idle-cpu", each_side(idle_cpu), unit="ms/s", limit=HEARTBEATS),
    Row("connection-memory", each_side(memory_per_connection), unit="bytes"),
    Row("idle-cpu-5000-connections", each_side(lambda servers: idle_cpu(servers, 5000)), unit="ms/s", limit=HEARTBEATS),
    # Strings and keys
    commands("set-10b", "50x16", strings(100_000, 10), lambda: f"SET key:{pick(100_000)} {text(10)}"),
    commands("get-10b", "50x16", strings(100_000, 10), lambda: f"GET key:{pick(100_000)}"),
    commands("mget-100", "32x1", strings(100_000, 10), lambda: f"MGET {spaced(lambda _: f'key:{pick(100_000)}', 100)}"),
    commands("mset-100", "16x1", strings(100_000, 10), lambda: f"MSET {spaced(lambda _: f'key:{pick(100_000)} {text(10)}', 100)}"),
    commands("scan", "1x100000", strings(100_000, 10), lambda: "SCAN {cursor} COUNT 1000", Scanning),
    commands("setex", "50x16", strings(100_000, 10), lambda: f"SETEX key:{pick(100_000)} 3600 {text(100)}"),
    Row("mass-expiry", each_side(mass_expiry)),
    commands("set-10kb", "16x2", strings(2000, 10_000), lambda: f"SET key:{pick(2000)} {text(10_000)}"),
    commands("get-10kb", "50x4", strings(2000, 10_000), lambda: f"GET key:{pick(2000)}"),
    commands("set-1mb", "4x1", strings(20, 1_000_000), lambda: f"SET key:{pick(20)} {text(1_000_000)}"),
    commands("get-1mb", "8x1", strings(20, 1_000_000), lambda: f"GET key:{pick(20)}"),
    # Hashes
    commands("hgetall-10", "50x16", hashes, lambda: f"HGETALL user:{pick(20_000)}"),
    commands("hgetall-1000", "16x1", hashes, lambda: f"HGETALL wide:{pick(100)}"),
    commands("hmget-5-of-100", "50x8", hashes, lambda: f"HMGET profile:{pick(2000)} {spaced(lambda _: f'field{pick(100)}', 5)}"),
    commands("hincrby", "50x16", hashes, lambda: f"HINCRBY user:{pick(20_000)} visits 1"),
    commands("hexpire", "50x8", hashes, lambda: f"HEXPIRE user:{pick(20_000)} 3600 FIELDS 1 field{pick(10)}"),
    # Lists
    commands("lrange-100", "50x2", lists, lambda: f"LRANGE feed:{pick(2000)} 0 99"),
    commands("lpos-1000", "50x2", lists, lambda: f"LPOS long:{pick(100)} job:{pick(1000)}"),
    commands("lpush-ltrim", "50x8", lists, lambda: "LPUSH feed:{0} {1}; LTRIM feed:{0} 0 99".format(pick(2000), text(30))),
    commands("lrem-1000", "16x1", lists, lambda: "LREM long:{0} 1 job:{1}; RPUSH long:{0} job:{1}".format(pick(100), pick(1000))),
    commands("rpush-lpop", "50x8", lists, queue_job),
    commands("blpop", "16x1", lists, lambda: f"RPUSH jobs {text(300)}", WorkerWakeups),
    # Sets
    commands("sismember", "50x16", sets, lambda: f"SISMEMBER seen visitor:{pick(400_000)}"),
    commands("srandmember-10", "50x8", sets, lambda: "SRANDMEMBER seen 10"),
    commands("smembers-100", "50x2", sets, lambda: f"SMEMBERS friends:{pick(2000)}"),
    commands("sinter-1000", "16x2", sets, lambda: f"SINTER tag:{pick(50)} tag:{50 + pick(50)}"),
    commands("sunionstore-1000", "4x1", sets, lambda: f"SUNIONSTORE result:{pick(10)} tag:{pick(100)} tag:{pick(100)}"),
    # Sorted sets and geo
    commands("zadd-1m", "50x8", leaderboard, lambda: f"ZADD board {pick(10**7)} player:{pick(10**6)}"),
    commands("zrank-1m", "50x16", leaderboard, lambda: f"ZRANK board player:{pick(10**6)}"),
    commands("zrangebyscore-100", "50x2", leaderboard, lambda: f"ZRANGEBYSCORE board {pick(9 * 10**6)} +inf WITHSCORES LIMIT 0 100"),
    commands("sliding-window", "50x2", sorted_sets, sliding_window),
    commands("zadd-zpopmin", "50x8", sorted_sets, lambda: "ZADD due {0} task:{0}; ZPOPMIN due".format(serial())),
    commands("zunionstore-500", "4x1", sorted_sets, lambda: f"ZUNIONSTORE result:{pick(10)} 2 scores:{pick(100)} scores:{pick(100)}"),
    commands("geosearch", "16x1", sorted_sets, lambda: f"GEOSEARCH places FROMLONLAT {position()} BYRADIUS 2 km ASC COUNT 20 WITHDIST"),
    # Streams
    commands("xrange-100", "16x1", streams, lambda: f"XRANGE history {pick(19_000)} + COUNT 100"),
    commands("xadd-maxlen", "50x8", streams, lambda: f"XADD log:{pick(20)} MAXLEN ~ 1000 * {fields(4)}"),
    commands("xreadgroup-xack", "16x8", streams, consume),
    # Bitmaps and HyperLogLog
    commands("bitcount-128kb", "50x2", sketches, lambda: f"BITCOUNT bits:{pick(20)}"),
    commands("setbit-128kb", "50x8", sketches, lambda: f"SETBIT bits:{pick(20)} {pick(2**20)} {pick(2)}"),
    commands("bitop-128kb", "4x1", sketches, lambda: f"BITOP AND result bits:{pick(20)} bits:{pick(20)}"),
    commands("pfadd", "50x8", sketches, lambda: f"PFADD visitors:{pick(20)} {pick(10**9)}"),
    commands("pfcount", "50x8", sketches, lambda: f"PFCOUNT visitors:{pick(20)}"),
    commands("pfcount-7-keys", "16x2", sketches, lambda: f"PFCOUNT {spaced(lambda n: f'visitors:{n}', random.sample(range(20), 7))}"),
    # Transactions and scripts
    commands("multi-exec", "50x8", scripts, lambda: "MULTI; INCR rate:{0}; EXPIRE rate:{0} 60; EXEC".format(pick(20_000))),
    commands("watch", "50x1", scripts, check_and_set),
    commands("script-unlock", "50x1", scripts, lock_and_unlock),
    commands("script-read-only", "50x1", scripts, lambda: f"{evalsha(READ)} 1 user:{pick(20_000)}"),
    commands("script-100-writes", "8x1", scripts, lambda: f"{evalsha(MANY_CALLS)} 1 counters:{pick(100)}"),
    commands("script-cjson", "16x1", scripts, lambda: f"{evalsha(CJSON, 'EVALSHA_RO')} 0"),
    commands("script-patterns", "16x2", scripts, lambda: f"{evalsha(PATTERNS, 'EVALSHA_RO')} 0"),
    commands("fcall", "50x8", scripts, lambda: f"FCALL bump 1 user:{pick(20_000)}"),
    # Pub/sub, tracking and connections
    commands("keyspace-events", "50x8", logins, SET.operation, Publishing, subscription="PSUBSCRIBE __keyevent@0__:*", events="E$"),
    commands("publish-1", "16x1", logins, lambda: f"PUBLISH news {text(200)}", Publishing),
    commands("publish-200", "4x1", logins, lambda: f"PUBLISH news {text(200)}", Publishing, subscribers=200),
    commands("tracking", "50x8", logins, lambda: "GET key:{0}; SET key:{0} {1}".format(pick(10_000), text(200)),
             greeting=("HELLO 3", "CLIENT TRACKING ON")),
    commands("connect-auth-get", "8x1", logins, lambda: f"AUTH app secret | {GET.operation()}", Reconnecting),
    # An application's mix of reads and writes
    commands("web-1", "1x1", application, web_request, limit=ROUND_TRIP),
    commands("web-8", "8x1", application, web_request),
    commands("web-50", "50x1", application, web_request),
    commands("web-pipelined", "50x16", application, web_request),
    commands("follower-web-8", "8x1", application, web_request, follower=True),
    commands("follower-set-1", "1x1", application, SET.operation, follower=True),
    Row("backup", saving("backup", "create")),
    Row("export", saving("export")),
    Row("import", importing, limit=LOGGED),
    # HTTP
    over_http("http-get", lambda: ("GET", f"/v1/kv/key:{pick(10_000)}"), GET),
    over_http("http-put", lambda: ("PUT", f"/v1/kv/key:{pick(10_000)}", text(200)), SET),
    over_http("hraftd-get", lambda: ("GET", f"/key/key:{pick(10_000)}"), GET),
    over_http("hraftd-post", lambda: ("POST", "/key", json.dumps({f"key:{pick(10_000)}": text(200)})), SET),
    # JSON and search
    on_documents("json-get", 8, lambda: f"JSON.GET doc:{pick(10_000)}", lambda: f"HGETALL doc:{pick(10_000)}"),
    on_documents("json-numincrby", 8, lambda: f"JSON.NUMINCRBY doc:{pick(10_000)} $.visits 1", lambda: f"HINCRBY doc:{pick(10_000)} visits 1"),
    on_documents("search-tag", 1, lambda: f"FT.SEARCH products @colour:{{c{pick(100)}}} SORTBY price DIALECT 2",
                 lambda: f"SORT_RO colour:c{pick(100)} BY *->price LIMIT 0 10 GET # GET *->colour GET *->price GET *->name"),
    # A command that Valkey lacks
    commands("xackdel", "16x8", streams, lambda: consume("XACKDEL {} workers IDS 1 {}-1"), peer="Redis"),
    # etcd's API
    versioned("etcd-put", Calls("KV/Put", lambda: [(1, pod()), (2, text(200))])),
    versioned("etcd-get", Calls("KV/Range", lambda: [(1, pod())])),
    versioned("etcd-range-100", Calls("KV/Range", lambda: [(1, f"/pods/{pick(1900):04}"), (2, "/pods0"), (3, 100)], depth=2)),
    versioned("etcd-txn", Calls("KV/Txn", compare_and_put)),
    versioned("etcd-watch-50", Calls("KV/Put", lambda: [(1, pod()), (2, text(200))], depth=2, watchers=50)),
    versioned("etcd-gateway-put", Requests(gateway_put, connections=32)),
    # Other configurations
    commands("lease-web-1", "1x1", application, web_request, ours="lease"),
    commands("lease-web-8", "8x1", application, web_request, ours="lease"),
    commands("shards-set-50", "50x1", nothing, SET.operation, ours="shards", limit=OWN_LOGS),
    commands("disk-get-cold", "16x8", cold_data, lambda: f"GET key:{pick(150_000)}", ours="disk", limit=UNCACHED),
    commands("disk-setex-cold", "16x8", cold_data, lambda: f"SETEX key:{pick(150_000)} 3600 {text(500)}", ours="disk", limit=ON_DISK),
    commands("disk-zadd", "16x8", cold_data, lambda: f"ZADD board {pick(10**7)} player:{pick(100_000)}", ours="disk", limit=ON_DISK),
    commands("disk-hgetall-hot", "16x8", cold_data, lambda: f"HGETALL user:{pick(2000)}", ours="disk", limit=ON_DISK),
    commands("disk-rpush-lpop", "16x8", cold_data, queue_job, ours="disk", limit=ON_DISK),
    commands("tls-get-10kb", "50x2", strings(2000, 10_000), lambda: f"GET key:{pick(2000)}", ours="tls", peer="Valkey, TLS"),
    commands("tls-connect", "4x1", GET.data, GET.operation, Reconnecting, ours="tls", peer="Valkey, TLS"),
    # One server
    Row("restart-from-log", restart(from_snapshot=False), "one node", "one Valkey", needs_new_servers=True),
    Row("restart-from-snapshot", restart(from_snapshot=True), "one node with snapshots", "one Valkey", needs_new_servers=True),
    memory("memory-hash-5", lambda key: f"HSET {key} {fields(5, 10)}"),
    memory("memory-hash-50", lambda key: f"HSET {key} {fields(50, 16)}", keys=20_000),
    memory("memory-set-10-integers", lambda key: f"SADD {key} {spaced(str, random.sample(range(10**6), 10))}"),
    memory("memory-zset-10", lambda key: f"ZADD {key} {spaced(lambda n: f'{pick(1000)} item:{n}', 10)}"),
    memory("memory-list-10", lambda key: f"RPUSH {key} {spaced(lambda _: str(pick(10**6)), 10)}"),
]
