"""Clients of RESP and HTTP/1.1 that are faster than the servers, because they do not parse the replies."""

import itertools
import re
import socket
import ssl
from collections.abc import Iterable, Iterator, Sequence

from kit.errors import Failed
from kit.polling import PATIENCE

# A sequence of arguments, or a text without quoting.
Command = str | Sequence[str]
# Encoded commands, and their number.
Batch = tuple[bytes, int]
BATCH_COMMANDS = 500


def encode(command: Command) -> bytes:
    words = command.split() if isinstance(command, str) else command
    return "".join([f"*{len(words)}\r\n", *[f"${len(word)}\r\n{word}\r\n" for word in words]]).encode()


def batches(commands: Iterable[Command]) -> Iterator[Batch]:
    commands = iter(commands)
    while batch := [encode(command) for command in itertools.islice(commands, BATCH_COMMANDS)]:
        yield b"".join(batch), len(batch)


class Connection:
    def __init__(self, port: int, tls: ssl.SSLContext | None = None) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), PATIENCE)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname="127.0.0.1")
        self.buffer = b""

    def send(self, data: bytes) -> None:
        self.socket.sendall(data)

    def fill(self) -> None:
        data = self.socket.recv(1 << 17)
        if not data:
            raise Failed("the server closed the connection")
        self.buffer += data

    def take(self, size: int) -> bytes:
        while len(self.buffer) < size:
            self.fill()
        data, self.buffer = self.buffer[:size], self.buffer[size:]
        return data

    def take_until(self, separator: bytes) -> bytes:
        while separator not in self.buffer:
            self.fill()
        data, _, self.buffer = self.buffer.partition(separator)
        return data

    def close(self) -> None:
        self.socket.close()


class Pipeline(Connection):
    """Only counts the lines of RESP replies. No value may contain a line break, or start with the symbol of a RESP type."""

    ERROR = re.compile(rb"\n-[A-Z][^\r]*")
    AGGREGATE = re.compile(rb"\n([*~%>])(\d+)")
    missing_lines = 0

    def receive(self, replies: int) -> int:
        """Reads replies, fails on any error, and returns the number of lines."""
        self.missing_lines += replies
        total = 0
        while self.missing_lines > 0:
            self.fill()
            end = self.buffer.rfind(b"\n") + 1
            text, self.buffer = b"\n" + self.buffer[:end], self.buffer[end:]
            if error := self.ERROR.search(text):
                raise Failed(error[0].decode().strip())
            for kind, size in self.AGGREGATE.findall(text):
                self.missing_lines += int(size) * (2 if kind == b"%" else 1) + (kind == b">")
            lines = text.count(b"\n") - 1
            self.missing_lines += text.count(b"\n$") - text.count(b"\n$-1") - lines
            total += lines
        return total

    def load(self, commands: Iterable[Command]) -> None:
        self.load_batches(batches(commands))

    def load_batches(self, encoded: Iterable[Batch]) -> None:
        for data, replies in encoded:
            self.send(data)
            self.receive(replies)


class Http(Connection):
    @staticmethod
    def request(method: str, path: str, body: str = "") -> bytes:
        headers = f"Host: localhost\r\nUser-Agent: breadth\r\nAccept: */*\r\nContent-Length: {len(body)}"
        return f"{method} {path} HTTP/1.1\r\n{headers}\r\n\r\n{body}".encode()

    def response(self) -> bytes:
        head = self.take_until(b"\r\n\r\n").lower()
        body = b""
        if length := re.search(rb"content-length: (\d+)", head):
            body = self.take(int(length[1]))
        elif b"chunked" in head:
            while chunk := self.take(int(self.take_until(b"\r\n"), 16) + 2)[:-2]:
                body += chunk
        if not head.startswith(b"http/1.1 2") or b'"error"' in body:
            raise Failed(f"{head[:40]!r} {body[:200]!r}")
        return body
