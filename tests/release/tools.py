"""Records the output and exit codes of the commands for keys, locks, scheduled backups, export and import."""

import json
import os
import shlex
from typing import Any

from kit.commands import run
from kit.node import ALONE, Node
from kit.polling import until
from recording import shape


def tools(binary: str, folder: str) -> dict[str, Any]:
    backups = os.path.join(folder, "backups")
    node = Node(binary, "n1", os.path.join(folder, "n1"), *ALONE, "--backup-to", backups).start().ready()
    empty = Node(binary, "n1", os.path.join(folder, "empty"), *ALONE).start().ready()
    said: dict[str, Any] = {}

    def tell(line: str, asked: Node = node, stdin: bytes = b"") -> None:
        words = shlex.split(line.replace("SOURCE", node.addr))
        code, text, _ = run(binary, *words, stdin=None, input=stdin, cwd=folder, env={**os.environ, "QUORATE_ADDR": asked.addr})
        said[line] = [code, shape(json.loads(text.splitlines()[-1] if "watch" in words else text)) if "json" in words else text.decode()]

    for line in ("set a 1", "set timed 2 --ttl 600", "get a", "get nobody", "keys a*", "keys --limit 1 t*", "del timed", "del nobody"):
        tell(line)
    tell("set piped", stdin=b"two\nlines")
    tell("get piped")
    tell("shell", stdin=b"HSET h f v\nHGETALL h\nVKV.PUT config/a 1\nVKV.DEL config/a\nGET h\nPING\n")
    tell("watch config/ --prefix --from 2 --count 2")
    tell("watch config/a --from 2 --count 1 --output json")
    tell("lock report --ttl 600 -- sh -c 'echo $QUORATE_LOCK_TOKEN; exit 7'")
    tell("lock report --ttl 600 -- no-such-program")
    node.resp().must("VKV.PUT", "taken/1", "")
    tell("lock taken --wait 0 -- true")

    tell("export dump.rdb --output json")
    tell("import dump.rdb --check --output json", empty)
    tell("import dump.rdb --skip piped --output json", empty)
    tell("keys p*", empty)
    tell("import dump.rdb", empty)
    tell("import dump.rdb --merge --output json", empty)
    tell("import etcd://SOURCE --output json", empty)
    until("a backup on the schedule", lambda: any(name.endswith(".qbk") for _, _, names in os.walk(backups) for name in names))
    tell("backup list backups --output json")
    node.kill()
    empty.kill()
    return said
