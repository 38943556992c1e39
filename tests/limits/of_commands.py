"""Cases for the sizes of commands, transactions and replies."""

from collections.abc import Sequence

from . import stated
from .limit import HTTP, KIB, MIB, NEVER, RESP, Refusal
from .trial import Trial, chunks, names, pieces, until
from .wire import Command, Resp, checked

# The overhead that a transaction counts for each argument.
ARGUMENT_BYTES = 8


def transact(t: Trial, commands: Sequence[Command]) -> list[object]:
    replies: list[object] = t.link.run([["MULTI"], *commands, ["EXEC"]])[-1]
    assert replies is not None and len(replies) == len(commands)
    return replies


@stated.KEY.case("key", stated.COMMANDS, short=True)
def long_keys_of_each_type(t: Trial, size: int) -> None:
    a, b, c, d, e, f = names(6, size)
    t.run([["SET", a, "v", "EX", 1000], ["HSET", b, "f", "v"], ["RPUSH", c, "v"], ["ZADD", d, 1, "v"], ["XADD", e, "*", "f", "v"], ["RENAME", a, f]])
    assert t.run([["GET", f], ["EXISTS", a, b, c, d, e]]) == [b"v", 4]


@stated.VALUE.case("but the limit is", stated.COMMANDS)
def a_large_string(t: Trial, size: int) -> None:
    assert t.run([["SET", "k", b"v" * size], ["GET", "k"]]) == ["OK", b"v" * size]


@stated.VALUE.case("413", [HTTP])
def a_large_body(t: Trial, size: int) -> None:
    t.http().ask("PUT", "/v1/kv/k", bytes(size))
    assert t.http().ask("GET", "/v1/kv/k") == bytes(size)


@stated.VALUE.case("exceeds|but the limit is", [RESP])
def a_string_that_grows(t: Trial, size: int) -> None:
    assert t.run([["APPEND", "k", b"v" * piece] for piece in pieces(size, MIB)])[-1] == size


@stated.VALUE.case("exceeds|but the limit is", [RESP])
def a_large_element_of_each_type(t: Trial, size: int) -> None:
    large = b"v" * size
    for write in (["HSET", "k", large, 1], ["RPUSH", "k", large], ["SADD", "k", large], ["ZADD", "k", 1, large]):
        assert t.run([write, ["DEL", "k"]]) == [1, 1]  # type: ignore[list-item]


def of_wire_size(words: list[bytes], size: int) -> bytes:
    """Encodes `words` with one more argument, so that the request is `size` bytes long up to the end of that argument."""
    def end(length: int) -> int:
        return head + len(b"$%d\r\n" % length) + length
    head = len(Resp.pack([*words, b""])) - len(b"$0\r\n\r\n")
    length = next(length for length in range(size - head, 0, -1) if end(length) <= size)
    return bytes(Resp.pack([*words, b"v" * length]))


