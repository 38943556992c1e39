"""Measures idle activity, memory and expiry, once on each side."""

import random
from collections.abc import Callable

from kit.polling import until

from .clients import Pipeline, batches
from .row import Measurement
from .servers import Servers, nothing
from .values import text


def each_side(figure: Callable[[Servers], float]) -> Measurement:
    return lambda ours, theirs: (figure(ours), figure(theirs))


def mass_expiry(servers: Servers) -> float:
    servers.prepare(nothing)
    keys = servers.effort.scaled(50_000)
    commands = list(batches(f"SET session:{number} {text(100)} PX 300" for number in range(keys)))
    seconds: list[float] = []
    with servers.meter.working(seconds):
        servers.connect(Pipeline).load_batches(commands)
        until("the keys have expired", lambda: servers.call("DBSIZE") == 0)
    return seconds[0] / keys * 1e6


def idle_cpu(servers: Servers, connections: int = 0) -> float:
    servers.prepare(nothing)
    for _ in range(servers.effort.scaled(connections)):
        servers.connect(Pipeline).load(["PING"])
    return servers.meter.measure_idle_rate(2) * 1e3


def memory_per_connection(servers: Servers) -> float:
    connections = servers.effort.scaled(5000)
    before = servers.meter.resident_bytes()
    for _ in range(connections):
        servers.connect(Pipeline).load(["GET missing"])
    servers.meter.pause(3)  # Both servers shrink the buffers of idle connections.
    return (servers.meter.resident_bytes() - before) / connections


def memory_per_key(command: Callable[[str], str], count: int) -> Measurement:
    def figure(servers: Servers) -> float:
        # Fill the log's cache and other buffers first, so that only the keys add memory.
        connection, keys = servers.connect(Pipeline), servers.effort.scaled(count)
        connection.load(f"SET warm {text(1000)}" for _ in range(servers.effort.scaled(50_000)))
        servers.meter.settle(0.15)
        before = servers.meter.resident_bytes()
        random.seed(0)
        connection.load(command(f"user:{number:07}") for number in random.sample(range(keys), keys))
        servers.meter.settle(0.3)
        return (servers.meter.resident_bytes() - before) / keys

    return each_side(figure)
