"""System calls, sleeps and syncs of three nodes, for one client that pauses after each reply."""

import re
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import kit

from . import Row

COMMANDS, PAUSE_SECONDS = 1000, 0.005
# The logs fill their next segments after the first write. Then the idle nodes are counted for as long.
REST_SECONDS = 8


def metric(node: Any, name: str) -> float:
    found = re.search(rf"^quorate_{name} (\S+)$", kit.http_("GET", node.port, "/metrics").body.decode(), re.M)
    return float(found[1]) if found else 0


def sleeps(nodes: Sequence[Any]) -> int:
    states = (path.read_text() for node in nodes for path in Path(f"/proc/{node.process.pid}/task").glob("*/status"))
    return sum(int(state.split("\nvoluntary_ctxt_switches:")[1].split()[0]) for state in states)


def during(nodes: Sequence[Any], work: Callable[[], None]) -> tuple[int, int, float]:
    """The system calls and sleeps of all threads during `work`, and its seconds."""
    pids = ",".join(str(node.process.pid) for node in nodes)
    # perf counts while its shell lives, which is until its input ends.
    command = ["perf", "stat", "-x,", "-e", "raw_syscalls:sys_enter", "-p", pids, "--", "sh", "-c", "echo; cat"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as perf:
        assert perf.stdout is not None
        perf.stdout.readline()
        began, before = time.monotonic(), sleeps(nodes)
        work()
        slept, seconds = sleeps(nodes) - before, time.monotonic() - began
        printed = perf.communicate()[1]
    calls = re.search(r"^(\d+),", printed, re.M)
    if not calls:
        sys.exit(f"perf can't count system calls here, which usually takes root: {printed}")
    return int(calls[1]), slept, seconds


def count(binary: str, work: Path) -> list[Row]:
    with ExitStack() as stack:
        nodes = list[Any]()
        for name in ("n1", "n2", "n3"):
            entrance = f"--join={nodes[0].addr}" if nodes else "--bootstrap=true"
            # Long ticks keep heartbeats out of the counts.
            nodes.append(kit.Node(binary, name, str(work / name), "--tick-ms=500", entrance).start())
            stack.callback(nodes[-1].kill)
            nodes[-1].ready(90)
        kit.until("three voters", lambda: metric(nodes[0], "voters") == 3, 60)
        link = nodes[0].resp()
        link.must("SET", "k", "v")
        time.sleep(REST_SECONDS)
        idle_calls, idle_sleeps, idle_seconds = during(nodes, lambda: time.sleep(REST_SECONDS))

        def each(*words: str) -> tuple[float, float]:
            def send() -> None:
                for _ in range(COMMANDS):
                    link.must(*words)
                    time.sleep(PAUSE_SECONDS)
            calls, slept, seconds = during(nodes, send)
            return (calls - idle_calls * seconds / idle_seconds) / COMMANDS, (slept - idle_sleeps * seconds / idle_seconds) / COMMANDS

        def syncs() -> float:
            return sum(metric(node, "log_fsyncs_total") for node in nodes)

        get_calls, _ = each("GET", "k")
        before = syncs()
        set_calls, set_sleeps = each("SET", "k", "v" * 256)
        return [("a lone GET: system calls of all nodes", get_calls, 9.6),
                ("a lone SET: syncs of all nodes", (syncs() - before) / COMMANDS, 2.3),
                ("a lone SET: system calls of all nodes", set_calls, 19),
                ("a lone SET: sleeps of all threads", set_sleeps, 10.5)]
