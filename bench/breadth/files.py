"""Measures the CPU time per key to write all data to a file, and to load it from a file."""

import os
import statistics
from pathlib import Path

from kit.commands import output_of
from kit.errors import Failed
from kit.http import http_
from kit.node import Node
from kit.polling import until

from .clients import Pipeline
from .data import application
from .meter import Meter
from .resources import each_side
from .rounds import median_pair
from .row import Measurement, Pair
from .servers import Servers, nothing
from .sides import Valkey
from .values import text


def runs(servers: Servers) -> range:
    return range(3 if servers.effort.measures else 1)


def write_snapshot(servers: Servers) -> None:
    """Grows the log until the node starts a snapshot, so that little of the log follows that snapshot."""
    connection = servers.connect(Pipeline)

    def snapshots() -> bytes:
        return http_("GET", servers.leader.port, "/metrics").body.split(b"\nquorate_snapshots_made_total ")[1].split()[0]

    def grow() -> bool:
        connection.load([f"SET filler {text(2_000_000)}"])
        servers.meter.settle(0.1)
        return snapshots() != before

    before = snapshots()
    until("the node starts a snapshot", grow)


def restart(*, from_snapshot: bool) -> Measurement:
    """Kills the server, and measures the start until the first read."""

    def figure(servers: Servers) -> float:
        servers.prepare(application)
        if from_snapshot and isinstance(servers, Valkey):
            servers.call("BGREWRITEAOF")
            servers.await_files()
        elif from_snapshot:
            write_snapshot(servers)
        keys, samples = servers.call("DBSIZE"), []
        for _ in runs(servers):
            servers.restart()
            until("the server has restarted", lambda: servers.call("DBSIZE") == keys)
            samples.append(servers.meter.cpu() / keys * 1e6)
        return statistics.median(samples)

    return each_side(figure)


def tool_cpu(servers: Servers, *arguments: str) -> float:
    """Returns the CPU time that a `quorate` command takes, in its own process and in the servers."""
    seconds: list[float] = []
    children_before = sum(os.times()[2:4])
    with servers.meter.working(seconds):
        output_of(servers.cluster.binary, *arguments, "--addr", servers.leader.addr)
    return seconds[0] + sum(os.times()[2:4]) - children_before


def saved_file(servers: Servers) -> Path:
    return servers.work / "saved" if servers.is_quorate else Path(servers.leader.dir, "dump.rdb")


def save_cpu(servers: Servers, *command: str) -> float:
    """Writes `saved_file` with a `quorate` command, or on a peer with SAVE."""
    if servers.is_quorate:
        saved_file(servers).unlink(missing_ok=True)
        return tool_cpu(servers, *command, str(saved_file(servers)))
    before = servers.meter.cpu()
    servers.call("SAVE")
    return servers.meter.cpu() - before


def saving(*command: str) -> Measurement:
    def measure(ours: Servers, theirs: Servers) -> Pair:
        ours.prepare(application)
        theirs.prepare(application)
        scale = 1e6 / ours.call("DBSIZE")
        return median_pair([(save_cpu(ours, *command) * scale, save_cpu(theirs, *command) * scale) for _ in runs(ours)])

    return measure


def import_cpu(servers: Servers, file: Path, keys: int) -> float:
    """On a peer, the equivalent of an import is that each server loads the file when it starts."""
    if servers.is_quorate:
        servers.prepare(nothing)
        seconds = tool_cpu(servers, "import", str(file), "--compare", "0")
        if servers.call("DBSIZE") != keys:
            raise Failed("keys are missing after the import")
        return seconds
    loader = Node(servers.cluster.binary, "loader", servers.work / "loader", is_control=True)
    loader.start("--bind", loader.host, "--port", str(loader.port), "--dir", str(file.parent), "--save", "")
    try:
        until("the file is loaded", lambda: servers.call("DBSIZE", node=loader) == keys)
        return servers.size * Meter([loader], servers.effort).cpu()
    finally:
        loader.kill()


def importing(ours: Servers, theirs: Servers) -> Pair:
    theirs.prepare(application)
    save_cpu(theirs, "export")
    keys, file = theirs.call("DBSIZE"), saved_file(theirs)
    return import_cpu(ours, file, keys) / keys * 1e6, import_cpu(theirs, file, keys) / keys * 1e6
