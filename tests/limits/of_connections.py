"""Cases for the resources that all clients of a node share: connections, and memory for unfinished requests and unread replies."""

import resource
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from http.client import IncompleteRead

from . import stated
from .limit import GRPC, HTTP, KIB, MIB, RESP, Missing
from .trial import Trial, concurrently, names, pieces, until
from .wire import Command, Resp, checked, fields, framed, message

OVERLOADED = "OVERLOADED|503.*overloaded|^14 "


def need_files(count: int) -> None:
    if resource.getrlimit(resource.RLIMIT_NOFILE)[0] < count + 1000:
        raise Missing(f"a process may not open {count + 1000} files")


@stated.PIPELINE.case(None, far=4, short=True)
def a_long_pipeline(t: Trial, size: int) -> None:
    assert t.run([["GET", "n"] if at % 2 else ["INCR", "n"] for at in range(size)])[-2:][size % 2] == -(-size // 2)


@stated.PIPELINE_BYTES.case(None, far=8)
def a_pipeline_of_large_writes(t: Trial, size: int) -> None:
    assert set(t.run([large_write(part) for part in pieces(size, 64 * KIB)])) == {"OK"}


@stated.UNREAD_OF_ONE.case(None, far=2)
def a_pipeline_that_is_written_before_it_is_read(t: Trial, size: int) -> None:
    link, parts = t.resp(is_slow=True), pieces(size, 16 * KIB)
    link.socket.sendall(b"".join(link.pack(["ECHO", b"v" * part]) for part in parts))
    assert [len(reply) for reply in link.exchange(b"", len(parts))] == parts


def begin_read(t: Trial) -> Callable[[], int]:
    """Requests `k`, and waits for the start of the reply. Returns a function that reads the rest and returns the value's length."""
    if t.protocol == RESP:
        link = t.resp(is_slow=True)
        link.send("GET", "k")
        link.file.peek(1)
        return lambda: len(checked(link.read()))
    response = t.http(is_slow=True).begin("GET", "/v1/kv/k")
    return lambda: len(response.read())


@stated.UNREAD.case(None, [RESP, HTTP], single=True)
def large_replies_that_nobody_reads(t: Trial, size: int) -> None:
    length = stated.VALUE.size - 8 * KIB
    t.prepare([["SET", "k", b"v" * length]])
    count = size // length
    assert concurrently(lambda _: begin_read(t)(), range(count)) == [length] * count
    assert kept_replies(t, 2 * count, length) <= count


def is_within_limit(link: Resp) -> bool:
    load = dict(line.split(":", 1) for line in link.ask("INFO", "load").decode().split() if ":" in line)
    return int(load["buffer_pool_used_bytes"]) <= int(load["buffer_pool_limit_bytes"])


def kept_replies(t: Trial, count: int, length: int) -> int:
    """Leaves `count` replies unread until the pool is within its limit, and returns how many the node has not evicted."""
    reads, kept = [begin_read(t) for _ in range(count)], 0
    link = t.resp()
    until("the pool is within its limit", lambda: is_within_limit(link))
    for read in reads:
        with suppress(OSError, IncompleteRead):
            kept += read() == length
    return kept


@stated.LARGEST_POOL.case(None, single=True, flags=["--max-memory=6gb"])
def the_pool_of_a_large_node(t: Trial, size: int) -> None:
    length = stated.VALUE.size - 8 * KIB
    t.prepare([["SET", "k", b"v" * length]])
    count = size // length
    assert kept_replies(t, count, length) == count
    assert kept_replies(t, 2 * count, length) <= count


@stated.UNREAD.case(None, [GRPC], slack=64 * KIB, step=64 * MIB, far=3)
def large_responses_wait_their_turn(t: Trial, size: int) -> None:
    parts, link = pieces(size, stated.VALUE.size), t.grpc(is_slow=True)
    t.prepare([["VKV.PUT", "k", b"v" * parts[-1]]])
    calls = [link.open("KV/Range") for _ in parts]
    for call in calls:
        link.send(call, framed(message((1, b"k"))), is_last=True)
    assert fields(t.grpc().ask("KV/Put", message((1, b"small"), (2, b"v"))), 1), "small calls pass"
    assert all(len(fields(fields(link.receive(call), 2)[0], 5)[0]) == parts[-1] for call in calls)


@stated.UNREAD_FREE.case(None, single=True)
def small_replies_pass_while_large_ones_fill_the_pool(t: Trial, size: int) -> None:
    t.prepare([["SET", "small", b"v" * (size - KIB)], ["SET", "k", b"v" * stated.VALUE.size]])
    for _ in pieces(2 * stated.UNREAD.size, stated.VALUE.size):
        begin_read(t)
        assert len(t.ask("GET", "small")) == size - KIB


def paused_client(t: Trial) -> Resp:
    """Returns a connection that is paused for its unread replies."""
    t.prepare([["SET", "k", b"v" * stated.VALUE.size]])
    link = t.resp(is_slow=True)
    link.socket.sendall(link.pack(["GET", "k"]) * 2)
    link.file.peek(1)
    return link


@stated.PAUSED_INPUT.case(None, single=True, flags=stated.SMALL_NODE)
def a_paused_client_can_finish_writing_its_pipeline(t: Trial, size: int) -> None:
    link, parts = paused_client(t), pieces(size - MIB, 16 * KIB)
    link.socket.sendall(b"".join(link.pack(["ECHO", b"v" * part]) for part in parts))
    assert [len(reply) for reply in link.exchange(b"", 2 + len(parts))[2:]] == parts


@stated.UNREAD_STALL.case(None, single=True, flags=stated.SMALL_NODE)
def a_client_that_only_writes_is_disconnected(t: Trial, size: int) -> None:
    link, started = paused_client(t), time.monotonic()
    request = link.pack(["ECHO", b"v" * MIB])
    with suppress(ConnectionError):
        while time.monotonic() - started < 4 * size / 1000:
            link.socket.sendall(request)
        raise AssertionError("the client is still connected")
    assert time.monotonic() - started >= size / 1000


@stated.SMALLEST_POOL.case(None, [RESP], far=4, flags=stated.SMALL_NODE)
def transactions_wait_for_memory(t: Trial, size: int) -> None:
    def transact(part: int) -> object:
        return t.resp().run([["MULTI"], *map(large_write, pieces(part, 16 * KIB)), ["EXEC"]])[-1]
    assert all(concurrently(transact, pieces(size, 16 * MIB)))


@stated.SMALLEST_POOL.case(None, far=3, flags=stated.SMALL_NODE)
def requests_wait_for_memory(t: Trial, size: int) -> None:
    def write(part: int) -> None:
        if t.protocol == RESP:
            t.resp().ask(*large_write(part))
        elif t.protocol == HTTP:
            t.http().ask("PUT", "/v1/kv/k", b"v" * part)
        else:
            t.grpc().ask("KV/Put", message((1, b"k"), (2, b"v" * part)))
    concurrently(write, pieces(size, 16 * MIB))


@stated.SMALLEST_POOL.case(None, [HTTP], far=3, flags=stated.SMALL_NODE)
def commands_over_http_wait_for_memory(t: Trial, size: int) -> None:
    assert set(concurrently(lambda part: t.ask(*large_write(part)), pieces(size, 16 * MIB))) == {"OK"}


@stated.SMALLEST_POOL.case(None, [RESP], far=4, flags=stated.SMALL_NODE)
def reads_wait_for_memory(t: Trial, size: int) -> None:
    assert set(concurrently(lambda part: t.resp().ask("EXISTS", *names(32, part // 32 - 8)), pieces(size, MIB))) == {0}


@stated.FORWARDED.case(None, step=96 * MIB)
def concurrent_writes_never_fill_the_queue_of_the_leader(t: Trial, size: int) -> None:
    assert set(concurrently(lambda part: t.resp().ask(*large_write(part)), pieces(size, MIB))) == {"OK"}


def large_write(part: int) -> Command:
    return ["SET", "k", b"v" * (part - 32)]


def ping(links: Sequence[Resp]) -> None:
    for link in links:
        link.send("PING")
    assert checked([link.read() for link in links]) == ["PONG"] * len(links)


@stated.CONNECTIONS.case("max number of clients reached")
def many_redis_clients(t: Trial, size: int) -> None:
    need_files(size)
    for count in pieces(size - t.info("connected_clients"), 100):
        ping([t.resp() for _ in range(count)])
    assert t.info("connected_clients") == size


@stated.OTHER_CONNECTIONS.case(OVERLOADED, step=9, flags=["--max-connections=8"])
def many_http_clients(t: Trial, size: int) -> None:
    need_files(size)
    t.prepare([["SET", "k", "v"]])
    for count in pieces(size, 100):
        links = [t.http() for _ in range(count)]
        for link in links:
            link.request("GET", "/v1/kv/k")
        assert all(link.answer(link.getresponse()).read() == b"v" for link in links)
