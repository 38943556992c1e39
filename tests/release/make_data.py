#!/usr/bin/env python3
"""make_data.py BINARY OUT [CASE ...]: stores small, varied data directories of a release as OUT/CASE.tar.zst and OUT/manifest.json.

Run it once per release, with tests/data/COMMIT as OUT. It takes a few minutes. tests/processes/stored.rs opens all of these archives."""

import json
import os
import random
import shutil
import subprocess
import sys
import threading
import time

sys.path.insert(0, os.path.dirname(os.path.dirname(os.path.abspath(__file__))))

from kit.commands import run
from kit.errors import Failed
from kit.folders import home, run_suite
from kit.http import http_
from kit.node import Node
from kit.polling import until
from kit.ports import is_free, port
from kit.resp import ReplyError
from manifest import hash_of, name_of, read_all

SMALL = {"memory": ["--snapshot-log-size", "1kb"],
         "disk": ["--engine", "disk", "--cache-size", "1mb", "--snapshot-log-size", "32kb"]}
FOREVER_MS = 4102444800000  # 2100-01-01
TAIL = "tail:x"


def noise(seed, size):
    return random.Random(seed).randbytes(size)


def pattern(seed, size):
    """Returns highly compressible bytes that depend on `seed`."""
    return (noise(seed, 997) * (size // 997 + 1))[:size]


def shapes():
    """Keys and values of every shape, for database 0."""
    long = noise("long key", 16) * 4096
    values = {
        b"empty": b"", b"binary": bytes(range(256)) * 4, b"text": "žluťoučký kůň 🐎".encode(),
        b"int:0": b"0", b"int:max": b"9223372036854775807", b"int:min": b"-9223372036854775808",
        b"int:past": b"9223372036854775808", b"int:007": b"007", b"int:-0": b"-0", b"int:+5": b"+5",
        b"int: 1": b" 1", b"float": b"3.14159", b"float:e": b"5.0e3", b"44 bytes": b"x" * 44,
        b"45 bytes": b"x" * 45, b"resp": b"$-1\r\n*0\r\n", b"json": b'{"a":[1,null]}',
        b"100 kb": noise("100 kb", 100_000), b"1 mb": pattern("1 mb", 1 << 20),
    }
    keys = [b"", b"\0", b"\0\0", b"\xff\xfe\xfd", b"a b", b"new\r\nline", b"{tag}one", b"{tag}two", "ключ".encode(),
            b"%2F", b"/slash//es/", b"..", b"*?[a-c]\\", b"k" * 255, b"k" * 256, long[:59_999], long[:60_000],
            long[:60_001], long[:65_535] + b"a", long[:65_535] + b"b", long[:65_536]]
    values.update({key: b"under a key of %d bytes" % len(key) for key in keys})
    return values


def fill(node, large):
    """Writes all test data, and returns the expected values that are known without querying the node."""
    link, known = node.resp(), {(0, key): value for key, value in shapes().items()}
    if large:
        # Write more than one log segment, so that whole segment files are removed.
        for turn in range(5):
            link.must("SET", "20 mb", pattern(turn, 20 << 20))
        known[0, b"20 mb"] = pattern(4, 20 << 20)
    for (_, key), value in known.items():
        if key != b"20 mb":
            link.must("SET", key, value)
    # Values and encodings that result from commands.
    for parts in [
        ("INCR", "n:incr"), ("INCRBY", "n:incr", 41), ("DECRBY", "n:decr", 7), ("INCRBYFLOAT", "n:float", "10.5"),
        ("INCRBYFLOAT", "n:float", "0.1"), ("INCRBYFLOAT", "n:float", "3.0e-5"), ("SET", "n:digits", "12"),
        ("APPEND", "n:digits", "34"), ("APPEND", "n:new", "12"), ("SETRANGE", "n:hole", 10, "end"),
        ("SETRANGE", "n:int", 0, "5"), ("GETSET", "n:getset", "a"), ("SETNX", "n:setnx", "1"), ("SETNX", "n:setnx", "2"),
        ("MSET", "m:1", "1", "m:2", "2", "m:3", ""), ("MSETNX", "m:4", "4", "m:5", "5"), ("COPY", "text", "copied"),
        ("RENAME", "m:1", "renamed"), ("RENAMENX", "m:2", "renamed:2"), ("COPY", "text", "copied", "DB", 9),
        ("MOVE", "m:3", 9), ("SET", "gone:del", "1"), ("DEL", "gone:del"), ("SET", "gone:getdel", "1"),
        ("GETDEL", "gone:getdel"), ("SET", "n:keepttl", "1", "PXAT", FOREVER_MS), ("SET", "n:keepttl", "2", "KEEPTTL"),
        # Times to live.
        ("SET", "t:px", "1", "PX", 10 ** 12), ("SET", "t:exat", "1", "EXAT", FOREVER_MS // 1000),
        ("SETEX", "t:setex", 10 ** 9, "1"), ("PSETEX", "t:psetex", 10 ** 12, "1"), ("SET", "t:none", "1", "EX", 1000),
        ("PERSIST", "t:none"), ("SET", "t:late", "1"), ("PEXPIREAT", "t:late", 2 ** 52), ("SET", "t:getex", "1"),
        ("GETEX", "t:getex", "PXAT", FOREVER_MS + 1), ("SET", "t:gt", "1"), ("PEXPIREAT", "t:gt", FOREVER_MS),
        ("PEXPIREAT", "t:gt", 5, "GT"), ("SET", "gone:soon", "1", "PX", 900), ("SET", "gone:now", "1"),
        ("PEXPIREAT", "gone:now", 1),
    ]:
        link.must(*parts)
    for parts in [("MULTI",), ("SET", "x:1", "in a block"), ("INCR", "text"), ("INCR", "x:2"), ("EXEC",)]:
        link.must(*parts)
    # Create tombstones, which WATCH checks.
    dead = [f"gone:dead:{number}" for number in range(600)]
    link.pipe([("SET", key, "1") for key in dead] + [("DEL", key) for key in dead])
    # Use every database, and give one of them more keys than a page of SCAN.
    for db in range(16):
        link.must("SELECT", db)
        rows = {b"in %d:%d" % (db, number): b"%d" % (number * db) for number in range(1200 if db == 1 else 5)}
        link.pipe([("SET", key, value, *(["PXAT", FOREVER_MS + int(value)] if int(value) % 7 == 3 else []))
                   for key, value in rows.items()])
        known.update({(db, key): value for key, value in rows.items()})
    link.must("SWAPDB", 14, 15)
    link.must("SELECT", 13)
    link.must("FLUSHDB")
    link.must("SET", "after the flush", "1")
    swapped = {14: 15, 15: 14}
    known = {(swapped.get(db, db), key): value for (db, key), value in known.items() if db != 13}
    known[13, b"after the flush"] = b"1"
    # Write over HTTP with idempotency keys.
    for number in range(20):
        answer = http_("PUT", node.port, f"/v1/kv/h%2F{number}" + ("?ttl=30000d" if number % 2 else ""), f"v{number}",
                       {"Idempotency-Key": f"made {number}"})
        if answer.status != 204:
            raise Failed(f"PUT: {answer.status} {answer.body}")
        known[0, b"h/%d" % number] = b"v%d" % number
    link.close()
    return known


def big_database(node, db, keys=12_000):
    """Writes enough keys that clearing them takes about a second."""
    link = node.resp(db)
    names = [f"crowd:{number}" for number in range(keys)]
    link.pipe([["MSET"] + [part for name in names[at:at + 500] for part in (name, "1")] for at in range(0, keys, 500)])
    link.close()


def snapshot_now(node, size):
    """Makes the log larger than the data, which triggers a complete snapshot and truncates the log."""
    before = http_("GET", node.port, "/v1/node").json()["snapshot"]["index"]
    link = node.resp()
    for turn in range(3):
        link.must("SET", "gone:filler", pattern(turn, size))
        link.must("DEL", "gone:filler")
    link.close()
    until("a snapshot", lambda: http_("GET", node.port, "/v1/node").json()["snapshot"]["index"] > before)


def checked_rows(node, known):
    """Reads the whole store, checks it against the `known` values, and returns its rows."""
    time.sleep(1)
    rows = read_all(node)
    found = {(row[0], row[1]): row[3] for row in rows}
    for (db, key), value in known.items():
        if found.get((db, name_of(key))) != hash_of(value):
            raise Failed(f"{node.name}: database {db}, key {key[:60]!r} is not what was written")
    return rows


def swap(rows, one, other):
    turned = {one: other, other: one}
    return [[turned.get(row[0], row[0]), *row[1:]] for row in rows]


class Case:
    """A set of data directories that are archived together, and their expected contents."""

    def __init__(self, out, name):
        self.out, self.name, self.dir = out, name, os.path.join(home(), name)
        os.makedirs(self.dir)
        self.facts = {"nodes": [], "rows": [], "tail": 0, "backups": {}, "requests": [], "refused": []}

    def node(self, binary, name, engine, *flags, env=None):
        node = Node(binary, name, os.path.join(self.dir, name), *SMALL[engine], *flags, env=env)
        node.engine = engine
        return node

    def keep(self, binary, nodes):
        """Records the output of `quorate inspect` for each node, and packs the directories into a sparse archive."""
        for node in nodes:
            entry = {"name": node.name, "engine": node.engine, "port": node.port, "inspect": {}}
            for what in ("engine", "log", "snapshot"):
                code, text, trouble = run(binary, "inspect", what, "--data-dir", node.dir, "--output", "json")
                if code:
                    raise Failed(f"{self.name}/{node.name}: inspect {what}: {trouble.decode()}")
                entry["inspect"][what] = json.loads(text)
            for one in entry["inspect"]["log"]["entries"]:
                del one["data"]  # This text is for humans, and is not compared.
            self.facts["nodes"].append(entry)
        for node in nodes:
            os.remove(node.log)
        self.pack()

    def pack(self):
        for folder, _, files in os.walk(self.dir):
            for name in files:
                path = os.path.join(folder, name)
                if os.path.getsize(path):
                    subprocess.run(["fallocate", "--dig-holes", path], check=True)
        target = os.path.join(self.out, self.name + ".tar.zst")
        packing = f"tar --sparse -C '{self.dir}' -c . | nice zstd -q -f -19 --long=27 -T1 -o '{target}'"
        subprocess.run(["bash", "-o", "pipefail", "-c", packing], check=True)
        print(f"{self.name}: {os.path.getsize(target) / 1e6:.2f} MB, {len(self.facts['rows'])} keys", flush=True)
        shutil.rmtree(self.dir)


def one_stopped(binary, out, engine):
    """A single node that was shut down gracefully, with a backup made along the way."""
    case = Case(out, f"one-{engine}-stopped")
    node = case.node(binary, "n1", engine, "--bootstrap").start().ready()
    known = fill(node, large=True)
    case.facts["rows"] = checked_rows(node, known)
    if node.stop():
        raise Failed("the node did not stop in good order")
    case.keep(binary, [node])
    return case


def one_killed(binary, out, engine):
    """A single node that was killed while clearing a flushed database, with a backup made during the clearing."""
    case = Case(out, f"one-{engine}-killed")
    node = case.node(binary, "n1", engine, "--bootstrap").start().ready()
    known = fill(node, large=False)
    rows = checked_rows(node, known)
    link = node.resp(4)
    big_database(node, 4)
    link.must("FLUSHDB")
    link.must("SWAPDB", 2, 3)
    snapshot_now(node, 8 << 20)
    path = os.path.join(case.dir, "backup.qbk")
    code, _, trouble = run(binary, "backup", "create", path, "--addr", node.addr)
    if code:
        raise Failed(f"backup create: {trouble.decode()}")
    rows = swap([row for row in rows if row[0] != 4], 2, 3)
    case.facts["backups"]["backup.qbk"] = rows
    big_database(node, 5)
    link.must("SELECT", 5)
    link.must("FLUSHDB")
    link.must("SWAPDB", 5, 6)
    node.kill()
    case.facts["rows"] = swap([row for row in rows if row[0] != 5], 5, 6)
    case.keep(binary, [node])
    return case


def later(binary, out, engine):
    """A node whose clock was far ahead. Timestamps never go backwards, so short-lived data, such as idempotency keys and keys with a TTL of one hour,
    is still present whenever the directory is opened."""
    case = Case(out, f"later-{engine}")
    code, library, _ = run("faketime", "-m", "-f", "+0", "sh", "-c", "printf %s $LD_PRELOAD")
    if code:
        raise Failed("this case needs faketime (apt install faketime)")
    env = {"LD_PRELOAD": library.decode(), "FAKETIME": "+23000d", "FAKETIME_DONT_FAKE_MONOTONIC": "1",
           "DONT_FAKE_MONOTONIC": "1"}
    node = case.node(binary, "n1", engine, "--bootstrap", env=env).start().ready()
    link = node.resp()
    link.must("SET", "an hour", "1", "EX", 3600)
    link.must("SET", "a day", "1", "EX", 86400)
    stamp_ms = link.must("PEXPIRETIME", "an hour")
    if stamp_ms < FOREVER_MS // 1.1:
        raise Failed(f"the clock is not ahead: {stamp_ms}")
    first = http_("PUT", node.port, "/v1/kv/etag", "1").headers["etag"]
    requests = [
        ("PUT", "/v1/kv/etag", "2", {"If-Match": first}), ("PUT", "/v1/kv/once", "1", {"If-None-Match": "*"}),
        ("PUT", "/v1/kv/once", "2", {"If-None-Match": "*"}), ("DELETE", "/v1/kv/once", None, {}),
        ("DELETE", "/v1/kv/once", None, {}), ("PUT", "/v1/kv/ttl?ttl=1h", "1", {}),
        ("POST", "/key", '{"a":"1","b":"2"}', {}), ("DELETE", "/key/a", None, {}),
        ("POST", "/store1/key", '{"key":"c","val":"3"}', {}), ("DELETE", "/store1/key/c", None, {}),
        ("POST", "/keys/d/", '{"value":"4"}', {}), ("PUT", "/v1/kv/big", "x" * 5000, {}),
    ]
    for number, (method, path, body, headers) in enumerate(requests):
        headers = {**headers, "Idempotency-Key": f"request {number}"}
        answer = http_(method, node.port, path, body, headers)
        case.facts["requests"].append([method, path, body, headers, answer.status, answer.headers.get("etag"),
                                       answer.body.decode()])
    snapshot_now(node, 100_000)
    time.sleep(1)
    case.facts["rows"] = read_all(node)
    node.kill()
    case.keep(binary, [node])
    return case


def three(binary, out, engine, killed):
    """A cluster in which members were removed and replaced, with a learner."""
    case = Case(out, f"three-{engine}")
    make = lambda name, *flags: case.node(binary, name, engine, *flags)
    if engine == "disk":
        nodes = {name: make(name) for name in ("n1", "n2", "n3")}
        found = ["--bootstrap-expect", "3", "--peers", ",".join(node.addr for node in nodes.values())]
        for node in nodes.values():
            node.flags += found
            node.start()
    else:
        nodes = {"n1": make("n1", "--bootstrap").start().ready()}
        for name in ("n2", "n3"):
            nodes[name] = make(name, "--join", nodes["n1"].addr).start()
    for node in nodes.values():
        node.ready()
    first = nodes["n1"].addr
    voters = lambda count: until(f"{count} voters", lambda: count == sum(
        it["voter"] for it in http_("GET", nodes["n1"].port, "/v1/cluster/members").json()["members"]))
    voters(3)
    known = fill(nodes["n2"], large=False)
    nodes["n4"] = make("n4", "--learner", "--join", first).start().ready()
    nodes["n5"] = make("n5", "--join", first).start().ready()
    voters(4)
    nodes["n6"] = make("n6").start()
    member = lambda *parts: run(binary, "member", *parts, "--addr", first)
    until("n6 listens", lambda: http_("GET", nodes["n6"].port, "/livez").status == 200)
    for parts in [("remove", "n5"), ("replace", "n3", nodes["n6"].addr), ("transfer", "n2"), ("demote", "n1"),
                  ("promote", "n1")]:
        code, text, trouble = member(*parts)
        if code:
            raise Failed(f"member {parts}: {text.decode()} {trouble.decode()}")
    voters(3)
    for name in ("n3", "n5"):
        until(f"{name} knows that it is out", lambda: nodes[name].process.poll() is not None)
        case.facts["refused"].append([name, engine])
    living = [nodes[name] for name in ("n1", "n2", "n4", "n6")]
    case.facts["rows"] = checked_rows(living[3], known)
    members = http_("GET", living[0].port, "/v1/cluster/members").json()["members"]
    case.facts["members"] = sorted([it["id"], it["voter"], it["wish"]] for it in members)
    if killed:
        # Simulate a power failure during writes.
        link, acknowledged = living[0].resp(), [0]

        def write():
            try:
                while not isinstance(link("SET", f"{TAIL}{acknowledged[0] + 1}", "1"), ReplyError):
                    acknowledged[0] += 1
            except OSError:
                pass
        writer = threading.Thread(target=write)
        writer.start()
        time.sleep(1)
        for node in living:
            node.process.kill()
        for node in living:
            node.process.wait()
        writer.join()
        case.facts["tail"] = acknowledged[0]
    else:
        codes = [node.stop() for node in living]
        if any(codes):
            raise Failed(f"exit codes {codes}")
    for name in ("n3", "n5"):
        os.remove(nodes[name].log)
    if killed:
        # Recover a survivor as a new cluster. Its directory becomes a separate case.
        alone = Case(out, "recovered")
        shutil.copytree(living[1].dir, os.path.join(alone.dir, "n2"))
        code, _, trouble = run(binary, "recover", "--data-dir", os.path.join(alone.dir, "n2"), "--yes")
        if code:
            raise Failed(f"recover: {trouble.decode()}")
        node = alone.node(binary, "n2", engine)
        node.start().ready()
        node.resp().must("SET", "recovered", "1")
        alone.facts["rows"] = read_all(node)
        node.kill()
        alone.keep(binary, [node])
        yield alone
    case.keep(binary, living)
    yield case


def demo(binary, out):
    """The folder of `quorate demo`, which a later demo must be able to resume."""
    case = Case(out, "demo")
    first = port()
    folder = os.path.join(case.dir, "demo")
    command = ["nice", binary, "demo", "--nodes", "1", "--dir", folder, "--port", str(first)]
    process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    node = Node(binary, "n1", folder, port_=first)
    node.process = process
    node.ready()
    node.resp().must("SET", "greeting", "hello")
    case.facts["rows"] = read_all(node)
    case.facts["demo"] = first
    process.terminate()
    process.wait()
    until("its node has gone", lambda: is_free(first))
    case.pack()
    return case


def main():
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    binary, out, only = os.path.abspath(sys.argv[1]), os.path.abspath(sys.argv[2]), sys.argv[3:]
    os.makedirs(out, exist_ok=True)
    path = os.path.join(out, "manifest.json")
    cases = json.load(open(path))["cases"] if only and os.path.exists(path) else {}
    plans = {
        "one-memory-stopped": lambda: [one_stopped(binary, out, "memory")],
        "one-disk-stopped": lambda: [one_stopped(binary, out, "disk")],
        "one-memory-killed": lambda: [one_killed(binary, out, "memory")],
        "one-disk-killed": lambda: [one_killed(binary, out, "disk")],
        "later-memory": lambda: [later(binary, out, "memory")],
        "later-disk": lambda: [later(binary, out, "disk")],
        "three-memory": lambda: three(binary, out, "memory", killed=True),
        "three-disk": lambda: three(binary, out, "disk", killed=False),
        "demo": lambda: [demo(binary, out)],
    }
    for name, plan in plans.items():
        if not only or name in only:
            for case in plan():
                cases[case.name] = case.facts
    version = run(binary, "--version")[1].decode().strip()
    with open(path, "w") as file:
        text = json.dumps({"version": version, "cases": cases}, separators=(",", ":"))
        # Write one key per line. Key names are percent-encoded, so they contain no brackets.
        file.write(text.replace("],[", "],\n[").replace(":[[", ":[\n[") + "\n")
    print(f"{version}: {len(cases)} cases in {out}")


if __name__ == "__main__":
    run_suite(main)
