"""Cases for what all clients of a node share: connections, and memory for unfinished requests and unread replies."""

import resource
import signal
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack

from . import stated
from .limit import GRPC, HTTP, KIB, MIB, NEVER, ONLY, RESP, Missing
from .trial import Trial, names, pieces, until
from .wire import Command, Resp, checked, fields, framed, message, readable

OVERLOADED = "OVERLOADED|503.*overloaded|^14 "
# So long that a node does not give up on the others while they are stopped.
LONG_TICKS = "--tick-ms=1000"


def need_files(count: int) -> None:
    if resource.getrlimit(resource.RLIMIT_NOFILE)[0] < count + 1000:
        raise Missing(f"a process may not open {count + 1000} files")


def await_input(t: Trial, before: int, sent: int) -> None:
    until("the node has read everything", lambda: t.info("total_net_input_bytes") >= before + sent)


@stated.PIPELINE.case(None, far=4, short=True)
def a_long_pipeline(t: Trial, size: int) -> None:
    assert t.run([["GET", "n"] if at % 2 else ["INCR", "n"] for at in range(size)])[-2:][size % 2] == -(-size // 2)


@stated.UNREAD_OF_ONE.case(None, far=3)
def a_pipeline_that_is_written_before_it_is_read(t: Trial, size: int) -> None:
    link, parts = t.resp(is_slow=True), pieces(size, 16 * KIB)
    link.socket.sendall(b"".join(link.pack(["ECHO", b"v" * part]) for part in parts))
    assert [len(reply) for reply in link.exchange(b"", len(parts))] == parts


def begin_read(t: Trial) -> Callable[[], int]:
    """Asks for `k`, and waits for the beginning of the answer. Returns what reads the length of the value."""
    if t.protocol == RESP:
        link = t.resp(is_slow=True)
        link.send("GET", "k")
        link.file.peek(1)
        return lambda: len(checked(link.read()))
    response = t.http(is_slow=True).begin("GET", "/v1/kv/k")
    return lambda: len(response.read())


def leave_unread(t: Trial, size: int) -> tuple[int, list[Callable[[], int]]]:
    parts = pieces(size, stated.VALUE.size)
    t.prepare([["SET", "k", b"v" * parts[-1]]])
    return parts[-1], [begin_read(t) for _ in parts]


# The kernel takes up to 4 MiB of each reply.
@stated.UNREAD.case(OVERLOADED, [RESP, HTTP], slack=64 * KIB, step=64 * MIB)
def large_replies_that_nobody_reads(t: Trial, size: int) -> None:
    length, reads = leave_unread(t, size)
    assert [read() for read in reads] == [length] * len(reads)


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
def small_replies_pass_while_large_ones_are_refused(t: Trial, size: int) -> None:
    t.prepare([["SET", "small", b"v" * (size - 16)], ["SET", "large", b"v" * (size + 1)]])
    leave_unread(t, stated.UNREAD.size)
    for length in (8 * MIB, MIB, size + 1):
        t.prepare([["SET", "k", b"v" * length]])
        fill_up(t)
    assert len(t.ask("GET", "small")) == size - 16 and t.link("GET", "large").startswith("OVERLOADED")


def fill_up(t: Trial) -> None:
    """Leaves the value of `k` unread until that is refused."""
    while True:
        link = t.resp(is_slow=True)
        link.socket.sendall(link.pack(["GET", "k"]) * 128)
        if link.file.peek(1).startswith(b"-"):
            return


@stated.UNREAD_STALL.case(None, single=True)
def a_client_that_reads_nothing_loses_its_place(t: Trial, size: int) -> None:
    started = time.monotonic()
    leave_unread(t, 2 * stated.UNREAD.size)

    def is_answered() -> bool:
        time.sleep(1)
        return isinstance(t.link("GET", "k"), bytes)
    until("a stalled client is closed", is_answered)
    assert time.monotonic() - started >= size / 1000


@stated.UNFINISHED.case(OVERLOADED, [RESP], slack=16 * MIB)
def transactions_that_are_not_finished(t: Trial, size: int) -> None:
    parts = pieces(size, 16 * MIB)
    links = [t.resp() for _ in parts]
    for link, part in zip(links, parts, strict=True):
        writes: list[Command] = [["SET", "k", b"v" * (piece - 28)] for piece in pieces(part, 16 * KIB)]
        link.run([["MULTI"], *writes])
    assert all(link.ask("EXEC") for link in links)


@stated.UNFINISHED.case(OVERLOADED, slack=MIB, step=64 * MIB)
def requests_that_are_not_finished(t: Trial, size: int) -> None:
    def begin(part: int) -> Callable[[], object]:
        if t.protocol == RESP:
            link = t.resp()
            link.socket.sendall(link.pack(["SET", "k", b"v" * part])[:-3])
            return lambda: link.exchange(b"v\r\n", 1)
        if t.protocol == HTTP:
            http = t.http()
            http.socket.sendall(b"PUT /v1/kv/k HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s" % (part, b"v" * (part - 1)))

            def finish_body() -> object:
                if not readable([http.socket]):
                    http.socket.sendall(b"v")
                return http.answer()
            return finish_body
        grpc = t.grpc()
        call = grpc.open("KV/Put")
        grpc.send(call, framed(message((1, b"k"), (2, b"v" * part)))[:-1])

        def finish_call() -> object:
            grpc.send(call, b"v", is_last=True)
            return grpc.receive(call)
        return finish_call
    for finish in [begin(part) for part in pieces(size, 16 * MIB)]:
        finish()


def queue(t: Trial, size: int, command: Callable[[int], Command]) -> None:
    """Sends commands of `size` bytes in all while the other nodes are stopped."""
    parts = pieces(size, MIB)
    links, requests = [t.resp() for _ in parts], {part: Resp.pack(command(part)) for part in set(parts)}
    before = t.info("total_net_input_bytes")
    with ExitStack() as stopped:
        for node in t.nodes.all:
            node.process.send_signal(signal.SIGSTOP)
            stopped.callback(node.process.send_signal, signal.SIGCONT)
        # The sockets take it all first: a node gives up on a command after a few seconds.
        for link, part in zip(links, parts, strict=True):
            link.socket.sendall(requests[part])
        t.node.process.send_signal(signal.SIGCONT)
        await_input(t, before, sum(len(requests[part]) for part in parts))
    # Other errors say that a command has waited too long for the stopped nodes.
    checked([reply for link in links if "too many commands wait" in str(reply := link.read())])


def large_write(part: int) -> Command:
    return ["SET", "k", b"v" * (part - 32)]


@stated.QUEUED.case("too many commands wait", slack=MIB, step=4 * MIB, flags=[LONG_TICKS], shards=NEVER)
def reads_that_wait(t: Trial, size: int) -> None:
    queue(t, size, lambda part: ["EXISTS", *names(32, part // 32 - 8)])


# What a leader has proposed is no longer queued.
@stated.QUEUED.case("too many commands wait", slack=MIB, step=96 * MIB, flags=[LONG_TICKS], shards=NEVER)
def writes_that_wait(t: Trial, size: int) -> None:
    queue(t, size, large_write)


@stated.QUEUED_WRITES.case("too many commands wait", slack=MIB, step=96 * MIB, flags=[LONG_TICKS, "--max-memory=64mb"], shards=NEVER)
def writes_that_wait_on_a_small_node(t: Trial, size: int) -> None:
    queue(t, size, large_write)


@stated.ROUTED.case("too many commands wait for shard", slack=MIB, step=4 * MIB, flags=[LONG_TICKS], shards=ONLY)
def writes_that_wait_for_a_shard(t: Trial, size: int) -> None:
    queue(t, size, large_write)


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
