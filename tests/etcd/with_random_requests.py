"""Sends the same random requests to the JSON gateways of Quorate and a real etcd, and compares the responses and events.

QUORATE_TEST_SEED repeats a run, and QUORATE_TEST_REQUESTS makes it longer."""

import json
import os
import random
from collections.abc import Iterator
from typing import Any

from kit.errors import Missing
from kit.etcd import EtcdCluster
from kit.http import Refused, b64, lines, send
from kit.ports import ETCD_PORTS

Json = dict[str, Any]

FOLDERS = "ab"
KEYS = [f"{folder}/{name}" for folder in FOLDERS for name in ["", "1", "1\0", "2", "3"]]
LAST_KEY = "z"
# Keys with equal revisions have no defined order. etcd's sort keeps them in key order, as Quorate does, only for up to this many keys.
STABLY_SORTED_MAX = 12
assert len([*KEYS, LAST_KEY]) <= STABLY_SORTED_MAX
LEASES = [1, 2, 3, 1 << 62]
REQUESTS = 3000
ROUND = 100


def operations(txn: Json, kind: str) -> Iterator[Json]:
    """Yields the operations of type `kind` from both branches of `txn`, including nested transactions."""
    for operation in txn["success"] + txn["failure"]:
        if kind in operation:
            yield operation[kind]
        elif "request_txn" in operation:
            yield from operations(operation["request_txn"], kind)


def may_crash_etcd(txn: Json) -> bool:
    """etcd misses some overlaps between a delete and a put, and panics if that put uses ignore_value or ignore_lease."""
    keeps = any("ignore_value" in put or "ignore_lease" in put for put in operations(txn, "request_put"))
    return keeps and any(operations(txn, "request_delete_range"))


class Requests:
    def __init__(self, seed: int) -> None:
        self.random, self.revision = random.Random(seed), 1

    def some(self, chance: float, **fields: Any) -> Json:
        """Returns a random subset of `fields`, including each field with probability `chance`."""
        return {name: value for name, value in fields.items() if self.random.random() < chance}

    def past(self) -> int:
        return max(0, self.revision + 1 - int(self.random.expovariate(1 / 15)))

    def key(self) -> str:
        return b64(self.random.choice(KEYS))

    def keys(self) -> Json:
        folder = self.random.choice(FOLDERS)
        return self.random.choice([
            {"key": self.key()}, {"key": self.key()}, {"key": b64(f"{folder}/"), "range_end": b64(f"{folder}0")},
            {"key": self.key(), "range_end": self.key()}, {"key": self.key(), "range_end": b64("\0")}])

    def range(self) -> Json:
        order = {"sort_order": self.random.choice(["NONE", "ASCEND", "DESCEND"]), "sort_target": self.random.choice(["KEY", "CREATE", "MOD"])}
        bounds = {f"{end}_{field}_revision": self.past() for end in ("min", "max") for field in ("mod", "create")}
        return (self.keys() | self.some(0.3, limit=self.random.randint(1, 4), revision=self.past(), **order)
                | self.some(0.1, keys_only=True, count_only=True) | self.some(0.06, **bounds))

    def put(self) -> Json:
        value = b64(str(self.random.randrange(4)))
        return ({"key": self.key()} | self.some(0.9, value=value) | self.some(0.25, lease=self.random.choice(LEASES), prev_kv=True)
                | self.some(0.04, ignore_value=True, ignore_lease=True))

    def delete(self) -> Json:
        return self.random.choice([self.keys(), {"key": self.key()}]) | self.some(0.5, prev_kv=True)

    def compare(self) -> Json:
        target, field, value = self.random.choice([
            ("VERSION", "version", self.random.randrange(3)), ("CREATE", "create_revision", self.random.choice([0, self.past()])),
            ("MOD", "mod_revision", self.past()), ("VALUE", "value", b64(str(self.random.randrange(4)))),
            ("LEASE", "lease", self.random.choice([0, *LEASES]))])
        return self.keys() | {"target": target, field: value, "result": self.random.choice(["EQUAL", "GREATER", "LESS", "NOT_EQUAL"])}

    def txn(self, depth: int = 0) -> Json:
        def operation() -> Json:
            kinds = [("request_put", self.put)] * 3 + [("request_range", self.range), ("request_delete_range", self.delete)]
            name, make = self.random.choice(kinds + [("request_txn", lambda: self.txn(depth + 1))] * (depth < 2))
            return {name: make()}
        branches = {name: [operation() for _ in range(self.random.randrange(4))] for name in ("success", "failure")}
        txn = {"compare": [self.compare() for _ in range(self.random.randrange(3))], **branches}
        return self.txn(depth) if may_crash_etcd(txn) else txn

    def next(self) -> tuple[str, Json]:
        lease = {"ID": self.random.choice(LEASES)}
        weights, requests = zip(
            (25, ("kv/put", self.put())), (25, ("kv/range", self.range())), (5, ("kv/deleterange", self.delete())), (30, ("kv/txn", self.txn())),
            (5, ("lease/grant", lease | {"TTL": 86_400})), (2, ("lease/revoke", lease)), (1, ("lease/leases", {})),
            (3, ("lease/timetolive", lease | self.some(0.7, keys=True))), strict=True)
        request: tuple[str, Json] = self.random.choices(requests, weights)[0]
        return request


