"""Two Vineyard servers share the names and metadata of objects through etcd's locks, transactions and watches."""

import itertools
import subprocess

from kit.commands import program
from kit.polling import DEADLINE_SECONDS, eventually
from kit.process import spawn
from store import Store

STORE = Store
# Vineyard discovers all members, and by default notices a closed idle connection only after 5 seconds. If a transaction fails on such
# a connection, Vineyard's retry reports success without writing the object, also with etcd. This is the setting of docs/use/etcd.md.
ENVIRONMENT = ["env", "GRPC_CLIENT_CHANNEL_BACKUP_POLL_INTERVAL_MS=20"]
# Vineyard reports an error until its gRPC channel has reconnected, also with etcd.
CLIENT = """
import sys, time, vineyard
writer, reader, newest = vineyard.connect(sys.argv[1]), vineyard.connect(sys.argv[2]), int(sys.argv[3])
assert writer.instance_id != reader.instance_id

def retry(request):
    for _ in range(60):
        try:
            return request()
        except vineyard.EtcdErrorException as error:
            print("  retrying:", error)
            time.sleep(1)
    return request()

retry(lambda: writer.put(tuple(range(newest, newest + 200)), persist=True, name=f"tuple{newest}"))
for number in range(newest + 1):
    meta = retry(lambda: reader.get_meta(reader.get_name(f"tuple{number}", wait=True), sync_remote=True))
    assert [int(meta[f"__elements_-{at}"]["value_"]) for at in range(200)] == list(range(number, number + 200))
"""


def run(store: Store) -> str:
    python = program("vineyard-python", "a virtual environment with PyPI's vineyard, as bin/python")
    locate = "import sysconfig; print(sysconfig.get_path('platlib'))"
    vineyardd = subprocess.check_output([python, "-c", locate], text=True).strip() + "/vineyard/bdist/vineyardd"
    sockets, servers = [store.work / "first.sock", store.work / "second.sock"], []
    for path in sockets:
        # Without `etcd_cmd`, Vineyard starts its own etcd if it rejects the store.
        flags = [f"--socket={path}", "--rpc=false", "--size=16M", "--etcd_cmd=/bin/false", f"--etcd_endpoint=http://127.0.0.1:{store.port}"]
        servers.append(spawn(store.work, path.stem, [*ENVIRONMENT, vineyardd, *flags]))
        eventually(f"the {path.stem} server listens", lambda: "will listen on" in servers[-1].said())
    numbers = itertools.count()

    def progress() -> None:
        sockets.reverse()
        subprocess.run([python, "-c", CLIENT, *sockets, str(next(numbers))], check=True, timeout=DEADLINE_SECONDS)

    store.disturb(progress)
    for server in servers:
        server.check()
    return f"{next(numbers)} objects of 200 members are the same on both servers"
