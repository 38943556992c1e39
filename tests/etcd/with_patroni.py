"""Tests that Patroni with two PostgreSQL servers never has two primaries, whatever happens to the store or to the primary."""

import glob
import itertools
import json
import os
import signal
import subprocess
import threading
from pathlib import Path

from kit.commands import program
from kit.errors import Missing
from kit.etcd import EtcdCluster
from kit.http import send
from kit.polling import TRANSIENT, eventually
from kit.process import Process, spawn

DATABASES = {"pg1": 5441, "pg2": 5442}
REST_OFFSET = 2600
# PostgreSQL refuses to run as root.
AS_NOBODY = ["unshare", "--user", "--map-user=65534", "--map-group=65534"]


def start(cluster: EtcdCluster, name: str, programs: Path) -> Process:
    port, work = DATABASES[name], cluster.work
    timing = {"ttl": 20, "loop_wait": 2, "retry_timeout": 8, "synchronous_mode": True}
    settings = {
        "scope": "test", "name": name, "watchdog": {"mode": "off"},
        "etcd3": {"hosts": [f"127.0.0.1:{it}" for it in cluster.ports]},
        "restapi": {"listen": f"127.0.0.1:{port + REST_OFFSET}", "connect_address": f"127.0.0.1:{port + REST_OFFSET}"},
        "bootstrap": {"dcs": timing, "initdb": ["no-sync", {"auth": "trust"}]},
        "postgresql": {
            "listen": f"127.0.0.1:{port}", "connect_address": f"127.0.0.1:{port}", "data_dir": f"{work}/{name}", "bin_dir": str(programs),
            "pgpass": f"{work}/{name}.pgpass", "parameters": {"unix_socket_directories": str(work), "fsync": "off"},
            "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "copy", "password": "copy"}}},
    }
    (work / f"{name}.yml").write_text(json.dumps(settings))
    return spawn(work, name, [*AS_NOBODY, program("patroni", "Debian's or PyPI's patroni"), work / f"{name}.yml"])


def run(cluster: EtcdCluster) -> str:
    if not (found := sorted(glob.glob("/usr/lib/postgresql/*/bin/initdb"))):
        raise Missing("Debian's postgresql is not installed")
    programs = Path(found[-1]).parent
    patronis = {name: start(cluster, name, programs) for name in DATABASES}

    def sql(name: str, query: str) -> str | None:
        where = f"host=127.0.0.1 port={DATABASES[name]} user=postgres connect_timeout=5"
        done = subprocess.run([programs / "psql", where, "-Atc", query], capture_output=True, text=True)
        return done.stdout.strip() if done.returncode == 0 else None

    def primaries() -> list[str]:
        return [name for name in DATABASES if sql(name, "SELECT pg_is_in_recovery()") == "f"]

    is_over, samples = threading.Event(), list[int]()

    def observe() -> None:
        while not is_over.wait(0.2):
            # The first server may have been demoted between the two queries, so check again.
            both = len(primaries()) == 2 and len(primaries()) == 2
            samples.append(2 if both else 1)

    def roles() -> dict[str, str]:
        for port in DATABASES.values():
            try:
                return {it["role"]: it["name"] for it in json.load(send(port + REST_OFFSET, "GET", "/cluster"))["members"]}
            except TRANSIENT:
                continue
        return {}

    numbers, written = itertools.count(), list[int]()

    def insert() -> bool:
        number, primary = next(numbers), roles().get("leader")
        if primary and sql(primary, f"CREATE TABLE IF NOT EXISTS rows (number int); INSERT INTO rows VALUES ({number})"):
            written.append(number)
        return number in written

    def is_replicated() -> bool:
        # Right after an outage, the roles in the store are stale, so query PostgreSQL too.
        found = roles()
        return (found.keys() == {"leader", "sync_standby"} and sql(found["leader"], "SELECT sync_state FROM pg_stat_replication") == "sync"
                and sql(found["sync_standby"], "SELECT max(number) FROM rows") == str(written[-1]))

    def progress() -> None:
        eventually("a row is written", insert)
        eventually("the standby has it, and may take over", is_replicated)

    observer = threading.Thread(target=observe, daemon=True)
    observer.start()
    progress()
    cluster.disturb(progress)
    # Without the store, the primary must demote itself before its lease could expire.
    cluster.kill_all(lambda: eventually("there is no primary", lambda: not primaries()))
    progress()

    # Simulate the failure of a host that runs both the primary and the store's leader.
    primary = roles()["leader"]
    patronis[primary].kill()
    os.kill(int((cluster.work / primary / "postmaster.pid").read_text().split()[0]), signal.SIGQUIT)
    (successor,) = DATABASES.keys() - {primary}
    cluster.kill_leader(lambda: eventually("the standby is promoted", lambda: primaries() == [successor]))
    eventually("a row is written", insert)
    is_over.set()
    observer.join()
    assert max(samples) == 1, "there were two primaries"
    assert set(written) <= {int(it) for it in (sql(successor, "SELECT number FROM rows") or "").split()}, "rows are lost"
    return f"{successor} took over from {primary} with all {len(written)} rows; never two primaries in {len(samples)} samples"
