"""Starts `quorate serve`."""

from collections.abc import Sequence
from pathlib import Path
from typing import Any, Self

from .http import http_
from .polling import PATIENCE, until
from .ports import port
from .process import Process
from .resp import Resp

# The flags of a single node.
ALONE = ["--bootstrap", "--max-memory", "1gb"]


class Node(Process):
    """One node, whose data is in `folder` and whose log is beside that folder. A node with an empty name uses the default ID.

    With `is_control`, `binary` is another server, such as etcd or Valkey, and `flags` are all its arguments.
    `options` are those of `Process`."""

    def __init__(self, binary: str, name: str, folder: str | Path, *flags: str, port_: int | None = None, host: str = "127.0.0.1",
                 is_control: bool = False, **options: Any) -> None:
        self.binary = binary
        self.dir = str(folder)
        self.flags = list(flags)
        self.host = host
        self.port = port_ or port()
        self.is_control = is_control
        super().__init__(name, Path(self.dir.rstrip("/") + ".log"), **options)

    @property
    def addr(self) -> str:
        return f"{self.host}:{self.port}"

    def command(self) -> list[str]:
        if self.is_control:
            return [self.binary, *self.flags]
        identity = ["--id", self.name] if self.name else []
        return [self.binary, "serve", *identity, "--data-dir", self.dir, "--listen", self.addr, *self.flags]

    def ready(self, limit: float | None = None, path: str = "/readyz") -> Self:
        def is_ready() -> bool:
            self.check()
            return http_("GET", self.port, path).status == 200
        until(f"{self.name} ready", is_ready, limit)
        return self

    def stop(self) -> int:
        """Shuts the node down, and returns its exit code."""
        self.process.terminate()
        return self.process.wait(PATIENCE)

    def status(self) -> Any:
        return http_("GET", self.port, "/v1/node").json()

    def resp(self, db: int = 0) -> Resp:
        link = Resp(self.port)
        if db:
            link("SELECT", db)
        return link


def bootstrap_flags(peers: Sequence[str]) -> list[str]:
    """The flags with which the nodes at the addresses `peers` create a cluster together."""
    return ["--bootstrap-expect", str(len(peers)), "--peers", ",".join(peers)]
