"""System calls, sleeps and syncs of three nodes, for one client that pauses after each reply."""

import time
from pathlib import Path

from . import Row
from .nodes import during, metric, running

COMMANDS, PAUSE_SECONDS = 1000, 0.005
# The time for the logs to preallocate their next segments after the first write. The idle baseline is measured for the
# same time.
REST_SECONDS = 8


def count(binary: str, work: Path) -> list[Row]:
    # Long ticks keep heartbeats out of the counts.
    with running(binary, work, "--tick-ms=500") as nodes:
        link = nodes[0].resp()
        link.must("SET", "k", "v")
        time.sleep(REST_SECONDS)
        idle = during(nodes, lambda: time.sleep(REST_SECONDS))

        def each(*words: str) -> tuple[float, float]:
            def send() -> None:
                for _ in range(COMMANDS):
                    link.must(*words)
                    time.sleep(PAUSE_SECONDS)
            busy = during(nodes, send)
            return busy.above(idle, "calls") / COMMANDS, busy.above(idle, "sleeps") / COMMANDS

        def syncs() -> float:
            return sum(metric(node, "log_fsyncs_total") for node in nodes)

        get_calls, _ = each("GET", "k")
        before = syncs()
        set_calls, set_sleeps = each("SET", "k", "v" * 256)
        return [("a lone GET: system calls of all nodes", get_calls, 9.6),
                ("a lone SET: syncs of all nodes", (syncs() - before) / COMMANDS, 2.3),
                ("a lone SET: system calls of all nodes", set_calls, 19),
                ("a lone SET: sleeps of all threads", set_sleeps, 10.5)]
