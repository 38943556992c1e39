"""Kills the leader of a split in a chosen step. Follows the nodes' logs, because the status reports can skip a short step."""

import contextlib
import os
import re
import time
from collections.abc import Callable

from kit.cluster import Cluster
from kit.node import Node
from kit.process import clock

BEGINS = r"the split of .* begins"
# For each step, the line that the parent's leader logs, and a later line that shows that a kill came too late.
STEPS = {
    "planned": (BEGINS, "the slots of the split are served here no more"),
    "copying": ("the new shard is copying", "the new shard is forking"),
    "forking": ("the new shard is forking", "the split has ended"),
    "cleaning": ("the split has ended", BEGINS),
}
POLL_SECONDS = 0.0005


def kill_in_step(machines: Cluster, steps: list[str], is_done: Callable[[], bool], deaths: list[float]) -> str | None:
    """Kills and restarts the next node that reaches one of `steps`, and adds the time to `deaths`. Returns the step if the kill came in time."""
    with contextlib.ExitStack() as stack:
        logs = {node: stack.enter_context(open(node.log, errors="replace")) for node in machines.members}
        for log in logs.values():
            log.seek(0, os.SEEK_END)
        unfinished: dict[Node, str] = dict.fromkeys(logs, "")
        while not is_done():
            for node, log in logs.items():
                text = unfinished[node] + log.read()
                unfinished[node] = text.rpartition("\n")[2]
                for step in steps:
                    reached, passed = STEPS[step]
                    if found := re.search(reached, text):
                        node.kill()
                        deaths.append(time.time())
                        is_late = re.search(passed, text[found.end():] + log.read())
                        print(f"    {clock()} killed {node.name} {'after' if is_late else 'in'} the step {step}")
                        node.start()
                        machines.wait()
                        return None if is_late else step
            time.sleep(POLL_SECONDS)
    return None
