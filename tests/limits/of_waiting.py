"""Cases for clients that wait for an element, cache keys or subscribe."""

from collections.abc import Sequence

from . import stated
from .limit import DIVIDED, KIB, MIB, NEVER, RESP, Refusal
from .of_connections import need_files
from .trial import Trial, chunks, names, pieces, until
from .wire import Resp, checked, readable

# The overhead in bytes that is counted for a blocked command, each of its keys, a tracked key and a subscription.
BLOCKED_BYTES, BLOCKED_KEY_BYTES, TRACKED_BYTES, SUBSCRIPTION_BYTES = 512, 256, 144, 256


def block(t: Trial, parts: Sequence[int]) -> None:
    """Blocks one client for each size in `parts`, with a command that counts as that size, and then serves all clients."""
    links = [t.resp() for _ in parts]
    for link, part in zip(links, parts, strict=True):
        count, rest = divmod(part - BLOCKED_BYTES - len("BLPOP0q") - BLOCKED_KEY_BYTES, BLOCKED_KEY_BYTES + 5)
        keys = names(count, 5)
        link.send("BLPOP", keys[0] + b"k" * rest, *keys[1:], "q", 0)
    until("all wait or are refused", lambda: t.info("blocked_clients") + readable(link.socket for link in links) >= len(links))
    t.ask("RPUSH", "q", *range(len(links)))
    assert len({reply[1] for reply in checked([link.read() for link in links])}) == len(links)


@stated.BLOCKING_COMMAND.case("so many keys", short=True)
def a_client_that_waits_for_many_keys(t: Trial, size: int) -> None:
    block(t, [size])


# A blocked command counts with its size in a log entry, which includes the lengths of its arguments.
@stated.BLOCKED.case("OVERLOADED", slack=512 * KIB)
def clients_that_wait_for_many_keys(t: Trial, size: int) -> None:
    block(t, pieces(size, stated.BLOCKING_COMMAND.size))


