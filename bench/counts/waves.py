"""Clients in lockstep: all send, and then all read, so that batch sizes do not depend on the scheduler."""

import random
import signal
import socket
import struct
import subprocess
from contextlib import closing
from typing import Any

from kit.resp import Resp

from .nodes import DEADLINE_SECONDS, pipeline

CONNECTIONS, KEYS, VALUE = 50, 2000, b"v" * 256
REPLIES = {"SET": "OK", "GET": VALUE}
# The size of Linux's `struct tcp_info` up to `tcpi_data_segs_out`, and the offset of `tcpi_data_segs_in`.
TCP_INFO_BYTES, SEGMENTS_OFFSET = 160, 152


def key(number: int) -> str:
    """Returns a key name in the format of redis-benchmark."""
    return f"key:{number:012}"


class Waves:
    def __init__(self, port: int) -> None:
        with closing(Resp(port, DEADLINE_SECONDS)) as link:
            # DBSIZE waits until every shard has a leader.
            link.must("DBSIZE")
            pipeline(link, [("SET", key(number), VALUE) for number in range(KEYS)], 500)
        self.links: list[Any] = [Resp(port, DEADLINE_SECONDS) for _ in range(CONNECTIONS)]
        self.random = random.Random(1)

    def command(self, name: str) -> tuple[object, ...]:
        chosen = key(self.random.randrange(KEYS))
        return (name, chosen, VALUE) if name == "SET" else (name, chosen)

    def run(self, name: str, *, depth: int, waves: int, paused: subprocess.Popen[bytes] | None = None) -> None:
        """In each wave, every connection sends `depth` commands. A `paused` node is stopped until the entire wave has arrived."""
        for _ in range(waves):
            requests = [b"".join(link.pack(self.command(name)) for _ in range(depth)) for link in self.links]
            if paused:
                paused.send_signal(signal.SIGSTOP)
            for link, request in zip(self.links, requests, strict=True):
                link.socket.sendall(request)
            if paused:
                paused.send_signal(signal.SIGCONT)
            for link in self.links:
                for _ in range(depth):
                    reply = link.read()
                    assert reply == REPLIES[name], f"{name} was answered with {reply!r}"

    def segments(self) -> int:
        """The TCP segments with data that all connections have received. On loopback, each write of the server is one segment."""
        states = (link.socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, TCP_INFO_BYTES) for link in self.links)
        return sum(struct.unpack_from("I", state, SEGMENTS_OFFSET)[0] for state in states)
