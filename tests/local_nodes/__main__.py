"""Grows Debian's stock Redis into three nodes as docs/use/redis-server.md describes, and then kills, freezes and cuts off each host.

Each host is a network namespace, whose application and tools use only their default addresses on 127.0.0.1."""

import os
import re
import secrets
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

from kit.folders import Folder
from kit.polling import until

GUIDE = Path(__file__).resolve().parents[2] / "docs/use/redis-server.md"
CONFIG = "/etc/redis/redis.conf"
SECRET = "/etc/redis/cluster-secret"


def run(command: str) -> None:
    subprocess.run(command.split(), check=True)


class Host:
    server: subprocess.Popen[bytes]

    def __init__(self, number: int, root: Path) -> None:
        self.name, self.ip, self.root = f"app{number}", f"10.0.0.{number}", root
        (root / self.name).mkdir()
        run(f"ip netns add {self.name}")
        run(f"ip link add {self.name} type veth peer name eth0 netns {self.name}")
        run(f"ip link set {self.name} master switch up")
        for command in f"address add {self.ip}/24 dev eth0", "link set eth0 up", "link set lo up":
            run(f"ip -n {self.name} {command}")

    def ask(self, *words: str | Path) -> subprocess.CompletedProcess[str]:
        command = ["ip", "netns", "exec", self.name, "timeout", "20", *words]
        return subprocess.run(command, capture_output=True, text=True, env={"PATH": os.environ["PATH"], "HOME": str(self.root)})

    def redis(self, *words: str) -> str:
        return self.ask("redis-cli", *words).stdout.strip()

    def start(self, program: str | Path, variables: dict[str, str]) -> None:
        shell = ["unshare", "--uts", "sh", "-c", f'hostname {self.name} && exec "$@"', "sh"]
        arguments = [CONFIG, "--daemonize", "no", "--dir", str(self.root / self.name), "--logfile", "", "--pidfile", ""]
        with (self.root / f"{self.name}.log").open("a") as log:
            self.server = subprocess.Popen(["ip", "netns", "exec", self.name, *shell, program, *arguments], stdout=log, stderr=log,
                                           env={"PATH": os.environ["PATH"], **variables}, start_new_session=True)

    def start_node(self) -> None:
        """Starts Quorate with the guide's settings, in which the host's own address comes first."""
        block = re.findall(r"```ini\n(.*?)```", GUIDE.read_text(), re.DOTALL)[0]
        block = block.replace("10.0.0.1", self.ip, 1).replace(SECRET, str(self.root / "cluster-secret"))
        self.start(self.root / "redis-server", dict(line.split("=") for line in block.splitlines() if not line.startswith("#")))

    def stop(self) -> None:
        self.server.terminate()
        assert self.server.wait(60) == 0, f"{self.name} exited with {self.server.returncode}"

    def crash(self) -> None:
        self.server.kill()
        self.server.wait()

    def expect_pong(self) -> None:
        until(f"{self.name} answers", lambda: self.redis("PING") == "PONG")

    def expect(self, key: str) -> None:
        until(f"{self.name} reads {key}", lambda: self.redis("GET", key) == "stored")

    def store(self, key: str) -> None:
        until(f"{self.name} writes {key}", lambda: self.redis("SET", key, "stored") == "OK")


FAULTS: dict[str, tuple[Callable[[Host], None], Callable[[Host], None]]] = {
    "killed": (Host.crash, Host.start_node),
    "frozen": (lambda host: host.server.send_signal(signal.SIGSTOP), lambda host: host.server.send_signal(signal.SIGCONT)),
    "cut off": (lambda host: run(f"ip link set {host.name} nomaster"), lambda host: run(f"ip link set {host.name} master switch")),
}


def grow(hosts: list[Host], binary: Path) -> None:
    for host in hosts:
        host.start("redis-server", {})
        host.expect_pong()
    first = hosts[0]
    first.store("from Redis")
    for host in hosts:
        host.stop()
    first.start(first.root / "redis-server", {})
    first.expect("from Redis")
    first.stop()
    for host in hosts:
        host.start_node()
    for host in hosts:
        host.expect("from Redis")
    until("all nodes vote", lambda: first.ask(binary, "member", "list").stdout.count("follower") == len(hosts) - 1)


def check_tools(host: Host, binary: Path) -> None:
    for command in "status", "member list", "user list", "get tool", "config get max-memory", "doctor":
        def succeeds(command: str = command) -> bool:
            result = host.ask(binary, *command.split())
            if result.returncode != 0:
                raise ValueError(result.stdout + result.stderr)
            return True

        until(f"`quorate {command}` succeeds on {host.name}", succeeds)


def survive(victim: Host, hosts: list[Host], fault: str) -> None:
    inject, heal = FAULTS[fault]
    others = [host for host in hosts if host is not victim]
    before = f"before {victim.name} was {fault}"
    victim.store(before)
    inject(victim)
    started = time.monotonic()
    keys = [f"from {host.name} while {victim.name} was {fault}" for host in others]
    for host, key in zip(others, keys, strict=True):
        host.store(key)
        host.expect(before)
    print(f"{victim.name} {fault}: both other hosts have written after {time.monotonic() - started:.1f} s")
    if fault == "cut off":
        assert victim.redis("SET", "alone", "stored") != "OK", "a node without a majority has acknowledged a write"
    heal(victim)
    for key in keys:
        victim.expect(key)


def main(binary: Path) -> None:
    for command in "mount -t tmpfs tmpfs /run", "ip link add switch type bridge", "ip link set switch up":
        run(command)
    with Folder("quorate-local-nodes-") as folder:
        folder.keep = True
        print(f"logs: {folder.path}")
        (folder.path / "redis-server").symlink_to(binary)
        (folder.path / "cluster-secret").touch(0o600)
        (folder.path / "cluster-secret").write_text(secrets.token_hex(32))
        hosts = [Host(number, folder.path) for number in (1, 2, 3)]
        grow(hosts, binary)
        hosts[0].store("tool")
        for fault in FAULTS:
            for victim in hosts:
                survive(victim, hosts, fault)
        for host in hosts:
            check_tools(host, binary)
        for host in hosts:
            host.stop()
        folder.keep = False


if __name__ == "__main__":
    main(Path(sys.argv[1]))
