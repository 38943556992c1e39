"""Checks that no client gets more access to Quorate under the name redis-server than to Redis 8.8 with the same configuration.

Each history starts both servers several times with random directives for addresses, protected mode, passwords, users and TLS, and changes users
between the starts. After each step, clients with every password and with or without a certificate try every address, port and protocol.
The servers run in a network namespace of their own, where the addresses that are not loopback stand for clients on other hosts."""

import argparse
import os
import random
import subprocess
import sys
from pathlib import Path

from kit.certificates import certify
from kit.errors import SKIPPED
from kit.folders import Folder
from kit.network import can_isolate, run_isolated
from histories import check_history
from probes import REMOTE

HISTORIES = 12


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/access/run", description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--seeds", help="default: new seeds, or those from QUORATE_TEST_SEED on")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    redis = os.environ.get("QUORATE_TEST_REDIS_SERVER")
    if not options.inside:
        if not redis or not can_isolate():
            print("skipped: this suite needs QUORATE_TEST_REDIS_SERVER and a network namespace")
            return SKIPPED
        return run_isolated([sys.executable, "-B", "-u", *sys.argv, "--inside"]).returncode
    assert redis
    for address in REMOTE:
        subprocess.run(["ip", "address", "add", address, "dev", "lo"], check=True)
    start = int(os.environ.get("QUORATE_TEST_SEED", random.randrange(1_000_000)))
    first, end = map(int, options.seeds.split("..")) if options.seeds else (start, start + HISTORIES)
    with Folder("quorate-access-") as folder:
        for name in "server", "client":
            certify(folder.path, name)
        (folder.path / "redis-server").symlink_to(options.binary.resolve())
        for seed in range(first, end):
            try:
                print(f"seed {seed}: {check_history(seed, folder.path, Path(redis))}")
            except Exception:
                print(f"to reproduce: tests/access/run {options.binary} --seeds {seed}..{seed + 1}")
                raise
    return 0


if __name__ == "__main__":
    sys.exit(main())
