"""The workloads whose instructions are counted."""

# A job queue in the manner of BullMQ: large texts that are mostly small functions, options in MessagePack, and 3 scripts for a job.
UTILITIES = "".join(f"local function utility{i}(k, a)\n" + "".join(
    f"  if a == 'case {j}' then return redis.call('HGET', k .. ':{i}', 'field {j}') or tostring(a) end\n" for j in range(10))
    + "end\n" for i in range(30))
START = UTILITIES + """local call, o = redis.call, cmsgpack.unpack(ARGV[1])
local wait, active, meta, events, marker, delayed, ids = unpack(KEYS)
local function tell(what, id) call('XADD', events, 'MAXLEN', '~', 10000, '*', 'event', what, 'job', id) end
local function look() call('HMGET', meta, 'paused', 'concurrency', 'max') return call('ZRANGEBYSCORE', delayed, 0, ARGV[2], 'LIMIT', 0, 1000) end
"""
ADD = START + """local id = call('INCR', ids) call('HGET', meta, 'events')
call('HSET', o.prefix .. id, 'name', 'job', 'data', ARGV[3], 'opts', cjson.encode(o.keep), 'at', ARGV[2], 'delay', 0)
tell('added', id) call('HMGET', meta, 'paused') call('LPUSH', wait, id) call('ZADD', marker, 0, 0) tell('waiting', id) return id"""
TAKE = START + """look() local id = call('RPOPLPUSH', wait, active) local job = o.prefix .. id
call('SET', job .. ':lock', o.token, 'PX', o.lock) tell('active', id) call('HSET', job, 'began', ARGV[2]) call('HINCRBY', job, 'tries', 1)
call('ZPOPMIN', marker) return {call('HGETALL', job), id}"""
END = START + """local id = ARGV[3] local job = o.prefix .. id
assert(call('EXISTS', job) == 1 and call('GET', job .. ':lock') == o.token) call('SCARD', job .. ':needs') call('DEL', job .. ':lock')
call('HMGET', job, 'parent', 'same') call('LREM', active, -1, id) call('HGET', meta, 'events') call('HINCRBY', job, 'done', 1)
call('DEL', job, job .. ':logs', job .. ':needs') tell('completed', id) look() call('RPOPLPUSH', wait, active) call('ZRANGE', delayed, 0, 0)
call('LLEN', wait) call('LLEN', active) call('ZCARD', delayed) tell('drained', id) return 0"""
LONG = START + "local n = 0 for i = 1, 25000 do n = n + i end return call('SET', ids .. ':sum', n)"
KEYS = [f"queue:jobs:{name}" for name in ("wait", "active", "meta", "events", "marker", "delayed", "ids")]


def packed(value: object) -> bytes:
    """MessagePack for small maps, short strings and numbers of 16 bits."""
    if isinstance(value, dict):
        return bytes([0x80 + len(value)]) + b"".join(packed(key) + packed(item) for key, item in value.items())
    if isinstance(value, int):
        return b"\xcd" + value.to_bytes(2, "big")
    assert isinstance(value, str)
    return bytes([0xD9, len(value)]) + value.encode()


OPTIONS = packed({"prefix": "queue:jobs:", "token": "t" * 38, "lock": 30000, "keep": {"count": 0}, "tries": 0, "name": "", "metrics": ""})


def step(n: int) -> list[list[str]]:
    """One step of a typical workload with a queue, expiring hashes and capped collections."""
    v = f"{n:064}"
    return [line.split() for line in (
        f"LPUSH jobs {v}", "LMOVE jobs active RIGHT LEFT", f"LREM active 1 {v}", f"HSET login:{n} user {n} token {v}", f"PEXPIRE login:{n} 3000000",
        f"HSET seen field:{n} 1", f"ZADD newest {n} member:{n}", "ZREMRANGEBYRANK newest 0 -501", f"SADD known member:{n}",
        f"SREM known member:{n - 500}", f"XADD events MAXLEN ~ 500 {n}-0 data {v}", "XREADGROUP GROUP g c COUNT 1 STREAMS events >",
        f"XACK events g {n}-0")]
