"""Icinga 2 publishes its configuration, states and history to Redis, where Icinga DB would read them."""

import json

from kit.polling import eventually
from kit.process import spawn
from store import LIBRARIES, RedisStore, debian

STORE = RedisStore
HOSTS = 500
CONFIG = """
object IcingaDB "store" { host = "127.0.0.1"; port = %d }
object ExternalCommandListener "commands" { command_path = "%s" }
object CheckCommand "passive" { execute = function() {} }
for (number in range(%d)) {
    object Host "host" + number { check_command = "passive"; enable_active_checks = false; max_check_attempts = 1 }
}
"""


def run(store: RedisStore) -> str:
    config, commands = store.work / "icinga2.conf", store.work / "icinga2.cmd"
    config.write_text(CONFIG % (store.port, commands, HOSTS))
    # Without this file, Icinga derives the id of its environment from a CA certificate.
    (store.work / "icingadb.env").write_text(json.dumps("1" * 40))
    directories = [f"-D{name}Dir={store.work}" for name in ("Config", "Data", "Log", "Cache", "Spool", "InitRun", "Zones")]
    icinga = spawn(store.work, "icinga", [*debian("icinga2-bin", f"{LIBRARIES}/icinga2/sbin/icinga2"), "daemon", "-c", config,
                                            "-DRunAsUser=root", "-DRunAsGroup=root", *directories])
    eventually("Icinga has published its configuration", lambda: "Initial config/status dump finished" in icinga.said())
    outages: set[str] = set()

    def values(key: str, field: str) -> set[str]:
        return {json.loads(it).get(field) for it in store.command("HVALS", key)}

    def history() -> set[str]:
        entries = store.command("XRANGE", "icinga:history:stream:state", "-", "+")
        return {fields[fields.index(b"output") + 1].decode() for _, fields in entries}

    def progress() -> None:
        # Icinga drops the state updates that it sends on a broken connection, also with Redis.
        eventually("Icinga has connected", lambda: icinga.said().count("Connected to Redis server") > store.restarts)
        numbers = range(len(outages), len(outages) + 10)
        commands.write_text("".join(f"[1] PROCESS_HOST_CHECK_RESULT;host{it};1;outage {it}\n" for it in numbers))
        outages.update(f"outage {it}" for it in numbers)
        eventually("the history has every outage", lambda: history() == outages)
        eventually("the states show every outage", lambda: values("icinga:host:state", "output") >= outages)
        eventually("every host is published", lambda: values("icinga:host", "name") == {f"host{it}" for it in range(HOSTS)})

    store.disturb(progress)
    icinga.check()
    return f"{HOSTS} hosts are published, with the states and history of {len(outages)} outages"
