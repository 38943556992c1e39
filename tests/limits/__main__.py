"""Runs each case at half of its limit, at the limit and just past it, through the leader and through a follower."""

import argparse
import importlib
import os
import re
import resource
import sys
import time
import traceback
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

from kit.errors import SKIPPED
from kit.folders import Folder

from . import pages
from .limit import DIVIDED, FLOOR_SECONDS, MIB, NEVER, Case, Limit, Missing, Refusal
from .nodes import Nodes
from .stated import LIMITS
from .trial import Trial, clear

HERE = Path(__file__).resolve().parent
# The maximum ratio of the costs when the size doubles. Quadratic work would have a ratio of four.
RATIO_MAX = 2.5
# A snapshot or a compaction may distort one measurement, but not all of them.
ROUNDS = 3
# The leader's engine comes first.
ENGINES = {"memory": ["memory"] * 3, "disk": ["disk"] * 3, "mixed": ["memory", "disk", "memory"]}
# A debug binary is about this many times slower, so its ticks are lengthened by the same factor.
DEBUG_FACTOR = 10
TICK_MS = 30


def attempt(nodes: Nodes, node: Any, protocol: str, case: Case, size: int) -> tuple[float, str | None]:
    """Runs one request. Returns its CPU time, and the error message if it was rejected."""
    refusal = None
    with Trial(nodes, node, protocol) as trial:
        try:
            case.request(trial, size)
        except Refusal as refused:
            refusal = str(refused)
        nodes.settle()
        seconds = nodes.seconds() - trial.started
    clear(nodes)
    nodes.check()
    return seconds, refusal


