"""The loads of the noisy user. Each load adds its errors to the store's results."""

import asyncio
import itertools
import json
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path
from time import monotonic

from . import HOST, PASSWORD
from .clients import FAILED, Command, Http, encode, text_of, until, value
from .server import Server
from .stores import Store

# Debian's python3-etcd3 is installed for Debian's interpreter.
SYSTEM_PYTHON = "/usr/bin/python3"


@dataclass(frozen=True)
class Bulk:
    """A load of distinct keys. The loader stops sending after `total_bytes` or after `seconds`, and then awaits all replies."""

    value_bytes: int
    total_bytes: int
    seconds: float = 6

    def keys(self) -> Iterator[str]:
        end = monotonic() + self.seconds
        for number in range(self.total_bytes // self.value_bytes):
            if monotonic() >= end:
                return
            yield f"noisy:{number}"


async def fill(store: Store, commands: Iterator[Command], batch_size: int = 2000) -> None:
    """Prepares the data of a scene. Preparation is not measured, so errors are retried."""
    async def is_stored(batch: list[Command]) -> bool:
        await client.pipeline(batch)
        return True

    with closing(store.noisy()) as client:
        while batch := list(itertools.islice(commands, batch_size)):
            await until(lambda: is_stored(batch))
    await until(store.find_leader)


async def workers(store: Store, count: int, commands: Callable[[], Sequence[Command]], *, seconds: float, pause: float = 0) -> float:
    """Each of `count` connections repeats the pipeline `commands()`. Returns the successful pipelines per second."""
    began = monotonic()

    async def work() -> int:
        done = 0
        with closing(store.noisy()) as client:
            while monotonic() < began + seconds:
                try:
                    await client.pipeline(commands())
                    done += 1
                    await asyncio.sleep(pause)
                except FAILED as error:
                    store.results.noisy_errors[text_of(error)] += 1
                    await asyncio.sleep(0.1)
        return done

    return sum(await asyncio.gather(*(work() for _ in range(count)))) / (monotonic() - began)


async def pipe(store: Store, bulk: Bulk, via: Server | None = None) -> int:
    """Loads values with `redis-cli --pipe`, by default through the leader. Returns the acknowledged bytes."""
    port = (via or store.leader).port
    command = ["redis-cli", "-h", HOST, "-p", str(port), "--user", "noisy", "--pass", PASSWORD, "--no-auth-warning", "--pipe"]

    def load() -> tuple[int, list[str]]:
        sent = 0
        with tempfile.TemporaryFile("w+") as output:
            # If redis-cli exits early, its output contains the reason.
            with suppress(BrokenPipeError), subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output, stderr=output) as cli:
                assert cli.stdin is not None
                for key in bulk.keys():
                    cli.stdin.write(encode("SET", key, value(bulk.value_bytes)))
                    sent += 1
            output.seek(0)
            return sent, [line.strip() for line in output if not line.startswith(("All data", "Last reply", "errors:"))]

    sent, errors = await asyncio.to_thread(load)
    store.results.noisy_errors.update(errors)
    return (sent - len(errors)) * bulk.value_bytes


async def http_puts(store: Store, bulk: Bulk, *, connections: int) -> int:
    """Loads values with one outstanding PUT per connection. Returns the acknowledged bytes."""
    keys = bulk.keys()

    async def work() -> int:
        stored = 0
        with closing(Http(store.leader.port, "noisy")) as client:
            for key in keys:
                try:
                    await client.call("PUT", key, value(bulk.value_bytes))
                    stored += bulk.value_bytes
                except FAILED as error:
                    store.results.noisy_errors[text_of(error)] += 1
        return stored

    return sum(await asyncio.gather(*(work() for _ in range(connections))))


async def grpc_puts(store: Store, bulk: Bulk, *, connections: int, calls_each: int) -> int:
    """Loads values with `calls_each` outstanding Puts per connection. Returns the acknowledged bytes."""
    arguments = {"address": f"{HOST}:{store.leader.port}", "connections": connections, "calls_each": calls_each, **vars(bulk)}
    command = [SYSTEM_PYTHON, "-I", "-B", str(Path(__file__).with_name("grpc_loader.py")), json.dumps(arguments)]
    done = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True)
    if done.returncode != 0:
        raise ChildProcessError(f"the gRPC loader, which requires Debian's python3-etcd3, failed:\n{done.stderr}")
    outcomes: dict[str, int] = json.loads(done.stdout)
    stored = outcomes.pop("OK", 0)
    store.results.noisy_errors.update(outcomes)
    return stored * bulk.value_bytes
