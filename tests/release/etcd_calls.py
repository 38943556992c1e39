"""Calls every method of etcd's API over gRPC and through the JSON gateway. The module is independent of the product's message definitions: requests
specify each field's number and name, and gRPC responses are recorded by field number.

Recordings identify a call by its position, so add new calls at the end."""

import base64
import hashlib
import json
import os
from typing import Any, NamedTuple

from kit.commands import first_bytes, run
from kit.node import ALONE, Node
from recording import without_figures, without_numbers

Message = dict[str, Any]
PASSWORD = "for clients only"


class Call(NamedTuple):
    grpc: str
    gateway: str
    request: Message
    # The number of responses to wait for, if the stream does not end on its own.
    streamed: int = 0


def kv(method: str, request: Message) -> Call:
    return Call(f"etcdserverpb.KV/{method}", "kv/" + {"Compact": "compaction"}.get(method, method.lower()), request)


def lease(method: str, request: Message) -> Call:
    return Call(f"etcdserverpb.Lease/Lease{method}", f"lease/{method.lower()}", request)


def election(method: str, request: Message, streamed: int = 0) -> Call:
    return Call(f"v3electionpb.Election/{method}", f"election/{method.lower()}", request, streamed)


def auth(method: str, gateway: str, request: Message) -> Call:
    return Call(f"etcdserverpb.Auth/{method}", f"auth/{gateway}", request)


def maintenance(method: str, request: Message) -> Call:
    return Call(f"etcdserverpb.Maintenance/{method}", "maintenance/" + {"MoveLeader": "transfer-leadership"}.get(method, method.lower()), request)


def watch(request: Message, streamed: int) -> Call:
    return Call("etcdserverpb.Watch/Watch", "watch", {"1 create_request": request}, streamed)


