"""Cases for the limits that only HTTP has."""

import json
import select
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPResponse
from typing import Any

from . import stated
from .fronts import to_json
from .limit import HTTP, MIB, NEVER, Refusal
from .trial import Trial, chunks, names, pieces

# The delay with which a busy machine may close a connection.
LATE_SECONDS = 10
PLAN = "/v1/cluster/shards/plan"


def seconds_until_closed(link: socket.socket, since: float) -> float:
    try:
        while link.recv(MIB):
            pass
    except ConnectionResetError:
        pass
    return time.monotonic() - since


@stated.REQUEST.case("413", [HTTP])
def a_body_of_commands_with_escapes(t: Trial, size: int) -> None:
    body = to_json({"commands": [["SET", "k", "\0" * (size // 6 - 10)]]}).ljust(size)
    assert json.loads(t.http().ask("POST", "/v1/commands", body))["replies"] == [{"status": "OK"}]


@stated.REQUEST.case("413", [HTTP], shards=NEVER)
def a_body_with_many_pairs(t: Trial, size: int) -> None:
    count = size // 80 - 1
    t.http().ask("POST", "/key", to_json({key.decode(): "v" * 66 for key in names(count)}).ljust(size))
    assert t.link.ask("DBSIZE") == count


def check_split(t: Trial, prefixes: list[str]) -> None:
    body = to_json({"prefixes": [{"database": 1, "prefix": prefix} for prefix in prefixes]})
    t.http().ask("POST", "/v1/cluster/shards/split?dry_run=true", body)


@stated.NAMESPACE_PREFIXES.case("400.*prefixes")
def a_split_with_many_prefixes(t: Trial, size: int) -> None:
    check_split(t, [f"{number}:" for number in range(size)])


@stated.PREFIX_LENGTH.case("400.*shorten the prefix")
def a_split_with_a_long_prefix(t: Trial, size: int) -> None:
    check_split(t, ["p" * size])


def watch_traffic(t: Trial) -> Any:
    report = json.loads(t.http().ask("POST", PLAN, to_json({"watch_ms": 1000})))
    if report["unwatched"]:
        raise Refusal(report["unwatched"][0]["reason"])
    return report


def plan_for(t: Trial, prefixes: int = 1, clients: int = 1) -> Any:
    """Returns the plan for clients that each read a key of every prefix."""
    with ThreadPoolExecutor(1) as pool:
        report = pool.submit(watch_traffic, t)
        while not report.done():
            for client in range(clients):
                t.link.ask("CLIENT", "SETNAME", f"client{client}")
                t.link.ask("MGET", *(f"p{number}:key" for number in range(prefixes)))
            time.sleep(0.05)
    return report.result()


@stated.PLAN_TIME.case(None, single=True)
def the_longest_traffic_watch(t: Trial, size: int) -> None:
    longest, longer = t.http(), t.http()
    longest.request("POST", PLAN, to_json({"watch_ms": size * 1000}))
    longer.request("POST", PLAN, to_json({"watch_ms": size * 1000 + 1}))
    assert longer.getresponse().status == 400
    assert not select.select([longest.socket], [], [], 1)[0], "the longest watch was refused"


@stated.PLAN_WATCHES.case("already runs")
def concurrent_traffic_watches(t: Trial, size: int) -> None:
    with ThreadPoolExecutor(size) as pool:
        list(pool.map(watch_traffic, [t] * size))


@stated.PLAN_GROUPS.case("busiest groups")
def a_plan_with_many_groups(t: Trial, size: int) -> None:
    report = plan_for(t, prefixes=size)
    if len(report["groups"]) < size:
        raise Refusal(" ".join(report["warnings"]))


@stated.PLAN_CLIENTS.case("omits clients")
def a_plan_with_many_clients(t: Trial, size: int) -> None:
    (group,) = (it for it in plan_for(t, clients=size)["groups"] if "p0:" in it["text"])
    if len(group["clients"]) < size:
        raise Refusal("the plan omits clients")


# The slack leaves room for the keys of other clients.
@stated.PLAN_PREFIXES.case("too many prefixes", slack=4)
def a_plan_with_many_prefixes(t: Trial, size: int) -> None:
    report = plan_for(t, prefixes=size)
    if not any(prefix["prefix"] for group in report["groups"] for prefix in group["prefixes"]):
        raise Refusal(" ".join(report["warnings"]))


@stated.ADMIN_BODY.case("413", short=True)
def a_padded_body_of_a_lease_request(t: Trial, size: int) -> None:
    lease = json.loads(t.http().ask("POST", "/v1/versioned/leases", to_json({"ttl": 600}).ljust(size)))
    assert int(lease["ttl"]) == 600
    t.http().ask("DELETE", f"/v1/versioned/leases/{lease['id']}")


@stated.PAIRS.case("400.*pairs", shards=NEVER)
def many_pairs(t: Trial, size: int) -> None:
    t.http().ask("POST", "/key", to_json({key.decode(): "v" for key in names(size)}))
    assert t.link.ask("DBSIZE") == size


@stated.HTTP_COMMANDS.case("400.*at most", short=True)
def many_commands_in_a_request(t: Trial, size: int) -> None:
    assert t.run([["INCR", "n"]] * size, transaction=True)[-1] == size


@stated.HTTP_ARGUMENTS.case("400")
def many_arguments_in_a_request(t: Trial, size: int) -> None:
    assert t.ask("SADD", "s", *names(size - 2)) == size - 2


@stated.IDEMPOTENCY_KEY.case("400.*Idempotency-Key", short=True)
def a_long_idempotency_key(t: Trial, size: int) -> None:
    headers = {"Idempotency-Key": str(time.monotonic_ns()).ljust(size, "k")}
    assert len({t.http().begin("PUT", "/v1/kv/k", b"v", headers).getheader("ETag") for _ in range(2)}) == 1


def send_head(t: Trial, head: bytes) -> None:
    link = t.http()
    # A request head above the limit may be accepted if it arrives in one piece, so withhold its last byte. The limit applies to what a node buffers
    # while it waits for the rest of the head.
    link.socket.sendall(head[:-1] if len(head) > stated.HEAD.size else head)
    link.answer()


@stated.HEAD.case("431", short=True)
def a_long_header(t: Trial, size: int) -> None:
    send_head(t, b"GET /v1/keys HTTP/1.1\r\nHost: localhost\r\nX: ".ljust(size - 4, b"x") + b"\r\n\r\n")


@stated.HEAD.case("414|431", short=True)
def a_long_path(t: Trial, size: int) -> None:
    rest = b" HTTP/1.1\r\nHost: localhost\r\n\r\n"
    send_head(t, b"PUT /v1/kv/".ljust(size - len(rest), b"k") + rest)
    assert t.link.ask("DBSIZE") == 1


@stated.HEADERS.case("431", short=True)
def many_headers(t: Trial, size: int) -> None:
    send_head(t, b"GET /v1/keys HTTP/1.1\r\nHost: localhost\r\n" + b"X: x\r\n" * (size - 1) + b"\r\n")


# The kernel buffers some of the data that the node has stopped reading.
@stated.LINGER.case("closed", step=48 * MIB)
def the_body_of_a_refused_request(t: Trial, size: int) -> None:
    link = t.http()
    try:
        link.socket.sendall(b"PUT /v1/kv/k?unknown HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n" % size)
        for piece in pieces(size, MIB):
            link.socket.sendall(bytes(piece))
    except ConnectionError:
        raise Refusal("closed") from None
    assert link.socket.recv(12) == b"HTTP/1.1 400"


@stated.LISTED_KEYS.case("400.*limit", short=True)
def a_long_list_of_keys(t: Trial, size: int) -> None:
    t.prepare([["SET", key, "v"] for key in names(size)])
    assert len(json.loads(t.http().ask("GET", f"/v1/keys?limit={size}"))["keys"]) == size


@stated.LISTED_VERSIONED.case("400.*limit")
def a_long_list_of_versioned_keys(t: Trial, size: int) -> None:
    t.prepare([["VKV.TXN", *(word for key in some for word in ("THEN", "PUT", key, bytes(1000)))] for some in chunks(names(size), 128)])
    assert len(json.loads(t.http().ask("GET", f"/v1/versioned/keys?limit={size}"))["keys"]) == size


@stated.EVENT_READERS.case(None, single=True)
def many_readers_of_events(t: Trial, size: int) -> None:
    def survivors(count: int) -> int:
        """Opens `count` event streams, and counts those that deliver three keep-alive comments, which shows that they were open at the same time."""
        streams.extend(t.http().begin("GET", "/v1/events") for _ in range(count))
        return sum(sum(1 for _ in zip(range(3), (line for line in stream if line.startswith(b":")), strict=False)) == 3 for stream in streams)
    streams = list[HTTPResponse]()
    assert survivors(size) == size
    assert survivors(1) == size


@stated.HEAD_TIME.case(None, single=True)
def a_head_that_does_not_end(t: Trial, size: int) -> None:
    started, link = time.monotonic(), t.http()
    link.socket.sendall(b"GET /v1/keys HTTP/1.1\r\n")
    assert size <= seconds_until_closed(link.socket, started) <= 2 * size + LATE_SECONDS


@stated.STALL_TIME.case(None, single=True)
def a_body_that_does_not_end(t: Trial, size: int) -> None:
    started, link = time.monotonic(), t.http()
    link.socket.sendall(b"PUT /v1/kv/k HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2\r\n\r\nv")
    assert size <= seconds_until_closed(link.socket, started) <= size + stated.HEAD_TIME.size + LATE_SECONDS
