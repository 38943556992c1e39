"""Runs each `with_*.py` in namespaces of its own: it reaches only loopback, and no process outlives it."""

import argparse
import importlib
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from cluster import Cluster, Missing

# tests/products uses this runner for its own `with_*.py`.
SUITE = Path(os.environ.get("QUORATE_TEST_SUITE", Path(__file__).resolve().parent))
NAMES = sorted(path.stem.removeprefix("with_") for path in SUITE.glob("with_*.py"))
ISOLATED = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc", *(["--map-root-user"] if os.getuid() else [])]
SKIPPED = 77
LOG_LINES = 25


def inside(name: str, work: Path, binary: str | None, engine: str) -> int:
    module = importlib.import_module(f"with_{name}")
    try:
        flags = [flag.format(work=work) for flag in getattr(module, "FLAGS", [])]
        store = getattr(module, "STORE", Cluster)
        print(f"  {module.run(store(work, binary, engine, has_tls=getattr(module, 'HAS_TLS', False), flags=flags))}")
    except Missing as missing:
        print(f"  {missing}")
        return SKIPPED
    except BaseException:
        for log in sorted(work.glob("*.log")):
            print(f"--- {log.name}", *(line[:400] for line in log.read_text(errors="replace").splitlines()[-LOG_LINES:]), sep="\n")
        raise
    return 0


def outside(name: str, engine: str, keep: str | None) -> int:
    print(f"{name} ({engine})", flush=True)
    started = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="quorate-etcd-") as temporary:
        work = tempfile.mkdtemp(prefix=f"{name}-{engine}-", dir=keep) if keep else temporary
        again = [sys.executable, "-B", "-u", __file__, *sys.argv[1:], "--only", name, "--engine", engine, "--inside", work]
        # The shell stays, as the first process of the namespace, to reap what is killed.
        code = subprocess.run([*ISOLATED, "sh", "-c", 'ip link set lo up && "$@"; exit $?', "-", *again]).returncode
    print(f"  { {0: 'passed', SKIPPED: 'skipped'}.get(code, 'FAILED')} in {time.monotonic() - started:.0f} s", flush=True)
    return code


def main() -> int:
    parser = argparse.ArgumentParser(prog=f"tests/{SUITE.name}/run")
    parser.add_argument("--only", default=",".join(NAMES), help=f"of {', '.join(NAMES)}")
    parser.add_argument("--engine", choices=["memory", "disk"], help="default: both")
    parser.add_argument("--against-etcd", "--control", action="store_true", help="runs them on etcd or Redis instead, to check what they expect")
    parser.add_argument("--keep", metavar="DIR", help="keeps data and logs there")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if unknown := set(options.only.split(",")) - set(NAMES):
        parser.error(f"there is no {', '.join(unknown)}, but {', '.join(NAMES)}")
    binary = None if options.against_etcd else os.environ["QUORATE_TEST_BINARY"]
    if binary and not os.access(binary, os.X_OK):
        parser.error(f"{binary} is missing: run cargo build")
    if options.inside:
        return inside(options.only, options.inside, binary, options.engine)
    if subprocess.run([*ISOLATED, "ip", "link", "set", "lo", "up"], capture_output=True).returncode:
        print("skipped: this user can't make a network namespace")
        return SKIPPED
    engines = [options.engine] if options.engine else ["memory", "disk"] if binary else ["memory"]
    codes = {outside(name, engine, options.keep) for name in options.only.split(",") for engine in engines}
    return 1 if codes - {0, SKIPPED} else max(codes)


if __name__ == "__main__":
    sys.exit(main())
