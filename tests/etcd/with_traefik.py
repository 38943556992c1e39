"""Traefik's provider: routes that are written as keys become active, and end when they are deleted."""

import itertools
import json

from kit.commands import program
from kit.etcd import EtcdCluster
from kit.http import b64, send
from kit.polling import eventually
from kit.process import spawn

PORT = 8080


def run(cluster: EtcdCluster) -> str:
    endpoints = ",".join(f"127.0.0.1:{port}" for port in cluster.ports)
    numbers = itertools.count()

    def commit(operations: list[object]) -> None:
        def attempt() -> bool:
            member = next(at for at, it in enumerate(cluster.members) if it.process.poll() is None)
            return bool(cluster.post("kv/txn", {"success": operations}, member))
        eventually("the routes are written", attempt)

    def write_route() -> int:
        """Replaces the last route with a new one, in one revision."""
        number = next(numbers)
        new, old = (f"traefik/http/routers/r{it}/" for it in (number, number - 1))
        fields = {"rule": "PathPrefix(`/api`)" + f" && Header(`Route`, `{number}`)", "service": "api@internal"}
        commit([{"request_delete_range": {"key": b64(old), "range_end": b64(old[:-1] + "0")}},
                *({"request_put": {"key": b64(new + name), "value": b64(value)}} for name, value in fields.items())])
        return number

    def await_route(number: int) -> None:
        routers = eventually(f"route {number} is active", lambda: json.load(send(PORT, "GET", "/api/http/routers", headers={"Route": str(number)})))
        assert [it["name"] for it in routers if it["provider"] == "etcd"] == [f"r{number}@etcd"], routers

    first = write_route()
    traefik = spawn(cluster.work, "traefik", [
        program("traefik", "conda-forge's traefik"), "--global.checkNewVersion=false", "--api=true", f"--entryPoints.web.address=127.0.0.1:{PORT}",
        f"--providers.etcd.endpoints={endpoints}", "--providers.providersThrottleDuration=100ms", "--log.level=INFO"])
    await_route(first)
    cluster.disturb(lambda: await_route(write_route()))
    traefik.check()
    return f"{next(numbers)} routes became active, each in place of the last"
