"""Prints the counts, and exits with 1 if one is beyond its limit."""

import os
import shutil
import sys
import tempfile
from pathlib import Path

from . import instructions, lone

PARTS = {"lone": (lone.count, ["perf"]), "instructions": (instructions.count, ["cc", "valgrind", "vgdb"])}


def main() -> int:
    if len(sys.argv) < 2 or not set(sys.argv[2:]) <= set(PARTS):
        sys.exit("usage: bench/counts/run BINARY [lone] [instructions]")
    beyond = 0
    for name in sys.argv[2:] or PARTS:
        count, tools = PARTS[name]
        if missing := [tool for tool in tools if not shutil.which(tool)]:
            sys.exit(f"{name} needs {', '.join(missing)}")
        with tempfile.TemporaryDirectory(prefix="quorate-counts-") as work:
            for what, found, limit in count(os.path.abspath(sys.argv[1]), Path(work)):
                is_beyond = limit is not None and found > limit
                print(f"{what:60}{found:7.2f}" + (f"  limit {limit}" if limit else "") + ("  TOO MANY" if is_beyond else ""))
                beyond += is_beyond
    return int(beyond > 0)


sys.exit(main())
