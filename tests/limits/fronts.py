"""The same requests on versioned keys in each of the four protocols."""

import base64
import json
import urllib.parse
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from .limit import Refusal
from .wire import Grpc, Http, Resp, fields, framed, message


@dataclass
class Put:
    key: bytes
    value: bytes = b"v"


@dataclass
class Get:
    key: bytes


@dataclass
class Delete:
    key: bytes


@dataclass
class Txn:
    then: Sequence["Put | Get | Delete | Txn"] = ()
    otherwise: Sequence["Put | Get | Delete | Txn"] = ()
    # The transaction's conditions, which require that these keys do not exist.
    absent: Sequence[bytes] = ()


Op = Put | Get | Delete | Txn


def to_json(body: object) -> bytes:
    return json.dumps(body, separators=(",", ":")).encode()


def b64(data: bytes) -> str:
    return base64.b64encode(data).decode()


def values_in(found: Any) -> Iterator[Any]:
    """Yields every `value` field in a JSON document."""
    if isinstance(found, dict) and "value" in found:
        yield found["value"]
    elif isinstance(found, dict | list):
        for inner in found.values() if isinstance(found, dict) else found:
            yield from values_in(inner)


class Front(ABC):
    @abstractmethod
    def encode(self, txn: Txn) -> bytes:
        """Encodes `txn` as the request to which the size limit applies."""

    @abstractmethod
    def txn(self, txn: Txn) -> list[bytes]:
        """Runs `txn`, and returns the values that it has read."""

    @abstractmethod
    def grant(self, lease: int, seconds: int) -> int:
        """Grants a lease, and returns the granted TTL."""

    @abstractmethod
    def revoke(self, lease: int) -> None: ...

    def put(self, key: bytes, value: bytes) -> None:
        self.txn(Txn([Put(key, value)]))


class RespFront(Front):
    def __init__(self, link: Resp) -> None:
        self.link = link

    def words(self, op: Op) -> list[bytes]:
        match op:
            case Put(key, value):
                return [b"PUT", key, value]
            case Get(key):
                return [b"RANGE", key]
            case Delete(key):
                return [b"DEL", key]
        conditions = [word for key in op.absent for word in (b"IF", key, b"VERSION", b"=", b"0")]
        branches = [word for name, ops in ((b"THEN", op.then), (b"ELSE", op.otherwise)) for one in ops for word in (name, *self.words(one))]
        return [b"TXN", *conditions, *branches, b"END"]

    def encode(self, txn: Txn) -> bytes:
        return bytes(self.link.pack([b"VKV.TXN", *self.words(txn)[1:-1]]))

    def txn(self, txn: Txn) -> list[bytes]:
        def values(reply: Any) -> Iterator[bytes]:
            for at, item in enumerate(reply if isinstance(reply, list) else []):
                yield from (pair[1] for pair in reply[at + 1]) if item == b"kvs" else values(item)
        return list(values(self.link.exchange(self.encode(txn), 1)))

    def grant(self, lease: int, seconds: int) -> int:
        reply = self.link.ask("VKV.LEASE", "GRANT", seconds, "ID", lease)
        return int(next(reply[at + 1] for at, item in enumerate(reply) if item == b"ttl"))

    def revoke(self, lease: int) -> None:
        self.link.ask("VKV.LEASE", "REVOKE", lease)


class HttpFront(Front):
    def __init__(self, connect: Callable[[], Http]) -> None:
        self.connect = connect

    def body(self, op: Op) -> dict[str, Any]:
        match op:
            case Put(key, value):
                return {"put": {"key": key.decode(), "value": value.decode()}}
            case Get(key):
                return {"get": {"key": key.decode()}}
            case Delete(key):
                return {"delete": {"key": key.decode()}}
        return {"txn": {"if": [{"key": key.decode(), "version": 0} for key in op.absent],
                        "then": list(map(self.body, op.then)), "else": list(map(self.body, op.otherwise))}}

    def encode(self, txn: Txn) -> bytes:
        return to_json(self.body(txn)["txn"])

    def txn(self, txn: Txn) -> list[bytes]:
        return [value.encode() for value in values_in(json.loads(self.connect().ask("POST", "/v1/versioned/txn", self.encode(txn))))]

    def grant(self, lease: int, seconds: int) -> int:
        return int(json.loads(self.connect().ask("POST", "/v1/versioned/leases", to_json({"id": str(lease), "ttl": seconds})))["ttl"])

    def revoke(self, lease: int) -> None:
        self.connect().ask("DELETE", f"/v1/versioned/leases/{lease}")

    def watch(self, key: bytes, end: bytes) -> Callable[[], object]:
        """Starts a watch, and returns a function that waits for the next change."""
        stream = self.connect().begin("GET", "/v1/versioned/watch?" + urllib.parse.urlencode({"key": key, "range_end": end}))

        def change() -> bytes:
            for line in stream:
                if line == b"event: change\n":
                    return stream.readline()
            raise Refusal("the stream has ended")
        return change