def judge(nodes: Nodes, node: Any, protocol: str, limit: Limit, case: Case) -> str:
    def cost(size: int, expected: str | None = None) -> float:
        seconds, refusal = attempt(nodes, node, protocol, case, size)
        if expected is None:
            assert refusal is None, f"{size} was refused: {refusal[:300]}"
        else:
            assert refusal is not None, f"{size} was not refused"
            assert re.search(expected, refusal), f"the refusal of {size} does not say `{expected}`: {refusal[:300]}"
        return seconds

    def is_in_proportion(large: float, small: float) -> bool:
        return large <= RATIO_MAX * max(small, FLOOR_SECONDS)

    most = max(limit.size // (nodes.shards + 1), MIB) if case.shards == DIVIDED else limit.size
    if case.is_single:
        cost(most)
        return "holds"
    size, rounds = most - case.slack, list[tuple[float, float]]()
    while not rounds or not is_in_proportion(*rounds[-1]):
        assert len(rounds) < ROUNDS, "seconds at the limit and at half of it: " + ", ".join(f"{full:.2f} and {half:.2f}" for full, half in rounds)
        half = cost(size // 2)
        if rounds:
            # The half-size request reused memory from the previous request. Warm up, or only the full size would pay for allocating new pages.
            cost(size)
        rounds.append((cost(size), half))
    full, half = rounds[-1]
    for beyond in [most + case.step, *([most * case.far] if case.far else [])]:
        allowed = full * beyond / size
        is_quick = any(is_in_proportion(cost(beyond, case.refusal), allowed) for _ in range(ROUNDS))
        assert is_quick, f"{beyond} costs more than {RATIO_MAX} times what the request at the limit would"
    return f"{half:.2f} s at half, {full:.2f} s at the limit"


def judge_in_any_database(nodes: Nodes, node: Any, protocol: str, limit: Limit, case: Case) -> str:
    """Checks a case. With shards, a case that mixes slots is repeated in database 1, as an application would be."""
    nodes.database = 0
    if not (nodes.shards and case.shards == DIVIDED):
        try:
            return judge(nodes, node, protocol, limit, case)
        except (AssertionError, Refusal) as error:
            if not (nodes.shards and "CROSSSLOT" in str(error)):
                raise
        clear(nodes)
    nodes.database = 1
    return f"{judge(nodes, node, protocol, limit, case)}, in database 1"


class Clusters(ExitStack):
    """Provides new nodes for each case. Short cases share nodes, because starting nodes takes longer than such a case."""

    def __init__(self, options: argparse.Namespace) -> None:
        super().__init__()
        self.options = options
        self.shared: tuple[object, Nodes] | None = None

    def nodes(self, case: Case, engine: str) -> Nodes:
        # Do not share nodes with an `is_single` case, because it may permanently change settings or members.
        kind = (case.flags, engine) if self.options.short and not case.is_single else object()
        if self.shared is None or self.shared[0] != kind:
            self.close()
            self.folder = self.enter_context(Folder("quorate-limits-"))
            nodes = Nodes(self.options.binary, self.folder.path, ENGINES[engine], self.options.tick_ms, case.flags, self.options.shards)
            self.shared = kind, self.enter_context(closing(nodes))
        return self.shared[1]


def run(limit: Limit, case: Case, engine: str, clusters: Clusters) -> int:
    options = clusters.options
    name, started = f"{limit.name}/{case.request.__name__} ({engine})", time.monotonic()
    ways = [(protocol, role) for protocol in case.protocols if protocol in options.via.split(",")
            for role in (["follower"] if case.is_single else options.through.split(","))]
    if not ways or (options.shards and case.shards == NEVER):
        return 0
    print(name)
    way, nodes = "start", clusters.nodes(case, engine)
    try:
        if not nodes.all:
            nodes.start(is_steady=not case.is_single)
        nodes.longest_pause.value = 0
        for protocol, role in ways:
            way = f"{protocol} through the {role}"
            print(f"  {way}: {judge_in_any_database(nodes, getattr(nodes, role), protocol, limit, case)}")
    except Missing as missing:
        print(f"  skipped: {missing}")
        return SKIPPED
    except Exception as error:
        place = [frame for frame in traceback.extract_tb(error.__traceback__) if Path(frame.filename).name.startswith(("of_", "__main"))][-1]
        print(f"  FAILED {name}, {way}: {type(error).__name__}: {error} ({Path(place.filename).name}:{place.lineno})")
        for node in nodes.all[:3]:
            print(f"    {node.name} ({node.process.poll() or 'runs'}): {node.tail()[-400:]}")
        clusters.folder.keep = True
        clusters.shared = None
        return 1
    print(f"  passed in {time.monotonic() - started:.0f} s; the longest pause {nodes.longest_pause.value * 1000:.0f} ms, "
          f"at most {nodes.peak_bytes() // MIB} MiB")
    return 0


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/limits/run")
    parser.add_argument("--check", action="store_true", help="only compares the list with the manual and with limits.rs")
    parser.add_argument("--list", action="store_true", help="prints the limits and their cases")
    parser.add_argument("--short", action="store_true", help="the quick cases, for a debug binary, on members with different engines")
    parser.add_argument("--only", help="limits or cases, with commas between them")
    parser.add_argument("--engine", choices=list(ENGINES), help="default: memory and disk")
    parser.add_argument("--shards", type=int, default=0, help="gives the nodes so many shards")
    parser.add_argument("--via", default="resp,http,grpc,json", help="protocols; json is etcd's gateway")
    parser.add_argument("--through", default="leader,follower", choices=["leader", "follower", "leader,follower"])
    parser.add_argument("--tick-ms", type=int, help=f"default: {TICK_MS}, as in a node. Raise it on a machine that has other work")
    options = parser.parse_args()
    options.tick_ms = options.tick_ms or TICK_MS * (DEBUG_FACTOR if options.short else 1)
    options.binary = os.path.abspath(os.environ["QUORATE_TEST_BINARY"])
    known = {name for limit in LIMITS for name in (limit.name, *(case.request.__name__ for case in limit.cases))}
    if options.only and (unknown := set(options.only.split(",")) - known):
        parser.error(f"there is no {', '.join(sorted(unknown))}: see --list")
    if not (options.check or options.list or os.access(options.binary, os.X_OK)):
        parser.error(f"{options.binary} is missing: run cargo build")
    return options


def main() -> int:
    for path in sorted(HERE.glob("of_*.py")):
        importlib.import_module(f"limits.{path.stem}")
    options = parse()

    def read(path: str) -> str:
        return (HERE.parent.parent / path).read_text()
    if differences := pages.differences(LIMITS, read) or list(pages.overlooked(LIMITS, read)):
        print(*differences, sep="\n")
        return 1
    if options.list:
        for limit in LIMITS:
            print(f"{limit.name}, {limit.figure}:", ", ".join(limit.elsewhere or [case.request.__name__ for case in limit.cases]))
    if options.check or options.list:
        return 0
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    engines = [options.engine] if options.engine else ["mixed"] if options.short else ["memory", "disk"]
    chosen = [(limit, case) for limit in LIMITS for case in limit.cases
              if ({limit.name, case.request.__name__} & set(options.only.split(",")) if options.only else case.is_short or not options.short)]
    chosen.sort(key=lambda it: (it[1].is_single, list(it[1].flags)))
    with Clusters(options) as clusters:
        codes = [(case.request.__name__, run(limit, case, engine, clusters))
                 for limit, case in chosen for engine in (engines[:1] if case.is_single else engines)]
    if failed := sorted({name for name, code in codes if code == 1}):
        print(f"to repeat what has failed: tests/limits/run {' '.join(sys.argv[1:])} --only {','.join(failed)}")
        return 1
    return max((code for _, code in codes), default=0)


sys.exit(main())