@stated.BLOCKED.case("OVERLOADED", slack=512 * KIB)
def many_clients_that_wait(t: Trial, size: int) -> None:
    need_files(size // (32 * KIB))
    block(t, pieces(size, 32 * KIB))


@stated.WORKERS.case(None, flags=stated.LARGE_NODE, shards=NEVER)
def the_workers_of_a_large_application(t: Trial, size: int) -> None:
    need_files(size)
    queues, links = [f"shop:queue:background_task_{number}" for number in range(270)], [t.resp() for _ in range(size)]
    for link in links:
        link.send("BRPOP", *queues, 0)
    until("all wait or are refused", lambda: t.info("blocked_clients") + readable(link.socket for link in links) >= size)
    t.nodes.settle()
    t.ask("RPUSH", queues[-1], *range(size))
    assert len({reply[1] for reply in checked([link.read() for link in links])}) == size


@stated.BEHIND_BLOCKED.case("the wait has ended", slack=KIB, step=KIB)
def commands_behind_one_that_waits(t: Trial, size: int) -> None:
    link, parts, before = t.resp(), pieces(size, MIB), t.info("total_net_input_bytes")
    link.send("BLPOP", "q", 0)
    until("it waits", lambda: t.info("blocked_clients"))
    behind = b"".join(link.pack(["SET", "k", b"v" * (part - 32)]) for part in parts)
    link.socket.sendall(behind)
    until("the node has read everything", lambda: t.info("total_net_input_bytes") >= before + len(behind))
    t.nodes.settle()
    t.ask("RPUSH", "q", "v")
    first, *others = link.exchange(b"", 1 + len(parts))
    assert others == ["OK"] * len(parts)
    if first is None:
        raise Refusal("the wait has ended")


def tracking(t: Trial, *options: bytes | str) -> Resp:
    link = t.resp()
    link.run([["HELLO", 3], ["CLIENT", "TRACKING", "ON", *options]])
    return link


def invalidations(link: Resp, count: int) -> list[object]:
    """Reads `count` replies, and returns what was invalidated before the last."""
    heard = list[object]()
    while count:
        reply = checked(link.read())
        if isinstance(reply, list) and reply[:1] == [b"invalidate"]:
            heard.append(reply[1])
        else:
            count -= 1
    return heard


def track(t: Trial, keys: Sequence[bytes], at_a_time: int) -> None:
    """Reads `keys`, and checks that none is invalidated until one is written."""
    until("the keys of the last trial are forgotten", lambda: t.info("tracking_total_keys") == 0)
    link, heard = tracking(t), list[object]()
    for some in [*chunks(keys, at_a_time), keys[-1:]]:
        link.send("EXISTS", *some)
        heard += invalidations(link, 1)
    if heard:
        raise Refusal("everything is invalidated" if None in heard else "others are invalidated")
    t.ask("SET", keys[0], "v")
    assert link.read() == [b"invalidate", [keys[0]]]


@stated.TRACKED_KEYS.case(None, single=True, short=True, shards=NEVER)
def the_number_of_tracked_keys_is_a_setting(t: Trial, size: int) -> None:
    """Lowers the setting, because with the default the byte limit would be reached first."""
    assert int(t.ask("CONFIG", "GET", "tracking-table-max-keys")[1]) == size
    t.ask("CONFIG", "SET", "tracking-table-max-keys", 1000)
    link = tracking(t)
    for key in names(1001):
        assert link.ask("EXISTS", key) == 0
    assert link.read()[0] == b"invalidate" and t.info("tracking_total_keys") == 1000


@stated.TRACKED_BYTES.case("others are invalidated", step=TRACKED_BYTES + 16, shards=DIVIDED)
def many_tracked_keys(t: Trial, size: int) -> None:
    track(t, names(size // (TRACKED_BYTES + 16), 16), 4096)


@stated.TRACKED_BYTES.case("others are invalidated", step=64 * KIB, shards=DIVIDED)
def long_tracked_keys(t: Trial, size: int) -> None:
    track(t, names(size // (64 * KIB), 64 * KIB - TRACKED_BYTES), 16)


@stated.TRACKED_READ.case("everything is invalidated", short=True)
def a_tracked_read_of_many_keys(t: Trial, size: int) -> None:
    """The keys share one slot, because the read would otherwise be divided among the shards."""
    track(t, [b"{a}" + name for name in names(size)], size)


def broadcast(t: Trial, prefixes: Sequence[bytes]) -> Resp:
    return tracking(t, "BCAST", *(word for prefix in prefixes for word in (b"PREFIX", prefix)))


@stated.PREFIXES.case("at most 1024 prefixes", shards=NEVER)
def many_long_prefixes(t: Trial, size: int) -> None:
    """A prefix must not start with another prefix, and a naive check would compare all pairs."""
    prefixes = names(size, 15 * KIB)
    link = broadcast(t, prefixes)
    t.ask("SET", prefixes[-1], "v")
    assert link.read() == [b"invalidate", [prefixes[-1]]]


@stated.SUBSCRIPTION_BYTES.case("OVERLOADED", step=4 * KIB, shards=DIVIDED)
def many_prefixes_of_a_node(t: Trial, size: int) -> None:
    await_no_subscriptions(t)
    prefixes = names(size // (4 * KIB), 4 * KIB - SUBSCRIPTION_BYTES)
    links = [broadcast(t, some) for some in chunks(prefixes, stated.PREFIXES.size)]
    t.ask("SET", prefixes[-1], "v")
    assert links[-1].read() == [b"invalidate", [prefixes[-1]]]


def invalidate(t: Trial, size: int, count: int) -> None:
    """Sends one write that causes a total of `size` bytes of invalidations across `count` clients."""
    links, keys = [tracking(t, "BCAST") for _ in range(count)], names(-(-size // count // (16 * KIB)), 16 * KIB)
    t.ask("MSET", *(word for key in keys for word in (key, b"v")))
    for link in links:
        left = set(keys)
        while left:
            if (heard := link.read()[1]) is None:
                raise Refusal("everything is invalidated")
            left -= set(heard)


@stated.INVALIDATIONS_OF_ONE.case("everything is invalidated", slack=32 * KIB, flags=stated.SMALL_NODE, short=True)
def many_invalidations_for_a_client(t: Trial, size: int) -> None:
    invalidate(t, size, 1)


@stated.INVALIDATIONS.case("everything is invalidated", slack=MIB)
def many_invalidations_for_all_clients(t: Trial, size: int) -> None:
    invalidate(t, size, 32)


def subscribe(t: Trial, kind: str, topics: Sequence[bytes], is_slow: bool = False) -> Resp:
    link = t.resp(is_slow)
    link.send(kind, *topics)
    for _ in topics:
        checked(link.read())
    return link


def await_no_subscriptions(t: Trial) -> None:
    counts = "pubsub_channels", "pubsub_patterns", "tracking_total_prefixes"
    until("the last trial's subscriptions have ended", lambda: not any(map(t.info, counts)))
    t.start()


@stated.CHANNEL.case("channel", short=True)
def a_long_channel(t: Trial, size: int) -> None:
    name = b"c" * size
    t.ask("PUBLISH", name, "early")
    links = [subscribe(t, "SUBSCRIBE", [name]), subscribe(t, "PSUBSCRIBE", [b"?" * size])]
    t.ask("PUBLISH", name, "m")
    assert [link.read()[-2:] for link in links] == [[name, b"m"]] * 2


@stated.CHANNEL.case("channel|pattern", [RESP])
def a_long_pattern_that_nearly_matches(t: Trial, size: int) -> None:
    link = subscribe(t, "PSUBSCRIBE", [b"*" + b"c" * (size - 2) + b"d", b"end"])
    t.run([["PUBLISH", b"c" * size, "m"], ["PUBLISH", "end", "m"]])
    assert link.read()[-2] == b"end"


def subscribe_to_many(t: Trial, kind: str, size: int, length: int) -> None:
    await_no_subscriptions(t)
    topics = names(size // (SUBSCRIPTION_BYTES + length), length)
    links = [subscribe(t, kind, some) for some in chunks(topics, 16 * MIB // length)]
    until("the leader knows the last one", lambda: t.nodes.links[0].ask("PUBLISH", topics[-1], "m"))
    assert links[-1].read()[-2:] == [topics[-1], b"m"]


@stated.SUBSCRIPTION_BYTES.case("OVERLOADED", step=SUBSCRIPTION_BYTES + 8)
def many_channels(t: Trial, size: int) -> None:
    subscribe_to_many(t, "SUBSCRIBE", size, 8)


@stated.SUBSCRIPTION_BYTES.case("OVERLOADED", step=SUBSCRIPTION_BYTES + 8)
def many_patterns(t: Trial, size: int) -> None:
    subscribe_to_many(t, "PSUBSCRIBE", size, 8)


@stated.SUBSCRIPTION_BYTES.case("OVERLOADED", step=64 * KIB)
def many_long_patterns(t: Trial, size: int) -> None:
    subscribe_to_many(t, "PSUBSCRIBE", size, 64 * KIB - SUBSCRIPTION_BYTES)


@stated.CHANNELS.case(None, single=True, flags=stated.LARGE_NODE)
def a_channel_for_each_user(t: Trial, size: int) -> None:
    subscribe_to_many(t, "SUBSCRIBE", size * (SUBSCRIPTION_BYTES + 40), 40)


def leave_messages_unread(t: Trial, size: int, count: int, length: int) -> None:
    """Each of `count` slow subscribers has a channel of its own."""
    links, parts = {name: subscribe(t, "SUBSCRIBE", [name], is_slow=True) for name in names(count)}, pieces(size // count, length)
    t.run([["PUBLISH", name, b"m" * part] for part in parts for name in links])
    try:
        assert all([len(link.read()[2]) for _ in parts] == parts for link in links.values())
    except (ConnectionError, AssertionError):
        assert t.info("client_output_buffer_limit_disconnections")
        raise Refusal("disconnected") from None


# The kernel buffers up to 4 MiB for each subscriber.
@stated.MESSAGES.case("disconnected", slack=64 * KIB, step=8 * MIB, flags=stated.SMALL_NODE)
def large_messages_for_a_slow_subscriber(t: Trial, size: int) -> None:
    leave_messages_unread(t, size, 1, MIB)


# Each message counts with its channel name and a header.
@stated.MESSAGES.case("disconnected", slack=12 * MIB, step=8 * MIB, flags=stated.SMALL_NODE)
def small_messages_for_a_slow_subscriber(t: Trial, size: int) -> None:
    leave_messages_unread(t, size, 1, 512)


@stated.MESSAGES.case("disconnected", slack=64 * KIB, step=24 * MIB, flags=stated.SMALL_NODE)
def messages_for_several_slow_subscribers(t: Trial, size: int) -> None:
    leave_messages_unread(t, size, 4, MIB)


@stated.RAISED_MESSAGES.case("disconnected", slack=MIB, step=8 * MIB, flags=stated.SMALL_NODE)
def messages_within_a_raised_output_limit(t: Trial, size: int) -> None:
    """The limit exceeds the ceiling of the pool."""
    t.ask("CONFIG", "SET", "client-output-buffer-limit", f"pubsub {stated.RAISED_MESSAGES.size} 0 0")
    leave_messages_unread(t, size, 1, MIB)
