"""The stores that products run on, the faults of those stores, and the location of Debian's packages."""

import os
import sysconfig
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

from kit.cluster import Cluster
from kit.commands import program
from kit.errors import Missing
from kit.etcd import EtcdCluster
from kit.polling import eventually
from kit.resp import ReplyError, Resp

ROOT = Path(os.environ.get("QUORATE_TEST_DEBIAN_ROOT", "/")).resolve()
LIBRARIES = f"usr/lib/{sysconfig.get_config_var('MULTIARCH')}"


def debian(package: str, path: str) -> list[str]:
    """Returns the command that runs a program of an installed or unpacked package."""
    if not (ROOT / path).exists():
        raise Missing(f"{ROOT / path} is missing: install Debian's {package}, or unpack it into QUORATE_TEST_DEBIAN_ROOT")
    return ["env", f"LD_LIBRARY_PATH={ROOT / LIBRARIES}:{ROOT}/usr/lib/{package}", str(ROOT / path)]


class Store(EtcdCluster):
    """A cluster that the product reaches only through `port`, which initially belongs to a follower."""

    restarts = 0

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self.follower = (self.leader_index() + 1) % len(self.ports)
        self.port = self.ports[self.follower]

    def kill_all(self, meanwhile: Callable[[], object] = lambda: None) -> None:
        super().kill_all(meanwhile)
        self.restarts += 1

    def disturb(self, progress: Callable[[], object]) -> None:
        """Requires `progress` before any fault, immediately after the leader is killed, and after all nodes have restarted."""
        progress()
        self.kill_leader(progress)
        self.kill_all()
        progress()


class RedisStore(Store):
    """Quorate if there is a `binary`, or else one Redis server that syncs every write and is restarted instead of a failover."""

    CONTROL = "redis-server", "Debian's redis-server"

    def __init__(self, work: Path, binary: str | None, *arguments: Any, **options: Any) -> None:
        if binary:
            super().__init__(work, binary, *arguments, **options)
            return
        Cluster.__init__(self, program(*self.CONTROL), folder=work)
        self.is_control = True
        self.work = work
        self.port = 6379
        flags = ["--bind", "127.0.0.1", "--port", str(self.port), "--dir", str(work), "--appendonly", "yes", "--appendfsync", "always"]
        self.add(*flags, name="redis", port_=self.port, is_control=True, inherits_env=False).start()
        self.leader_index()

    def leader_index(self) -> int:
        if not self.is_control:
            return super().leader_index()
        eventually("Redis has loaded its data", lambda: self.command("PING"))
        return 0

    def kill_leader(self, meanwhile: Callable[[], object]) -> None:
        if not self.is_control:
            super().kill_leader(meanwhile)
        else:
            self.kill_all()
            meanwhile()

    def kill_all(self, meanwhile: Callable[[], object] = lambda: None) -> None:
        # Products ignore some error replies, so check the counters before the restart resets them.
        errors = self.command("INFO", "errorstats").decode()
        assert "errorstat_ERR:" not in errors, errors
        super().kill_all(meanwhile)

    def command(self, *words: str) -> Any:
        with closing(Resp(self.port)) as connection:
            reply = connection(*words)
        if isinstance(reply, ReplyError):
            raise OSError(f"{words[0]} failed: {reply}")
        return reply
