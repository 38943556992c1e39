"""Applies the commands of `quorate shard plan` while real job queues and a full cache run with their default settings."""

import re
import shlex
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from kit.application import JOB_SECONDS_MAX, KEYS, Application, install_packages
from kit.cluster import Cluster
from kit.commands import output_of
from kit.errors import Failed
from kit.http import http_
from kit.missing_jobs import Verdict, drain
from kit.polling import until
from kit.process import clock

from . import FLAGS, PROGRAMS
from .split_steps import STEPS, kill_in_step

RAILS_DATABASE = 3
MAX_MEMORY = "32mb"
# An upper bound for the number of Django pages that fit within the memory limit.
PAGES_MAX = 4200
ANY_ERROR = re.compile("ERROR|Error|Traceback|CROSSSLOT")
ERROR_DESPITE_KILLS = re.compile("CROSSSLOT|CrossSlot|OOM|OutOfMemory|AssertionError")


class Trial:
    def __init__(self, machines: Cluster, with_kills: bool) -> None:
        self.machines = machines
        self.with_kills = with_kills
        self.node = machines.members[0]
        self.applications = {name: Application(name, machines.folder) for name in KEYS}
        self.addrs = {name: machines.members[at % 3].addr for at, name in enumerate(KEYS)}
        self.deaths: list[float] = []
        self.steps_to_kill = list(STEPS) if with_kills else []

    def quorate(self, *words: str) -> str:
        print(f"{clock()} quorate {shlex.join(words)}")
        return output_of(self.machines.binary, *words, "--addr", self.node.addr).decode()

    def run(self) -> None:
        self.quorate("cache", "add", "--prefix", ":1:")
        self.node.resp().must("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
        self.applications["django"].start("producer", self.addrs["django"])
        self.hold_lock_while_cache_fills()
        for name, application in self.applications.items():
            if name != "django":
                application.start("worker", self.addrs[name])
                application.start("producer", self.addrs[name])
            application.await_job_since("done", time.time())
        try:
            self.apply_plan()
            self.await_new_jobs("done")
        finally:
            self.check_jobs()
        self.check_layout()
        self.check_rails()

    def await_new_jobs(self, event: str) -> None:
        now = time.time()
        for application in self.applications.values():
            application.await_job_since(event, now)

    def check_jobs(self) -> None:
        for application in self.applications.values():
            application.stop("producer")
        faults = 0
        for name, application in self.applications.items():
            missing = drain(application, self.node, self.deaths)
            sent = len(application.jobs["sent"])
            print(f"{name} has executed {sent - len(missing)} of {sent} acknowledged jobs", *missing, sep="\n    ")
            faults += sum(job.verdict is not Verdict.IN_DELIVERY for job in missing)
        if faults:
            raise Failed(f"{faults} acknowledged jobs have not run, although no node died during their delivery")

    def hold_lock_while_cache_fills(self) -> None:
        bullmq = self.applications["bullmq"]
        process = bullmq.start("slow", self.addrs["bullmq"])
        until("BullMQ locks a job", lambda: bullmq.jobs["sent"])
        # The disk engine has no memory limit, and so evicts nothing.
        if "disk" not in self.machines.flags:
            link = self.machines.leader().resp()
            evicted = lambda: int(re.findall(rb"\nevicted_keys:(\d+)", link.must("INFO"))[0])
            until("eviction replaces the entire cache", lambda: evicted() > PAGES_MAX, JOB_SECONDS_MAX)
        assert process.stdin
        process.stdin.close()
        until("BullMQ completes the locked job", lambda: bullmq.jobs["done"])
        bullmq.stop("slow")

    def apply_plan(self) -> None:
        # Pass --all, because the programs cause too little load to need shards, and the host may have few cores.
        plan = self.quorate("shard", "plan", "--all", "--watch", "5s")
        print(plan)
        if "quorate shard split --prefix bull:" not in plan.splitlines():
            raise Failed("the plan must keep all queues of BullMQ in one namespace")
        for line in plan.splitlines():
            if line.strip().startswith("quorate shard "):
                words = [*shlex.split(line, comments=True)[1:], "--yes", "--watch", "3s"]
                if self.steps_to_kill:
                    self.split_with_kills(words)
                else:
                    self.quorate(*words)
                self.await_new_jobs("sent")
        if self.steps_to_kill:
            raise Failed(f"no node was killed in these steps of a split: {', '.join(self.steps_to_kill)}")

    def changes(self) -> Any:
        return http_("GET", self.node.port, "/v1/cluster/shards/changes").json()

    def is_idle(self) -> bool:
        changes = self.changes()
        return not changes["split"] and not changes["progress"] and changes["wanted_shards"] == len(changes["slots"])

    def split_with_kills(self, words: list[str]) -> None:
        processes = [node.process for node in self.machines.members]

        with ThreadPoolExecutor(1) as pool:
            command = pool.submit(self.quorate, *words)
            # A kill can make the command fail, although the splits continue.
            finished = pool.submit(until, "the splits finish", self.is_idle, JOB_SECONDS_MAX)
            while self.steps_to_kill and not finished.done():
                if step := kill_in_step(self.machines, self.steps_to_kill, finished.done, self.deaths):
                    self.steps_to_kill.remove(step)
        if processes == [node.process for node in self.machines.members]:
            command.result()
        elif command.exception():
            # The cluster must finish an accepted operation automatically, which `check_layout` verifies.
            print(f"    {command.exception()}")
        finished.result()

    def shards_of(self, database: int, key: str) -> list[int]:
        """Returns the shards of the key's namespace."""
        def longest_match(namespace: Any) -> int:
            lengths = [len(it["prefix"]) for it in namespace["prefixes"] if it["database"] == database and key.startswith(it["prefix"])]
            # The default namespace has no prefixes, and wins if no prefix matches.
            return max(lengths, default=-2 if namespace["prefixes"] else -1)

        namespaces = until("the cluster has namespaces", lambda: self.changes()["namespaces"])
        return list(max(namespaces, key=longest_match)["shards"])

    def check_layout(self) -> None:
        layout = {name: self.shards_of(*key) for name, key in KEYS.items()}
        print(f"shards: {layout}")
        used = [shard for shards in layout.values() for shard in shards]
        spread = [name for name, shards in layout.items() if len(shards) > 1]
        if len(set(used)) < len(used) or spread != ["django"]:
            raise Failed(f"each queue must have its own shard, and the cache several: {layout}")

    def check_rails(self) -> None:
        database = ["--database", str(RAILS_DATABASE)]
        self.quorate("cache", "add", *database)
        self.quorate("shard", "grow", "2", *database, "--yes", "--watch", "1s")
        until("Rails' cache has two shards", lambda: len(self.shards_of(RAILS_DATABASE, "views/1")) == 2)
        output_of("ruby", str(PROGRAMS / "rails_cache.rb"), f"redis://{self.node.addr}/{RAILS_DATABASE}")


def separate(binary: str, engine: str, with_kills: bool) -> list[str]:
    """Runs the test, and returns its faults."""
    install_packages()
    trial = Trial(Cluster(binary, *FLAGS, "--engine", engine, "--max-memory", MAX_MEMORY).form_for_growth(), with_kills)
    faults = []
    try:
        trial.run()
    except Failed as failure:
        faults += [str(it) for it in (failure.__context__, failure) if it]
    finally:
        for application in trial.applications.values():
            application.stop()
    pattern = ERROR_DESPITE_KILLS if with_kills and not faults else ANY_ERROR
    for application in trial.applications.values():
        faults += [line for line in application.log.read_text().splitlines() if pattern.search(line)][:10]
    return faults
