"""Starts a Ray head that keeps its state in Quorate, and runs tasks and actors. `any_node.py` describes the protocol."""

import os
import pathlib
import sys

# Without this file, Ray queries the metadata services of cloud providers, even if usage statistics are disabled.
pathlib.Path("ray_bootstrap_config.yaml").write_text("provider: {type: local}\n")
os.environ.update(
    HOME=os.getcwd(), RAY_TMPDIR=os.getcwd(), RAY_USAGE_STATS_ENABLED="0",
    # Despite its name, this variable also makes Ray use the loopback address on Linux.
    RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER="0",
    RAY_REDIS_ADDRESS=sys.argv[1], RAY_external_storage_namespace="trial", RAY_raylet_start_wait_time_s="120",
)

import ray  # noqa: E402
from ray.experimental import internal_kv  # noqa: E402


@ray.remote
def encode(name):
    return name.encode()


@ray.remote
class Recorder:
    def record(self, name):
        internal_kv._internal_kv_put(name, b"1", namespace="trial")


ray.init("local", num_cpus=1, include_dashboard=False, object_store_memory=80 << 20, _node_ip_address="127.0.0.1")
for line in sys.stdin:
    recorder = Recorder.remote()
    ray.get(recorder.record.remote(encode.remote(line.strip())))
    print("stored:", *sorted(name.decode() for name in internal_kv._internal_kv_list(b"", namespace="trial")), flush=True)
