"""Runs real programs that use JSON documents and search on three nodes: their main paths, or agents and their memories while leaders are killed."""

import os
import subprocess
from pathlib import Path

from kit.balancer import Balancer
from kit.cluster import Cluster
from kit.errors import Dead, Failed
from kit.packages import INSTALLED, install_python_packages, run_once
from kit.polling import until
from kit.process import LIVING, clock

from . import FLAGS, PROGRAMS

KILLS = 3
TURNS_PER_LEADER = 10
PROGRAM_SECONDS_MAX = 180
PRINTED_LINES_MAX = 400
# By default, these programs check their main features. With the argument `turns`, they write and read in a loop.
MEMORIES = ["mem0_memory.py", "agent_framework_memory.py", "langgraph_store.js"]
NODE_PACKAGES = ["@langchain/core@1.5.7", "@langchain/langgraph-checkpoint@1.2.3", "@langchain/langgraph-checkpoint-redis@1.0.11", "redis@4.7.1"]
NODE_PREFIX = INSTALLED / "documents-node"
NO_TELEMETRY = {"MEM0_TELEMETRY": "false", "AGENT_FRAMEWORK_USER_AGENT_DISABLED": "true"}


def install(file: str) -> list[str | Path]:
    """Installs the pinned packages for the language of `file`, and returns the command that runs the file."""
    if file.endswith(".js"):
        run_once("npm", "install", "--silent", "--ignore-scripts", "--no-audit", "--save-exact", "--prefix", NODE_PREFIX.resolve(), *NODE_PACKAGES)
        return ["node", PROGRAMS / file]
    # mem0 needs an older RedisVL than the other programs.
    environment = "mem0" if file.startswith("mem0") else "documents"
    return [install_python_packages(environment, PROGRAMS / f"requirements-{environment}.txt", "--no-compile"), "-u", PROGRAMS / file]


class Program:
    """A process whose output is stored beside the logs of the nodes.

    The first connection to REDIS_URL reaches the leader. FOLLOWER_URL reaches only the two nodes that are followers when the program starts."""

    def __init__(self, name: str, command: list[str | Path], machines: Cluster) -> None:
        self.name = name
        self.log = Path(machines.folder, f"{name}.log")
        leader = machines.leader()
        followers = [node for node in machines.members if node is not leader]
        url = f"redis://{Balancer([leader, *followers]).addr}"
        # The environment is not inherited, because a developer's variables could enable LangChain's remote tracing.
        variables = {
            "PATH": os.environ["PATH"],
            "NODE_PATH": str(NODE_PREFIX / "node_modules"),
            "MEM0_DIR": str(Path(machines.folder, "mem0")),
            "REDIS_URL": url,
            "REDIS_OM_URL": url,
            "FOLLOWER_URL": f"redis://{Balancer(followers).addr}",
            **NO_TELEMETRY,
        }
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log, stderr=log, env=variables)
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


def run(file: str, binary: str, engine: str, with_kills: bool) -> list[str]:
    """Runs one program, and returns its faults. Each program needs a new cluster, because both of LangGraph's stores name their index `store`."""
    command = install(file) + ["turns"] * with_kills
    machines = Cluster(binary, *FLAGS, "--engine", engine).form_for_growth()
    program = Program(Path(file).stem, command, machines)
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


def check(binary: str, engine: str, with_kills: bool) -> list[str]:
    """Runs the test, and returns its faults."""
    files = ["langgraph_agent.py" if with_kills else "document_programs.py", *MEMORIES]
    return [fault for file in files for fault in run(file, binary, engine, with_kills)]
