"""A client of the Redis protocol."""

import hashlib
import io
import socket
import time
from collections.abc import Sequence
from typing import Any, cast

from .errors import Failed
from .polling import PATIENCE


class ReplyError(str):
    """An error reply."""


NOT_APPLIED = ("TRYAGAIN", "CLUSTERDOWN", "OVERLOADED", "LOADING", "MISCONF")


class Resp:
    """A connection that speaks RESP."""

    def __init__(self, port_: int, timeout: float = 60) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port_), timeout)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.file = cast(io.BufferedReader, self.socket.makefile("rb", 1 << 16))

    def close(self) -> None:
        self.file.close()
        self.socket.close()

    @staticmethod
    def pack(parts: Sequence[object]) -> bytes:
        out = [b"*%d\r\n" % len(parts)]
        for part in parts:
            part = part if isinstance(part, bytes) else str(part).encode()
            out.append(b"$%d\r\n%s\r\n" % (len(part), part))
        return b"".join(out)

    def send(self, *parts: object) -> None:
        self.socket.sendall(self.pack(parts))

    def _line(self) -> tuple[bytes, bytes]:
        line = self.file.readline()
        if not line.endswith(b"\r\n"):
            raise ConnectionError("the connection has ended")
        return line[:1], line[1:-2]

    def read(self) -> Any:
        """Reads a reply, and converts it to Python values."""
        kind, rest = self._line()
        if kind in b"$=":
            if rest == b"-1":
                return None
            value = self.file.read(int(rest) + 2)[:-2]
            return value
        if kind in b"*~>%":
            if rest == b"-1":
                return None
            count = int(rest) * (2 if kind == b"%" else 1)
            return [self.read() for _ in range(count)]
        if kind == b"-":
            return ReplyError(rest.decode())
        if kind == b":":
            return int(rest)
        if kind == b"_":
            return None
        return rest.decode()

    def read_raw(self) -> Any:
        """Reads a reply as a JSON value that preserves the RESP types."""
        kind, rest = self._line()
        mark = kind.decode("latin-1")
        if kind in b"$=":
            if rest == b"-1":
                return "(nil)"
            return mark + text_of(self.file.read(int(rest) + 2)[:-2])
        if kind in b"*~>%":
            if rest == b"-1":
                return "(nil array)"
            count = int(rest) * (2 if kind == b"%" else 1)
            return [mark] + [self.read_raw() for _ in range(count)]
        if kind == b"_":
            return "(null)"
        return mark + text_of(rest)

    def __call__(self, *parts: object) -> Any:
        self.send(*parts)
        return self.read()

    def must(self, *parts: object) -> Any:
        """Runs a command that must succeed. Retries for a while if the error guarantees that the command was not
        applied."""
        end = time.time() + PATIENCE
        while True:
            reply = self(*parts)
            if not isinstance(reply, ReplyError):
                return reply
            if not reply.startswith(NOT_APPLIED) or time.time() > end:
                raise Failed(f"{[str(part)[:40] for part in parts[:3]]}: {reply}")
            time.sleep(0.1)

    def pipe(self, commands: Sequence[Sequence[object]], step: int = 200) -> list[Any]:
        replies = []
        for start in range(0, len(commands), step):
            some = commands[start:start + step]
            self.socket.sendall(b"".join(map(self.pack, some)))
            replies += [self.read() for _ in some]
        return replies


def text_of(value: bytes) -> str:
    """Converts bytes to text for JSON, and replaces long values with their hash. INFO stays text, because its fields
    are compared."""
    if len(value) > 4000 and not value.removeprefix(b"txt:").startswith(b"# Server\r\n"):
        return f"<{len(value)} bytes, sha256 {hashlib.sha256(value).hexdigest()[:16]}>"
    return value.decode("latin-1")
