"""Freezes and partitions server processes. The firewall rules apply only to the network namespace of the caller."""

import contextlib
import os
import signal
import subprocess
from collections.abc import Iterator, Sequence

from .node import Node


def own_group(node: Node) -> list[str]:
    """A prefix that makes a server's port its group ID. All servers share an address, so the firewall identifies their connections by group."""
    return ["setpriv", "--regid", str(node.port), "--clear-groups"]


def change_firewall(rules: list[str]) -> None:
    """Applies all rules atomically."""
    subprocess.run(["iptables-restore", "--noflush", "--wait"], input="\n".join(["*filter", *rules, "COMMIT\n"]), text=True, check=True)


def mark_connections(node: Node) -> None:
    """Marks each connection that the server opens from now on with the server's port."""
    change_firewall([f"-A OUTPUT -p tcp --syn -m owner --gid-owner {node.port} -j CONNMARK --set-mark {node.port}"])


@contextlib.contextmanager
def dropping(matches: list[str]) -> Iterator[None]:
    change_firewall([f"-A INPUT -p tcp {match} -j DROP" for match in matches])
    try:
        yield
    finally:
        change_firewall([f"-D INPUT -p tcp {match} -j DROP" for match in matches])


def partitioned(minority: Sequence[Node], majority: Sequence[Node]) -> contextlib.AbstractContextManager[None]:
    """Drops all packets between two sets of servers. Clients still reach every server."""
    pairs = [pair for one in minority for other in majority for pair in [(one, other), (other, one)]]
    return dropping([f"-m connmark --mark {source.port} -m multiport --ports {target.port}" for source, target in pairs])


@contextlib.contextmanager
def frozen(nodes: Sequence[Node]) -> Iterator[None]:
    """Stops every thread of the servers without closing a connection, and later resumes the servers that are still alive."""
    for node in nodes:
        node.process.send_signal(signal.SIGSTOP)
    for node in nodes:
        os.waitid(os.P_PID, node.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
    try:
        yield
    finally:
        for node in nodes:
            node.process.send_signal(signal.SIGCONT)
