"""Simulates a month by repeatedly running clients, advancing all clocks of the nodes, and occasionally restarting a node."""

import argparse
import importlib.util
import os
import random
import signal
import sys
import time
from pathlib import Path

import etcd_users
from kit.errors import SKIPPED, Missing
from kit.folders import Folder, print_logs
from kit.network import can_isolate, run_isolated
from nodes import DAY, MIB, Nodes

# How many times the cache's capacity is written in each season, which is one phase of the run.
TURNOVER = 1.5
# A season ends with a restart, of which there are four kinds.
SEASONS_MIN, SEASON_JUMPS_MAX = 4, 20
JUMPS_MIN = 2 * SEASONS_MIN


def live(work: Path, binary: str, options: argparse.Namespace) -> None:
    # These modules require the dependencies that `main` has checked.
    from redis_users import SEASONS, Cache, Jobs, Subscribers
    from upkeep import Levels, Timers

    chance, started = random.Random(options.seed), time.monotonic()
    nodes = Nodes(work, binary, options.max_memory * MIB, options.shards)
    levels, timers, cache = Levels(nodes), Timers(nodes), Cache(nodes, chance)
    jobs, subscribers, etcd = Jobs(nodes, chance), Subscribers(nodes, chance), etcd_users.EtcdUsers(nodes)
    weights = [chance.uniform(0.2, 1.8) for _ in range(options.jumps)]
    season_jumps = min(options.jumps // SEASONS_MIN, SEASON_JUMPS_MAX)
    restarts = [(node, how) for node in nodes.restarted for how in (signal.SIGTERM, signal.SIGKILL)]
    chance.shuffle(restarts)

    def work_once() -> None:
        for user in (jobs, subscribers, etcd):
            user.work()

    work_once()
    for jump, weight in enumerate(weights):
        season, in_season = divmod(jump, season_jumps)
        cache.write(season, int(TURNOVER * nodes.max_memory / season_jumps))
        seconds = 1 + int(options.days * DAY * weight / sum(weights))
        timers.before_jump(seconds)
        nodes.clock.jump(seconds)
        timers.after_jump()
        work_once()
        levels.note()
        if in_season == season_jumps - 1:
            print(f"  day {nodes.clock.ahead.value / DAY:4.1f}, after {time.monotonic() - started:.0f} s, ends a season of "
                  f"{SEASONS[season % len(SEASONS)][0]} values. Resident memory in times of the limit: {levels.check_cache()}")
            node, how = restarts[season % len(restarts)]
            nodes.transfer(chance.choice([node, nodes.oldest]))
            node.restart(how)
            nodes.wait()
            work_once()
    for part in (etcd, timers, levels):
        part.finish()
    for told in (jobs, subscribers, etcd, cache, timers):
        print(f"  {told.summary()}")


def inside(work: Path, binary: str, options: argparse.Namespace) -> None:
    try:
        live(work, binary, options)
    except BaseException:
        print_logs(work)
        raise


def outside(options: argparse.Namespace) -> int:
    """Runs this program again in namespaces of its own: it reaches only loopback, and no process outlives it."""
    if not can_isolate():
        raise Missing("this user can't make a network namespace")
    if not importlib.util.find_spec("rq"):
        raise Missing("Python's rq is not installed")
    etcd_users.require_programs()
    words = [f"--days={options.days}", f"--jumps={options.jumps}", f"--max-memory={options.max_memory}", f"--shards={options.shards}",
             f"--seed={options.seed}"]
    print("tests/month/run", *words, flush=True)
    with Folder("quorate-month-", options.keep) as folder:
        code = run_isolated([sys.executable, "-B", "-u", __file__, *words, "--inside", str(folder.path)]).returncode
        folder.keep = bool(options.keep) or code != 0
    print("FAILED: tests/month/run " + " ".join(words) if code else "passed")
    return code


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/month/run")
    parser.add_argument("--days", type=int, default=31)
    parser.add_argument("--jumps", type=int, default=240, help=f"of the clocks in that time; at least {JUMPS_MIN}")
    parser.add_argument("--max-memory", type=int, default=128, metavar="MIB")
    parser.add_argument("--shards", type=int, default=0, help="gives the nodes so many shards")
    parser.add_argument("--seed", type=int, default=int(os.environ.get("QUORATE_TEST_SEED", random.getrandbits(32))))
    parser.add_argument("--keep", metavar="DIR", help="keeps data and logs there, even after a success")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    options, binary = parser.parse_args(), os.path.abspath(os.environ["QUORATE_TEST_BINARY"])
    if options.jumps < JUMPS_MIN:
        parser.error(f"--jumps must be at least {JUMPS_MIN}")
    if not os.access(binary, os.X_OK):
        parser.error(f"{binary} is missing: run cargo build")
    if options.inside:
        inside(options.inside, binary, options)
        return 0
    try:
        return outside(options)
    except Missing as missing:
        print(f"skipped: {missing}")
        return SKIPPED


if __name__ == "__main__":
    sys.exit(main())
