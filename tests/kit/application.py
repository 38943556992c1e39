"""Runs the producer and the worker of a real application, and records when each job was acknowledged and executed."""

import contextlib
import os
import re
import signal
import subprocess
import threading
import time
from collections.abc import Sequence
from pathlib import Path

from .packages import INSTALLED, install_node_packages, install_python_packages
from .polling import until
from .process import clock

PROGRAMS = Path(__file__).resolve().with_name("programs")
# The database of each application, and one of its keys.
KEYS = {"bullmq": (0, "bull:mail:wait"), "rq": (0, "rq:queue:default"), "celery": (1, "celery"), "sidekiq": (2, "queue:default"),
        "django": (0, ":1:page:1")}
# BullMQ needs up to 90 seconds to retry the job of a disconnected worker.
JOB_SECONDS_MAX = 180
RESTART_SECONDS = 1


def install_packages() -> None:
    install_node_packages()
    install_python_packages()


class Application:
    """The programs print `sent N` for an acknowledged job, and `done N` for an executed job. N is the job's creation time in milliseconds.

    An application that is not in `KEYS` needs a `command`, and uses database 0."""

    def __init__(self, name: str, folder: str, sentinels: str = "", command: Sequence[str | Path] = ()) -> None:
        self.name = name
        self.database = 0 if command else KEYS[name][0]
        self.sentinels = sentinels
        self.log = Path(folder, f"{name}.log")
        self.log.touch()
        self.processes: dict[str, subprocess.Popen[str]] = {}
        self.lock = threading.RLock()
        self.restarts = 0
        # For each event, the time at which it first happened to each job.
        self.jobs: dict[str, dict[int, float]] = {"sent": {}, "done": {}}
        self.command: list[str | Path]
        if command:
            self.command = list(command)
        elif name == "bullmq":
            self.command = ["node", PROGRAMS / "bullmq.js"]
        elif name == "sidekiq":
            self.command = ["ruby", PROGRAMS / "sidekiq_jobs.rb"]
        else:
            self.command = [INSTALLED / "python" / "bin" / "python", "-B", PROGRAMS / "python_programs.py", name]

    def start(self, role: str, addr: str) -> subprocess.Popen[str]:
        variables = {**os.environ, "REDIS_URL": f"redis://{addr}/{self.database}", "SENTINELS": self.sentinels,
                     "PYTHONPATH": str(PROGRAMS), "NODE_PATH": str(INSTALLED / "node" / "node_modules")}
        process = subprocess.Popen([*self.command, role], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                                   text=True, env=variables, start_new_session=True)
        self.processes[role] = process
        threading.Thread(target=self.listen, args=[role, process], daemon=True).start()
        if role == "worker":
            threading.Thread(target=self.supervise, args=[process, addr], daemon=True).start()
        return process

    def note(self, text: str) -> None:
        with self.log.open("a") as log:
            log.write(f"{clock()} {self.name} {text}\n")

    def listen(self, role: str, process: subprocess.Popen[str]) -> None:
        for line in process.stdout or []:
            if event := re.search(r"(sent|done) (\d+)$", line):
                self.jobs[event[1]].setdefault(int(event[2]), time.time())
            self.note(f"{role}: {line.rstrip()}")

    def supervise(self, worker: subprocess.Popen[str], addr: str) -> None:
        """Restarts a worker that exits, as a service manager would. RQ and Celery exit after some errors."""
        status = worker.wait()
        time.sleep(RESTART_SECONDS)
        with self.lock:
            if self.processes.get("worker") is worker:
                self.note(f"ERROR the worker has exited with status {status}, and is restarted")
                self.restarts += 1
                self.stop("worker")
                self.start("worker", addr)

    def stop(self, *roles: str) -> None:
        """Kills the processes of `roles`, or of all roles if none is given."""
        with self.lock:
            for role in roles or list(self.processes):
                process = self.processes.pop(role)
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
                process.wait()

    def await_job_since(self, event: str, since: float) -> None:
        """Waits until `event` happens to a job that was created after the time `since`."""
        until(f"{self.name} has {event} a new job", lambda: max(list(self.jobs[event]), default=0) > since * 1000, JOB_SECONDS_MAX)

    def await_idle_worker(self) -> None:
        until(f"{self.name} has no backlog", lambda: max(list(self.jobs["sent"])) in self.jobs["done"], JOB_SECONDS_MAX)

    def received_at(self, job: int) -> str | None:
        """Returns the time of the first line in which the worker mentions the job. RQ logs each job that it receives."""
        found = re.search(rf"^(\S+) \w+ worker: .*\b{job}\b", self.log.read_text(), re.MULTILINE)
        return found[1] if found else None

    def missing(self) -> list[int]:
        return sorted(set(self.jobs["sent"]) - set(self.jobs["done"]))
