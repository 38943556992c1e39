"""Creates the servers' certificate, and connects many TLS clients at once."""

import selectors
import socket
import ssl
import subprocess
from contextlib import ExitStack
from pathlib import Path
from time import monotonic

from . import HOST, PASSWORD
from .clients import encode

CERTIFICATE = "cert"
KEY = "key"
DEADLINE_SECONDS = 18


def create_certificate(tools: Path) -> None:
    request = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=test", "-addext", f"subjectAltName=IP:{HOST}"]
    subprocess.run([*request, "-keyout", tools / KEY, "-out", tools / CERTIFICATE], check=True, capture_output=True)


def log_in_at_once(tools: Path, *, port: int, count: int) -> int:
    """Returns how many clients have not logged in by the deadline. The TLS of asyncio would be slower than the servers."""
    context = ssl.create_default_context(cafile=tools / CERTIFICATE)
    end = monotonic() + DEADLINE_SECONDS
    logged_in = 0
    with ExitStack() as clients, selectors.DefaultSelector() as waiting:
        for _ in range(count):
            client = clients.enter_context(context.wrap_socket(socket.socket(), server_hostname=HOST, do_handshake_on_connect=False))
            client.connect((HOST, port))
            client.setblocking(False)
            waiting.register(client, selectors.EVENT_WRITE, (client, "handshake"))
        while waiting.get_map() and monotonic() < end:
            for ready, _ in waiting.select(1):
                client, step = ready.data
                try:
                    if step == "handshake":
                        client.do_handshake()
                        client.send(encode("AUTH", "noisy", PASSWORD))
                        step = "login"
                    if client.recv(100) == b"+OK\r\n":
                        logged_in += 1
                    waiting.unregister(client)
                except ssl.SSLWantReadError:
                    waiting.modify(client, selectors.EVENT_READ, (client, step))
                except OSError:
                    waiting.unregister(client)
    return count - logged_in
