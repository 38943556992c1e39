"""Applies the commands of `quorate shard plan` while real job queues and a full cache run with their default settings."""

import contextlib
import os
import re
import shlex
import signal
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from packages.jobs.trial import INSTALLED, install
from kit import Failed, Node, http_, output_of, until

from .machines import Machines, clock
from .split_steps import STEPS, kill_in_step

PROGRAMS = Path(__file__).resolve().with_name("programs")
# The database of each application, and one of its keys.
KEYS = {"bullmq": (0, "bull:mail:wait"), "rq": (0, "rq:queue:default"), "celery": (1, "celery"), "sidekiq": (2, "queue:default"),
        "django": (0, ":1:page:1")}
RAILS_DATABASE = 3
MAX_MEMORY = "32mb"
# At least as many of Django's pages as fit into that memory.
PAGES_MAX = 4200
# With default settings, these workers drop a job if their connection breaks while they fetch the job, also with Redis.
UNRELIABLE_WORKERS = ["rq", "celery", "sidekiq"]
# BullMQ needs up to 90 seconds to retry the job of a disconnected worker.
JOB_SECONDS_MAX = 180
ANY_ERROR = re.compile("ERROR|Error|Traceback|CROSSSLOT")
ERROR_DESPITE_KILLS = re.compile("CROSSSLOT|CrossSlot|OOM|OutOfMemory|AssertionError")


class Application:
    """The processes of one application. They print `sent N` for an acknowledged job, and `done N` for an executed job."""

    def __init__(self, name: str, node: Node) -> None:
        self.name = name
        self.url = f"redis://{node.addr}/{KEYS[name][0]}"
        self.processes: dict[str, subprocess.Popen[str]] = {}
        self.jobs: dict[str, set[str]] = {"sent": set(), "done": set()}
        self.output: list[str] = []
        self.command: list[str | Path]
        if name == "bullmq":
            self.command = [install("bullmq")[0], PROGRAMS / "bullmq.js"]
        elif name == "sidekiq":
            self.command = ["ruby", PROGRAMS / "sidekiq_jobs.rb"]
        else:
            self.command = [install("celery")[0], "-B", PROGRAMS / "python_programs.py", name]

    def start(self, role: str) -> subprocess.Popen[str]:
        variables = {**os.environ, "REDIS_URL": self.url, "PYTHONPATH": str(PROGRAMS), "NODE_PATH": str(INSTALLED / "node" / "node_modules")}
        process = subprocess.Popen([*self.command, role], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                                   text=True, env=variables, start_new_session=True)
        self.processes[role] = process
        threading.Thread(target=self.listen, args=[process], daemon=True).start()
        return process

    def listen(self, process: subprocess.Popen[str]) -> None:
        for line in process.stdout or []:
            if event := re.search(r"(sent|done) (\d+)$", line):
                self.jobs[event[1]].add(event[2])
            else:
                self.output.append(f"{clock()} {self.name}: {line.rstrip()}")

    def stop(self, *roles: str) -> None:
        for role in roles:
            process = self.processes.pop(role)
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()

    def await_progress(self, event: str) -> None:
        before = len(self.jobs[event])
        until(f"{self.name} has {event} another job", lambda: len(self.jobs[event]) > before)

    def drain(self) -> None:
        self.stop("producer")
        until(f"{self.name} executes every acknowledged job", lambda: self.jobs["sent"] <= self.jobs["done"], JOB_SECONDS_MAX)


class Trial:
    def __init__(self, machines: Machines, with_kills: bool) -> None:
        self.machines = machines
        self.with_kills = with_kills
        self.node = machines.members[0]
        self.applications = {name: Application(name, machines.members[at % 3]) for at, name in enumerate(KEYS)}
        self.steps_to_kill = list(STEPS) if with_kills else []

    def quorate(self, *words: str) -> str:
        print(f"{clock()} quorate {shlex.join(words)}")
        return output_of(self.machines.binary, *words, "--addr", self.node.addr).decode()

    def run(self) -> None:
        self.quorate("cache", "add", "--prefix", ":1:")
        self.node.resp().must("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
        self.applications["django"].start("producer")
        self.hold_lock_while_cache_fills()
        for name, application in self.applications.items():
            if name != "django":
                application.start("worker")
                application.start("producer")
            application.await_progress("done")
        self.apply_plan()
        for name, application in self.applications.items():
            application.await_progress("done")
            application.drain()
            print(f"{name} has executed all {len(application.jobs['sent'])} acknowledged jobs")
        self.check_layout()
        self.check_rails()

    def hold_lock_while_cache_fills(self) -> None:
        bullmq = self.applications["bullmq"]
        process = bullmq.start("slow")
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
        plan = self.quorate("shard", "plan", "--watch", "5s")
        print(plan)
        # Their jobs accumulate during the kills, so that a missing job can only be the cluster's fault.
        paused = [self.applications[name] for name in UNRELIABLE_WORKERS if self.with_kills]
        for application in paused:
            application.drain()
            application.stop("worker")
            application.start("producer")
        for line in plan.splitlines():
            if line.strip().startswith("quorate shard "):
                words = [*shlex.split(line, comments=True)[1:], "--yes", "--watch", "3s"]
                if self.steps_to_kill:
                    self.split_with_kills(words)
                else:
                    self.quorate(*words)
                for application in self.applications.values():
                    application.await_progress("sent")
        for application in paused:
            application.start("worker")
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
            # A kill can end the command, while the splits continue.
            finished = pool.submit(until, "the splits finish", self.is_idle, JOB_SECONDS_MAX)
            while self.steps_to_kill and not finished.done():
                if step := kill_in_step(self.machines, self.steps_to_kill, finished.done):
                    self.steps_to_kill.remove(step)
        if processes == [node.process for node in self.machines.members]:
            command.result()
        elif command.exception():
            # The cluster must finish an accepted order by itself, which `check_layout` verifies.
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
    trial = Trial(Machines(binary, "--engine", engine, "--max-memory", MAX_MEMORY), with_kills)
    faults = []
    try:
        trial.run()
    except Failed as failure:
        faults.append(str(failure))
    finally:
        for application in trial.applications.values():
            application.stop(*application.processes)
            Path(trial.machines.folder, f"{application.name}.log").write_text("\n".join(application.output))
    pattern = ERROR_DESPITE_KILLS if with_kills and not faults else ANY_ERROR
    for application in trial.applications.values():
        faults += [line for line in application.output if pattern.search(line)][:10]
    return faults
