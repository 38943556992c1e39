"""An application in the cluster: it knows the DNS names and the password, and remembers which writes were acknowledged."""

import http.client
import itertools
import socket
import ssl
import threading
import time
from io import BufferedReader
from typing import Any

from kubelet import Kubelet

PORT = 7400
# Nothing refuses a connection to a pod that is gone.
CONNECT_SECONDS = 0.5
TIMEOUT_SECONDS = 5
WRITES_PER_SECOND = 10


class ErrorReply(OSError):
    """A failure, like a broken connection: the command may or may not have taken effect."""


def read_reply(reader: BufferedReader) -> Any:
    line = reader.readline().decode().strip()
    match line[:1], line[1:]:
        case ("$" | "*", "-1"):
            return None
        case ("$", length):
            return reader.read(int(length) + 2)[:-2].decode()
        case ("*", count):
            return [read_reply(reader) for _ in range(int(count))]
        case ("+" | ":", text):
            return text
    raise ErrorReply(line)


class Application:
    def __init__(self, kubelet: Kubelet, service: str, password: str, tls: ssl.SSLContext) -> None:
        self.kubelet, self.service, self.password, self.tls = kubelet, service, password, tls
        self.acknowledged: list[str] = []
        self.turns = itertools.count()
        threading.Thread(target=self.write_for_ever, daemon=True).start()

    def connect(self, host: str) -> socket.socket:
        ips = self.kubelet.names.get(host, [])
        pods = [pod for pod in list(self.kubelet.pods.values()) if pod.ip in ips]
        if not pods:
            raise OSError(f"no pod has the name {host}")
        pod = pods[next(self.turns) % len(pods)]
        connection = socket.create_connection((pod.ip, PORT), CONNECT_SECONDS)
        connection.settimeout(TIMEOUT_SECONDS)
        return self.tls.wrap_socket(connection, server_hostname=host) if pod.has_tls else connection

    def redis(self, host: str, *command: str) -> Any:
        with self.connect(host) as connection, connection.makefile("rb") as reader:
            for words in (("AUTH", self.password), command):
                connection.sendall((f"*{len(words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in words)).encode())
                reply = read_reply(reader)
            return reply

    def get(self, host: str, path: str, called: str = "") -> tuple[int, str]:
        """`called` is the name that the client has written, which DNS completes to `host`."""
        with self.connect(host) as connection:
            client = http.client.HTTPConnection(called or host, PORT)
            client.sock = connection
            client.request("GET", path, headers={"Authorization": f"Bearer {self.password}"})
            response = client.getresponse()
            return response.status, response.read().decode()

    def write_for_ever(self) -> None:
        for number in itertools.count():
            key = f"key-{number}"
            try:
                if self.redis(self.service, "SET", key, key) == "OK":
                    self.acknowledged.append(key)
            except OSError:
                pass
            time.sleep(1 / WRITES_PER_SECOND)