@stated.REQUEST.case("command.*(exceeds|at most|more than)", [RESP])
def a_command_with_few_large_arguments(t: Trial, size: int) -> None:
    assert t.link.exchange(of_wire_size([b"MSET", b"a", b"v" * (size // 2), b"b"], size), 1) == ["OK"]


@stated.REQUEST.case("command.*(exceeds|at most|more than)", [RESP])
def a_command_with_many_small_arguments(t: Trial, size: int) -> None:
    count = size // 48 - 10
    assert t.link.exchange(of_wire_size([b"RPUSH", b"k", *names(count, 41)], size), 1) == [count + 1]


@stated.ARGUMENTS.case("multibulk length", step=2)
def many_keys_are_written_read_and_deleted(t: Trial, size: int) -> None:
    keys = names((size - 1) // 2)
    t.ask("MSET", *(word for key in keys for word in (key, b"v")))
    assert t.ask("MGET", *keys, *keys) == [b"v"] * 2 * len(keys)
    assert t.ask("DEL", *keys, *keys, "absent") == len(keys)


@stated.ARGUMENTS.case("multibulk length")
def many_elements_of_each_type(t: Trial, size: int) -> None:
    members = names(size - 2)
    pairs = [word for member in members[::2] for word in (b"1", member)]
    assert t.run([["SADD", "s", *members], ["DEL", "s"]]) == [len(members), 1]
    assert t.run([["ZADD", "z", *pairs], ["DEL", "z"], ["HSET", "h", *pairs[::-1]]]) == [len(pairs) // 2, 1, len(pairs) // 2]


@stated.ARGUMENTS.case("multibulk length")
def many_arguments_of_a_script(t: Trial, size: int) -> None:
    assert t.ask("EVAL", "return #KEYS", size - 3, *names(size - 3)) == size - 3


@stated.INLINE.case("too big inline request", short=True)
def an_inline_command(t: Trial, size: int) -> None:
    line = (b"EXISTS" + b" k" * size)[:size - 1] + b"k"
    assert t.link.exchange(line + b"\n", 1) == [0]


@stated.DISCARDED.case("invalid bulk length")
def a_refused_argument_is_discarded(t: Trial, size: int) -> None:
    if size > stated.DISCARDED.size:
        t.link.exchange(b"*2\r\n$4\r\nECHO\r\n$%d\r\n" % size, 1)
    t.link.socket.sendall(b"*2\r\n$4\r\nECHO\r\n$%d\r\n" % size)
    for piece in pieces(size, MIB):
        t.link.socket.sendall(bytes(piece))
    t.link.socket.sendall(b"\r\n")
    assert "but the limit is" in t.link.read() and t.ask("PING") == "PONG"


@stated.TRANSACTION.case("a transaction can have at most", short=True)
def a_transaction_of_increments(t: Trial, size: int) -> None:
    assert transact(t, [["INCR", f"n{at % 64}"] for at in range(size)])[-1] == -(-size // 64)


@stated.TRANSACTION.case("a transaction can have at most", shards=NEVER)
def a_transaction_of_many_kinds(t: Trial, size: int) -> None:
    kinds = ["SET s# v EX 1000", "RPUSH l #", "HSET h # v", "ZADD z 1 #", "LPOP l", "XADD x * f #", "GET s0", "PING", "SELECT 0", "PUBLISH c #",
             "RENAME z z", "APPEND a v", "VKV.PUT # v"]
    transact(t, [kinds[at % len(kinds)].replace("#", str(at)).split() for at in range(size)])
    assert t.ask("HLEN", "h") == len(range(2, size, len(kinds)))


@stated.TRANSACTION.case("a transaction can have at most")
def a_transaction_of_reads(t: Trial, size: int) -> None:
    t.prepare([["HSET", "h", "f", "v"]])
    assert transact(t, [["HGETALL", "h"]] * size)[-1] == [b"f", b"v"]


@stated.TRANSACTION.case("a transaction can have at most")
def a_transaction_of_scripts(t: Trial, size: int) -> None:
    assert transact(t, [["EVAL", "return redis.call('INCR', 'n')", 0]] * size)[-1] == size


@stated.TRANSACTION.case("a transaction can have at most")
def a_transaction_that_wakes_clients(t: Trial, size: int) -> None:
    waiting = [t.resp() for _ in range(size // 256)]
    for link in waiting:
        link.send("BLPOP", "q", 0)
    until("all wait", lambda: t.info("blocked_clients") == len(waiting))
    t.start()
    transact(t, [["RPUSH", "q", at] for at in range(size)])
    assert len({checked(link.read())[1] for link in waiting}) == len(waiting)


@stated.TRANSACTION.case("a transaction can have at most")
def a_transaction_in_a_nearly_full_store(t: Trial, size: int) -> None:
    """The node has to try the transaction to find out that it fits."""
    if t.nodes.engines[0] == "memory":
        t.nodes.links[0].must("CONFIG", "SET", "maxmemory", "16mb")
    t.start()
    assert transact(t, [["SETRANGE", f"k{at % 64}", at, "v"] for at in range(size)])[-1] == size


@stated.TRANSACTION_BYTES.case("a transaction can have at most")
def a_transaction_of_large_values(t: Trial, size: int) -> None:
    parts = pieces(size, 8 * MIB)
    transact(t, [["SET", at, b"v" * (part - 4 - 3 * ARGUMENT_BYTES)] for at, part in enumerate(parts)])
    assert t.ask("DBSIZE") == len(parts)


@stated.TRANSACTION_ARGUMENTS.case("a transaction can have at most", step=2)
def a_transaction_of_millions_of_arguments(t: Trial, size: int) -> None:
    def delete(count: int) -> bytes:
        return b"*%d\r\n$3\r\nDEL\r\n" % count + b"$1\r\nk\r\n" * (count - 1)
    parts = pieces(size, 8 * KIB)
    assert t.link.exchange(b"MULTI\r\n" + b"".join(map(delete, parts)) + b"EXEC\r\n", len(parts) + 2)[-1] == [0] * len(parts)


@stated.TRANSACTION_BYTES.case("a transaction can have at most")
def a_transaction_with_long_watched_keys(t: Trial, size: int) -> None:
    keys = names(size // 2 // (32 * KIB), 32 * KIB)
    t.link.run([["WATCH", *some] for some in chunks(keys, 64)])
    transact(t, [["SET", "k", b"v" * (size - len(keys) * 32 * KIB - 4 - 3 * ARGUMENT_BYTES)]])


@stated.WATCHED.case("can watch at most", short=True)
def many_watched_keys(t: Trial, size: int) -> None:
    if t.protocol == HTTP:
        assert t.run([["SET", "k", "v"]], watch=[{"key": key.decode(), "revision": None} for key in names(size)]) == ["OK"]
    else:
        t.ask("WATCH", *names(size))
        transact(t, [["SET", "k", "v"]])


@stated.WATCHED.case("can watch at most", [RESP])
def keys_that_are_watched_in_many_commands(t: Trial, size: int) -> None:
    t.link.run([["WATCH", *some] for some in chunks(names(size), 32)])
    transact(t, [["SET", "k", "v"]])


@stated.DATABASES.case("out of range|below", short=True)
def every_database(t: Trial, size: int) -> None:
    assert t.run([command for db in range(size) for command in (["SELECT", str(db)], ["INCR", "n"])])[1::2] == [1] * size


@stated.REPLY.case("reply|answer", [RESP], slack=8 * KIB, far=4)
# Over HTTP, a value counts twice towards the reply limit while the response is written.
@stated.REPLY.case("reply|answer|JSON response would exceed", [HTTP], slack=2 * MIB, far=4)
def a_reply_of_large_values(t: Trial, size: int) -> None:
    value = b"v" * -(-size // 256)
    t.prepare([["SET", "k", value]])
    assert t.ask("MGET", *["k"] * 256) == [value] * 256


@stated.REPLY.case("reply|answer|JSON response would exceed", stated.COMMANDS, slack=8 * MIB, step=8 * KIB, far=4)
def a_reply_of_many_values(t: Trial, size: int) -> None:
    value = b"v" * 1000
    t.prepare([["RPUSH", "k", *[value] * 1024]])
    count = -(-size // (1024 * 1000))
    replies = t.run([["LRANGE", "k", 0, -1]] * count, transaction=True) if t.protocol == HTTP else transact(t, [["LRANGE", "k", 0, -1]] * count)
    assert replies == [[value] * 1024] * count


@stated.REPLY.case("UNKNOWN|reply", [RESP], slack=64 * KIB, far=4)
def a_reply_of_a_transaction_that_writes(t: Trial, size: int) -> None:
    value = b"v" * -(-size // 256)
    t.prepare([["SET", "k", value]])
    assert transact(t, [["INCR", "n"], *[["GET", "k"]] * 256]) == [1, *[value] * 256]


@stated.DELIVERED.case("the next call has the others", step=1024)
def many_fields_of_a_stream(t: Trial, size: int) -> None:
    count = size // 1024
    t.prepare([["XGROUP", "CREATE", "x", "g", 0, "MKSTREAM"], *(["XADD", "x", f"{at + 1}-0", *["f"] * 1024] for at in range(count))])
    delivered = len(first_stream(t.ask("XREADGROUP", "GROUP", "g", "a", "STREAMS", "x", ">")))
    if delivered < count:
        assert len(first_stream(t.ask("XREADGROUP", "GROUP", "g", "a", "STREAMS", "x", ">"))) == count - delivered
        assert len(t.ask("XCLAIM", "x", "g", "b", 0, *(f"{at + 1}-0" for at in range(count)))) == delivered
        raise Refusal("the next call has the others")
    assert len(t.ask("XAUTOCLAIM", "x", "g", "b", 0, 0, "COUNT", count)[1]) == count


def first_stream(reply: list[list[list[object]]]) -> Sequence[object]:
    """Returns the first stream's entries. The reply is a list of pairs in RESP, and a map in HTTP."""
    return reply[0][1] if len(reply) == 1 else reply[1]


@stated.IMPORT_POSITION.case("a position has at most", short=True, shards=NEVER)
def the_position_of_an_import(t: Trial, size: int) -> None:
    assert t.run([["IMPORT", "STEP", 0, 1, b"p" * size], ["IMPORT", "STATUS"], ["IMPORT", "END"]])[1][1] == b"p" * size
