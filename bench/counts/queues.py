"""CPU time per job of the busiest thread, for four BullMQ queues on four shards, relative to the main thread of an unsharded leader."""

import statistics
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, NamedTuple

from . import Row
from .nodes import DEADLINE_SECONDS, metric, running, threads

ROOT = Path(__file__).parents[2]
CERTIFICATES = ROOT / "crates/tls/tests/data"
TLS_FLAGS = ["--tls=allow", f"--tls-cert={CERTIFICATES}/server.pem", f"--tls-key={CERTIFICATES}/server.key"]
TRANSPORTS = {"no TLS": [], "TLS": [f"--tls-ca={CERTIFICATES}/authority.pem"]}
# The slots of these tags are 3300, 7365, 11298 and 15495: one in each shard.
TAGGED_QUEUES = ["{b}", "{c}", "{d}", "{a}"]
PLAIN_QUEUES = ["mail", "report", "image", "export"]
WORKERS_PER_QUEUE, TARGET = 5, 0.35


class Size(NamedTuple):
    pairs: int
    jobs_per_queue: int


# The warm-up runs half of `jobs_per_queue`, which must be enough for the node to move the connections to its front threads.
FULL, QUICK = Size(5, 3000), Size(1, 800)


class Thread(NamedTuple):
    id: int
    name: str


class Run(NamedTuple):
    """CPU times in microseconds per job, and the connections on front threads after the warm-up."""

    main: float
    busiest: float
    busiest_name: str
    total: float
    front_connections: float


def cpu_nanoseconds(nodes: Sequence[Any]) -> dict[Thread, int]:
    times = {}
    for path in threads(nodes):
        # An idle thread of a pool can exit at any time.
        with suppress(FileNotFoundError, ProcessLookupError):
            times[Thread(int(path.name), (path / "comm").read_text().strip())] = int((path / "schedstat").read_text().split()[0])
    return times


def await_line(clients: Sequence[subprocess.Popen[bytes]]) -> None:
    """Waits for a line from each client. No deadline is needed, because load.js exits if its jobs make no progress."""
    for client in clients:
        assert client.stdout is not None
        if not client.stdout.readline():
            sys.exit(f"load.js exited with code {client.wait()}: see its output above")


def run(nodes: Sequence[Any], queues: list[str], options: list[str], jobs: int) -> Run:
    command = ["node", f"{ROOT}/bench/jobs/load.js", "producers", str(nodes[0].port), str(jobs), str(WORKERS_PER_QUEUE), "1", *options]
    with ExitStack() as stack:
        clients = []
        for queue in queues:
            clients.append(stack.enter_context(subprocess.Popen([*command, f"--queue={queue}"], stdin=subprocess.PIPE, stdout=subprocess.PIPE)))
            stack.callback(clients[-1].kill)
        await_line(clients)
        front_connections = metric(nodes[0], "redis_front_connections")
        before = cpu_nanoseconds(nodes)
        for client in clients:
            assert client.stdin is not None
            client.stdin.write(b"start\n")
            client.stdin.flush()
        await_line(clients)
        used = {thread: (now - before.get(thread, 0)) / 1000 / (jobs * len(queues)) for thread, now in cpu_nanoseconds(nodes).items()}
    main = next(thread for thread in used if thread.id == nodes[0].process.pid)
    busiest = max(used, key=lambda thread: used[thread])
    return Run(used[main], used[busiest], "main" if busiest == main else busiest.name, sum(used.values()), front_connections)


def compare(layout: str, unsharded: Sequence[Any], sharded: Sequence[Any], queues: list[str], size: Size) -> Iterator[Row]:
    for transport, options in TRANSPORTS.items():
        case, busiest, total = f"{layout}, {transport}", [], []
        for _ in range(size.pairs):
            baseline = run(unsharded, queues, options, size.jobs_per_queue)
            if unsharded[0].resp().must("ROLE")[0] != b"master":
                sys.exit("the baseline is invalid, because the unsharded cluster changed its leader: run again on an idle host")
            found = run(sharded, queues, options, size.jobs_per_queue)
            print(f"  {case}: {found.busiest:.0f} us per job on {found.busiest_name}, {baseline.main:.0f} us without shards, "
                  f"{found.front_connections:.0f} connections on front threads", file=sys.stderr)
            busiest.append(found.busiest / baseline.main)
            total.append(found.total / baseline.total)
        yield f"{case}: busiest thread, relative to the unsharded main thread", statistics.median(busiest), TARGET
        yield f"{case}: all threads, relative to no shards", statistics.median(total), None


def count(binary: str, work: Path, size: Size) -> Iterator[Row]:
    if not (ROOT / "bench/jobs/node_modules/bullmq").is_dir():
        sys.exit("queues needs BullMQ: run npm ci --ignore-scripts --prefix bench/jobs")
    flags = [*TLS_FLAGS, "--front-threads=4"]
    with running(binary, work, *TLS_FLAGS) as unsharded:
        with running(binary, work, *flags) as sharded:
            # The first queue stays in the default namespace. `--watch` is short, because there is no traffic to observe before
            # the split.
            for queue in PLAIN_QUEUES[1:]:
                split = [binary, "shard", "split", f"--addr={sharded[0].addr}", f"--prefix=bull:{queue}:", "--watch=1s", "--yes"]
                result = subprocess.run(split, capture_output=True, text=True, timeout=DEADLINE_SECONDS)
                assert result.returncode == 0, f"the split failed: {result.stderr}"
            yield from compare("namespaces", unsharded, sharded, PLAIN_QUEUES, size)
        with running(binary, work, *flags, "--shards=4") as sharded:
            yield from compare("hash tags", unsharded, sharded, TAGGED_QUEUES, size)
