"""Exercises the commands and routes that 0.4.0 added: settings, diagnostics, the member policy, the archive and shards.

A recording identifies an exchange by its text, so each text may occur only once per part."""

import glob
import json
import os
import re
import shlex
from typing import Any

from kit.commands import output_of, run
from kit.http import http_
from kit.node import ALONE, Node
from kit.polling import until
from kit.ports import port
from recording import shape


class Transcript:
    """Sends commands and requests to one node, and collects the stable part of each response."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.responses: dict[str, Any] = {}
        self.variables = {**os.environ, "QUORATE_ADDR": node.addr}

    def add(self, name: str, response: Any) -> None:
        assert name not in self.responses, f"{name} occurs twice"
        self.responses[name] = response

    def run(self, line: str, *extra: str) -> tuple[int, bytes]:
        code, output, _ = run(self.node.binary, *shlex.split(line), *extra, cwd=os.path.dirname(self.node.dir), env=self.variables)
        return code, output

    def exit_code(self, line: str) -> None:
        self.add(line, self.run(line)[0])

    def text(self, line: str) -> None:
        code, output = self.run(line)
        self.add(line, [code, output.decode("latin-1")])

    def json(self, line: str, *extra: str) -> None:
        """Records the exit code and the shape of the first JSON value. The `extra` arguments may vary between runs."""
        code, output = self.run(line, *extra, "--output", "json")
        self.add(line, [code, shape(json.JSONDecoder().raw_decode(output.decode())[0]) if output else "no output"])

    def http(self, request: str, exact: bool = False) -> None:
        """Sends `METHOD PATH [BODY]`. Records the status and the shape of the body, or the type of a problem."""
        method, path, *body = request.split(" ", 2)
        response = http_(method, self.node.port, path, "".join(body) or None)
        value: Any = response.json() if response.body else None
        self.add(request, [response.status, value["type"] if response.status >= 400 else value if exact else shape(value)])

    def resp(self, *lines: str) -> None:
        link = self.node.resp()
        for line in lines:
            link.send(*shlex.split(line))
            self.add(line, link.read_raw())
        link.close()


def metric_names(node: Node) -> dict[str, str]:
    """Returns the type of each metric and the label names of each series."""
    names = {}
    for line in http_("GET", node.port, "/metrics").body.decode().splitlines():
        if line.startswith("# TYPE "):
            names[line[7:]] = ""
        elif not line.startswith("#"):
            names[re.sub(r'="[^"]*"', "", line.split(" ")[0])] = ""
    return names


def change_settings(log: Transcript) -> None:
    for line in ("config show", "config set max-memory 777mb", "config show max-memory"):
        log.json(line)
    log.resp("CONFIG GET maxmemory")
    log.json("config reset max-memory")
    log.exit_code("config set engine disk")
    log.exit_code("config set bogus 1")
    for prefix in ("/v1", "/v1/nodes/n1"):
        log.http(f"GET {prefix}/settings")
        log.http(f'POST {prefix}/settings/max-memory?check=true {{"value":"2gb"}}')
        log.http(f'POST {prefix}/settings/max-memory?force=true {{"value":"2gb"}}')
        log.http(f'POST {prefix}/settings/max-memory {{"value":"bogus"}}')
        log.http(f"POST {prefix}/settings/max-memory/reset")


def change_policy(log: Transcript) -> None:
    until("the zone is stored", lambda: http_("GET", log.node.port, "/v1/cluster/members").json()["members"][0]["zone"])
    log.http('PUT /v1/cluster/policy {"voters":3,"replace_after":"1h30m","forget_after":"4w","lead_in":"a","vote_in":["a","b"]}')
    log.http('PUT /v1/cluster/policy {"voters":4}')
    log.json("member policy --voters 5 --replace-after 30min --forget-after 2d --lead-in a --vote-in a,c")
    log.http("GET /v1/cluster/policy", exact=True)
    for line in ("member policy", "member list", "member policy --remove"):
        log.json(line)
    log.http("DELETE /v1/cluster/policy")


def use_keys(log: Transcript) -> None:
    log.node.resp().must("VKV.LEASE", "GRANT", 3600, "ID", 7)
    for line in ("set --versioned config/a 1", "set --versioned config/a 2", "set --versioned config/b 3 --lease 7",
                 "get --versioned config/a", "get --versioned config/a --revision 2", "get --versioned config/a --history",
                 "get --versioned config/ --prefix", "get --versioned nobody", "keys --versioned config/*", "set a 1 --ttl 1h30m",
                 r"""set --quoted-input '"\x62"' 2""", "shell MGET a b", "del a b"):
        log.text(line)
    log.http("POST /v1/versioned/locks/report?lease=7 holder")
    log.json("leases")
    log.json("locks")
    log.text("del --versioned config/ --prefix")
    log.resp("VKV.LEASE KEEPALIVE 7 RANGE a z", "VKV.LEASE KEEPALIVE 7 RANGE x z")


def operations(binary: str, folder: str) -> dict[str, Any]:
    metrics = port()
    node = Node(binary, "n1", os.path.join(folder, "n1"), *ALONE, "--zone", "a", "--metrics-listen", f"127.0.0.1:{metrics}")
    log = Transcript(node.start().ready())
    log.add("--metrics-listen", {path: http_("GET", metrics, path).status for path in ("/metrics", "/health", "/livez", "/readyz", "/v1/node")})
    change_settings(log)
    change_policy(log)
    use_keys(log)
    client = node.resp()
    client.must("CONFIG", "SET", "slowlog-log-slower-than", 0)
    client.must("MSET", "a", 1, "b", 2)
    for line in ("slowlog --sort total --limit 1 --node n1", "slowlog --by command", "clients", "clients --by user"):
        log.json(line)
    log.http('POST /v1/nodes/n1/commands {"commands":[["GET","a"]]}', exact=True)
    log.http("GET /v1/nodes/n1/history?after=4102444800000", exact=True)
    log.http("GET /v1/nodes/nobody/history")
    until("the MSET is counted", lambda: b"cross_slot_names" in client.must("INFO", "stats"))
    log.add("INFO stats", dict.fromkeys(re.findall(r"cross_slot_\w+", client.must("INFO", "stats").decode()), ""))
    log.exit_code("shard grow 2")
    http_("POST", node.port, "/v3/maintenance/alarm", '{"action":"ACTIVATE","alarm":"NOSPACE"}')
    alarms = lambda: [alarm for alarm in http_("GET", node.port, "/v1/node").json()["alarms"] if alarm["kind"] == "raised-by-hand"]
    log.add("alarms", shape(until("the alarm", alarms)))
    with open(os.path.join(folder, "users.acl"), "w") as file:
        file.write("user reader on >sesame ~* +@read\nuser skipped on >sesame\n")
    log.json("import users.acl --users --skip-user skipped")
    log.resp("ACL USERS")
    node.stop()
    log.json("recover --data-dir n1 --take-over --yes")
    return log.responses


def start_archiving(binary: str, folder: str, *flags: str) -> Transcript:
    key, backups = os.path.join(folder, "key"), os.path.join(folder, "backups")
    output_of(binary, "backup", "keygen", key)
    node = Node(binary, "n1", os.path.join(folder, "n1"), *ALONE, *flags)
    node.start("--backup-to", backups, "--backup-every", "999999d", "--archive-every", "1s", "--backup-key-file", key).ready()
    until("a backup", lambda: any(not name.endswith(".partial") for name in glob.glob("quorate-*", root_dir=backups)))
    return Transcript(node)


def undo_flush(log: Transcript, groups: int) -> None:
    """Flushes the keys of `groups` Raft groups, recovers them from the encrypted archive, and stops the node."""
    source = "backups --backup-key-file key"
    log.resp("SET user:1 lost", "SET other lost", "FLUSHALL")
    flushes = lambda: log.run(f"backup log {source} --command flushall")[1].decode().splitlines()
    until("every flush is archived", lambda: len(flushes()) >= groups)
    position = flushes()[0].split()[0]
    until("the archive covers the flush", lambda: log.run(f"import {source} --check --before", position)[0] == 0)
    log.json(f"backup log {source} --command set --key user:* --since 1h")
    for mode in ("--check", "--missing --match user:*", "--merge --db 0:3 --add-prefix old:"):
        log.json(f"import {source} {mode} --before", position)
    log.resp("MGET user:1 other", "SELECT 3", "GET old:other")
    os.mkdir(os.path.join(os.path.dirname(log.node.dir), "manual"))
    log.json("backup create manual --backup-key-file key")
    log.node.stop()
    log.json(f"backup list {source}")
    log.json(f"backup verify {source} --replay")
    log.json(f"backup restore {source} --id r1 --data-dir r1 --before", position)
    log.json(f"backup restore {source} --id r2 --data-dir r2 --until end")


def archive(binary: str, folder: str) -> dict[str, Any]:
    log = start_archiving(binary, folder)
    undo_flush(log, groups=1)
    for line in ("backup keygen other-key", "backup verify manual --backup-key-file key", "backup verify manual",
                 "backup verify manual --backup-key-file other-key",
                 "backup restore backups --backup-key-file key --id r3 --data-dir r3 --until 2020-01-01T00:00:00Z"):
        log.exit_code(line)
    return log.responses


def shards(binary: str, folder: str) -> dict[str, Any]:
    log = start_archiving(binary, folder, "--shards", "2", "--cluster-mode")
    log.resp("SET a 1", "SET b 2", "MSET a 1 b 2", "MSET {a}1 1 {a}2 2", "MGET a b", "EXISTS a b", "DBSIZE", "MOVE a 1", "SWAPDB 0 1",
             "MULTI", "GET a", "GET b", "EXEC", "DEL {a}1 b", "VKV.PUT /a 1", "SELECT 1", "MSET a 3 b 4")
    machines = lambda: http_("GET", log.node.port, "/v1/cluster/shards").json()["layout"]["machines"]
    until("the node has reported its disk space", lambda: any(machine["free_disk_bytes"] for machine in machines()))
    log.add("CLUSTER SLOTS", [row[:2] for row in log.node.resp().must("CLUSTER", "SLOTS")])
    log.add("metrics", {name: "" for name in metric_names(log.node) if "shard" in name})
    for path in ("cluster/shards", "cluster/shards?own=true", "nodes/n1/cluster/shards", "log?shard=9"):
        log.http(f"GET /v1/{path}")
    for line in ("shard list", "shard grow 3", "shard split --key {mail}", "shard balance --dry-run", "shard balance", "shard cancel"):
        log.json(line)
    for line in ("shard grow 2", "shard split --slots 0,16383", "shard adopt --yes"):
        log.exit_code(line)
    for request in ('grow {"shards":4,"force":false}', 'grow {"shards":1}', 'split {"slots":"0,16383"}', "balance?dry_run=true", "cancel",
                    "adopt?force=true"):
        log.http(f"POST /v1/cluster/shards/{request}")
    log.http("GET /v1/cluster/shards/changes")
    undo_flush(log, groups=4)
    for line in ("inspect engine", "inspect engine --shard 1", "recover --dry-run", "recover --shard 1 --dry-run", "recover --yes"):
        log.json(f"{line} --data-dir n1")
    return log.responses
