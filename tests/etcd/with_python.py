"""Python's clients: etcd3 over gRPC, and etcd3gw over the JSON gateway. Debian has both, for its own interpreter."""

import subprocess
import sys

from kit import TESTS
from kit.errors import Missing
from kit.etcd import EtcdCluster
from kit.polling import eventually
from kit.process import Process, spawn

PYTHON = "/usr/bin/python3"


def over_grpc(port: int, key: str) -> None:
    import etcd3

    client = etcd3.client("127.0.0.1", port, timeout=30)
    start = client.put(f"{key}/count", "0").header.revision
    events, cancel = client.watch_prefix(f"{key}/", start_revision=start)
    assert client.replace(f"{key}/count", "0", "1") and not client.replace(f"{key}/count", "0", "2")
    lease = client.lease(600)
    client.put(f"{key}/leased", "here", lease=lease)
    assert lease.refresh()[0].TTL == 600 and lease.keys == [f"{key}/leased".encode()]
    assert [value for value, _ in client.get_prefix(f"{key}/", sort_order="descend")] == [b"here", b"1"]
    lease.revoke()
    assert [next(events).value for _ in range(4)] == [b"0", b"1", b"here", b""]
    cancel()
    with client.lock(f"{key}-lock") as lock:
        assert lock.is_acquired()
    assert len(list(client.members)) == 3 and client.status().leader


def over_json(port: int, key: str) -> None:
    from etcd3gw.client import Etcd3Client

    client = Etcd3Client("127.0.0.1", port, api_path="/v3/", timeout=30)
    assert client.create(f"{key}/count", "0") and not client.create(f"{key}/count", "1")
    start = client.get(f"{key}/count", metadata=True)[0][1]["mod_revision"]
    events, cancel = client.watch_prefix(f"{key}/", start_revision=start)
    assert client.replace(f"{key}/count", "0", "1")
    lease = client.lease(600)
    client.put(f"{key}/leased", "here", lease=lease)
    assert lease.refresh() == 600 and lease.keys() == [f"{key}/leased".encode()]
    lease.revoke()
    assert [next(events)["kv"].get("value") for _ in range(4)] == [b"0", b"1", b"here", None]
    cancel()
    first, second = client.lock(f"{key}-lock"), client.lock(f"{key}-lock")
    assert first.acquire() and not second.acquire() and first.release() and second.acquire()
    assert len(client.members()) == 3


def run(cluster: EtcdCluster) -> str:
    if subprocess.run([PYTHON, "-c", "import etcd3, etcd3gw"], capture_output=True).returncode:
        raise Missing("Debian's python3-etcd3 and python3-etcd3gw are not installed")
    runs: list[Process] = []

    def use() -> None:
        # These clients use one address and never retry, so give them a member that has a leader.
        member = next(at for at, it in enumerate(cluster.members) if it.process.poll() is None)
        eventually("a write succeeds", lambda: cluster.post("kv/put", {"key": "AA=="}, member))
        command = ["env", f"PYTHONPATH={TESTS}", PYTHON, "-B", __file__, str(cluster.ports[member]), str(len(runs))]
        runs.append(spawn(cluster.work, "python", command))
        eventually("the clients are done", lambda: runs[-1].process.poll() is not None)
        assert runs[-1].process.returncode == 0

    use()
    cluster.disturb(use)
    return f"both clients ran {len(runs)} times"


if __name__ == "__main__":
    over_grpc(int(sys.argv[1]), f"grpc{sys.argv[2]}")
    over_json(int(sys.argv[1]), f"json{sys.argv[2]}")
