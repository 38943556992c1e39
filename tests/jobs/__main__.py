"""Counts the jobs that are lost when nodes fail or workers disconnect. Each case has its own cluster and network namespace, which requires root."""

import argparse
import dataclasses
import os
import random
import shutil
import subprocess
import sys
import textwrap
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from kit.application import install_packages
from kit.folders import Folder
from kit.network import ISOLATED

from . import applications, counts

CASE_SECONDS_MAX = 1200


@dataclasses.dataclass
class Outcome:
    case: str
    has_passed: bool
    table_rows: str


def run_case(case: str, binary: str, options: argparse.Namespace) -> Outcome:
    """Prints the output of a case when the case ends. A failed case keeps its directory."""
    with Folder(f"jobs-{case.replace('/', '-')}-") as folder:
        outcome = run_case_in(folder.path, case, binary, options)
        folder.keep = not outcome.has_passed
    return outcome


def run_case_in(folder: Path, case: str, binary: str, options: argparse.Namespace) -> Outcome:
    command = [*ISOLATED, sys.executable, "-B", "-u", "-m", "jobs.case", case, binary, options.engine, str(options.seed)]
    variables = {**os.environ, "RELEASED_TMP": str(folder)}
    began = time.monotonic()
    with open(folder / "case.log", "a") as log:
        try:
            has_passed = subprocess.run(command, stdout=log, stderr=log, env=variables, timeout=CASE_SECONDS_MAX).returncode == 0
        except subprocess.TimeoutExpired:
            log.write(f"the case did not end within {CASE_SECONDS_MAX} s\n")
            has_passed = False
    output = textwrap.indent((folder / "case.log").read_text(), "    ")
    print(f"{'ok' if has_passed else 'FAILED'}: {case} ({time.monotonic() - began:.0f} s)\n{output}", end="")
    rows = folder / applications.ROWS_FILE
    return Outcome(case, has_passed, rows.read_text() if rows.exists() else "")


def matches(pattern: str, case: str) -> bool:
    return set(pattern.split("/")) <= set(case.split("/"))


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/jobs/run", description=__doc__)
    parser.add_argument("--only", metavar="PATTERN,...", help="select cases by parts of their names, as in plain/frozen,router")
    parser.add_argument("--list", action="store_true", help="print the names of the selected cases, and run nothing")
    parser.add_argument("--controls", action="store_true", help="also run the applications on one Valkey, and on Valkey with Sentinel")
    parser.add_argument("--engine", choices=["memory", "disk"], default="memory", help="the storage engine of the `counts` cases")
    parser.add_argument("--parallel", type=int, default=4, help="how many `counts` cases run at a time")
    parser.add_argument("--seed", type=int, default=int(os.environ.get("QUORATE_TEST_SEED", random.getrandbits(32))))
    options, binary = parser.parse_args(), os.path.abspath(os.environ["QUORATE_TEST_BINARY"])
    cases = [*counts.CASES, *applications.CASES, *(applications.CONTROLS if options.controls else [])]
    if options.only:
        patterns = options.only.split(",")
        if unknown := [pattern for pattern in patterns if not any(matches(pattern, case) for case in cases)]:
            parser.error(f"no case matches {', '.join(unknown)}: see --list and --controls")
        cases = [case for case in cases if any(matches(pattern, case) for pattern in patterns)]
    if options.list:
        print(*cases, sep="\n")
        return 0
    if not os.access(binary, os.X_OK):
        parser.error(f"{binary} is missing: run cargo build --release")
    if os.geteuid() != 0 or not all(map(shutil.which, ["ip", "iptables-restore", "setpriv"])):
        parser.error("partitions require root, iproute2, iptables and setpriv: run .ci/run packages --full, and this test, as root")
    line = f"tests/jobs/run --seed {options.seed} --engine {options.engine}" + " --controls" * options.controls
    print(line)
    with ThreadPoolExecutor(options.parallel) as pool:
        outcomes = list(pool.map(lambda case: run_case(case, binary, options), [case for case in cases if case in counts.CASES]))
    if remaining := [case for case in cases if case not in counts.CASES]:
        # The cases cannot install packages, because their namespaces have no network.
        install_packages()
        outcomes += [run_case(case, binary, options) for case in remaining]
        print(f"\n{applications.TABLE_HEAD}{''.join(outcome.table_rows for outcome in outcomes)}\n{applications.TABLE_NOTE}\n")
    failed = [outcome.case for outcome in outcomes if not outcome.has_passed]
    print(f"{len(cases) - len(failed)} of {len(cases)} cases passed")
    if failed:
        print(f"FAILED: {line} --only {','.join(failed)}")
    return 1 if failed else 0


sys.exit(main())
