"""Simulates the hosts of the guides. This module must run in private network, mount and PID namespaces.

All hosts share one loopback interface. Each host has its own name, working directory and PRIVATE_DIRECTORIES.
"""

import os
import re
import shutil
import signal
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from .pages import Command, Page

T = TypeVar("T")
DEADLINE_SECONDS = 120
PRIVATE_DIRECTORIES = ["/etc/quorate", "/var/lib", "/var/log"]
ADDRESSES = {f"n{number}": f"10.0.0.{number}" for number in range(1, 7)} | {"standby": "10.1.0.1", "us2": "10.1.0.2", "us3": "10.1.0.3"}
CONFIG = "/etc/quorate/quorate.toml"
S3_ADDRESS = "127.0.0.1:9000"


class CommandFailed(Exception):
    """A command exited with a code other than 0."""


class Skipped(Exception):
    """A program that the scenario requires is not installed."""


def until(description: str, condition: Callable[[], T]) -> T:
    """Polls until the condition returns a true value. A failed command counts as false."""
    deadline = time.monotonic() + DEADLINE_SECONDS
    while True:
        failure = None
        try:
            if result := condition():
                return result
        except CommandFailed as error:
            failure = error
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting until {description}") from failure
        time.sleep(0.2)


class Host:
    node: subprocess.Popen[bytes]
    serve_command: Command

    def __init__(self, name: str, root: Path) -> None:
        self.name = name
        self.ip = ADDRESSES[name]
        self.root = root / name
        # Nodes never receive the variables that the operator sets in the shell.
        self.node_variables = {
            "PATH": f"{root}/bin:{os.environ['PATH']}",
            "HOME": str(self.path(".")),
            "QUORATE_S3_ENDPOINT": f"http://{S3_ADDRESS}",
        }
        self.shell_variables = dict(self.node_variables)
        for directory in [".", *PRIVATE_DIRECTORIES]:
            self.path(directory).mkdir(parents=True)
        subprocess.run(["ip", "address", "add", f"{self.ip}/32", "dev", "lo"], check=True)

    def path(self, name: str) -> Path:
        """Translates a path on the simulated host into a path that the test can open."""
        return self.root / Path("/home", name).relative_to("/")

    def _arguments(self, script: str) -> list[str]:
        setup = [f"mount --no-mtab --bind ..{directory} {directory}" for directory in PRIVATE_DIRECTORIES]
        lines = [*setup, f"hostname {self.name}", script]
        return ["unshare", "--mount", "--uts", "bash", "-euo", "pipefail", "-c", "\n".join(lines)]

    def run(self, command: Command | str) -> str:
        """Returns the command's standard output. Variable assignments persist, as in an interactive shell."""
        if isinstance(command, str):
            command = Command(command)
        print(f"{self.name}$ {command.text}")
        is_assignment = re.match(r"(export )?\w+=", command.text)
        script = f"set -a\n{command.text}\nenv -0" if is_assignment else command.text
        result = subprocess.run(self._arguments(script), cwd=self.path("."), env=self.shell_variables,
                                capture_output=True, text=True, timeout=DEADLINE_SECONDS)
        if result.returncode != 0:
            raise CommandFailed(f"`{command.text}` exited with {result.returncode}:\n{result.stdout}{result.stderr}")
        command.original.was_executed = True
        if is_assignment:
            self.shell_variables = dict(entry.split("=", 1) for entry in result.stdout.split("\0") if entry)
            return ""
        print(result.stdout, end="")
        return result.stdout.strip()

    def redis(self, arguments: str) -> str:
        return self.run(f'redis-cli -h {self.ip} -p 7400 -a "$(cat password)" {arguments}')

    def spawn(self, command: Command, variables: dict[str, str]) -> subprocess.Popen[bytes]:
        """Starts a background process, which ends with the PID namespace at the latest."""
        print(f"{self.name}$ {command.text}")
        command.original.was_executed = True
        # Linux divides CPU time between sessions. In one shared session, the handshakes between nodes time out on a busy host.
        with (self.root / "output.log").open("a") as log:
            return subprocess.Popen(self._arguments(f"exec {command.text}"), cwd=self.path("."), env=variables,
                                    stdout=log, stderr=log, start_new_session=True)

    def start(self, command: Command | None = None) -> None:
        """Starts the node with this host's ID and address. The default is the node's previous command."""
        command = command or self.serve_command
        text = re.sub(r"--id \S+", f"--id {self.name}", command.text)
        text = re.sub(r"--listen [\d.]+", f"--listen {self.ip}", text)
        self.serve_command = Command(text, command.original)
        self.node = self.spawn(self.serve_command, self.node_variables)

    def wait(self, endpoint: str = "readyz") -> None:
        def responds() -> bool:
            assert self.node.poll() is None, f"{self.name} exited with {self.node.returncode}"
            return subprocess.run(["curl", "-sfm2", f"{self.ip}:7400/{endpoint}"], env=self.node_variables, capture_output=True).returncode == 0

        until(f"/{endpoint} succeeds on {self.name}", responds)

    def expect_exit(self, code: int) -> None:
        assert self.node.wait(DEADLINE_SECONDS) == code, f"{self.name} exited with {self.node.returncode}"

    def stop(self) -> None:
        self.node.terminate()
        self.expect_exit(0)

    def crash(self) -> None:
        self.node.kill()
        self.node.wait()

    def lose_disk(self) -> None:
        self.crash()
        shutil.rmtree(self.path("/var/lib/quorate"))

    def reload(self) -> None:
        self.node.send_signal(signal.SIGHUP)


