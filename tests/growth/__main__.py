"""Grows three unsharded nodes to nine nodes and shrinks them again under client load. With --waits, measures command latency instead."""

import argparse
import os
import random

from kit.errors import Dead, Failed
from kit.folders import run_suite

from . import applications, documents, journey, search, waits


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/growth/run", description=__doc__)
    parser.add_argument("--kills", action="store_true", help="kill -9 a node and the waiting command at each step")
    parser.add_argument("--applications", action="store_true", help="instead, give real job queues and caches their own shards; includes --documents")
    parser.add_argument("--documents", action="store_true", help="instead, run programs that use JSON and search; with --kills, only the agents")
    parser.add_argument("--waits", action="store_true", help="measure the longest wait of a command in splits and moves")
    parser.add_argument("--rate", type=int, default=30_000, help="with --waits: at most so many writes a second")
    parser.add_argument("--engine", choices=["memory", "disk"], default="memory")
    parser.add_argument("--seed", type=int, default=int(os.environ.get("QUORATE_TEST_SEED", random.getrandbits(32))))
    options, binary = parser.parse_args(), os.path.abspath(os.environ["QUORATE_TEST_BINARY"])
    if not os.access(binary, os.X_OK):
        parser.error(f"{binary} is missing: run cargo build --release")
    if options.waits and (options.kills or options.applications or options.documents):
        parser.error("--waits can't be combined with --kills, --applications or --documents")
    mode = f"--waits --rate {options.rate}" if options.waits else f"{'--kills ' * options.kills}--seed {options.seed}"
    if options.applications:
        mode = "--applications" + " --kills" * options.kills
    elif options.documents:
        mode = "--documents" + " --kills" * options.kills
    line = f"tests/growth/run {mode} --engine {options.engine}"
    print(line)
    try:
        if options.waits:
            faults = waits.measure(binary, options.engine, options.rate)
        elif options.applications or options.documents:
            faults = documents.check(binary, options.engine, options.kills)
            if not options.kills:
                faults += search.check(binary, options.engine)
            if options.applications:
                faults += applications.separate(binary, options.engine, options.kills)
        else:
            faults = journey.travel(binary, options.engine, random.Random(options.seed), options.kills)
    except (Dead, Failed) as failure:
        faults = [str(failure)]
    print(*faults, f"FAILED: {line}" if faults else "passed", sep="\n")
    return 1 if faults else 0


run_suite(main)
