"""Counts the instructions of each family of commands in two binaries, and exits with 1 if a family needs more in the first."""

import argparse
import os
import shutil
import signal
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from counts import callgrind
from counts.instructions import SLOWDOWN
from counts.nodes import DEADLINE_SECONDS
from families import FAMILIES
from family_clients import Family, execute
from kit.errors import Failed
from kit.folders import Folder
from kit.node import Node
from kit.resp import Resp

# Hash seeds, ticks and the order of threads change the count of one binary slightly from run to run. Without a tolerance, this noise
# would decide for a family whose time is spent in code that a profile does not change, such as libc, Lua or a vectorized loop.
TOLERANCE = 0.01
# A family that exceeds the tolerance gets up to this many times the usual number of runs.
RETRY_FACTOR = 3
# With the slowed clock, a tick takes two seconds, so most runs contain none.
TICK = "--tick-ms=5"
SIZE_MIN, SIZE_MAX, RUNS_MAX = 10, 2000, 20
# The disk engine's cache is much smaller than the data of its families.
ENGINE_FLAGS = {"memory": [], "disk": ["--engine=disk", "--cache-size=1mb"]}


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="packaging/pgo/compare", description=__doc__)
    parser.add_argument("pgo", help="the profile-guided binary")
    parser.add_argument("dist", help="the result of `cargo build --profile dist` for the same commit and toolchain")
    parser.add_argument("families", nargs="*", default=list(FAMILIES), help=f"default: all of {', '.join(FAMILIES)}")
    parser.add_argument("--size", type=int, default=200, help="scales the data and the requests; a small size is noisy (default: 200)")
    parser.add_argument("--runs", type=int, default=3, help="the lowest count of this many runs is compared (default: 3)")
    options = parser.parse_intermixed_args()
    for binary in options.pgo, options.dist:
        if not os.path.isfile(binary) or not os.access(binary, os.X_OK):
            parser.error(f"{binary} is not an executable file")
    if unknown := [name for name in options.families if name not in FAMILIES]:
        parser.error(f"unknown families: {', '.join(unknown)}; choose from {', '.join(FAMILIES)}")
    if not (SIZE_MIN <= options.size <= SIZE_MAX and 1 <= options.runs <= RUNS_MAX):
        parser.error(f"--size must be from {SIZE_MIN} to {SIZE_MAX}, and --runs from 1 to {RUNS_MAX}")
    if missing := [tool for tool in callgrind.TOOLS if not shutil.which(tool)]:
        parser.error(f"the comparison requires {', '.join(missing)}: apt install valgrind gcc")
    return options


def expect_every_category(port: int) -> None:
    """Fails if no family measures a command of some ACL category, so that a new family of commands cannot stay unmeasured."""
    measured = {name for family in FAMILIES.values() for name in family.command_names(SIZE_MIN)}
    with closing(Resp(port, DEADLINE_SECONDS)) as link:
        for category in link.must("ACL", "CAT"):
            commands = {name.decode().lower() for name in link.must("ACL", "CAT", category)}
            if commands and not commands & measured:
                raise Failed(f"no command of the category @{category.decode()} is measured: add a family to packaging/pgo/families.py")


@contextmanager
def profiled(binary: str, work: Path, engine: str, families: list[Family], size: int) -> Iterator[callgrind.ProfiledNode]:
    """A node under callgrind. The data is loaded without valgrind, and the restart moves the disk engine's data to its files."""
    data = Path(tempfile.mkdtemp(dir=work), "data")
    loader = Node(binary, "n1", data, "--bootstrap=true", *ENGINE_FLAGS[engine]).start()
    try:
        expect_every_category(loader.ready(DEADLINE_SECONDS).port)
        with closing(Resp(loader.port, DEADLINE_SECONDS)) as link:
            for family in families:
                execute(link, family.data(size))
        if code := loader.stop():
            raise Failed(f"{binary} has exited with {code}: {loader.tail()}")
    finally:
        loader.kill()
    with callgrind.running(binary, work, TICK, *ENGINE_FLAGS[engine], slowdown=SLOWDOWN, data=data) as node:
        node.control("instrumentation", "on")
        yield node


def is_beyond(pgo: float, dist: float) -> bool:
    return pgo > dist * (1 + TOLERANCE)


def measure(family: Family, nodes: list[callgrind.ProfiledNode], size: int, runs: int) -> list[float]:
    """The lowest count of each node. Both nodes receive the same requests, and noise such as a tick only adds instructions."""
    with ExitStack() as stack:
        workloads = [stack.enter_context(family.connect(node.port, size)) for node in nodes]
        # The first run compiles scripts and grows buffers.
        for workload in workloads:
            workload()
        lowest = [float("inf")] * len(nodes)
        for run in range(1, runs * RETRY_FACTOR + 1):
            counts = [sum(node.instructions(1, workload)) for node, workload in zip(nodes, workloads, strict=True)]
            lowest = [min(pair) for pair in zip(lowest, counts, strict=True)]
            if run >= runs and not is_beyond(*lowest):
                break
        return lowest


def compare(options: argparse.Namespace, work: Path) -> list[str]:
    """Prints the table, and returns the families that need more instructions in the profile-guided binary."""
    beyond = []
    print(f"{'thousand instructions':24}{'pgo':>12}{'dist':>12}{'ratio':>8}")
    for engine in ENGINE_FLAGS:
        chosen = {name: family for name, family in FAMILIES.items() if name in options.families and family.engine == engine}
        if not chosen:
            continue
        with ExitStack() as stack:
            nodes = [stack.enter_context(profiled(os.path.abspath(binary), work, engine, list(chosen.values()), options.size))
                     for binary in (options.pgo, options.dist)]
            for name, family in chosen.items():
                pgo, dist = measure(family, nodes, options.size, options.runs)
                print(f"{name:24}{pgo / 1000:12,.0f}{dist / 1000:12,.0f}{pgo / dist:8.3f}" + ("  TOO MANY" if is_beyond(pgo, dist) else ""))
                if is_beyond(pgo, dist):
                    beyond.append(name)
    return beyond


def main() -> None:
    options = parse()
    # Exiting through an exception stops the nodes.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    try:
        with Folder("quorate-compare-") as work:
            beyond = compare(options, work.path)
    except Failed as error:
        sys.exit(f"compare: {error}")
    if beyond:
        sys.exit(f"compare: these families need over {TOLERANCE:.0%} more instructions in {options.pgo}: {', '.join(beyond)}. "
                 "Untrained code is optimized for size, so add their requests to packaging/pgo/train.")
    print(f"no family needs more instructions in {options.pgo}, within a tolerance of {TOLERANCE:.0%}")


if __name__ == "__main__":
    main()