class JsonFront(Front):
    """Sends requests through etcd's JSON gateway."""

    def __init__(self, connect: Callable[[], Http]) -> None:
        self.connect = connect

    def post(self, path: str, body: bytes) -> Any:
        return json.loads(self.connect().ask("POST", f"/v3/{path}", body))

    def body(self, op: Op) -> dict[str, Any]:
        match op:
            case Put(key, value):
                return {"request_put": {"key": b64(key), "value": b64(value)}}
            case Get(key):
                return {"request_range": {"key": b64(key)}}
            case Delete(key):
                return {"request_delete_range": {"key": b64(key)}}
        return {"request_txn": {"compare": [{"key": b64(key), "version": 0} for key in op.absent],
                                "success": list(map(self.body, op.then)), "failure": list(map(self.body, op.otherwise))}}

    def encode(self, txn: Txn) -> bytes:
        return to_json(self.body(txn)["request_txn"])

    def txn(self, txn: Txn) -> list[bytes]:
        return list(map(base64.b64decode, values_in(self.post("kv/txn", self.encode(txn)))))

    def grant(self, lease: int, seconds: int) -> int:
        return int(self.post("lease/grant", to_json({"ID": lease, "TTL": seconds}))["TTL"])

    def revoke(self, lease: int) -> None:
        self.post("lease/revoke", to_json({"ID": lease}))

    def watch(self, key: bytes, end: bytes) -> Callable[[], object]:
        stream = self.connect().begin("POST", "/v3/watch", to_json({"create_request": {"key": b64(key), "range_end": b64(end)}}))
        first = json.loads(stream.readline())
        if "error" in first or first["result"].get("canceled"):
            raise Refusal(str(first))
        return lambda: json.loads(stream.readline())["result"]["events"]


def watch_request(key: bytes, end: bytes = b"") -> bytes:
    return framed(message((1, message((1, key), (2, end)))))


def check_created(response: bytes) -> None:
    if fields(response, 4):
        raise Refusal(b"".join(fields(response, 6)).decode())
    assert fields(response, 3), "the watcher was not created"


class GrpcFront(Front):
    def __init__(self, link: Grpc) -> None:
        self.link = link

    def op(self, op: Op) -> bytes:
        match op:
            case Get(key):
                return message((1, message((1, key))))
            case Put(key, value):
                return message((2, message((1, key), (2, value))))
            case Delete(key):
                return message((3, message((1, key))))
        return message((4, self.encode(op)))

    def encode(self, txn: Txn) -> bytes:
        return message(*((1, message((3, key), (4, 0))) for key in txn.absent),
                       *((2, self.op(op)) for op in txn.then), *((3, self.op(op)) for op in txn.otherwise))

    def txn(self, txn: Txn) -> list[bytes]:
        def values(response: bytes) -> Iterator[bytes]:
            for result in fields(response, 3):
                yield from (b"".join(fields(pair, 5)) for found in fields(result, 1) for pair in fields(found, 2))
                yield from (value for nested in fields(result, 4) for value in values(nested))
        return list(values(self.link.ask("KV/Txn", self.encode(txn))))

    def grant(self, lease: int, seconds: int) -> int:
        return int(fields(self.link.ask("Lease/LeaseGrant", message((1, seconds), (2, lease))), 3)[0])

    def revoke(self, lease: int) -> None:
        self.link.ask("Lease/LeaseRevoke", message((1, lease)))

    def watch(self, key: bytes, end: bytes) -> Callable[[], object]:
        call = self.link.open("Watch/Watch")
        self.link.send(call, watch_request(key, end))
        check_created(self.link.receive(call))
        return lambda: fields(self.link.receive(call), 11)[0]