ALL = {"1 key": b"/", "2 range_end": b"0"}
LEADER = {"1 name": b"boss", "2 key": b"boss/7", "3 rev": 9, "4 lease": 7}
CALLS = [
    kv("Put", {"1 key": b"/a", "2 value": b"1"}),
    kv("Put", {"1 key": b"/a", "2 value": b"2", "4 prev_kv": True}),
    lease("Grant", {"1 TTL": 600, "2 ID": 7}),
    lease("Grant", {"1 TTL": 600, "2 ID": 7}),
    lease("Grant", {"1 TTL": 9_000_000_001}),
    kv("Put", {"1 key": b"/b", "2 value": b"\xff", "3 lease": 7}),
    kv("Put", {"1 key": b"/c", "3 lease": 8}),
    kv("Put", {"1 key": b"/c", "5 ignore_value": True}),
    kv("Put", {"2 value": b"no key"}),
    kv("Range", ALL),
    kv("Range", {**ALL, "3 limit": 1, "5 sort_order": 2, "6 sort_target": 3, "8 keys_only": True}),
    kv("Range", {**ALL, "7 serializable": True, "9 count_only": True}),
    kv("Range", {**ALL, "10 min_mod_revision": 4, "13 max_create_revision": 9}),
    kv("Range", {"1 key": b"/a", "4 revision": 2}),
    kv("Range", {"1 key": b"/a", "4 revision": 99}),
    kv("Txn", {"1 compare": [{"2 target": 1, "3 key": b"/c", "5 create_revision": 0}],
               "2 success": [{"2 request_put": {"1 key": b"/c", "2 value": b"3"}}, {"1 request_range": {"1 key": b"/a"}}]}),
    kv("Txn", {"1 compare": [{"1 result": 3, "2 target": 3, "3 key": b"/c", "7 value": b"3"}],
               "3 failure": [{"4 request_txn": {"2 success": [{"1 request_range": {"1 key": b"/c"}}]}}]}),
    kv("Txn", {"2 success": [{"2 request_put": {"1 key": b"/c"}}, {"2 request_put": {"1 key": b"/c"}}]}),
    kv("DeleteRange", {"1 key": b"/c", "3 prev_kv": True}),
    watch({"1 key": b"/c", "3 start_revision": 6, "6 prev_kv": True, "7 watch_id": 5}, 2),
    watch({**ALL, "3 start_revision": 5, "5 filters": [1]}, 2),
    lease("KeepAlive", {"1 ID": 7}),
    lease("KeepAlive", {"1 ID": 8}),
    lease("TimeToLive", {"1 ID": 7, "2 keys": True}),
    lease("Leases", {}),
    Call("v3lockpb.Lock/Lock", "lock/lock", {"1 name": b"lock", "2 lease": 7}),
    Call("v3lockpb.Lock/Unlock", "lock/unlock", {"1 key": b"lock/7"}),
    election("Campaign", {"1 name": b"boss", "2 lease": 7, "3 value": b"first"}),
    election("Proclaim", {"1 leader": LEADER, "2 value": b"second"}),
    election("Leader", {"1 name": b"boss"}),
    election("Observe", {"1 name": b"boss"}, 1),
    election("Resign", {"1 leader": LEADER}),
    election("Leader", {"1 name": b"boss"}),
    lease("Revoke", {"1 ID": 7}),
    lease("Revoke", {"1 ID": 7}),
    kv("Compact", {"1 revision": 4, "2 physical": True}),
    kv("Range", {"1 key": b"/a", "4 revision": 2}),
    watch({**ALL, "3 start_revision": 2}, 2),
    Call("etcdserverpb.Cluster/MemberList", "cluster/member/list", {}),
    Call("etcdserverpb.Maintenance/Status", "maintenance/status", {}),
    Call("etcdserverpb.Maintenance/Alarm", "maintenance/alarm", {}),
    Call("etcdserverpb.Maintenance/Defragment", "maintenance/defragment", {}),
    Call("etcdserverpb.Auth/AuthStatus", "auth/status", {}),
    Call("etcdserverpb.Auth/Authenticate", "auth/authenticate", {"1 name": "root", "2 password": "wrong"}),
    auth("RoleAdd", "role/add", {"1 name": "reader"}),
    auth("RoleAdd", "role/add", {"1 name": "reader"}),
    auth("RoleGrantPermission", "role/grant", {"1 name": "reader", "2 perm": {"1 permType": 2, "2 key": b"/", "3 range_end": b"0"}}),
    auth("RoleGet", "role/get", {"1 role": "reader"}),
    auth("RoleList", "role/list", {}),
    auth("UserAdd", "user/add", {"1 name": "app", "2 password": "sesame"}),
    auth("UserAdd", "user/add", {"1 name": "certified", "3 options": {"1 no_password": True}}),
    auth("UserChangePassword", "user/changepw", {"1 name": "app", "2 password": "other"}),
    auth("UserGrantRole", "user/grant", {"1 user": "app", "2 role": "reader"}),
    auth("UserGet", "user/get", {"1 name": "app"}),
    auth("UserList", "user/list", {}),
    auth("UserRevokeRole", "user/revoke", {"1 name": "app", "2 role": "reader"}),
    auth("UserDelete", "user/delete", {"1 name": "app"}),
    auth("UserGet", "user/get", {"1 name": "app"}),
    auth("RoleRevokePermission", "role/revoke", {"1 role": "reader", "2 key": b"/", "3 range_end": b"0"}),
    auth("RoleDelete", "role/delete", {"1 role": "reader"}),
    auth("RoleGet", "role/get", {"1 role": "reader"}),
    maintenance("Alarm", {"1 action": 1, "3 alarm": 1}),
    kv("Put", {"1 key": b"/a", "2 value": b"3"}),
    maintenance("Alarm", {"1 action": 2, "3 alarm": 1}),
    maintenance("Hash", {}),
    maintenance("HashKV", {"1 revision": 5}),
    maintenance("MoveLeader", {"1 targetID": 99}),
    auth("AuthEnable", "enable", {}),
    auth("AuthDisable", "disable", {}),
]
LOGIN = Call("etcdserverpb.Auth/Authenticate", "auth/authenticate", {"1 name": "root", "2 password": PASSWORD})
HEALTH = Call("grpc.health.v1.Health/Check", "", {})
# Calls whose responses contain variable numbers: sizes, indexes, hashes and remaining TTLs.
WITH_FIGURES = ("lease/timetolive", "maintenance/status", "maintenance/hash")


def varint(number: int) -> bytes:
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + varint(number >> 7)


def as_protobuf(message: Message) -> bytes:
    out = b""
    for name, values in message.items():
        number = int(name.split()[0])
        for value in values if isinstance(values, list) else [values]:
            if isinstance(value, int):
                out += varint(number << 3) + varint(value)
            else:
                body = as_protobuf(value) if isinstance(value, dict) else value.encode() if isinstance(value, str) else value
                out += varint(number << 3 | 2) + varint(len(body)) + body
    return out


def as_json(value: Any) -> Any:
    if isinstance(value, dict):
        return {name.split()[1]: as_json(one) for name, one in value.items()}
    if isinstance(value, list):
        return [as_json(one) for one in value]
    return base64.b64encode(value).decode() if isinstance(value, bytes) else value


