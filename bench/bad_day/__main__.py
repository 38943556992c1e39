"""Runs the selected scenes, and exits with code 1 if a scene misses a limit."""

import asyncio
import shutil
import signal
import sys
import tempfile
import traceback
from pathlib import Path
from time import monotonic

from . import disk, report, tls
from .clients import FAILED
from .options import Options, parse
from .results import Results
from .scene import Scene
from .scenes import SCENES
from .stores import Quorate, Store

DEADLINE_SECONDS = 180


async def play(scene: Scene, store: Store) -> None:
    try:
        async with asyncio.timeout(DEADLINE_SECONDS):
            await store.start()
            await scene.play(store)
    except FAILED:
        store.results.limit("scene aborted", 1, most=0)
        store.results.transcript.append(traceback.format_exc())
    finally:
        # The event loop waits for its threads when it closes, and a thread may be waiting for a server.
        store.stop()


def measure(kind: type[Store], scene: Scene, options: Options, tools: Path, logs: Path) -> Results:
    with tempfile.TemporaryDirectory(prefix="quorate-bad-day-", dir="/dev/shm") as data:
        store = kind(scene.settings, options, tools=tools, data=Path(data), logs=logs)
        asyncio.run(play(scene, store))
        if store.results.misses_a_limit and not store.is_control:
            # The data must leave /dev/shm, because it would occupy memory that later scenes need.
            for node in store.nodes:
                shutil.move(node.directory, logs)
    return store.results


def run(scene: Scene, options: Options, tools: Path) -> bool:
    """Runs a scene, prints its results, and returns whether Quorate stayed within the limits."""
    print(f"\n{scene.name}: {scene.description}")
    logs = Path(tempfile.mkdtemp(prefix=f"quorate-bad-day-{scene.name}-"))
    ours = measure(Quorate, scene, options, tools, logs)
    columns = [ours]
    if options.controls and scene.control:
        control = measure(scene.control, scene, options, tools, logs)
        ours.compare_latency(control, most=scene.settings.p99_ratio)
        columns.append(control)
    table = report.table(columns)
    print(table)
    for results in columns:
        if options.verbose or ours.misses_a_limit or "scene aborted" in results.figures:
            print(report.details(results), end="")
    if ours.misses_a_limit or options.verbose:
        (logs / "report.txt").write_text("\n".join([table, *map(report.details, columns)]))
        print(f"  The logs, and the data of a failed scene, are in {logs}")
    else:
        shutil.rmtree(logs)
    return not ours.misses_a_limit


def main() -> int:
    options = parse({name: scene.description for name, scene in SCENES.items()})
    scenes = []
    for name in options.scenes:
        if SCENES[name].settings.needs_memory_engine and options.engine != "memory":
            print(f"{name} does not run, because it requires the memory engine.")
        else:
            scenes.append(SCENES[name])
    controls = {scene.control.program for scene in scenes if scene.control and options.controls}
    for program in [options.binary, "cc", "openssl", "redis-cli", "setpriv", *controls]:
        if not shutil.which(program):
            sys.exit(f"{program} was not found. bench/README.md lists the required programs.")

    # Unwinding stops the servers and deletes their data.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    began = monotonic()
    with tempfile.TemporaryDirectory(prefix="quorate-bad-day-") as directory:
        tools = Path(directory)
        disk.compile_library(tools)
        tls.create_certificate(tools)
        failed = [scene.name for scene in scenes if not run(scene, options, tools)]
    print(f"\n{len(scenes) - len(failed)} of {len(scenes)} scenes within their limits, in {monotonic() - began:.0f} s.")
    if failed:
        print("Failed:", *failed)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
