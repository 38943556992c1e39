"""Loopback ports for servers. A suite that has its own network namespace may use fixed ports instead."""

import os
import socket
import sys

FIRST, LAST = map(int, os.environ.get("RELEASED_PORTS", "25000-25999").split("-"))
RESERVATIONS: list[socket.socket] = []
QUORATE_PORTS = [7400, 7401, 7402]
ETCD_PORTS = [2379, 2479, 2579]


def is_free(port: int) -> bool:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
            return True
        except OSError:
            return False


def port() -> int:
    """Returns a free port. An abstract Unix socket reserves it against other threads and scripts until this script exits."""
    for number in range(FIRST, LAST + 1):
        reservation = socket.socket(socket.AF_UNIX)
        try:
            reservation.bind(f"\0quorate-release-port-{number}")
        except OSError:
            reservation.close()
            continue
        RESERVATIONS.append(reservation)
        if is_free(number):
            return number
    sys.exit("no free port: set RELEASED_PORTS=FIRST-LAST")
