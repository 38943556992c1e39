"""The machines of a cluster, and the commands of its operator."""

import datetime
import json
import subprocess
from typing import Any

from kit import Failed, Node, home, http_, until

# A command gives up by itself when nothing has moved for a minute.
COMMAND_SECONDS_MAX = 600


def clock(seconds: float | None = None) -> str:
    """The time of day as in the logs of the nodes."""
    moment = datetime.datetime.now(datetime.UTC) if seconds is None else datetime.datetime.fromtimestamp(seconds, datetime.UTC)
    return moment.strftime("%H:%M:%S.%f")[:-3]


class Machines:
    """Begins as three voters without shards."""

    def __init__(self, binary: str, *flags: str) -> None:
        self.binary, self.flags, self.folder = binary, flags, home()
        print(f"data and logs: {self.folder}")
        self.made = 0
        self.members: list[Node] = []
        self.leaving: Node | None = None
        self.members.append(self.make().start("--bootstrap").ready())
        for _ in range(2):
            self.join()
        until("three voters", lambda: sum(it["voter"] for it in self.status()["members"]) == 3)
        self.order("member policy --voters 3")

    def make(self) -> Node:
        self.made += 1
        return Node(self.binary, f"n{self.made}", f"{self.folder}/n{self.made}", "--front-threads", "2", *self.flags)

    def start_joining(self) -> Node:
        node = self.make()
        node.flags += ["--join", ",".join(it.addr for it in self.staying())]
        return node.start()

    def join(self) -> None:
        self.members.append(self.start_joining().ready())

    def staying(self) -> list[Node]:
        return [node for node in self.members if node is not self.leaving]

    def status(self) -> Any:
        return http_("GET", self.staying()[0].port, "/v1/node").json()

    def leader(self) -> Node:
        """That of the root."""
        def leading() -> list[Node]:
            return [node for node in self.staying() if http_("GET", node.port, "/v1/node").json()["role"] == "leader"]
        return until("the root has a leader", leading)[0]

    def wait(self) -> None:
        for node in self.staying():
            node.ready()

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
