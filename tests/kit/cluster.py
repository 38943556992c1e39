"""Forms a cluster of nodes, and runs the commands of its operator."""

import json
import subprocess
from pathlib import Path
from typing import Any, Self

from .errors import Failed
from .folders import home
from .node import Node, bootstrap_flags
from .polling import until
from .process import clock

# A command times out on its own after a minute without progress.
COMMAND_SECONDS_MAX = 600
# A member that lags by fewer entries counts as up to date.
LAG_MAX = 100


class Cluster:
    """The nodes n1, n2, ... in `folder`, which all get `flags`. A new cluster has no members."""

    def __init__(self, binary: str, *flags: str, folder: str | Path | None = None) -> None:
        self.binary = binary
        self.flags = flags
        self.folder = str(folder or home())
        self.made = 0
        self.members: list[Node] = []
        # A member that is being removed, to which no requests are sent.
        self.leaving: Node | None = None

    def make(self, *flags: str, name: str | None = None, **options: Any) -> Node:
        """Returns a node that is neither started nor listed as a member. `options` are those of `Node`."""
        self.made += 1
        name = f"n{self.made}" if name is None else name
        return Node(self.binary, name, f"{self.folder}/{name}", *self.flags, *flags, **options)

    def add(self, *flags: str, **options: Any) -> Node:
        """Returns a new member that is not started yet."""
        self.members.append(self.make(*flags, **options))
        return self.members[-1]

    def form(self, size: int = 3, limit: float | None = None) -> Self:
        """Starts `size` voters. The first node bootstraps the cluster, and is therefore its leader."""
        first = self.add().start("--bootstrap").ready(limit)
        for _ in range(size - 1):
            self.add().start("--join", first.addr).ready(limit)
        self.await_voters(size, limit)
        return self

    def form_for_growth(self) -> Self:
        """Starts three voters, and limits the cluster to that number, so that later nodes join as learners."""
        print(f"data and logs: {self.folder}")
        self.add().start("--bootstrap").ready()
        for _ in range(2):
            self.join()
        self.await_voters(3)
        self.order("member policy --voters 3")
        return self

    def expect_members(self) -> None:
        """Configures the members to create the cluster together when all have started."""
        for node in self.members:
            node.flags += bootstrap_flags([member.addr for member in self.members])

    def start_joining(self) -> Node:
        return self.make("--join", ",".join(it.addr for it in self.staying())).start()

    def join(self) -> None:
        self.members.append(self.start_joining().ready())

    def start(self) -> None:
        for node in self.members:
            node.start()

    def kill(self) -> None:
        for node in self.members:
            node.kill()

    def wait(self) -> None:
        for node in self.staying():
            node.ready()

    def await_voters(self, count: int, limit: float | None = None) -> None:
        until(f"{count} voters", lambda: sum(it["voter"] for it in self.status()["members"]) == count, limit)

    def staying(self) -> list[Node]:
        return [node for node in self.members if node is not self.leaving]

    def status(self) -> Any:
        return self.staying()[0].status()

    def leader(self) -> Node:
        """Waits for a leader of the root group."""
        return until("the root has a leader", lambda: [node for node in self.staying() if node.status()["role"] == "leader"])[0]

    def expendable_leader(self) -> Node | None:
        """Returns the leader only if all members are alive and up to date, because its death would otherwise leave no majority."""
        for node in self.members:
            status = node.status()
            if status["role"] == "leader":
                return node if all(it["alive"] and it["lag"] < LAG_MAX for it in status["members"]) else None
        return None

    def begin(self, words: str, asked: Node | None = None) -> subprocess.Popen[str]:
        line = [self.binary, *words.split(), "--addr", (asked or self.staying()[0]).addr, "--output", "json"]
        return subprocess.Popen(line, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)

    @staticmethod
    def end(words: str, command: subprocess.Popen[str]) -> Any:
        out, err = command.communicate(timeout=COMMAND_SECONDS_MAX)
        if command.returncode:
            raise Failed(f"{clock()} quorate {words} has ended with {command.returncode}: {err.strip()}")
        for line in err.splitlines():
            print(f"    {line[:200]}")
        return json.loads(out)

    def order(self, words: str, asked: Node | None = None) -> Any:
        return self.end(words, self.begin(words, asked))