class Cluster:
    """The hosts of one scenario. The operator's shell is on n1."""

    def __init__(self, root: Path, binary: Path) -> None:
        (root / "bin").mkdir()
        (root / "bin/quorate").touch()
        subprocess.run(["mount", "--no-mtab", "--bind", binary, root / "bin/quorate"], check=True)
        # A read-only overlay adds a mount point and a DNS name without modifying the real /etc.
        (root / "etc/quorate").mkdir(parents=True)
        (root / "etc/hosts").write_text("127.0.0.1 localhost\n10.0.0.1 quorate.internal\n")
        subprocess.run(["mount", "--no-mtab", "-t", "overlay", "overlay", "-o", f"lowerdir={root}/etc:/etc", "/etc"], check=True)
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)

        self.deploy = Page("deploy", "Create a cluster", "Connect to the cluster")
        self.hosts = {name: Host(name, root) for name in ADDRESSES}
        self.initial = self.select("n1 n2 n3")
        self.n1, self.n2, self.n3 = self.initial
        self.run = self.n1.run
        for pattern in ["> password", "> cluster-secret", "chmod"]:
            self.run(self.deploy[pattern])
        self.distribute("password")
        self.distribute("cluster-secret")

    def select(self, names: str) -> list[Host]:
        return [self.hosts[name] for name in names.split()]

    def distribute(self, path: str) -> None:
        """Copies a file from n1 to all other hosts."""
        for host in self.hosts.values():
            if host is not self.n1:
                shutil.copy(self.n1.path(path), host.path(path))

    def create(self, serve: Command | None = None, *, zones: bool = False) -> None:
        """Follows deploy.md to start three nodes, save the connection, and write the key `greeting`."""
        serve = serve or self.deploy["--bootstrap-expect"]
        for host, letter in zip(self.initial, "abc", strict=True):
            host.start(serve.plus(f"--zone eu-1{letter}") if zones else serve)
        self.n1.wait()
        self.run(self.deploy["connection save"])
        self.expect_voters("n1 n2 n3")
        self.run(self.deploy["set greeting"])

    def create_with_backups(self) -> None:
        """Creates the cluster with the settings of backup.md and a local S3 server, and waits for the first backup."""
        rclone = shutil.which(os.environ.get("QUORATE_TEST_RCLONE", "rclone"))
        if not rclone or subprocess.run([rclone, "serve", "s3", "--help", "--auth-key", "a,b"], capture_output=True).returncode != 0:
            raise Skipped("requires `rclone serve s3`: .ci/run install --full")
        self.run("mkdir -p s3/bucket")
        self.n1.spawn(Command(f"'{rclone}' serve s3 s3 --addr {S3_ADDRESS} --auth-key test,secret"), self.n1.node_variables)
        until("the S3 server responds", lambda: self.run(f"curl -si {S3_ADDRESS}"))
        for host in self.initial:
            credentials = host.path("/etc/quorate/s3-credentials")
            credentials.touch(0o600)
            credentials.write_text("[default]\naws_access_key_id = test\naws_secret_access_key = secret\n")
            host.path(CONFIG).touch()
        self.create(self.deploy["--bootstrap-expect"].plus(f"--config {CONFIG}"))
        self.configure(Page("backup", "Schedule backups").toml)
        until("a backup exists", self.backups)

    def backups(self) -> set[Path]:
        return set(self.n1.path("s3/bucket/quorate").glob("quorate-*.qbk"))

    def configure(self, toml: str) -> None:
        for host in self.initial:
            host.path(CONFIG).write_text(toml)
        for host in self.initial:
            host.reload()

    def members(self, column: str, value: str) -> set[str]:
        """Returns the IDs of the members that have this value in a column of `quorate member list`."""
        header, *rows = self.run("quorate member list").split("\n\n")[0].splitlines()
        return {row.split()[0] for row in rows if row[header.index(column):].startswith(value)}

    def expect_voters(self, names: str) -> None:
        for host in self.select(names):
            host.wait()
        until(f"the voters are {names}", lambda: self.members("VOTES", "yes") == set(names.split()))
