"""The Docker registry caches the descriptors of pushed layers in Redis, and serves pulls from that cache."""

import hashlib
import json
from urllib.parse import urlsplit

from kit.http import send
from kit.polling import eventually
from kit.process import spawn
from store import RedisStore, debian

STORE = RedisStore
PORT, DEBUG_PORT = 5000, 5001


def push(layer: str) -> str:
    digest = "sha256:" + hashlib.sha256(json.dumps(layer).encode()).hexdigest()
    upload = urlsplit(send(PORT, "POST", "/v2/shop/blobs/uploads/").headers["Location"])
    send(PORT, "PUT", f"{upload.path}?{upload.query}&digest={digest}", layer)
    return digest


def cache_hits() -> int:
    metrics = send(DEBUG_PORT, "GET", "/metrics").read().decode().splitlines()
    return sum(int(line.split()[1]) for line in metrics if line.startswith('registry_storage_cache_total{type="Hit"}'))


def run(store: RedisStore) -> str:
    config = store.work / "registry.yml"
    config.write_text(json.dumps({
        "version": "0.1",
        "storage": {"filesystem": {"rootdirectory": f"{store.work}/layers"}, "cache": {"blobdescriptor": "redis"}},
        "redis": {"addr": f"127.0.0.1:{store.port}", "pool": {"maxidle": 4}},
        "http": {"addr": f"127.0.0.1:{PORT}", "debug": {"addr": f"127.0.0.1:{DEBUG_PORT}", "prometheus": {"enabled": True}}},
    }))
    registry = spawn(store.work, "registry", [*debian("docker-registry", "usr/bin/docker-registry"), "serve", config])
    layers: dict[str, str] = {}

    def progress() -> None:
        for _ in range(10):
            layer = "layer" * (len(layers) + 1)
            layers[eventually("a layer is pushed", lambda: push(layer))] = layer
        # The registry falls back to its files, so a successful pull alone proves nothing.
        assert {it.decode() for it in store.command("SMEMBERS", "repository::shop::blobs")} == set(layers)
        for digest, layer in layers.items():
            assert int(store.command("HGET", f"blobs::{digest}", "size")) == len(json.dumps(layer))
            hits = cache_hits()
            assert json.load(send(PORT, "GET", f"/v2/shop/blobs/{digest}")) == layer
            assert cache_hits() > hits

    store.disturb(progress)
    registry.check()
    return f"{len(layers)} layers were pushed, and pulled with cached descriptors"