def take_varint(rest: bytearray) -> int:
    byte = rest.pop(0)
    return byte if byte < 0x80 else byte & 0x7F | take_varint(rest) << 7


def fields(body: bytes, nested: bool = True) -> Message:
    """Decodes a protobuf message into values by field number. With `nested`, bytes that start like a field are decoded as a message."""
    found: Message = {}
    rest = bytearray(body)
    while rest:
        tag, number = take_varint(rest), take_varint(rest)
        value: Any = number
        if tag & 7 == 2:
            inner, rest = bytes(rest[:number]), rest[number:]
            value = fields(inner) if nested and (inner[:1] < b" " or inner[:1] == b'"') else inner.decode("latin-1")
        found.setdefault(str(tag >> 3), []).append(value)
    return found


def frames(stream: bytes) -> list[bytes]:
    """Splits a gRPC stream into its complete messages."""
    end = 5 + int.from_bytes(stream[1:5], "big")
    return [stream[5:end], *frames(stream[end:])] if len(stream) >= end else []


def over_grpc(node: Node, call: Call, token: str, nested: bool = True) -> Message:
    request, headers, body = node.dir + ".request", node.dir + ".headers", as_protobuf(call.request)
    with open(request, "wb") as file:
        file.write(b"\0" + len(body).to_bytes(4, "big") + body)
    # An unauthenticated call is rejected before its body is read. That resets the stream, and curl 7 then drops the response.
    data = ["-X", "POST"] if call is CALLS[0] and token in ("", "wrong") else ["--data-binary", "@" + request]
    curl = ["curl", "-sN", "--http2-prior-knowledge", "-H", "content-type: application/grpc", "-H", "te: trailers", "-H", f"token: {token}",
            "-D", headers, *data, f"http://{node.addr}/{call.grpc}"]
    if call.streamed:
        return {"responses": [fields(one) for one in frames(first_bytes(curl, lambda text: len(frames(text)) >= call.streamed))]}
    responses = [fields(one, nested) for one in frames(run(*curl)[1])]
    with open(headers) as lines:
        status = dict(line.strip().split(": ", 1) for line in lines if line.startswith(("grpc-status", "grpc-message")))
    return {"responses": responses, **status}


def over_json(node: Node, call: Call, token: str) -> Message:
    curl = ["curl", "-sN", "-H", f"authorization: {token}", "-d", json.dumps(as_json(call.request)), f"http://{node.addr}/v3/{call.gateway}"]
    if call.streamed:
        return {"responses": [json.loads(line) for line in first_bytes(curl, lambda text: text.count(b"\n") >= call.streamed).splitlines()]}
    body, status = run(*curl, "-w", "\n%{http_code}")[1].rsplit(b"\n", 1)
    response = json.loads(body)
    return {"responses": [response | {"reason": "for people"} if "reason" in response else response], "status": status.decode()}


def snapshot(node: Node, token: str) -> Message:
    """Saves a snapshot over gRPC, as `etcdctl snapshot save` does, and verifies the file."""
    response = over_grpc(node, maintenance("Snapshot", {}), token, nested=False)
    saved = "".join(blob for message in response["responses"] for blob in message.get("3", [])).encode("latin-1")
    return {"grpc-status": response["grpc-status"], "ends with its SHA-256": hashlib.sha256(saved[:-32]).digest() == saved[-32:],
            "backup verify": run(node.binary, "backup", "verify", "-", stdin=None, input=saved)[0]}


def etcd(binary: str, folder: str) -> Message:
    password = os.path.join(folder, "password")
    with open(password, "w") as file:
        file.write(PASSWORD)
    said: Message = {}
    for way, send in (("grpc", over_grpc), ("json", over_json)):
        node = Node(binary, "n1", os.path.join(folder, way), *ALONE, "--password-file", password).start().ready()
        said[f"{way} without a login"] = send(node, CALLS[0], "")
        said[f"{way} with a wrong token"] = send(node, CALLS[0], "wrong")
        [login] = send(node, LOGIN, "")["responses"]
        token = login["token"] if way == "json" else login["2"][0]
        for number, call in enumerate(CALLS, 1):
            answer = send(node, call, token)
            if call.gateway in WITH_FIGURES:
                responses = without_figures(answer["responses"])
                answer["responses"] = responses if way == "grpc" else without_numbers(responses)
            said[f"{way} {number:02}: {call.gateway}"] = answer
        said[f"{way} health"] = over_grpc(node, HEALTH, "") if way == "grpc" else json.loads(run("curl", "-s", f"{node.addr}/health")[1])
        if way == "grpc":
            said["grpc snapshot"] = snapshot(node, token)
        node.kill()
    return said
