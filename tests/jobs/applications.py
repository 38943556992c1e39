"""Runs Sidekiq, Celery, RQ and BullMQ with default settings through a series of faults, without ever pausing a worker or a producer."""

import collections
import os
import random
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from kit.application import Application
from kit.errors import Dead, Failed
from kit.faults import frozen
from kit.missing_jobs import REORDERING_SECONDS_MAX, MissingJob, Verdict, drain
from kit.process import clock

from .targets import Quorate, SingleValkey, Target, ValkeyWithSentinel

NAMES = ["Sidekiq", "Celery", "RQ", "BullMQ"]
CASES = {"applications/memory": "Quorate, memory engine", "applications/disk": "Quorate, disk engine"}
CONTROLS = {"applications/valkey": "One Valkey", "applications/sentinel": "Valkey with Sentinel"}
# The faults that kill a node come first, so that BullMQ's locks expire during the other faults.
FAULTS = ["kill -9", "silent death", "partition", "stalled majority"]
ROLES = ["follower", "leader"]
SILENCE_SECONDS = 1.5
DOWNTIME_SECONDS = 3
OUTAGE_SECONDS = 6
ROWS_FILE = "rows.md"
COLUMNS = ["Server", "Application", "Acknowledged", *(f"Lost: {fault}" for fault in FAULTS), "Backlog", "Worker restarts"]
TABLE_HEAD = f"| {' | '.join(COLUMNS)} |\n| --- | --- |{' ---: |' * (len(COLUMNS) - 2)}\n"
TABLE_NOTE = "A number in parentheses says how many of the lost jobs were being delivered when a node died."


class Trial:
    def __init__(self, target: Target, chance: random.Random) -> None:
        self.target = target
        self.chance = chance
        self.applications = [Application(name.lower(), target.folder, target.sentinels) for name in NAMES]
        self.deaths: list[float] = []
        # Each fault, and the time from which new jobs are attributed to the fault.
        self.periods: list[tuple[float, str]] = []

    def run(self) -> None:
        for application in self.applications:
            application.start("worker", self.target.worker_node().addr)
            application.start("producer", self.target.producer_node().addr)
        for fault in FAULTS:
            for role in ROLES:
                self.recover(role)
                self.periods.append((time.time(), fault))
                # The fixed delay keeps an earlier job loss from being attributed to the next node failure. The random delay varies the producers'
                # phase.
                time.sleep(REORDERING_SECONDS_MAX + self.chance.random())
                actual_role = self.target.prepare(role)
                print(f"{clock()} {fault}, with the workers on the {actual_role}")
                self.inject(fault)
        self.recover(ROLES[-1])

    def recover(self, role: str) -> None:
        """Waits until every worker has caught up, because only an idle worker is blocked in a pop."""
        self.target.prepare(role)
        healthy_since = time.time()
        for application in self.applications:
            application.await_job_since("done", healthy_since)
            application.await_idle_worker()

    def inject(self, fault: str) -> None:
        if fault in ("partition", "stalled majority"):
            with self.target.partition() if fault == "partition" else frozen(self.target.majority()):
                time.sleep(OUTAGE_SECONDS)
            return
        host, _ = self.target.sides()
        # Freezing the host first gives kill -9 an exact time of death too.
        with frozen(host):
            self.deaths.append(time.time())
            if fault == "silent death":
                time.sleep(SILENCE_SECONDS)
            for server in host:
                server.kill()
        print(f"    {host[0].name} died at {clock(self.deaths[-1])}")
        time.sleep(DOWNTIME_SECONDS)
        for server in host:
            server.start()

    def finish(self) -> list[list[MissingJob]]:
        for application in self.applications:
            application.stop("producer")
        node = self.target.producer_node()
        with ThreadPoolExecutor(len(NAMES)) as pool:
            return list(pool.map(lambda application: drain(application, node, self.deaths), self.applications))

    def fault_of(self, missing: MissingJob) -> str:
        return next((fault for since, fault in reversed(self.periods) if since <= missing.job / 1000), FAULTS[0])

    def cells(self, application: Application, missing: list[MissingJob]) -> list[str]:
        lost = collections.Counter(self.fault_of(it) for it in missing if it.verdict is not Verdict.BACKLOG)
        in_delivery = collections.Counter(self.fault_of(it) for it in missing if it.verdict is Verdict.IN_DELIVERY)
        by_fault = [f"{lost[fault]} ({in_delivery[fault]})" if in_delivery[fault] else str(lost[fault]) for fault in FAULTS]
        return [str(len(application.jobs["sent"])), *by_fault, str(len(missing) - lost.total()), str(application.restarts)]


def start_target(name: str, binary: str) -> Target:
    if name == "valkey":
        return SingleValkey()
    if name == "sentinel":
        return ValkeyWithSentinel()
    return Quorate(binary, name)


def run(case: str, binary: str, chance: random.Random) -> bool:
    """Writes the case's rows of the table to ROWS_FILE. A control passes if it completes all faults, whatever it loses."""
    trial = Trial(start_target(case.split("/")[1], binary), chance)
    is_complete = True
    try:
        trial.run()
    except (Dead, Failed) as failure:
        print(f"the series of faults ends early: {failure}")
        is_complete = False
    results = trial.finish()
    title = (CASES | CONTROLS)[case] + ("" if is_complete else " (incomplete)")
    with Path(os.environ["RELEASED_TMP"], ROWS_FILE).open("w") as rows:
        for name, application, missing in zip(NAMES, trial.applications, results, strict=True):
            application.stop()
            rows.write(f"| {' | '.join([title, name, *trial.cells(application, missing)])} |\n")
            for job in missing:
                print(f"{trial.fault_of(job)}: {job}")
    return is_complete and (case in CONTROLS or all(job.verdict is Verdict.IN_DELIVERY for missing in results for job in missing))
