"""Cases for the limits of versioned keys, and of etcd's calls."""

import itertools

from . import stated
from .fronts import Delete, Get, Op, Put, Txn, b64, check_created, to_json, watch_request
from .limit import FLOOR_SECONDS, GRPC, HTTP, JSON, KIB, MIB, RESP
from .trial import Trial, chunks, concurrently, names, pieces, until
from .wire import DEADLINE_SECONDS, Call, Grpc, fields, framed, message, readable

TOO_MANY = "too many operations|at most 128|nested"
TOO_LARGE = "too large|larger than|exceeds|more than|at most|but the limit is"
LONGEST_TXN = [f"--max-txn-ops={stated.TXN_RAISED.size}"]
LEASES = itertools.count(1)
# The overhead that is counted for each key of a lease in addition to its name and value.
LEASE_KEY_BYTES = 512
# The overhead that is counted for a role, and for each of its permissions.
ROLE_ITEM_BYTES = 64


@stated.KEY.case("key", short=True)
def a_long_versioned_key(t: Trial, size: int) -> None:
    assert t.front().txn(Txn([Put(b"k" * size), Get(b"k" * size)], absent=[b"k" * size])) == [b"v"]


@stated.VALUE.case(TOO_LARGE, [RESP, HTTP, GRPC])
def a_large_versioned_value(t: Trial, size: int) -> None:
    assert t.front().txn(Txn([Put(b"k", b"v" * size), Get(b"k")])) == [b"v" * size]


@stated.VALUE_IN_BASE64.case(TOO_LARGE, slack=KIB)
def a_large_value_in_base64(t: Trial, size: int) -> None:
    t.front().put(b"k", b"v" * size)
    assert t.front().txn(Txn([Get(b"k")])) == [b"v" * size]


