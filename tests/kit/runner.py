"""Runs each `with_*.py` of a suite in namespaces of its own: it reaches only loopback, and no process outlives it."""

import argparse
import importlib
import os
import sys
import time
from pathlib import Path

from .errors import SKIPPED, Missing
from .etcd import EtcdCluster
from .folders import Folder, print_logs
from .network import can_isolate, run_isolated

ENGINES = ["memory", "disk"]


def inside(name: str, work: Path, binary: str | None, engine: str) -> int:
    module = importlib.import_module(f"with_{name}")
    try:
        flags = [flag.format(work=work) for flag in getattr(module, "FLAGS", [])]
        store = getattr(module, "STORE", EtcdCluster)
        print(f"  {module.run(store(work, binary, engine, has_tls=getattr(module, 'HAS_TLS', False), flags=flags))}")
    except Missing as missing:
        print(f"  {missing}")
        return SKIPPED
    except BaseException:
        print_logs(work)
        raise
    return 0


def outside(script: Path, name: str, engine: str, keep: str | None) -> int:
    print(f"{name} ({engine})", flush=True)
    started = time.monotonic()
    with Folder(f"quorate-{name}-{engine}-", keep) as folder:
        again = [sys.executable, "-B", "-u", str(script), *sys.argv[1:], "--only", name, "--engine", engine, "--inside", str(folder.path)]
        code = run_isolated(again).returncode
        folder.keep = bool(keep) or code not in (0, SKIPPED)
    print(f"  { {0: 'passed', SKIPPED: 'skipped'}.get(code, 'FAILED')} in {time.monotonic() - started:.0f} s", flush=True)
    return code


def main(script: Path) -> int:
    """`script` is the suite's entry point, which is beside the suite's `with_*.py`."""
    names = sorted(path.stem.removeprefix("with_") for path in script.parent.glob("with_*.py"))
    parser = argparse.ArgumentParser(prog=f"tests/{script.parent.name}/run")
    parser.add_argument("--only", default=",".join(names), help=f"of {', '.join(names)}")
    parser.add_argument("--engine", choices=ENGINES, help="default: both, unless the engine is irrelevant")
    parser.add_argument("--against-etcd", "--control", action="store_true", help="runs them on etcd, Redis or Valkey, to check what they expect")
    parser.add_argument("--keep", metavar="DIR", help="keeps data and logs there, even after a success")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if unknown := set(options.only.split(",")) - set(names):
        parser.error(f"there is no {', '.join(unknown)}, but {', '.join(names)}")
    binary = None if options.against_etcd else os.environ["QUORATE_TEST_BINARY"]
    if binary and not os.access(binary, os.X_OK):
        parser.error(f"{binary} is missing: run cargo build")
    if options.inside:
        return inside(options.only, options.inside, binary, options.engine)
    if not can_isolate():
        print("skipped: this user can't make a network namespace")
        return SKIPPED

    def engines(name: str) -> list[str]:
        if options.engine:
            return [options.engine]
        return getattr(importlib.import_module(f"with_{name}"), "ENGINES", ENGINES) if binary else ["memory"]

    codes = {outside(script, name, engine, options.keep) for name in options.only.split(",") for engine in engines(name)}
    return 1 if codes - {0, SKIPPED} else max(codes)
