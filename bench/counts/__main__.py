"""Prints the counts, and exits with 1 if one is beyond its limit."""

import argparse
import os
import resource
import shutil
import signal
import sys
from collections.abc import Callable, Iterable
from functools import partial

from kit.folders import Folder

from . import Row, callgrind, cluster, disk, instructions, lone, queues, search, threads, vectors, words

# The function that measures, and the programs that it needs.
Part = tuple[Callable[..., Iterable[Row]], list[str]]

COUNTS: dict[str, Part] = {
    "lone": (lone.count, ["perf"]),
    "instructions": (instructions.count, callgrind.TOOLS),
    "threads": (threads.count, callgrind.TOOLS),
    "cluster": (cluster.count, ["perf", "redis-benchmark"]),
    "disk": (disk.count, ["perf"]),
    "search": (search.count, callgrind.TOOLS),
    "words": (words.count, callgrind.TOOLS),
}
# These parts measure time, which requires an idle host, so they run only on request.
TIMINGS: dict[str, Part] = {
    "queues": (partial(queues.count, size=queues.FULL), ["node"]),
    "queues-quick": (partial(queues.count, size=queues.QUICK), ["node"]),
    "vectors": (vectors.count, []),
}
PARTS = COUNTS | TIMINGS
SIZED, SIZE_MIN = {"search", "words", "vectors"}, 1000


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="bench/counts/run", description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("parts", nargs="*", default=list(COUNTS), help=", ".join(PARTS))
    parser.add_argument("--size", type=int, help="the number of documents for search, words and vectors")
    options = parser.parse_intermixed_args()
    if not os.path.isfile(options.binary) or not set(options.parts) <= set(PARTS):
        parser.error(f"name an existing binary, and any of these parts: {', '.join(PARTS)}")
    if options.size is not None and (options.size < SIZE_MIN or not set(options.parts) <= SIZED):
        parser.error(f"--size must be at least {SIZE_MIN}, and applies only to search, words and vectors")
    return options


def main() -> int:
    options = parse()
    # Exiting through an exception stops the nodes.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    # perf opens a file for each event of each thread.
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    beyond = 0
    for name in options.parts:
        count, tools = PARTS[name]
        if options.size:
            count = partial(count, size=options.size)
        if missing := [tool for tool in tools if not shutil.which(tool)]:
            sys.exit(f"{name} needs {', '.join(missing)}")
        with Folder("quorate-counts-") as work:
            for what, found, limit in count(os.path.abspath(options.binary), work.path):
                is_beyond = limit is not None and found > limit
                print(f"{what:76}{found:9.2f}" + (f"  limit {limit}" if limit else "") + ("  TOO MANY" if is_beyond else ""))
                beyond += is_beyond
                work.keep |= is_beyond
    return int(beyond > 0)


sys.exit(main())
