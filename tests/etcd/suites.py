#!/usr/bin/env python3
"""Runs the test suites of two of etcd's clients on one node of Quorate and on one of etcd, where there is only loopback.

The suites are not ours. docs/internals/testing.md says what FOLDER must hold.
"""

import argparse
import os
import re
import socket
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from xml.etree import ElementTree

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from kit.commands import program
from kit.errors import SKIPPED, Missing
from kit.folders import home, run_suite
from kit.network import can_isolate, run_isolated
from kit.node import Node
from kit.polling import eventually
from kit.process import ETCD_VARIABLES

PORT = 2379
SUITE_SECONDS = 900
# Tests that depend on etcd's internals. Maps a pattern for the test's name to the reason.
LEFT: dict[str, dict[str, str]] = {
    "aetcd": {"test_snapshot$": "`etcdctl snapshot status` reads etcd's own database"},
    "etcd3": {},
}


def serve(work: Path, binary: str | None, tls: tuple[Path, Path] | None = None) -> Node:
    url = f"{'https' if tls else 'http'}://127.0.0.1:{PORT}"
    if binary:
        flags = ["--bootstrap"]
        flags += [f"--tls-cert={tls[0]}", f"--tls-key={tls[1]}"] if tls else []
    else:
        flags = [f"--data-dir={work}/data", f"--listen-client-urls={url}", f"--advertise-client-urls={url}"]
        flags += [f"--cert-file={tls[0]}", f"--key-file={tls[1]}"] if tls else []
    server = Node(binary or program("etcd", "Debian's etcd-server"), "", work / "data", *flags, port_=PORT, is_control=not binary,
                  env=ETCD_VARIABLES, inherits_env=False).start()

    def listens() -> bool:
        server.check()
        socket.create_connection(("127.0.0.1", PORT)).close()
        return True
    eventually("the server listens", listens)
    return server


def etcd3(suite: Path, work: Path, binary: str | None) -> None:
    certificates = suite / "src/test/certs"
    serve(work, binary, (certificates / "certs/etcd0.localhost.crt", certificates / "private/etcd0.localhost.key"))
    command = ["node_modules/.bin/mocha", "--reporter=xunit", f"--reporter-option=output={work}/report.xml"]
    subprocess.run(command, cwd=suite, env={**os.environ, "ETCD_VERSION": "3.4.0"}, timeout=SUITE_SECONDS)


def aetcd(suite: Path, work: Path, binary: str | None) -> None:
    program("etcdctl", "Debian's etcd-client")
    serve(work, binary)
    command = [".venv/bin/python", "-B", "-m", "pytest", "tests/integration", "--no-cov", "-p", "no:cacheprovider", f"--junitxml={work}/report.xml"]
    subprocess.run(command, cwd=suite, env={**os.environ, "TEST_ETCD_HTTP_URL": f"http://127.0.0.1:{PORT}"}, timeout=SUITE_SECONDS)


SUITES: dict[str, Callable[[Path, Path, str | None], None]] = {"etcd3": etcd3, "aetcd": aetcd}


def results(folder: Path, name: str, server: str) -> dict[str, str | None]:
    """Runs a suite against `server`, and returns each test's error, or None if the test passed."""
    work = home()
    again = [sys.executable, "-B", __file__, str(folder), "--inside", name, server, work]
    done = run_isolated(again, capture_output=True, text=True)
    if not (report := Path(work, "report.xml")).exists():
        raise Missing(f"{name} has not run on {server}:\n{done.stdout[-2000:]}{done.stderr[-2000:]}")
    found = dict[str, str | None]()
    for case in ElementTree.parse(report).iter("testcase"):
        title = f"{case.get('classname')} {case.get('name')}".removeprefix("tests.integration.")
        # A name may occur twice, and a test whose cleanup fails is listed again.
        while title in found:
            title += " (again)"
        if case.find("skipped") is None:
            errors = [it.get("message") or it.text or "failed" for it in case if it.tag in ("failure", "error")]
            found[title] = errors[0].strip().splitlines()[0][:200] if errors else None
    return found


def score(folder: Path, name: str) -> bool:
    """Prints the results of one suite. Returns False if a test that etcd passes does not run, or fails without a known reason."""
    ours, theirs = results(folder, name, "quorate"), results(folder, name, "etcd")
    print(f"{name}: " + ", ".join(f"{sum(error is None for error in found.values())} of {len(found)} pass on {server}"
                                  for server, found in (("Quorate", ours), ("etcd", theirs))))
    is_right = True
    for title in sorted(ours.keys() | theirs.keys()):
        if (error := ours.get(title, "it has not run")) is None:
            continue
        reasons = [reason for part, reason in LEFT[name].items() if re.search(part, title)]
        reason = "it fails on etcd, too" if theirs.get(title) else next(iter(reasons), None)
        print(f"  {title}: {reason or f'FAILED: {error}'}")
        is_right &= reason is not None
    return is_right


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/etcd/suites.py")
    parser.add_argument("folder", type=Path, help=f"has the suites, ready to run: {', '.join(SUITES)}")
    parser.add_argument("--only", choices=list(SUITES))
    parser.add_argument("--inside", nargs=3, help=argparse.SUPPRESS)
    options = parser.parse_args()
    folder, names = options.folder.resolve(), [options.only] if options.only else list(SUITES)
    if options.inside:
        name, server, work = options.inside
        SUITES[name](folder / name, Path(work), os.path.abspath(os.environ["QUORATE_TEST_BINARY"]) if server == "quorate" else None)
        return 0
    if absent := [name for name in names if not (folder / name).is_dir()]:
        parser.error(f"{folder} has no {' and no '.join(absent)}: see docs/internals/testing.md")
    if not can_isolate():
        print("skipped: this user can't make a network namespace")
        return SKIPPED
    try:
        return 0 if all([score(folder, name) for name in names]) else 1
    except Missing as missing:
        print(missing)
        return 1


if __name__ == "__main__":
    run_suite(main)
