#!/usr/bin/env python3
"""flushed.py BINARY [--engine E] [--jobs N]: runs FLUSHALL while BullMQ is under load, and restores the lost jobs from an encrypted archive in two
ways.

The producer of the queue `calm` stops just before the flush, and its worker stops before the import, so its keys can be restored under their
original names. The clients of `busy` keep running and recreate the queue, so the old queue is restored under a prefix."""

import argparse
import json
import os
import pathlib
import subprocess
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[3]))

from kit.cluster import Cluster
from kit.folders import home, run_suite
from kit.node import Node
from kit.packages import INSTALLED, install_node_packages
from kit.polling import until
from kit.process import LIVING

HERE = pathlib.Path(__file__).resolve().parent
# The longest wait for a third-party program, in seconds.
PATIENCE = 120
QUEUES = ["calm", "busy"]


class Trial:
    def __init__(self, binary, engine, backlog):
        self.binary, self.engine, self.backlog, self.folder = binary, engine, backlog, pathlib.Path(home())
        self.quorate("backup", "keygen", "key")
        self.archive = [f"{self.folder}/backups", "--backup-key-file", f"{self.folder}/key"]
        flags = ["--engine", engine, "--archive-every", "1s", "--backup-every", "999d", "--backup-to", *self.archive]
        cluster = Cluster(binary, *flags, folder=self.folder).form()
        self.nodes = cluster.members
        until("a backup", lambda: cluster.status()["backup"]["last"])

    def quorate(self, *words):
        ended = subprocess.run([self.binary, *words], cwd=self.folder, capture_output=True, text=True)
        assert ended.returncode == 0, ended
        return ended.stdout

    def program(self, role, node, record, queue):
        (self.folder / record).touch()
        command = ["node", HERE / "flushed.js", role, node.addr, self.folder / record, queue]
        with open(self.folder / f"{record}.output", "ab") as output:
            LIVING.append(subprocess.Popen(command, env={**os.environ, "NODE_PATH": str(INSTALLED / "node" / "node_modules")}, stderr=output))
        return LIVING[-1]

    def jobs(self, event, record):
        # The last line may be half written.
        lines = (self.folder / record).read_text().split("\n")[:-1]
        return {int(line.split()[1]) for line in lines if line.startswith(event)}

    def expect_done(self, jobs, record):
        until(f"all {len(jobs)} jobs are done in {record}", lambda: jobs <= self.jobs("done", record), 2 * PATIENCE)

    def mistake(self):
        """Runs FLUSHALL under load. Returns its log index, the jobs that each queue has lost, and the producer that is still running."""
        calm, busy = (self.program("produce", node, queue, f"bull:{queue}") for node, queue in zip(self.nodes[:2], QUEUES, strict=True))
        worker, _ = (self.program("work", self.nodes[2], queue, f"bull:{queue}") for queue in QUEUES)

        def backlog(queue):
            done = self.jobs("done", queue)
            return len(self.jobs("sent", queue) - done) if done else 0

        until("both queues are long", lambda: min(map(backlog, QUEUES)) >= self.backlog, 5 * PATIENCE)
        calm.kill()
        calm.wait()
        # The stopped producer's last commands must not arrive after the flush.
        until("its connection is closed", self.is_still)
        acknowledged = {queue: self.jobs("sent", queue) for queue in QUEUES}
        self.nodes[1].resp().must("FLUSHALL")
        [line] = until("the archive has it", lambda: self.flushes())
        until("the other producer has gone on", lambda: len(self.jobs("sent", "busy")) > len(acknowledged["busy"]) + 200)
        # Stop the worker, which would move restored jobs and so create the queue's keys before the import does.
        worker.kill()
        worker.wait()
        lost = {queue: acknowledged[queue] - self.jobs("done", queue) for queue in QUEUES}
        assert all(len(jobs) > self.backlog / 2 for jobs in lost.values()), "the flush has cost nothing"
        return line.split()[0], lost, busy

    def is_still(self):
        link = self.nodes[0].resp()
        return len(link("CLIENT", "LIST").splitlines()) == 1

    def flushes(self):
        words = [self.binary, "backup", "log", *self.archive, "--command", "flushall"]
        return subprocess.run(words, capture_output=True, text=True).stdout.splitlines()

    def run(self):
        index, lost, producer = self.mistake()
        sent = len(self.jobs("sent", "busy"))
        source = ["import", *self.archive, "--before", index, "--addr", self.nodes[0].addr, "--output", "json"]
        calm = json.loads(self.quorate(*source, "--missing", "--match", "bull:calm:*"))
        busy = json.loads(self.quorate(*source, "--missing", "--match", "bull:busy:*", "--add-prefix", "old:"))
        assert len(self.jobs("sent", "busy")) > sent, "the cluster took no job during the import"
        producer.kill()
        self.program("drain", self.nodes[1], "calm", "bull:calm")
        self.program("drain", self.nodes[1], "old", "old:bull:busy")
        self.expect_done(lost["calm"], "calm")
        self.expect_done(lost["busy"], "old")
        print(f"  import --before --missing: {calm['restored']} and {busy['restored']} keys; all {sum(map(len, lost.values()))} jobs are done")
        self.end()

        self.quorate("backup", "restore", *self.archive, "--before", index, "--data-dir", "new", "--id", "n1", "--engine", self.engine)
        restored = Node(self.binary, "n1", f"{self.folder}/new", "--engine", self.engine).start().ready()
        for queue in QUEUES:
            self.program("drain", restored, f"restored-{queue}", f"bull:{queue}")
        for queue in QUEUES:
            self.expect_done(lost[queue], f"restored-{queue}")
        print("  backup restore --before: the same jobs are done", flush=True)
        self.end()

    @staticmethod
    def end():
        for process in LIVING:
            process.kill()
            process.wait()


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--engine", choices=["memory", "disk"], help="default: both")
    parser.add_argument("--jobs", type=int, default=3200, help="in each queue at the flush; by default, its list is too large to be written at once")
    options = parser.parse_args()
    install_node_packages()
    for engine in [options.engine] if options.engine else ["memory", "disk"]:
        print(engine, flush=True)
        Trial(options.binary, engine, options.jobs).run()
    print("all is well")


if __name__ == "__main__":
    run_suite(main)
