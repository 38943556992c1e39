"""Exercises the commands and routes that 0.5.0 added: users, the saved connection, the cache list, split plans and namespaces."""

import os
import socket
from pathlib import Path
from typing import Any

from kit.http import http_
from kit.node import ALONE, Node
from kit.polling import PATIENCE, until
from operations import Transcript


def manage_users(log: Transcript, folder: str) -> None:
    Path(folder, "password").write_text("a password for the shop\n")
    for line in ("user add shop --preset application --prefix shop: --new-password-file password", "user add reports --preset reader",
                 "user change reports --generate-password --keep-passwords", "user change reports --enabled=false", "user list",
                 "user remove reports --dry-run", "user remove reports --yes"):
        log.json(line)
    for line in ("user add shop --preset reader", "user remove nobody"):
        log.exit_code(line)
    log.resp("ACL USERS", "AUTH shop 'a password for the shop'", "SET shop:a 1", "SET other 1", "FLUSHALL")


def save_connection(log: Transcript, folder: str) -> None:
    log.variables["QUORATE_CONNECTION"] = os.path.join(folder, "connection.toml")
    log.exit_code("connection save --user shop --password-file password")
    saved = Path(folder, "connection.toml").read_text().replace(folder, "FOLDER").replace(log.node.addr, "ADDR")
    log.add("connection.toml", {line: "" for line in saved.splitlines() if not line.startswith("#")})
    log.json("connection show")
    log.text("shell ACL WHOAMI")
    log.exit_code("connection forget")


def list_caches(log: Transcript) -> None:
    for line in ("cache add --prefix cache:", "cache add --database 2", "cache list", "cache remove --database 2"):
        log.json(line)
    log.exit_code("cache remove --prefix cache:")
    for action in ("add", "remove"):
        log.http(f'POST /v1/cluster/caches/{action} {{"prefixes":[{{"database":1,"prefix":"page:"}}]}}', exact=True)
    log.http("GET /v1/cluster/caches", exact=True)


def split_namespaces(log: Transcript) -> None:
    # A blocked command is counted in every `--watch` period, so the plan does not depend on timing.
    worker, client = log.node.resp(), log.node.resp()
    worker.send("BLPOP", "mail:wait", "report:wait", 0)
    until("the worker waits", lambda: b"blocked_clients:1" in client.must("INFO", "clients"))
    log.json("shard plan --watch 100ms")
    mail = '"prefixes":[{"database":0,"prefix":"mail:"}]'
    log.http('POST /v1/cluster/shards/plan {"watch_ms":1}')
    log.http(f'POST /v1/cluster/shards/plan {{"watch_ms":1,{mail},"spread":false}}')
    until("the node accepts a split", lambda: log.run("shard split --database 5 --force --watch 1ms --dry-run")[0] == 0)
    log.exit_code("shard split --prefix mail: --watch 100ms")
    client.must("RPUSH", "mail:wait", "job")
    worker.read()
    log.http(f'POST /v1/cluster/shards/split?dry_run=true {{{mail},"force":true}}')
    log.http(f'POST /v1/cluster/shards/grow?dry_run=true {{"shards":2,{mail},"force":true}}')
    for line in ("shard split --database 5 --force --watch 1ms --dry-run", "shard split --prefix mail: --watch 100ms --yes",
                 "shard grow 2 --prefix cache: --force --watch 1ms", "shard list"):
        log.json(line)
    log.http("GET /v1/cluster/shards/changes")
    log.resp("MSET mail:a 1 mail:b 2", "MSET cache:a 1 cache:b 2 cache:c 3", "RENAME mail:a other", "MGET mail:a cache:b shop:a", "DBSIZE")


def applications(binary: str, folder: str) -> dict[str, Any]:
    socket_path = os.path.join(folder, "quorate.sock")
    node = Node(binary, "n1", os.path.join(folder, "n1"), *ALONE, "--unix-socket", socket_path)
    log = Transcript(node.start().ready())
    with socket.socket(socket.AF_UNIX) as client:
        client.settimeout(PATIENCE)
        client.connect(socket_path)
        client.sendall(b"PING\r\n")
        log.add("--unix-socket", [client.makefile().readline(), oct(os.stat(socket_path).st_mode)])
    log.add("probes", {path: http_("GET", node.port, path).status for path in ("/livez/serializable_read", "/readyz/linearizable_read")})
    log.add("--addr URL", log.run("set a 1 --addr", f"redis://{node.addr}/3")[0])
    log.resp("SELECT 3", "GET a")
    for line in ("config list --json", "restore --help"):
        log.exit_code(line)
    manage_users(log, folder)
    save_connection(log, folder)
    list_caches(log)
    split_namespaces(log)
    node.kill()
    return log.responses
