"""A TCP load balancer in front of nodes."""

import itertools
import socket
import threading
from collections.abc import Sequence

from .node import Node


class Balancer:
    """A single address for all nodes. Each connection goes to the next node that accepts it."""

    def __init__(self, nodes: Sequence[Node]) -> None:
        self.order = itertools.cycle(nodes)
        self.tries = len(nodes)
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.addr = "127.0.0.1:%d" % self.listener.getsockname()[1]
        threading.Thread(target=self.run, daemon=True).start()

    def run(self) -> None:
        while True:
            client, _ = self.listener.accept()
            threading.Thread(target=self.join, args=[client, self.next_node()], daemon=True).start()

    def next_node(self) -> socket.socket | None:
        for node in itertools.islice(self.order, self.tries):
            try:
                return socket.create_connection(("127.0.0.1", node.port))
            except OSError:
                continue
        return None

    def join(self, client: socket.socket, node: socket.socket | None) -> None:
        if node is None:
            return client.close()
        back = threading.Thread(target=self.pass_on, args=[node, client], daemon=True)
        back.start()
        self.pass_on(client, node)
        back.join()
        client.close()
        node.close()

    @staticmethod
    def pass_on(source: socket.socket, target: socket.socket) -> None:
        try:
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 16):
                target.sendall(data)
        except OSError:
            pass  # Treat a broken connection like a closed one.
        for end in (source, target):
            try:
                end.shutdown(socket.SHUT_RDWR)
            except OSError:
                pass  # The socket is already closed.