@stated.REQUEST.case(TOO_LARGE, slack=8 * KIB, step=KIB)
def a_large_versioned_transaction(t: Trial, size: int) -> None:
    front, length = t.front(), size // 128 * 3 // 4 if t.protocol == JSON else size // 128
    txn = Txn([Put(key, b"v" * length) for key in names(128)])
    over = len(front.encode(txn)) - size
    txn.then = [*txn.then[1:], Put(b"k", b"v" * (length - (over * 3 // 4 if t.protocol == JSON else over)))]
    front.txn(txn)
    assert front.txn(Txn([Get(names(128)[-1])])) == [b"v" * length]


@stated.REPLY.case("reply|answer|response", [RESP, GRPC, JSON], slack=64 * KIB, step=KIB, far=4)
# Over HTTP, the names of each key's fields count, too.
@stated.REPLY.case("reply|answer|response", [HTTP], slack=256 * KIB, step=KIB, far=4)
def a_reply_of_versioned_values(t: Trial, size: int) -> None:
    value = b"v" * (size // 128 * 3 // 4 if t.protocol == JSON else size // 128)
    t.prepare([["VKV.PUT", "k", value]])
    assert t.front().txn(Txn([Get(b"k")] * 128)) == [value] * 128


@stated.REPLY.case("JSON response would exceed", [HTTP], slack=64 * KIB, step=KIB, far=5)
def a_reply_that_grows_sixfold_in_json(t: Trial, size: int) -> None:
    value = bytes(size // 128 // 6)
    t.prepare([["VKV.PUT", "k", value]])
    assert t.front().txn(Txn([Get(b"k")] * 128)) == [value] * 128


@stated.TXN_CONDITIONS.case(TOO_MANY, short=True)
def many_conditions(t: Trial, size: int) -> None:
    assert t.front().txn(Txn([Put(b"k"), Get(b"k")], absent=names(size))) == [b"v"]


@stated.TXN_OPERATIONS.case(TOO_MANY, short=True)
def many_operations(t: Trial, size: int) -> None:
    front, puts = t.front(), [Put(key) for key in names(size)]
    front.txn(Txn(puts, puts))
    assert front.txn(Txn([Get(key) for key in names(size)])) == [b"v"] * size


def nested(ops: list[Op], size: int) -> Txn:
    """Builds a transaction of `size` operations in total, counting both the nested transactions and the operations taken from `ops`."""
    groups, rest = divmod(size, 32)
    return Txn([*(Txn(some) for some in chunks(ops[:31 * groups], 31)), *ops[31 * groups:][:rest]])


@stated.TXN_TOTAL.case(TOO_MANY, short=True)
def many_nested_operations(t: Trial, size: int) -> None:
    t.front().txn(nested([Put(key) for key in names(size)], size))
    assert t.front().txn(nested([Get(key) for key in names(size)], size)) == [b"v"] * (size - size // 32)


@stated.TXN_TOTAL.case(TOO_MANY)
def many_puts_and_deletions_of_long_keys(t: Trial, size: int) -> None:
    """A put must not overlap a delete, and a naive check would compare all pairs."""
    keys = names(size, 8 * KIB)
    t.front().txn(nested([Put(key) if at % 2 else Delete(key) for at, key in enumerate(keys)], size))
    assert t.front().txn(Txn([Get(keys[1])])) == [b"v"]


@stated.TXN_RAISED.case(TOO_MANY, flags=LONGEST_TXN)
def many_operations_with_the_highest_setting(t: Trial, size: int) -> None:
    t.front().txn(Txn([Put(key) for key in names(size)]))
    assert t.front().txn(Txn([Get(key) for key in names(size)])) == [b"v"] * size


@stated.TXN_RAISED.case(TOO_MANY, [RESP, GRPC], flags=LONGEST_TXN)
def many_nested_puts_after_many_deletions(t: Trial, size: int) -> None:
    """Both the validation and the writer look for each put among the deletions."""
    old, new = names(size - 2 * (size // 3)), names(size // 3, first=size)
    t.front().txn(Txn([Put(key) for key in old]))
    t.front().txn(Txn([*(Delete(key) for key in old), *(Txn([Put(key)]) for key in new)]))
    assert t.front().txn(Txn([Get(new[-1])])) == [b"v"]


# Far beyond the limit, the JSON parser rejects the request first.
@stated.TXN_DEPTH.case(f"{TOO_MANY}|recursion limit", far=8, short=True)
def deeply_nested_transactions(t: Trial, size: int) -> None:
    txn = Txn([Put(b"k"), Get(b"k")])
    for _ in range(size - 1):
        txn = Txn([txn])
    assert t.front().txn(txn) == [b"v"]


@stated.LONGEST_LEASE.case("TTL", short=True)
def a_long_lease(t: Trial, size: int) -> None:
    assert t.front().grant(next(LEASES), size) == size


@stated.SHORTEST_LEASE.case(None, single=True, short=True)
def a_short_lease(t: Trial, size: int) -> None:
    assert [t.front().grant(next(LEASES), seconds) for seconds in (size - 1, size, size + 1)] == [size, size, size + 1]


def revoke(t: Trial, size: int, weight: int, later: int = 0) -> None:
    """Revokes a lease whose keys count as `weight` bytes each, after writing `later` MiB of other data."""
    lease, parts = next(LEASES), pieces(size, weight)
    puts = [("THEN", "PUT", key, b"v" * (part - LEASE_KEY_BYTES - len(key)), "LEASE", lease)
            for key, part in zip(names(len(parts)), parts, strict=True)]
    t.prepare([["VKV.LEASE", "GRANT", 10000, "ID", lease],
               *(["VKV.TXN", *itertools.chain(*some)] for some in chunks(puts, min(128, 4 * MIB // weight)))])
    t.prepare([["SET", at, b"v" * MIB] for at in range(later)])
    t.front().revoke(lease)
    assert t.front().txn(Txn([Get(names(1)[0])])) == []


@stated.LEASE_KEYS.case("too much data", slack=4 * KIB)
def a_lease_with_large_values(t: Trial, size: int) -> None:
    # Without the later writes, a disk engine would serve the half-size case from memory and only the full-size case from disk.
    revoke(t, size, MIB, later=96)


# The revisions of each key count, too.
@stated.LEASE_KEYS.case("too much data", [GRPC], slack=4 * MIB)
def a_lease_with_many_keys(t: Trial, size: int) -> None:
    revoke(t, size, LEASE_KEY_BYTES + 64)


@stated.ROLES.case("all roles together")
def roles_with_long_ranges(t: Trial, size: int) -> None:
    link, name = t.grpc(), b"role"
    link.ask("Auth/RoleAdd", message((1, name)))
    t.callback(link.ask, "Auth/RoleDelete", message((1, name)))
    parts = pieces(size - ROLE_ITEM_BYTES - len(name), 64 * KIB)
    # Each grant rewrites the whole role, so measure only the last grant, when the role has the tested size.
    for key, part in zip(names(len(parts)), parts, strict=True):
        t.start()
        link.ask("Auth/RoleGrantPermission", message((1, name), (2, message((2, key.ljust(part - ROLE_ITEM_BYTES, b"k"))))))
    assert len(fields(link.ask("Auth/RoleGet", message((1, name))), 2)) == len(parts)


def await_no_watchers(t: Trial) -> None:
    until("the watchers of the last trial have ended", lambda: t.watchers() == 0)
    t.start()


# The overhead in bytes that is counted for a watcher and for a watch stream.
WATCHER_BYTES, STREAM_BYTES = 512, 1024


@stated.WATCHERS.case("too many watch", [GRPC], slack=MIB, step=64 * KIB, flags=stated.TINY_NODE)
def many_watchers_in_one_stream(t: Trial, size: int) -> None:
    await_no_watchers(t)
    link, count = t.grpc(), size // (WATCHER_BYTES + 9)
    call = link.open("Watch/Watch")
    for some in chunks(names(count), 1024):
        link.send(call, b"".join(watch_request(key, b"z") for key in some))
        for _ in some:
            check_created(link.receive(call))
    t.link.ask("VKV.PUT", "k", "v")
    watchers = set[int]()
    while len(watchers) < count:
        response = link.receive(call)
        watchers.update([sum(fields(response, 2))] if fields(response, 11) else [])


# Whether watchers share a stream depends on the protocol.
@stated.WATCHERS.case("too many watch", slack=4 * MIB, step=4 * MIB, flags=stated.TINY_NODE)
def watchers_with_long_ranges(t: Trial, size: int) -> None:
    await_no_watchers(t)
    front = t.watching_front()
    lengths = [(part - WATCHER_BYTES - STREAM_BYTES) // 2 for part in pieces(size, 48 * KIB)]
    changes = [front.watch(b"a" * length, b"z" * length) for length in lengths]
    t.link.ask("VKV.PUT", "k", "v")
    assert all(change() for change in changes)


def open_watches(link: Grpc, count: int) -> list[Call]:
    calls = list[Call]()
    for some in chunks(names(count), 256):
        calls += [link.open("Watch/Watch") for _ in some]
        for call, key in zip(calls[-len(some):], some, strict=True):
            link.send(call, watch_request(key))
        for call in calls[-len(some):]:
            check_created(link.receive(call))
    return calls


@stated.CONNECTION_CALLS.case("^8 .*calls at a time")
def many_calls_of_a_connection(t: Trial, size: int) -> None:
    await_no_watchers(t)
    link = t.grpc()
    calls = open_watches(link, size)
    t.link.ask("VKV.PUT", names(size)[-1], "v")
    while not fields(link.receive(calls[-1]), 11):
        pass


@stated.CONNECTION_STREAMS.case(None, single=True)
def short_calls_on_all_announced_streams(t: Trial, size: int) -> None:
    link = t.grpc()
    assert link.streams_max == size
    calls = [link.open("KV/Put") for _ in range(size)]
    for call in calls:
        link.send(call, framed(message((1, b"k"), (2, b"v"))), is_last=True)
    assert all(fields(link.receive(call), 1) for call in calls)


@stated.CALLS.case("^14 .*calls at a time")
def many_calls_of_a_node(t: Trial, size: int) -> None:
    await_no_watchers(t)
    for count in pieces(size, stated.CONNECTION_CALLS.size):
        open_watches(t.grpc(), count)
    assert t.watchers() == size


@stated.SMALL_REQUEST.case(TOO_LARGE, short=True)
def a_large_request_without_a_value(t: Trial, size: int) -> None:
    if t.protocol == GRPC:
        # Pad the message with an unknown field, whose header takes 5 bytes.
        assert fields(t.grpc().ask("KV/Range", message((1, b"k"), (99, bytes(size - 8)))), 1)
    else:
        assert b"header" in t.http().ask("POST", "/v3/kv/range", to_json({"key": b64(b"k")}).ljust(size))


@stated.SMALL_REQUEST.case(TOO_LARGE, [JSON], short=True)
def a_large_request_for_a_stream(t: Trial, size: int) -> None:
    """While the node reads a streaming request, it also checks whether the client is still connected."""
    before = t.nodes.seconds()
    t.http().ask("POST", "/v3/kv/range", to_json({"key": b64(b"k")}).ljust(min(size, stated.SMALL_REQUEST.size)))
    usual = t.nodes.seconds() - before
    stream = t.http().begin("POST", "/v3/watch", to_json({"create_request": {"key": b64(b"k")}}).rjust(size))
    assert b"created" in stream.readline()
    assert t.nodes.seconds() - before < 10 * max(usual, FLOOR_SECONDS), "it costs far more than another request of its size"


def read_all_events(t: Trial, size: int, count: int) -> None:
    await_no_watchers(t)
    links = [t.grpc(is_slow=True) for _ in range(count)]
    calls = [open_watches(link, 1)[0] for link in links]
    parts = pieces(size // count, MIB)
    t.link.run([["VKV.PUT", names(1)[0], b"v" * part] for part in parts])
    assert fields(t.grpc().ask("KV/Range", message((1, names(1)[0]))), 2), "other clients go on"
    left = dict.fromkeys(range(count), len(parts))
    # Read the watchers in turn, because one may have to wait until the others have read.
    while left:
        assert any(links[at].input for at in left) or readable([links[at].socket for at in left], DEADLINE_SECONDS), "no more events come"
        for at in [at for at in left if links[at].input or readable([links[at].socket])]:
            links[at].take()
            while len(calls[at].data) >= 5 + int.from_bytes(calls[at].data[1:5]):
                left[at] -= len(fields(links[at].receive(calls[at]), 11))
            calls[at].check()
            if not left[at]:
                del left[at]


@stated.CONNECTION_EVENTS.case(None, far=3)
def a_slow_watcher_misses_nothing(t: Trial, size: int) -> None:
    read_all_events(t, size, 1)


@stated.SMALLEST_POOL.case(None, [GRPC], far=4, flags=stated.SMALL_NODE)
def many_slow_watchers_miss_nothing(t: Trial, size: int) -> None:
    read_all_events(t, size, 16)


@stated.SMALLEST_POOL.case(None, [HTTP], far=4, flags=stated.SMALL_NODE)
def many_slow_watchers_over_http(t: Trial, size: int) -> None:
    await_no_watchers(t)
    parts = pieces(size, 16 * MIB)
    changes = [t.watching_front(is_slow=True).watch(b"a", b"z") for _ in parts]
    t.link.ask("VKV.PUT", "k", b"v" * parts[0])
    assert all(concurrently(lambda change: change(), changes))
