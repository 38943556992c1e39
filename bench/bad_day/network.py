"""Simulates a slow network between members, with a TCP proxy on the addresses that the members advertise to each other."""

import asyncio
import multiprocessing
import socket
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from multiprocessing.process import BaseProcess
from time import monotonic

from . import HOST

CHUNK_BYTES = 128 * 1024
CHUNKS_IN_FLIGHT_MAX = 1024
ETHERNET_SEGMENT_BYTES = 1460
# The proxy reads this far ahead, so that imprecise timers do not reduce the bandwidth.
READ_AHEAD_SECONDS = 0.005


@dataclass(frozen=True)
class Link:
    round_trip_ms: float
    # The bandwidth of each direction of each connection.
    bytes_per_second: int


def small_socket() -> socket.socket:
    """Loopback sockets buffer several megabytes by default, which would add a queueing delay that a real network does not have."""
    result = socket.socket(proto=socket.IPPROTO_TCP)
    result.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, CHUNK_BYTES)
    result.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, ETHERNET_SEGMENT_BYTES)
    result.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    result.setblocking(False)
    return result


async def forward(link: Link, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Forwards one direction of a connection. Each chunk is queued with its time of arrival, and None ends the stream."""
    in_flight = asyncio.Queue[tuple[float, bytes] | None](CHUNKS_IN_FLIGHT_MAX)

    async def deliver() -> None:
        while item := await in_flight.get():
            arrives_at, chunk = item
            await asyncio.sleep(arrives_at - monotonic())
            writer.write(chunk)
            await writer.drain()
        writer.write_eof()

    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(deliver())
        sent_at = monotonic()
        while chunk := await reader.read(CHUNK_BYTES):
            sent_at = max(sent_at, monotonic()) + len(chunk) / link.bytes_per_second
            await in_flight.put((sent_at + link.round_trip_ms / 2000, chunk))
            await asyncio.sleep(sent_at - READ_AHEAD_SECONDS - monotonic())
        await in_flight.put(None)


async def relay(link: Link, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    try:
        with closing(writer):
            target = small_socket()
            await asyncio.get_running_loop().sock_connect(target, (HOST, port))
            target_reader, target_writer = await asyncio.open_connection(sock=target)
            with closing(target_writer):
                async with asyncio.TaskGroup() as tasks:
                    tasks.create_task(forward(link, reader, target_writer))
                    tasks.create_task(forward(link, target_reader, writer))
    except* OSError:
        # One member is not listening yet, or has reset the connection. The other member sees its connection close.
        pass


async def serve(link: Link, targets: dict[int, int]) -> None:
    servers = []
    for port, target in targets.items():
        listener = small_socket()
        listener.bind((HOST, port))
        servers.append(await asyncio.start_server(partial(relay, link, target), sock=listener))
    await asyncio.gather(*(server.serve_forever() for server in servers))


def run(link: Link, targets: dict[int, int]) -> None:
    asyncio.run(serve(link, targets))


def start_proxy(link: Link, targets: dict[int, int]) -> BaseProcess:
    """`targets` maps the proxy's ports to the members' ports. The proxy is a separate process, so that loaders cannot delay it."""
    process = multiprocessing.get_context("spawn").Process(target=run, args=(link, targets), daemon=True)
    process.start()
    return process
