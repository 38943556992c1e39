"""Parses the command line."""

import argparse
import shlex
from dataclasses import dataclass


@dataclass(frozen=True)
class Options:
    binary: str
    scenes: list[str]
    engine: str
    flags: list[str]
    controls: bool
    disk_mb: int
    verbose: bool


def parse(scenes: dict[str, str]) -> Options:
    """`scenes` maps the name of each scene to its description."""
    parser = argparse.ArgumentParser(
        prog="bench/bad_day/run",
        description="Measures what a busy client or a slow machine does to other clients. Exits with 1 if a scene misses a limit.",
        epilog="scenes:\n" + "\n".join(f"  {name:22}{description}" for name, description in scenes.items()),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("binary", metavar="BINARY", help="an optimized build of quorate")
    parser.add_argument("scenes", metavar="SCENE", nargs="*", default=list(scenes), help="default: all scenes")
    parser.add_argument("--engine", choices=["memory", "disk"], default="memory", help="default: memory")
    parser.add_argument("--flags", type=shlex.split, default=[], help="additional flags for every node, as in --flags='--io-threads 2'")
    parser.add_argument("--controls", action="store_true", help="also run the scenes on Valkey or etcd")
    parser.add_argument("--disk-mb", type=int, default=60, metavar="N", help="the bandwidth of each disk in MB/s (default: 60)")
    parser.add_argument("--verbose", action="store_true", help="print details and keep the logs, even if a scene passes")
    options = Options(**vars(parser.parse_intermixed_args()))
    if unknown := [name for name in options.scenes if name not in scenes]:
        parser.error(f"unknown scene {', '.join(unknown)}; --help lists the scenes")
    if options.disk_mb < 1:
        parser.error("--disk-mb must be at least 1")
    return options
