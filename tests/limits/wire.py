"""Connections in RESP, HTTP/1.1 and gRPC. They read only when they are told to, and an error is raised as a `Refusal`."""

import http.client
import select
import socket
import struct
import threading
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any

from kit import resp

from .limit import Missing, Refusal

# Only a run that fails waits this long.
DEADLINE_SECONDS = 180
Command = Sequence[bytes | str | int]


def connect(port: int, is_slow: bool = False) -> socket.socket:
    """Connects to a node. With `is_slow`, the receive buffer is small, so the node must buffer the unread replies."""
    link = socket.socket()
    link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    # Thousands of closed connections must not use up the ports.
    link.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    if is_slow:
        link.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 128 * 1024)
    link.settimeout(DEADLINE_SECONDS)
    link.connect(("127.0.0.1", port))
    return link


def readable(links: Iterable[socket.socket], seconds: float = 0) -> int:
    """Counts the sockets that are readable or closed."""
    poll = select.poll()
    for link in links:
        poll.register(link, select.POLLIN)
    return len(poll.poll(seconds * 1000))


def checked(reply: Any) -> Any:
    for one in reply if isinstance(reply, list) else [reply]:
        if isinstance(one, resp.ReplyError):
            raise Refusal(one)
    return reply


class Resp(resp.Resp):
    def __init__(self, port: int, is_slow: bool = False) -> None:
        self.socket = connect(port, is_slow)
        self.file = self.socket.makefile("rb")

    def ask(self, *command: bytes | str | int) -> Any:
        return self.run([command])[0]

    def run(self, commands: Sequence[Command]) -> list[Any]:
        return self.exchange(b"".join(map(self.pack, commands)), len(commands))

    def exchange(self, request: bytes, count: int) -> list[Any]:
        """Sends `request` while it reads `count` replies."""
        def write() -> None:
            try:
                self.socket.sendall(request)
            except OSError:
                pass  # The reader gets the node's last reply or the end of the stream.
        writer, replies = threading.Thread(target=write, daemon=True), []
        writer.start()
        try:
            for _ in range(count):
                replies.append(self.read())
        except ConnectionError:
            checked(replies)
            raise
        writer.join()
        return [checked(reply) for reply in checked(replies)]


class Http(http.client.HTTPConnection):
    def __init__(self, port: int, is_slow: bool = False) -> None:
        super().__init__("127.0.0.1", port)
        self.sock = self.socket = connect(port, is_slow)

    def begin(self, method: str, path: str, body: bytes | None = None, headers: dict[str, str] | None = None) -> http.client.HTTPResponse:
        self.request(method, path, body, headers or {})
        return self.answer(self.getresponse())

    def ask(self, method: str, path: str, body: bytes | None = None, headers: dict[str, str] | None = None) -> bytes:
        return self.begin(method, path, body, headers).read()

    def answer(self, response: http.client.HTTPResponse | None = None) -> http.client.HTTPResponse:
        """Checks the status of `response`. Without a `response`, reads the response to a request that was written directly to the socket."""
        if response is None:
            response = http.client.HTTPResponse(self.socket)
            response.begin()
        if response.status >= 400:
            raise Refusal(f"{response.status} {response.read(1000).decode()}")
        return response


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def message(*fields: tuple[int, bytes | int]) -> bytes:
    """Encodes a Protocol Buffers message."""
    return b"".join(varint(tag << 3) + varint(value) if isinstance(value, int) else varint(tag << 3 | 2) + varint(len(value)) + value
                    for tag, value in fields)


def fields(encoded: bytes, wanted: int) -> list[Any]:
    """The values of one field of a message."""
    at, found = 0, list[Any]()

    def number() -> int:
        nonlocal at
        value = shift = 0
        while True:
            byte, at = encoded[at], at + 1
            value, shift = value | (byte & 127) << shift, shift + 7
            if byte < 128:
                return value
    while at < len(encoded):
        tag, value = number(), number()
        start, at = at, at + (value if tag & 7 == 2 else 0)
        if tag >> 3 == wanted:
            found.append(encoded[start:at] if tag & 7 == 2 else value)
    return found


def framed(request: bytes) -> bytes:
    return struct.pack(">BI", 0, len(request)) + request


@dataclass
class Call:
    number: int
    window: int
    data: bytearray = field(default_factory=bytearray)
    headers: dict[str, str] = field(default_factory=dict)
    has_ended: bool = False

    def check(self) -> None:
        if self.has_ended and self.headers.get("grpc-status") != "0":
            raise Refusal(" ".join(self.headers.get(name, "") for name in ("grpc-status", "grpc-message", "quorate-reason", "reset")))


