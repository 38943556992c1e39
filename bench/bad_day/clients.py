"""Minimal asynchronous Redis and HTTP clients. They never retry a request, so every error is counted."""

import asyncio
import base64
import json
import random
import re
from collections.abc import Awaitable, Callable, Iterable
from contextlib import closing, suppress
from typing import Any, TypeVar

from . import HOST, MB, PASSWORD

Command = tuple[object, ...]
Result = TypeVar("Result")
TIMEOUT_SECONDS = 15
RANDOM_BYTES = random.Random(1).randbytes(4 * MB)


class Refused(Exception):
    """An error reply."""


BROKEN = (OSError, EOFError, TimeoutError)
FAILED = (Refused, *BROKEN)


def text_of(error: Exception) -> str:
    return str(error).strip()[:300] if isinstance(error, Refused) else type(error).__name__


def value(size: int) -> bytes:
    """A value that cannot be compressed."""
    start = random.randrange(len(RANDOM_BYTES) - size)
    return RANDOM_BYTES[start:start + size]


async def until(condition: Callable[[], Awaitable[Result]], seconds: float = 60) -> Result:
    """Polls `condition`, and returns its first true result. An error counts as false."""
    async with asyncio.timeout(seconds):
        while True:
            with suppress(*FAILED):
                if result := await condition():
                    return result
            await asyncio.sleep(0.1)


def encode(*words: object) -> bytes:
    parts = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    return b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(part), part) for part in parts)


class Connection:
    """A TCP connection that can be reopened after it was closed."""

    reader: asyncio.StreamReader

    def __init__(self, port: int, user: str | None = None) -> None:
        self.port = port
        self.user = user
        self.writer: asyncio.StreamWriter | None = None

    def close(self) -> None:
        if self.writer:
            self.writer.transport.abort()
        self.writer = None


class Redis(Connection):
    """Connects and logs in on demand, and closes its connection after a timeout, as client libraries do."""

    async def send(self, data: bytes) -> None:
        if not self.writer:
            self.reader, self.writer = await asyncio.open_connection(HOST, self.port)
            if self.user:
                self.writer.write(encode("HELLO", 2, "AUTH", self.user, PASSWORD, "SETNAME", self.user))
                try:
                    await self.read()
                except Refused:
                    self.close()
                    raise
        self.writer.write(data)

    async def read(self) -> Any:
        line = await self.reader.readuntil(b"\r\n")
        kind, rest = line[:1], line[1:-2].decode()
        if kind == b"-":
            raise Refused(rest)
        if kind == b"$":
            return None if rest == "-1" else (await self.reader.readexactly(int(rest) + 2))[:-2]
        if kind == b"*":
            return [await self.read() for _ in range(int(rest))]
        return int(rest) if kind == b":" else rest

    async def call(self, *words: object, timeout: float = TIMEOUT_SECONDS) -> Any:
        try:
            async with asyncio.timeout(timeout):
                await self.send(encode(*words))
                return await self.read()
        except BROKEN:
            self.close()
            raise

    async def pipeline(self, commands: Iterable[Command]) -> None:
        """Searches the replies for errors instead of parsing them, which is much faster. The replies must be text."""
        await self.send(b"".join(encode(*words) for words in commands) + encode("ECHO", "the end"))
        replies = bytearray(b"\n")
        while not replies.endswith(b"the end\r\n"):
            if not (more := await self.reader.read(MB)):
                self.close()
                raise EOFError
            replies += more
        if error := re.search(rb"\n-(.*)\r", replies):
            raise Refused(error[1].decode())


class Http(Connection):
    """A persistent HTTP/1.1 connection with Basic authentication, for Quorate's key-value routes."""

    async def send(self, method: str, key: str, body: bytes = b"") -> None:
        if not self.writer:
            self.reader, self.writer = await asyncio.open_connection(HOST, self.port)
        login = base64.b64encode(f"{self.user}:{PASSWORD}".encode()).decode()
        head = f"{method} /v1/kv/{key} HTTP/1.1\r\nHost: {HOST}\r\nAuthorization: Basic {login}\r\nContent-Length: {len(body)}\r\n\r\n"
        self.writer.write(head.encode() + body)

    async def call(self, method: str, key: str, body: bytes = b"") -> None:
        try:
            await self.send(method, key, body)
            head = (await self.reader.readuntil(b"\r\n\r\n")).decode().lower()
            length = re.search(r"\ncontent-length: (\d+)", head)
            response = await self.reader.readexactly(int(length[1]) if length else 0)
            if not head.startswith("http/1.1 2"):
                raise Refused(f"HTTP {response.decode()}")
        except FAILED:
            self.close()
            raise


async def fetch(port: int, path: str, body: str = "") -> str:
    """Sends one anonymous HTTP request on a new connection."""
    async with asyncio.timeout(TIMEOUT_SECONDS):
        reader, writer = await asyncio.open_connection(HOST, port)
        with closing(writer):
            method = "POST" if body else "GET"
            writer.write(f"{method} {path} HTTP/1.0\r\nHost: {HOST}\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
            head, _, response = (await reader.read()).decode().partition("\r\n\r\n")
    if " 200 " not in head[:16] or response.startswith('{"error"'):
        raise Refused(f"HTTP {response}")
    return response


async def etcd_call(port: int, method: str, **request: object) -> Any:
    """Calls etcd's JSON gateway."""
    return json.loads(await fetch(port, f"/v3/{method}", json.dumps(request)))
