"""Synapse's worker caches access tokens, and learns of each logout at the main process only through Redis' pub/sub.

Synapse resynchronizes after a reconnect, but cannot notice that a connected subscriber has missed a message."""

import json
import time
from pathlib import Path
from typing import Any

from kit.commands import output_of, program
from kit.errors import Missing
from kit.http import Refused, send
from kit.node import Node
from kit.polling import PATIENCE, eventually, holds_within
from kit.process import Process, spawn
from outages import OUTAGE_SECONDS, TwoFollowerStore
from store import ROOT, debian

STORE = TwoFollowerStore
# Messages do not pass through the storage engine.
ENGINES = ["memory"]
MAIN_PORT, WORKER_PORT, REPLICATION_PORT, DATABASE_PORT = 8008, 8009, 9093, 5432
TOKENS_PER_OUTAGE = 20
LOGIN = {"type": "m.login.password", "identifier": {"type": "m.id.user", "user": "ada"}, "password": "password"}
UNLIMITED = {"per_second": 1000, "burst_count": 1000}
# PostgreSQL refuses to run as root. In this user namespace, root appears as user 1, and still owns its files.
UNPRIVILEGED = ["unshare", "--map-user=1", "--map-group=1"]


def await_line(process: Process, text: str) -> None:
    def has_logged() -> bool:
        process.check()
        return text in process.said()

    eventually(f"{process.name} logs '{text}'", has_logged)


def start_database(work: Path) -> None:
    """Synapse supports workers only with PostgreSQL."""
    versions = sorted(ROOT.glob("usr/lib/postgresql/*/bin/initdb"))
    if not versions:
        raise Missing("PostgreSQL is missing: install Debian's postgresql, or unpack it into QUORATE_TEST_DEBIAN_ROOT")

    def postgres(name: str) -> list[str]:
        return [*UNPRIVILEGED, *debian("postgresql", str(versions[-1].with_name(name).relative_to(ROOT)))]

    output_of(*postgres("initdb"), f"{work}/database", "--no-sync", "--locale=C", "--encoding=UTF8", "--username=synapse")
    server = spawn(work, "postgres", [*postgres("postgres"), "-D", work / "database", "-F", "-h", "127.0.0.1", "-p", str(DATABASE_PORT), "-k", ""])
    await_line(server, "ready to accept connections")


def listener(port: int, resource: str) -> dict[str, Any]:
    return {"port": port, "bind_addresses": ["127.0.0.1"], "type": "http", "resources": [{"names": [resource]}]}


def configuration(work: Path, node: Node) -> dict[str, Any]:
    return {
        "server_name": "chat.test", "report_stats": False, "trusted_key_servers": [], "federation_domain_whitelist": [],
        "signing_key": "ed25519 test " + "A" * 43, "macaroon_secret_key": "secret", "media_store_path": f"{work}/media",
        "database": {"name": "psycopg2", "args": {"host": "127.0.0.1", "port": DATABASE_PORT, "user": "synapse", "dbname": "postgres"}},
        "redis": {"enabled": True, "host": node.host, "port": node.port},
        "listeners": [listener(MAIN_PORT, "client"), listener(REPLICATION_PORT, "replication")],
        "instance_map": {"main": {"host": "127.0.0.1", "port": REPLICATION_PORT}},
        "enable_registration": True, "enable_registration_without_verification": True, "bcrypt_rounds": 4,
        "rc_login": {"address": UNLIMITED, "account": UNLIMITED},
    }


def start_synapse(work: Path, python: str, app: str, port: int, config: dict[str, Any]) -> Process:
    path = work / f"{app}.yaml"
    path.write_text(json.dumps(config))
    process = spawn(work, app, [python, "-m", f"synapse.app.{app}", "-c", path])
    await_line(process, "Successfully subscribed")
    eventually(f"Synapse's {app} answers", lambda: send(port, "GET", "/health"))
    return process


def request(port: int, method: str, path: str, body: object = None, token: str = "") -> Any:
    return json.load(send(port, method, f"/_matrix/client/v3/{path}", body, headers={"Authorization": f"Bearer {token}"} if token else {}))


def worker_accepts(token: str) -> bool:
    try:
        return bool(request(WORKER_PORT, "GET", "account/whoami", token=token))
    except Refused as refusal:
        if "M_UNKNOWN_TOKEN" in refusal.body:
            return False
        raise


def run(store: TwoFollowerStore) -> str:
    python = program("synapse-python", "a virtual environment with PyPI's matrix-synapse[redis] and psycopg2-binary, as bin/python")
    start_database(store.work)
    main = start_synapse(store.work, python, "homeserver", MAIN_PORT, configuration(store.work, store.sender))
    own = {"worker_app": "synapse.app.generic_worker", "worker_name": "worker", "worker_listeners": [listener(WORKER_PORT, "client")]}
    worker = start_synapse(store.work, python, "generic_worker", WORKER_PORT, configuration(store.work, store.receiver) | own)
    registration = {"username": "ada", "password": LOGIN["password"], "auth": {"type": "m.login.dummy"}}
    kept = request(MAIN_PORT, "POST", "register", registration)["access_token"]
    valid: list[str] = []
    revoked: list[str] = []

    def log_in() -> None:
        valid.extend(request(MAIN_PORT, "POST", "login", LOGIN)["access_token"] for _ in range(TOKENS_PER_OUTAGE + 1))
        # The worker now answers from its cache, until it receives an invalidation.
        assert all(map(worker_accepts, valid))

    def log_out() -> None:
        request(MAIN_PORT, "POST", "logout", {}, valid[-1])
        revoked.append(valid.pop())

    def log_out_steadily() -> None:
        for _ in range(TOKENS_PER_OUTAGE):
            log_out()
            time.sleep(OUTAGE_SECONDS / TOKENS_PER_OUTAGE)

    def check(outage: str) -> None:
        def await_rejection(when: str) -> None:
            holds_within(lambda: not any(map(worker_accepts, revoked)), PATIENCE)
            accepted = sum(map(worker_accepts, revoked))
            assert not accepted, f"{outage}, and {PATIENCE:.0f} s later the worker still accepts {accepted} tokens that were revoked {when}"

        await_rejection("meanwhile")
        # A reconnect repairs the earlier losses, so also check that the worker receives new messages.
        log_out()
        await_rejection("after the recovery")
        assert worker_accepts(kept)

    outages = store.disturb_each(log_in, log_out_steadily, check)
    main.check()
    worker.check()
    return f"the worker rejects all {len(revoked)} tokens that were revoked during and after {outages} outages"
