"""Runs real programs that use JSON documents and search on three nodes: their main paths, or a LangGraph agent while leaders are killed."""

import os
import subprocess
from pathlib import Path

from kit.balancer import Balancer
from kit.cluster import Cluster
from kit.errors import Dead, Failed
from kit.packages import install_python_packages
from kit.polling import until
from kit.process import LIVING, clock

from . import FLAGS, PROGRAMS

KILLS = 3
TURNS_PER_LEADER = 10
PROGRAM_SECONDS_MAX = 180
PRINTED_LINES_MAX = 400


def install() -> Path:
    """Returns a Python interpreter that can import the pinned packages."""
    return install_python_packages("documents", PROGRAMS / "requirements-documents.txt", "--no-compile")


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


def kill_leaders(machines: Cluster, agent: Program) -> None:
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
    machines = Cluster(binary, *FLAGS, "--engine", engine).form_for_growth()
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
