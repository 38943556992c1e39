"""Finds out what each client can do through each listener of the running server."""

import base64
import http.client
import itertools
import socket
import ssl
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from grpc_calls import Channel, field, message
from kit.certificates import PUBLIC

LOCAL = ["127.0.0.1", "::1"]
REMOTE = [PUBLIC, "fd77::1"]
USERS = ["default", "app", "extra"]
PASSWORDS = ["one", "two", "three"]
TIMEOUT_SECONDS = 60

# Each reply has one line.
COMMANDS = {"read app": "EXISTS app:1", "read other": "EXISTS other", "write app": "SET app:1 v", "configure": "CONFIG SET slowlog-max-len 128",
            "check saves": "LASTSAVE"}
# Requests for etcd's versioned keys are labelled "other", like those for keys outside `app:`.
REQUESTS = [
    ("read app", "GET", "/v1/kv/app:1", None),
    ("read other", "GET", "/v1/kv/other", None),
    ("write app", "PUT", "/v1/kv/app:1", "v"),
    ("configure", "GET", "/v1/settings", None),
    ("read other", "POST", "/v3/kv/range", '{"key": "aw=="}'),
]
CALLS = [("read other", "KV/Range", message(b"other")), ("write app", "KV/Put", message(b"app:1", b"v"))]


class Route(NamedTuple):
    address: str
    port: int
    # "plain", "tls" or "certificate".
    transport: str


class Grant(NamedTuple):
    """An action that succeeds for a client who knows `password`, and who tries every user name."""

    route: Route
    protocol: str
    password: str | None
    action: str


def listening_ports() -> set[int]:
    rows = [line.split() for name in ("tcp", "tcp6") for line in Path("/proc/net", name).read_text().splitlines()[1:]]
    return {int(row[1].rpartition(":")[2], 16) for row in rows if row[3] == "0A"}


class Prober:
    """Connects to the server. `folder` contains the client's certificate."""

    def __init__(self, folder: Path) -> None:
        self.contexts = {name: ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT) for name in ("tls", "certificate")}
        for context in self.contexts.values():
            context.load_verify_locations(folder / "ca.pem")
        self.contexts["certificate"].load_cert_chain(folder / "client.pem", folder / "client.key")

    def connect(self, route: Route, protocol: str = "http/1.1") -> socket.socket:
        link = socket.create_connection((route.address, route.port), TIMEOUT_SECONDS)
        link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if route.transport == "plain":
            return link
        self.contexts[route.transport].set_alpn_protocols([protocol])
        return self.contexts[route.transport].wrap_socket(link, server_hostname="127.0.0.1")

    def converse(self, route: Route, user: str, password: str | None, commands: list[str]) -> list[bool]:
        """Returns which of the commands succeed, whether or not the login does."""
        login = f"AUTH {user} {password}" if password else "PING"
        try:
            with self.connect(route) as link, link.makefile("rb") as replies:
                link.sendall("".join(f"{line}\r\n" for line in [login, *commands]).encode())
                return [replies.readline()[:1] in (b"+", b":") for _ in range(len(commands) + 1)][1:]
        except (ConnectionError, ssl.SSLError):
            return [False] * len(commands)

    def request(self, route: Route, authorization: str | None) -> Iterator[str]:
        """Returns the actions that succeed over HTTP."""
        client = http.client.HTTPConnection("localhost")
        client.auto_open = False
        try:
            for action, method, path, body in REQUESTS:
                client.sock = client.sock or self.connect(route)
                client.request(method, path, body, {"Authorization": authorization} if authorization else {})
                response = client.getresponse()
                response.read()
                if response.status < 300 or (response.status == 404 and path.startswith("/v1/kv/")):
                    yield action
        except (ConnectionError, ssl.SSLError, http.client.BadStatusLine):
            return
        finally:
            client.close()

    def call(self, route: Route, user: str, password: str | None) -> Iterator[str]:
        """Returns the actions that succeed over gRPC."""
        try:
            with self.connect(route, "h2") as link:
                channel = Channel(link)
                login = channel.call("Auth/Authenticate", message(user.encode(), password.encode())) if password else None
                for action, method, request in CALLS:
                    if channel.call(method, request, field(login, 2) if login else b"") is not None:
                        yield action
        except (ConnectionError, ssl.SSLError):
            return

    def grants(self, tls_ports: set[int], has_http: bool) -> set[Grant]:
        """Tries TLS only on `tls_ports`, because a plaintext server may wait for the end of the handshake's first line."""
        found = set()
        for address, port in itertools.product(LOCAL + REMOTE, listening_ports()):
            for transport in ["plain", *(self.contexts if port in tls_ports else [])]:
                route = Route(address, port, transport)
                for user, password in [("default", None), *itertools.product(USERS, PASSWORDS)]:
                    results = self.converse(route, user, password, list(COMMANDS.values()))
                    found |= {Grant(route, "redis", password, action) for action in itertools.compress(COMMANDS, results)}
                    for header in authorizations(user, password) if has_http else []:
                        found |= {Grant(route, "http", password, action) for action in self.request(route, header)}
                    if has_http:
                        found |= {Grant(route, "grpc", password, action) for action in self.call(route, user, password)}
        return found


def authorizations(user: str, password: str | None) -> list[str | None]:
    if not password:
        return [None]
    basic = "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()
    return [basic, f"Bearer {password}"] if user == "default" else [basic]
