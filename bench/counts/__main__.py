"""Prints the counts, and exits with 1 if one is beyond its limit."""

import os
import resource
import shutil
import signal
import sys
import tempfile
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path

from . import Row, callgrind, cluster, disk, instructions, lone, queues, threads

# The function that measures, and the programs that it needs.
Part = tuple[Callable[[str, Path], Iterable[Row]], list[str]]

COUNTS: dict[str, Part] = {
    "lone": (lone.count, ["perf"]),
    "instructions": (instructions.count, callgrind.TOOLS),
    "threads": (threads.count, callgrind.TOOLS),
    "cluster": (cluster.count, ["perf", "redis-benchmark"]),
    "disk": (disk.count, ["perf"]),
}
# These parts measure CPU time, which requires an idle host, so they run only on request.
TIMINGS: dict[str, Part] = {
    "queues": (partial(queues.count, size=queues.FULL), ["node"]),
    "queues-quick": (partial(queues.count, size=queues.QUICK), ["node"]),
}
PARTS = COUNTS | TIMINGS


def main() -> int:
    if len(sys.argv) < 2 or not os.path.isfile(sys.argv[1]) or not set(sys.argv[2:]) <= set(PARTS):
        sys.exit("usage: bench/counts/run BINARY " + " ".join(f"[{name}]" for name in PARTS))
    # Exiting through an exception stops the nodes.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    # perf opens a file for each event of each thread.
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    beyond = 0
    for name in sys.argv[2:] or COUNTS:
        count, tools = PARTS[name]
        if missing := [tool for tool in tools if not shutil.which(tool)]:
            sys.exit(f"{name} needs {', '.join(missing)}")
        with tempfile.TemporaryDirectory(prefix="quorate-counts-") as work:
            for what, found, limit in count(os.path.abspath(sys.argv[1]), Path(work)):
                is_beyond = limit is not None and found > limit
                print(f"{what:76}{found:9.2f}" + (f"  limit {limit}" if limit else "") + ("  TOO MANY" if is_beyond else ""))
                beyond += is_beyond
    return int(beyond > 0)


sys.exit(main())
