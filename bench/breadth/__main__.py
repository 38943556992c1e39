"""Compares the cost of every data command and interface with that of a durable peer, in the same run.

The exit code is 1 if a row fails or exceeds its limit, or if a data command has no row."""

import argparse
import fnmatch
import os
import shlex
import sys
from pathlib import Path

from kit.errors import SKIPPED, Missing
from kit.folders import run_suite
from kit.network import can_isolate, run_isolated

from . import coverage
from .options import FULL, QUICK, SMOKE, Options
from .report import Report
from .row import Row
from .rows import ROWS
from .session import Session


def executable(path: str) -> str:
    if not os.access(path, os.X_OK):
        raise argparse.ArgumentTypeError(f"{path} is not an executable file")
    return str(Path(path).absolute())


def parse() -> tuple[argparse.Namespace, list[Row]]:
    parser = argparse.ArgumentParser(prog="bench/breadth/run", description=__doc__)
    parser.add_argument("binary", type=executable, metavar="BINARY")
    parser.add_argument("patterns", nargs="*", metavar="ROW", help="a name, or a pattern such as 'zset-*-large'; default: all rows")
    parser.add_argument("--core", action="store_true", help="selects only among the core rows")
    parser.add_argument("--list", action="store_true", help="lists the rows and their limits")
    effort = parser.add_mutually_exclusive_group()
    effort.add_argument("--quick", dest="effort", action="store_const", const=QUICK, help="runs three short rounds, to find slow rows")
    effort.add_argument("--smoke", dest="effort", action="store_const", const=SMOKE, help="only checks that each row works")
    parser.add_argument("--before", type=executable, metavar="PATH", help="compares with this older binary instead of the peer")
    parser.add_argument("--library", type=executable, metavar="PATH", help="the example `library_load`; default: in `examples` beside BINARY")
    parser.add_argument("--flags", type=shlex.split, default=[], help="further flags for all nodes, as in --flags='--engine disk'")
    parser.add_argument("--worst", type=int, default=10, metavar="NUMBER", help="how many of the worst rows to list; default: 10")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    parser.set_defaults(effort=FULL)
    arguments = parser.parse_intermixed_args()
    # The embedded library is linked into its load generator, so `--before` cannot run the library's benchmarks with an older
    # binary.
    rows = [row for row in ROWS if (row.is_core or not arguments.core) and not (arguments.before and row.ours == "library")]
    for pattern in arguments.patterns:
        if not fnmatch.filter([row.name for row in rows], pattern):
            parser.error(f"no row matches {pattern}; --list shows all rows")
    return arguments, [row for row in rows if any(fnmatch.fnmatch(row.name, pattern) for pattern in arguments.patterns or ["*"])]


def main() -> int:
    arguments, rows = parse()
    if gaps := coverage.gaps(ROWS):
        print("These data commands have no row. Add them to bench/breadth/rows/commands.py:", *gaps, sep="\n  ")
        return 1
    if arguments.before:
        rows = [row.against_older_binary() for row in rows]
    if arguments.list:
        for row in rows:
            print(f"{row.name:40}{row.unit:7}{row.peer:13}{row.limit.ratio:4}  {row.limit.reason}".rstrip())
        return 0
    if not arguments.inside:
        if not can_isolate():
            raise Missing("this user cannot create a network namespace")
        return run_isolated([sys.executable, "-B", "-u", "-m", "breadth", *sys.argv[1:], "--inside"]).returncode
    library = arguments.library or str(Path(arguments.binary).parent / "examples" / "library_load")
    options = Options(arguments.binary, arguments.before, library, tuple(arguments.flags), arguments.effort)
    report = Report(options.effort)
    with Session(options, rows) as session:
        for row in rows:
            report.add(row, session.measure(row))
    return report.finish(arguments.worst)


def main_or_skip() -> int:
    try:
        return main()
    except Missing as missing:
        print(f"skipped: {missing}")
        return SKIPPED


run_suite(main_or_skip)
