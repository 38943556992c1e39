"""The training load for etcd's gRPC API: transactions, ranges, leases and a watch, like those of Kubernetes.

Usage: grpc_load.py PORT ROUNDS
Uses only the standard library, so that a build needs no gRPC client. The field numbers are those of etcd's rpc.proto.
"""

import socket
import struct
import sys

DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4
INITIAL_WINDOW_SIZE = 4
WINDOW_BYTES_DEFAULT, WINDOW_BYTES_MAX = 65535, 2**31 - 1
TIMEOUT_SECONDS = 120
PODS = 200
LAST_VALUE = b"end-of-training"


def varint(number: int) -> bytes:
    if number < 128:
        return bytes([number])
    return bytes([number & 127 | 128]) + varint(number >> 7)


def integer(field: int, value: int) -> bytes:
    return varint(field << 3) + varint(value)


def string(field: int, value: bytes) -> bytes:
    """Also encodes a nested message."""
    return varint(field << 3 | 2) + varint(len(value)) + value


def frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return len(payload).to_bytes(3, "big") + struct.pack(">BBI", kind, flags, stream) + payload


class Connection:
    """A minimal HTTP/2 client. It decodes no headers, because a failed call is recognizable by its missing response message."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), TIMEOUT_SECONDS)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input = self.socket.makefile("rb")
        self.next_stream = 1
        self.window_bytes = WINDOW_BYTES_DEFAULT
        self.responses: dict[int, bytearray] = {}
        self.ended: set[int] = set()
        self.socket.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        self.send(SETTINGS, 0, 0, struct.pack(">HI", INITIAL_WINDOW_SIZE, WINDOW_BYTES_MAX))
        self.send(WINDOW_UPDATE, 0, 0, struct.pack(">I", WINDOW_BYTES_MAX - WINDOW_BYTES_DEFAULT))

    def send(self, kind: int, flags: int, stream: int, payload: bytes) -> None:
        self.socket.sendall(frame(kind, flags, stream, payload))

    def receive(self) -> None:
        header = self.input.read(9)
        if len(header) < 9:
            raise ConnectionError("the node has closed the connection")
        kind, flags, stream = struct.unpack(">BBI", header[3:])
        payload = self.input.read(int.from_bytes(header[:3], "big"))
        if kind == GOAWAY:
            raise ConnectionError(f"the node has sent GOAWAY: {payload!r}")
        if kind == DATA:
            self.responses[stream] += payload
        elif kind == WINDOW_UPDATE and stream == 0:
            self.window_bytes += int.from_bytes(payload, "big")
        elif kind in (SETTINGS, PING) and not flags & ACK:
            self.send(kind, ACK, 0, payload if kind == PING else b"")
        if kind == RST_STREAM or (kind in (DATA, HEADERS) and flags & END_STREAM):
            self.ended.add(stream)

    def start(self, method: str, message: bytes, flags: int = END_STREAM) -> int:
        """Sends a request that fits in one frame, and returns its stream."""
        body = struct.pack(">BI", 0, len(message)) + message
        while self.window_bytes < len(body):
            self.receive()
        self.window_bytes -= len(body)
        stream = self.next_stream
        self.next_stream += 2
        self.responses[stream] = bytearray()
        headers = {":method": "POST", ":scheme": "http", ":authority": "127.0.0.1", ":path": f"/etcdserverpb.{method}"}
        headers |= {"content-type": "application/grpc", "te": "trailers"}
        # HPACK literals, each shorter than 127 bytes.
        block = "".join(f"\0{chr(len(name))}{name}{chr(len(value))}{value}" for name, value in headers.items())
        self.send(HEADERS, END_HEADERS, stream, block.encode())
        self.send(DATA, flags, stream, body)
        return stream

    def call(self, method: str, *messages: bytes, expected: bytes = b"") -> None:
        """Sends concurrent calls. Each response must contain `expected`."""
        for stream in [self.start(method, message) for message in messages]:
            while stream not in self.ended:
                self.receive()
            self.ended.remove(stream)
            response = self.responses.pop(stream)
            if not response or expected not in response:
                raise RuntimeError(f"{method} has failed, with the response {bytes(response[:200])!r}")

    def watch(self, key_range: bytes) -> int:
        """Creates a watch, and returns its stream."""
        stream = self.start("Watch/Watch", string(1, key_range), flags=0)
        while not self.responses[stream] and stream not in self.ended:
            self.receive()
        return stream

    def await_text(self, stream: int, text: bytes) -> None:
        while text not in self.responses[stream][-1024:]:
            if stream in self.ended:
                raise RuntimeError(f"a stream has ended without {text!r}")
            self.receive()


def update(key: bytes, value: bytes) -> bytes:
    """A transaction that writes the key if its mod revision is above zero, and otherwise reads the key."""
    is_present = integer(1, 1) + integer(2, 2) + string(3, key) + integer(6, 0)
    return string(1, is_present) + string(2, string(2, string(1, key) + string(2, value))) + string(3, string(1, string(1, key)))


def train(port: int, rounds: int) -> None:
    connection = Connection(port)
    prefix = string(1, b"/registry/") + string(2, b"/registry0")
    watch = connection.watch(prefix)
    for number in range(rounds):
        keys = [b"/registry/pods/%d" % ((number * 8 + offset) % PODS) for offset in range(8)]
        value = b"pod " * (10, 100, 1000)[number % 3]
        connection.call("KV/Put", *(string(1, key) + string(2, b"pending") for key in keys))
        connection.call("KV/Txn", *(update(key, value) for key in keys))
        connection.call("KV/Range", *(string(1, key) for key in keys * 2), expected=value)
        connection.call("KV/Range", prefix + integer(3, 20), expected=b"/registry/pods/")
        connection.call("KV/DeleteRange", string(1, keys[0]))
        lease = number + 1
        connection.call("Lease/LeaseGrant", integer(1, 600) + integer(2, lease))
        connection.call("KV/Put", string(1, b"/registry/leader") + string(2, b"holder") + integer(3, lease))
        connection.call("Lease/LeaseKeepAlive", integer(1, lease))
        connection.call("Lease/LeaseRevoke", integer(1, lease))
    connection.call("Maintenance/Status", b"")
    connection.call("KV/Put", string(1, b"/registry/end") + string(2, LAST_VALUE))
    connection.await_text(watch, LAST_VALUE)


if __name__ == "__main__":
    train(int(sys.argv[1]), int(sys.argv[2]))
