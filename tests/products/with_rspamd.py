"""Rspamd keeps its Bayes classifier, its rate limits (Lua scripts) and its compressed history in Redis."""

import http.client
import itertools
import json
import socket
from typing import Any

from kit.http import Refused, send
from kit.polling import eventually
from kit.process import Process, spawn
from store import ROOT, RedisStore, debian

STORE = RedisStore
PORT, DNS_PORT = 11334, 5300
SHARE = ROOT / "usr/share/rspamd"
BURST = 3
# Loads none of the default modules, which download maps and query public block lists.
CONFIG = """
options { filters = ""; hs_cache_dir = "$DBDIR"; tempdir = "$DBDIR"; url_tld = "$CONFDIR/suffixes"; dns { nameserver = ["127.0.0.1:%d"]; } }
lang_detection { languages = "$CONFDIR"; }
logging { type = console; level = info; }
actions { reject = 15; }
group "statistics" { symbols { BAYES_SPAM { weight = 5; } BAYES_HAM { weight = -3; } } }
worker "controller" { bind_socket = "127.0.0.1:%d"; secure_ip = "127.0.0.1"; }
redis { servers = "127.0.0.1:%d"; timeout = 10s; }
classifier "bayes" {
    tokenizer { name = "osb"; }
    cache { type = "redis"; }
    backend = "redis"; new_schema = true; min_learns = 1;
    statfile { symbol = "BAYES_HAM"; spam = false; }
    statfile { symbol = "BAYES_SPAM"; spam = true; }
}
ratelimit { rates { user { bucket { burst = %d; rate = "1 / 1h"; } } } }
history_redis { nrows = 1000; compress = true; }
modules { path = "$PLUGINSDIR/ratelimit.lua"; path = "$PLUGINSDIR/history_redis.lua"; }
"""


def submit(path: str, topic: str, user: str | None = None, signature: str = "") -> Any:
    """Sends a message whose words occur in no other topic."""
    text = " ".join(f"{topic}w{number}" for number in range(30))
    message = f"Message-Id: <{topic}@shop.test>\r\nSubject: {topic}\r\nContent-Type: text/plain\r\n\r\n{text} {signature}\r\n"
    connection = http.client.HTTPConnection("127.0.0.1", PORT, timeout=30)
    connection.request("POST", path, message, {"User": user, "Rcpt": "sales@shop.test"} if user else {})
    response = connection.getresponse()
    if response.status >= 300:
        raise Refused(response.status, response.read().decode())
    return json.load(response)


def start(store: RedisStore) -> Process:
    config = store.work / "rspamd.conf"
    config.write_text(CONFIG % (DNS_PORT, PORT, store.port, BURST))
    # The complete lists of languages and domain suffixes take seconds to load.
    for name in ("en.json", "stop_words"):
        (store.work / name).symlink_to(SHARE / "languages" / name)
    (store.work / "suffixes").write_text("test\n")
    directories = {"SHARE": SHARE, "PLUGINS": SHARE / "plugins", "LUALIB": SHARE / "lualib", "RULES": SHARE / "rules",
                   **dict.fromkeys(["CONF", "LOCAL_CONF", "DB", "RUN", "LOG", "WWW"], store.work)}
    variables = [f"--var={name}DIR={path}" for name, path in directories.items()]
    rspamd = spawn(store.work, "rspamd", [*debian("rspamd", "usr/bin/rspamd"), "--no-fork", "--insecure", "-c", config, *variables])
    eventually("Rspamd answers", lambda: send(PORT, "GET", "/ping"))
    return rspamd


def run(store: RedisStore) -> str:
    numbers = itertools.count()
    learned: dict[str, str] = {}

    def history() -> set[str]:
        return {row["subject"] for row in json.load(send(PORT, "GET", "/history"))["rows"]}

    def progress() -> None:
        number = next(numbers)
        for kind, signature in itertools.product(["spam", "ham"], ["alice", "bruno", "carol", "david", "erika"]):
            eventually(f"{kind} is learned", lambda: submit(f"/learn{kind}", f"{kind}{number}", signature=signature))
            learned[f"{kind}{number}"] = f"BAYES_{kind.upper()}"
        for topic, symbol in learned.items():
            verdict = submit("/checkv2", topic)
            assert symbol in verdict["symbols"], verdict
        assert submit("/checkv2", f"bulk{number}", f"user{number}")["action"] == "no action"
        eventually("the sender is limited", lambda: submit("/checkv2", f"bulk{number}", f"user{number}")["action"] == "soft reject")
        for earlier in range(number):
            assert submit("/checkv2", "again", f"user{earlier}")["action"] == "soft reject"
        eventually("the history has every round", lambda: history() >= {f"bulk{it}" for it in range(number + 1)})

    # Rspamd requires a name server, although these modules send no queries.
    with socket.socket(type=socket.SOCK_DGRAM) as name_server:
        name_server.bind(("127.0.0.1", DNS_PORT))
        rspamd = start(store)
        store.disturb(progress)
    rspamd.check()
    return f"{len(learned)} learned topics are classified, and {next(numbers)} senders remain limited"