DATA, HEADERS, RESET, SETTINGS, PING, GOAWAY, WINDOW = 0, 1, 3, 4, 6, 7, 8
FRAME_BYTES, FIRST_WINDOW, WIDE_WINDOW = 16 * 1024, 65535, 2**31 - 1


class Grpc:
    """A minimal HTTP/2 client. The gRPC library reads automatically, and holds back the calls that a server would reject."""

    def __init__(self, port: int, is_slow: bool = False) -> None:
        try:
            import hpack
        except ImportError:
            raise Missing("no hpack: pip install hpack") from None
        self.decoder, self.socket, self.calls = hpack.Decoder(), connect(port, is_slow), dict[int, Call]()
        self.window = self.call_window = FIRST_WINDOW
        self.streams_max = 0
        self.input, self.has_settings, self.is_told_to_leave = bytearray(), False, False
        self.socket.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        self.put(SETTINGS, 0, 0, struct.pack(">HI", 4, WIDE_WINDOW))
        self.put(WINDOW, 0, 0, struct.pack(">I", WIDE_WINDOW - FIRST_WINDOW))
        while not self.has_settings:
            self.take()

    def close(self) -> None:
        self.socket.close()

    def put(self, kind: int, flags: int, number: int, payload: bytes) -> None:
        self.socket.sendall(len(payload).to_bytes(3) + struct.pack(">BBI", kind, flags, number) + payload)

    def take(self) -> None:
        """Reads one frame."""
        while len(self.input) < 9 + (length := int.from_bytes(self.input[:3])):
            if not (more := self.socket.recv(256 * 1024)):
                raise ConnectionError("the connection has ended")
            self.input += more
        (kind, flags, number), payload = struct.unpack(">BBI", self.input[3:9]), bytes(self.input[9:9 + length])
        del self.input[:9 + length]
        if kind == SETTINGS and not flags:
            settings = dict(struct.iter_unpack(">HI", payload))
            change = settings.get(4, self.call_window) - self.call_window
            for each in self.calls.values():
                each.window += change
            self.call_window, self.streams_max, self.has_settings = self.call_window + change, settings.get(3, self.streams_max), True
            self.put(SETTINGS, 1, 0, b"")
        elif kind == PING and not flags:
            self.put(PING, 1, 0, payload)
        elif kind == GOAWAY:
            self.is_told_to_leave = True
        elif kind == WINDOW and not number:
            self.window += int.from_bytes(payload)
        elif call := self.calls.get(number):
            if kind == WINDOW:
                call.window += int.from_bytes(payload)
            elif kind == DATA:
                call.data += payload
            elif kind == HEADERS:
                call.headers.update((str(name), str(text)) for name, text in self.decoder.decode(payload))
            elif kind == RESET:
                call.headers["reset"] = f"reset with {int.from_bytes(payload)}"
            call.has_ended |= kind == RESET or (kind in (DATA, HEADERS) and bool(flags & 1))

    def open(self, method: str) -> Call:
        call = self.calls[2 * len(self.calls) + 1] = Call(2 * len(self.calls) + 1, self.call_window)
        head = {":method": "POST", ":scheme": "http", ":path": f"/etcdserverpb.{method}", ":authority": "127.0.0.1",
                "content-type": "application/grpc", "te": "trailers"}
        self.put(HEADERS, 4, call.number, "".join(f"\0{chr(len(name))}{name}{chr(len(text))}{text}" for name, text in head.items()).encode())
        return call

    def send(self, call: Call, data: bytes, is_last: bool = False) -> None:
        at = 0
        while at < len(data) and not call.has_ended:
            if (count := min(len(data) - at, FRAME_BYTES, self.window, call.window)) > 0:
                self.put(DATA, is_last and at + count == len(data), call.number, data[at:at + count])
                at, self.window, call.window = at + count, self.window - count, call.window - count
            else:
                self.take()

    def receive(self, call: Call) -> bytes:
        while len(call.data) < 5 + (length := int.from_bytes(call.data[1:5])):
            call.check()
            assert not call.has_ended, "a call has ended without a response"
            self.take()
        response = bytes(memoryview(call.data)[5:5 + length])
        del call.data[:5 + length]
        return response

    def ask(self, method: str, request: bytes) -> bytes:
        call = self.open(method)
        self.send(call, framed(request), is_last=True)
        return self.receive(call)