def comparable(value: Any) -> Any:
    """Normalizes a response by removing the member's identity and the remaining TTL, and by sorting lists that etcd builds from maps."""
    if isinstance(value, list):
        return [comparable(it) for it in value]
    if not isinstance(value, dict):
        return value
    left_out = {"cluster_id", "member_id", "raft_term"} | ({"TTL"} if "grantedTTL" in value else set())
    return {name: sorted(it, key=str) if name in ("keys", "leases") else comparable(it) for name, it in value.items() if name not in left_out}


def ask(cluster: EtcdCluster, member: int, path: str, body: Json) -> Any:
    try:
        return comparable(cluster.post(path, body, member))
    except Refused as refusal:
        said = json.loads(refusal.body)
        # Since etcd 3.5, a failed precondition is 400 instead of 412.
        return {"status": 400 if refusal.status == 412 else refusal.status, "code": said["code"], "message": said["message"]}


def events(port: int, request: Json, last: str) -> list[Json]:
    """The events of a watch, up to the revision `last`."""
    found: list[Json] = []
    with send(port, "POST", "/v3/watch", {"create_request": request}) as response:
        for message in lines(response):
            assert not message["result"].get("canceled"), message
            found += message["result"].get("events", [])
            if found and found[-1]["kv"]["mod_revision"] == last:
                return found
    raise AssertionError(f"the watch has ended after {found}")


def run(ours: EtcdCluster) -> str:
    if ours.ports == ETCD_PORTS:
        raise Missing("there is nothing to compare etcd with")
    theirs = EtcdCluster(ours.work, None, count=1)
    seed = int(os.environ.get("QUORATE_TEST_SEED", random.randrange(1 << 32)))
    print(f"  QUORATE_TEST_SEED={seed} tests/etcd/run --only random_requests")
    requests, compacted, refused, seen = Requests(seed), 0, 0, 0
    rounds = REQUESTS // ROUND

    def both(path: str, body: Json) -> Any:
        found, expected = ask(ours, requests.random.randrange(3), path, body), ask(theirs, 0, path, body)
        assert found == expected, f"{path} {json.dumps(body)}\nQuorate: {json.dumps(found)}\netcd:    {json.dumps(expected)}"
        requests.revision = int(expected.get("header", {}).get("revision", requests.revision))
        return expected

    for number in range(rounds):
        refused += sum("code" in both(*requests.next()) for _ in range(ROUND))
        last = both("kv/put", {"key": b64(LAST_KEY), "value": b64("the end of a round")})["header"]["revision"]
        # etcd has no previous values for the compacted revision itself, so the watch begins after it.
        watch = {"key": requests.key(), "range_end": b64("\0"), "start_revision": compacted + 1} | requests.some(0.5, prev_kv=True)
        found, expected = (events(port, watch, last) for port in (requests.random.choice(ours.ports), theirs.ports[0]))
        assert found == expected, f"watch {watch}: {next((it for it in zip(found, expected, strict=False) if it[0] != it[1]), 'one is longer')}"
        seen += len(found)
        revision = requests.past()
        if revision and "code" not in both("kv/compaction", {"revision": revision, "physical": True}):
            compacted = revision
        if number == rounds // 3:
            ours.kill_leader(lambda: None)
        if number == 2 * rounds // 3:
            ours.kill_all()
    assert 0 < refused < rounds * ROUND // 2 and seen > 0, "the requests no longer test anything"
    return f"{rounds * ROUND} requests, {refused} of them refused, and {seen} events were equal, up to revision {requests.revision}"
