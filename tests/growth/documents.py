"""Runs real programs that use JSON documents and search on three nodes: their main paths, or a LangGraph agent while leaders are killed."""

import os
import subprocess
import sys
from pathlib import Path

from kit import LIVING, Dead, Failed, until
from packages.jobs.trial import INSTALLED, Balancer, run_once

from .application import PROGRAMS
from .machines import Machines, clock

KILLS = 3
TURNS_PER_LEADER = 10
PROGRAM_SECONDS_MAX = 180
PRINTED_LINES_MAX = 400


def install() -> Path:
    """Returns a Python interpreter that can import the pinned packages."""
    python = INSTALLED / "documents" / "bin" / "python"
    if not python.exists():
        run_once(sys.executable, "-m", "venv", INSTALLED / "documents")
    run_once(python, "-m", "pip", "install", "-q", "--no-compile", "-r", PROGRAMS / "requirements-documents.txt")
    return python


class Program:
    """A process whose output is stored beside the logs of the nodes."""

    def __init__(self, name: str, addr: str, folder: str) -> None:
        self.name = name
        self.log = Path(folder, f"{name}.log")
        # The environment is not inherited, because a developer's variables could enable LangChain's remote tracing.
        variables = {"PATH": os.defpath, "REDIS_URL": f"redis://{addr}", "REDIS_OM_URL": f"redis://{addr}"}
        with self.log.open("wb") as log:
            self.process = subprocess.Popen([install(), "-u", PROGRAMS / f"{name}.py"], stdin=subprocess.PIPE, stdout=log, stderr=log, env=variables)
        LIVING.append(self.process)

    def turns(self) -> int:
        if self.process.poll() is not None:
            raise Dead(f"{self.name} has exited early with status {self.process.returncode}")
        return sum(line.startswith("done ") for line in self.log.read_text().splitlines())

    def await_progress(self) -> None:
        target = self.turns() + TURNS_PER_LEADER
        until(f"{self.name} completes {TURNS_PER_LEADER} more turns", lambda: self.turns() >= target)

    def finish(self) -> None:
        """Closes the program's standard input, and requires a successful exit."""
        self.process.communicate(timeout=PROGRAM_SECONDS_MAX)
        if self.process.returncode:
            raise Failed(f"{self.name} has exited with status {self.process.returncode}")

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()
        print(*[line for line in self.log.read_text().splitlines() if not line.startswith("done ")][-PRINTED_LINES_MAX:], sep="\n")


def kill_leaders(machines: Machines, agent: Program) -> None:
    agent.await_progress()
    for _ in range(KILLS):
        leader = machines.leader()
        print(f"{clock()} kill -9 {leader.name} after {agent.turns()} turns")
        leader.kill()
        # The old leader stays down, so that the agent must resume from the data of the other nodes.
        agent.await_progress()
        leader.start().ready()


def check(binary: str, engine: str, with_kills: bool) -> list[str]:
    """Runs the test, and returns its faults."""
    machines = Machines(binary, "--engine", engine)
    program = Program("langgraph_agent" if with_kills else "document_programs", Balancer(machines.members).addr, machines.folder)
    try:
        if with_kills:
            kill_leaders(machines, program)
        program.finish()
    except (Dead, Failed, subprocess.TimeoutExpired) as failure:
        return [str(failure)]
    finally:
        program.stop()
        for node in machines.members:
            node.kill()
    return []
