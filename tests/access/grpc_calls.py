"""Makes unary gRPC calls to etcd's API over an open connection. A gRPC library could not use the prober's sockets."""

import socket
import struct

DATA, HEADERS, RESET, SETTINGS, GO_AWAY = 0, 1, 3, 4, 7
END_STREAM, END_HEADERS = 1, 4
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"


def frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return len(payload).to_bytes(3) + struct.pack(">BBI", kind, flags, stream) + payload


def header_text(text: bytes) -> bytes:
    """Encodes an HPACK string of at most 254 bytes."""
    return bytes([len(text)] if len(text) < 127 else [127, len(text) - 127]) + text


def message(*fields: bytes) -> bytes:
    """Encodes short strings as the protobuf fields 1, 2 and so on."""
    return b"".join(bytes([number << 3 | 2, len(field)]) + field for number, field in enumerate(fields, 1))


def field(encoded: bytes, number: int) -> bytes:
    """Returns a field of a message whose fields are all strings or messages."""
    while True:
        tag, length, start = encoded[0], encoded[1], 2
        if length > 127:
            length, start = length - 128 + (encoded[2] << 7), 3
        if tag >> 3 == number:
            return encoded[start:start + length]
        encoded = encoded[start + length:]


class Channel:
    def __init__(self, link: socket.socket) -> None:
        self.link, self.replies, self.stream = link, link.makefile("rb"), -1
        link.sendall(PREFACE + frame(SETTINGS, 0, 0, b""))

    def call(self, method: str, request: bytes, token: bytes = b"") -> bytes | None:
        """Returns the response, or None after an error, which has no DATA frame."""
        self.stream += 2
        headers = {b":method": b"POST", b":scheme": b"http", b":authority": b"localhost", b":path": f"/etcdserverpb.{method}".encode(),
                   b"content-type": b"application/grpc", b"te": b"trailers", **({b"token": token} if token else {})}
        block = b"".join(b"\0" + header_text(name) + header_text(value) for name, value in headers.items())
        body = struct.pack(">BI", 0, len(request)) + request
        self.link.sendall(frame(HEADERS, END_HEADERS, self.stream, block) + frame(DATA, END_STREAM, self.stream, body))
        response = b""
        while True:
            head = self.replies.read(9)
            # The reply of another protocol has no valid frame type here.
            if len(head) < 9 or head[3] > 9 or head[3] == GO_AWAY:
                raise ConnectionError("the server does not speak HTTP/2")
            kind, flags, stream = struct.unpack(">BBI", head[3:])
            payload = self.replies.read(int.from_bytes(head[:3]))
            response += payload if (kind, stream) == (DATA, self.stream) else b""
            if stream == self.stream and (kind == RESET or (kind in (DATA, HEADERS) and flags & END_STREAM)):
                # An error of plain HTTP has a body, but no gRPC prefix.
                return response[5:] if response[:1] == b"\0" else None
