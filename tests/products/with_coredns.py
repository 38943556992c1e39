"""CoreDNS serves the records that are stored in etcd, and stops serving a record when its lease is revoked."""

import json
import socket
import struct

from kit.commands import program
from kit.http import b64
from kit.polling import eventually
from kit.process import spawn
from store import Store

STORE = Store
PORT = 5300


def resolve(name: str) -> set[str]:
    """Returns the addresses in the A records of `name`."""
    labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
    query = struct.pack("!6H", 1, 0, 1, 0, 0, 0) + labels + struct.pack("!BHH", 0, 1, 1)
    with socket.socket(type=socket.SOCK_DGRAM) as connection:
        connection.settimeout(10)
        connection.connect(("127.0.0.1", PORT))
        connection.send(query)
        reply = connection.recv(512)
    count, records = int.from_bytes(reply[6:8]), reply[len(query):]
    # The records have equal lengths, and each ends with its address.
    ends = [len(records) // count * (number + 1) for number in range(count)]
    return {socket.inet_ntoa(records[end - 4:end]) for end in ends}


def run(store: Store) -> str:
    config = store.work / "Corefile"
    config.write_text(f"shop.test:{PORT} {{\n bind 127.0.0.1\n errors\n etcd {{\n endpoint http://127.0.0.1:{store.port}\n }}\n}}\n")
    coredns = spawn(store.work, "coredns", [program("coredns", "conda-forge's coredns"), "-conf", config])
    addresses: set[str] = set()

    def register(name: str, address: str, lease: str = "0") -> None:
        record = {"key": b64(f"/skydns/test/shop/web/{name}"), "value": b64(json.dumps({"host": address})), "lease": lease}
        eventually(f"{name} is stored", lambda: store.post("kv/put", record, store.follower))

    def progress() -> None:
        name, address = f"host{len(addresses)}", f"127.0.1.{len(addresses) + 1}"
        register(name, address)
        addresses.add(address)
        assert eventually(f"{name} resolves", lambda: resolve(f"{name}.web.shop.test")) == {address}
        lease = store.post("lease/grant", {"TTL": 600}, store.follower)["ID"]
        register("leased", "127.0.2.1", lease)
        assert resolve("web.shop.test") == addresses | {"127.0.2.1"}
        store.post("lease/revoke", {"ID": lease}, store.follower)
        assert resolve("web.shop.test") == addresses

    store.disturb(progress)
    coredns.check()
    return f"{len(addresses)} records resolve, and no record outlived its lease"
