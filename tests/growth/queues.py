"""Runs `queues.js`, and checks its output."""

import collections
import json
import os
import subprocess
import threading
from pathlib import Path

from kit.node import Node
from kit.packages import INSTALLED, install_node_packages
from kit.polling import until

from .users import Book

HOT = "{mail}"
NAMES = [HOT, "{a}", "{b}", "{c}"]
# If a worker loses its connection, its job is retried only after the job's lock expires.
JOB_SECONDS_MAX = 120


class Queues:
    def __init__(self, node: Node, book: Book) -> None:
        self.book = book
        self.sent: set[str] = set()
        self.done: collections.Counter[str] = collections.Counter()
        install_node_packages()
        line = ["node", str(Path(__file__).with_suffix(".js")), str(node.port), *NAMES]
        variables = {**os.environ, "NODE_PATH": str(INSTALLED / "node" / "node_modules")}
        self.process = subprocess.Popen(line, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=variables)
        threading.Thread(target=self.listen, daemon=True).start()

    def listen(self) -> None:
        for line in self.process.stdout or []:
            match json.loads(line):
                case ["sent", job]:
                    self.sent.add(job)
                case ["done", job]:
                    self.done[job] += 1
                case ["set", key, value]:
                    self.book.values[key] = value.encode()
                case ["error", who, what]:
                    self.book.error(who, f"ioredis: {what}")

    def wait(self) -> None:
        """Waits until each queue has completed one more job."""
        before = set(self.done)
        until("each queue does a job", lambda: {job.split()[0] for job in set(self.done) - before} == set(NAMES), JOB_SECONDS_MAX)

    def finish(self) -> str:
        assert self.process.stdin
        self.process.stdin.close()
        until("every job is done", lambda: self.sent <= set(self.done), JOB_SECONDS_MAX)
        repeated = [job for job, times in list(self.done.items()) if times > 1]
        if repeated and not self.book.kills:
            self.book.fault("BullMQ", f"has repeated {repeated}")
        return f"BullMQ has done all {len(self.sent)} jobs, {len(repeated)} of them more than once"

    def end(self) -> None:
        self.process.kill()
        self.process.wait()
