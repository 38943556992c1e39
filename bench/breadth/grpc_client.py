"""A minimal client of etcd's gRPC API."""

import itertools
import ssl
from collections.abc import Iterable, Sequence

from kit.errors import Failed

from .clients import Connection

# Pairs of a field number and an integer, a text or a nested message.
Message = Sequence[tuple[int, "int | str | Message"]]

DATA, HEADERS, RESET, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def protobuf(fields: Message) -> bytes:
    message = b""
    for number, value in fields:
        if isinstance(value, int):
            message += varint(number << 3) + varint(value)
        else:
            data = value.encode() if isinstance(value, str) else protobuf(value)
            message += varint(number << 3 | 2) + varint(len(data)) + data
    return message


def frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return len(payload).to_bytes(3) + bytes([kind, flags]) + stream.to_bytes(4) + payload


class Grpc(Connection):
    """Ignores the server's flow control, so a turn must send less than 16 KiB."""

    def __init__(self, port: int, tls: ssl.SSLContext | None = None) -> None:
        super().__init__(port, tls)
        self.streams = itertools.count(1, 2)
        self.last_method = ""
        preface, window = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", (1 << 30).to_bytes(4)
        self.send(preface + frame(SETTINGS, 0, 0, b"\0\4" + window) + frame(WINDOW_UPDATE, 0, 0, window))

    def start(self, method: str, messages: Iterable[bytes], flags: int = END_STREAM) -> None:
        """Starts one call per message. As with real clients, repeated headers refer to HPACK's table."""
        headers = [(":path", f"/etcdserverpb.{method}"), (":authority", "localhost"), ("content-type", "application/grpc"), ("te", "trailers")]
        literal = b"".join(bytes([0x40, len(name)]) + name.encode() + bytes([len(value)]) + value.encode() for name, value in headers)
        frames = b""
        for message in messages:
            block = b"\xc1\xc0\xbf\xbe" if method == self.last_method else literal
            self.last_method = method
            stream = next(self.streams)
            frames += frame(HEADERS, END_HEADERS, stream, b"\x83\x86" + block)
            frames += frame(DATA, flags, stream, b"\0" + len(message).to_bytes(4) + message)
        self.send(frames)

    def next_frame(self) -> tuple[int, int, bytes, bytes]:
        head = self.take(9)
        kind, flags, payload = head[3], head[4], self.take(int.from_bytes(head[:3]))
        if kind in (RESET, GOAWAY):
            raise Failed(f"the server sent an HTTP/2 error: {payload!r}")
        if kind in (SETTINGS, PING) and not flags & ACK:
            self.send(frame(kind, ACK, 0, payload if kind == PING else b""))
        return kind, flags, head[5:], payload

    def receive(self, calls: int) -> int:
        """Waits for calls to end, and returns the size of their responses. A failed call has no response."""
        answered, size = set(), 0
        while calls:
            kind, flags, stream, payload = self.next_frame()
            if kind == DATA:
                answered.add(stream)
                size += len(payload)
            if kind == HEADERS and flags & END_STREAM:
                if stream not in answered:
                    raise Failed("a gRPC call failed")
                calls -= 1
        return size

    def receive_events(self, marker: bytes, count: int) -> None:
        """Reads from the watch streams until `marker` has occurred `count` times."""
        received = b""
        while received.count(marker) < count:
            kind, _, _, payload = self.next_frame()
            received += payload if kind == DATA else b""
