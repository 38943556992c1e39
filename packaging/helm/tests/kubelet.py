"""Takes the place of scheduler, kubelet and DNS: runs the API server's pods as processes, and reports on them.

Each pod has its own IP address, a read-only root with the pod's volumes, and the user of its security context.
Probes run more often than their periods say, and one failed liveness probe fails the test. Hooks, limits and anti-affinities are ignored.
"""

import base64
import http.client
import os
import re
import shlex
import shutil
import ssl
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

from control_plane import CLAIMS, CONFIG_MAPS, DEADLINE_SECONDS, ENDPOINT_SLICES, NAMESPACE, PODS, SECRETS, ControlPlane, Refused, poll

T = TypeVar("T")

MACHINE = "machine"
IMAGE_USER = 65532
DOMAIN = f"{NAMESPACE}.svc.cluster.local"
# The host directories that replace a container image, because they hold the binary's shared libraries.
LIBRARIES = [path for path in ("/usr", "/lib", "/lib64") if os.path.exists(path)]
# False in a user namespace that maps only root, where pods cannot run as another user.
HAS_USERS = int(Path("/proc/self/uid_map").read_text().split()[2]) > 1
# The probe interval of a ready pod. Other pods are probed in every iteration of the sync loop.
PROBE_SECONDS = 0.5


@dataclass
class Pod:
    name: str
    uid: str
    ip: str
    container: Any
    environment: dict[str, str]
    # Runs the command that follows it in the pod's root, as the pod's user.
    entry: list[str]
    process: subprocess.Popen[bytes]
    log: Path
    is_started: bool = False
    is_ready: bool = False
    is_stopping: bool = False
    reported: bool | None = None
    failures: int = 0
    probed_at: float = 0

    @property
    def has_tls(self) -> bool:
        return self.container["readinessProbe"]["httpGet"]["scheme"] == "HTTPS"

    def probe(self, kind: str) -> int | None:
        """The status of the answer, if there is one."""
        probe = self.container[kind]
        request, timeout = probe["httpGet"], probe["timeoutSeconds"]
        port = next(port["containerPort"] for port in self.container["ports"] if request["port"] in port.values())
        connection = http.client.HTTPConnection(self.ip, port, timeout=timeout)
        if request["scheme"] == "HTTPS":
            # A kubelet checks no certificate.
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
            connection = http.client.HTTPSConnection(self.ip, port, timeout=timeout, context=tls)
        try:
            connection.request("GET", request["path"])
            return connection.getresponse().status
        except (OSError, http.client.HTTPException):
            return None
        finally:
            connection.close()

    def execute(self, *command: str) -> subprocess.CompletedProcess[bytes]:
        """As `kubectl exec`."""
        enter = ["nsenter", f"--target={self.process.pid}", "--net", "--mount"]
        return subprocess.run([*enter, *self.entry, *command], env=self.environment, capture_output=True, timeout=DEADLINE_SECONDS)


def expand(text: str, variables: dict[str, str]) -> str:
    return re.sub(r"\$\((\w+)\)", lambda match: variables.get(match[1], match[0]), text)


def environment_of(api: ControlPlane, pod: Any) -> dict[str, str]:
    # With RESOLV_MULTI a name in the hosts file can have several addresses, as in DNS.
    variables = {"PATH": "/image:/usr/bin:/usr/sbin:/bin:/sbin", "RESOLV_MULTI": "on"}
    for variable in pod["spec"]["containers"][0]["env"]:
        if source := variable.get("valueFrom", {}).get("configMapKeyRef"):
            path = f"{CONFIG_MAPS}/{source['name']}"
            if api.has(path) or not source.get("optional"):
                variables[variable["name"]] = api.call("GET", path)["data"][source["key"]]
        elif "valueFrom" in variable:
            part, field = variable["valueFrom"]["fieldRef"]["fieldPath"].split(".")
            variables[variable["name"]] = pod[part][field]
        else:
            variables[variable["name"]] = expand(variable["value"], variables)
    return variables


class Kubelet:
    def __init__(self, api: ControlPlane, binary: Path) -> None:
        self.api, self.work = api, api.work
        self.pods: dict[str, Pod] = {}
        # The IP addresses of each DNS name. The name of a Service with a cluster IP has the pod addresses to which kube-proxy would forward.
        self.names: dict[str, list[str]] = {}
        # Pods that stay pending, as if their machines were away.
        self.held: set[str] = set()
        # Pods whose process may end by itself. No pod is restarted.
        self.may_end: set[str] = set()
        self.started = 0
        for directory in ("dns", "image", "volumes"):
            (self.work / directory).mkdir()
        (self.work / "image/quorate").touch()
        subprocess.run(["mount", "--bind", binary, self.work / "image/quorate"], check=True)
        api.call("POST", "/api/v1/nodes", {"metadata": {"name": MACHINE}})

    def until(self, what: str, condition: Callable[[], T | None]) -> T:
        def turn() -> T | None:
            self.sync()
            return condition()

        return poll(what, turn)

    def sync(self) -> None:
        for pod in self.api.items(PODS):
            try:
                self.sync_pod(pod)
            except Refused as refusal:
                # A controller has changed or deleted the pod first. The next sync sees that change.
                if refusal.status not in (404, 409):
                    raise
        self.publish_names()

    def sync_pod(self, wanted: Any) -> None:
        name = wanted["metadata"]["name"]
        pod = self.pods.get(name)
        if "deletionTimestamp" in wanted["metadata"]:
            if pod and not pod.is_stopping:
                pod.is_stopping, pod.is_ready = True, False
                pod.process.terminate()
            if pod and pod.process.poll() is not None:
                assert pod.process.returncode == 0 or name in self.may_end, f"{name} has answered SIGTERM with {pod.process.returncode}"
                del self.pods[name]
            if name not in self.pods:
                self.delete_at_once(name, wanted["metadata"]["uid"])
        elif pod:
            self.watch(pod)
        elif wanted["spec"]["restartPolicy"] == "Never":
            self.run_job(wanted)
        elif name not in self.held and (pod := self.start(wanted)):
            self.pods[name] = pod

    def run_job(self, wanted: Any) -> None:
        """Runs the pod of a Job to its end, once the pod that its affinity names is there."""
        [term] = wanted["spec"]["affinity"]["podAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
        neighbour = term["labelSelector"]["matchLabels"]["statefulset.kubernetes.io/pod-name"]
        if wanted["status"]["phase"] == "Pending" and neighbour in self.pods and (pod := self.start(wanted)):
            assert pod.process.wait(DEADLINE_SECONDS) == 0, pod.log.read_text()
            self.api.call("PATCH", f"{PODS}/{pod.name}/status", {"status": {"phase": "Succeeded"}})

    def delete_at_once(self, name: str, uid: str) -> None:
        self.api.call("DELETE", f"{PODS}/{name}", {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}})

    def watch(self, pod: Pod) -> None:
        assert pod.process.poll() is None or pod.name in self.may_end, f"{pod.name} has ended with {pod.process.returncode}"
        if pod.is_ready and time.monotonic() < pod.probed_at + PROBE_SECONDS:
            return
        pod.probed_at = time.monotonic()
        # Probe only after the pod has logged something. Until the pod has its IP address, a probe would wait for a timeout.
        pod.is_started = pod.is_started or (pod.log.stat().st_size > 0 and pod.probe("startupProbe") == 200)
        is_running = pod.is_started and pod.process.poll() is None
        if is_running and pod.name not in self.may_end:
            assert pod.probe("livenessProbe") in (200, None), f"the liveness probe would restart {pod.name}"
        pod.failures = 0 if is_running and pod.probe("readinessProbe") == 200 else pod.failures + 1
        pod.is_ready = pod.failures == 0 or (pod.is_ready and pod.failures < pod.container["readinessProbe"]["failureThreshold"])
        if pod.reported != pod.is_ready:
            conditions = [{"type": "Ready", "status": str(pod.is_ready)}]
            status = {"phase": "Running", "podIP": pod.ip, "podIPs": [{"ip": pod.ip}], "conditions": conditions}
            self.api.call("PATCH", f"{PODS}/{pod.name}/status", {"status": status})
            pod.reported = pod.is_ready

    def publish_names(self) -> None:
        names: dict[str, list[str]] = {}
        for part in self.api.items(ENDPOINT_SLICES):
            service = f"{part['metadata']['labels']['kubernetes.io/service-name']}.{DOMAIN}"
            for endpoint in part["endpoints"] or []:
                if endpoint["conditions"]["ready"]:
                    for name in [service] + ([f"{endpoint['hostname']}.{service}"] if "hostname" in endpoint else []):
                        names.setdefault(name, []).extend(endpoint["addresses"])
        if names != self.names:
            self.names = names
            (self.work / "dns/next").write_text("".join(f"{ip} {name}\n" for name, ips in names.items() for ip in ips))
            (self.work / "dns/next").rename(self.work / "dns/hosts")

    def start(self, wanted: Any) -> Pod | None:
        name, uid, spec = wanted["metadata"]["name"], wanted["metadata"]["uid"], wanted["spec"]
        [container], security = spec["containers"], spec["securityContext"]
        volumes = {volume["name"]: self.provide(volume, security["fsGroup"], uid) for volume in spec["volumes"]}
        if None in volumes.values():
            return None
        self.api.call("POST", f"{PODS}/{name}/binding", {"metadata": {"name": name}, "target": {"name": MACHINE}})
        self.started += 1
        ip, link, root = f"10.244.0.{self.started + 1}", f"pod{self.started}", self.work / f"root-{uid}"
        mounts = [(path, path) for path in [*LIBRARIES, "/dev", "/proc"]] + [(f"{self.work}/{path}", f"/{path}") for path in ("dns", "image")]
        mounts += [(str(volumes[mount["name"]]), mount["mountPath"]) for mount in container["volumeMounts"]]
        for path in ["/etc"] + [path for _, path in mounts]:
            Path(f"{root}{path}").mkdir(parents=True, exist_ok=True)
        (root / "etc/hosts").symlink_to("/dns/hosts")
        (root / "etc/nsswitch.conf").write_text("hosts: files\n")
        steps = [
            f"ip link add name eth0 type veth peer name {link} netns 1",
            f"nsenter --target=1 --net ip link set {link} master pods up",
            f"ip address add {ip}/24 dev eth0",
            "ip link set eth0 up",
            "ip link set lo up",
            shlex.join(["mount", "--bind", "-o", "ro" if container["securityContext"]["readOnlyRootFilesystem"] else "rw", str(root), str(root)]),
            *(shlex.join(["mount", "--rbind", source, f"{root}{path}"]) for source, path in mounts),
            'exec "$@"',
        ]
        entry = ["chroot", str(root), "setpriv", "--no-new-privs"]
        if HAS_USERS:
            entry += [f"--reuid={security['runAsUser']}", f"--regid={security['runAsGroup']}", f"--groups={security['fsGroup']}"]
        environment = environment_of(self.api, wanted)
        command = [expand(word, environment) for word in container["command"] + container.get("args", [])]
        log = self.work / f"pod-{self.started:02}-{name}.log"
        with open(log, "wb") as output:
            process = subprocess.Popen(
                ["unshare", "--net", "--mount", "sh", "-ec", "\n".join(steps), "sh", *entry, *command], env=environment, stdout=output, stderr=output
            )
        return Pod(name, uid, ip, container, environment, entry, process, log)

    def provide(self, volume: Any, group: int, pod_uid: str) -> Path | None:
        if "persistentVolumeClaim" in volume:
            return self.volume_of(volume["persistentVolumeClaim"]["claimName"], group)
        if "secret" in volume:
            source = volume["secret"]
            data = {key: base64.b64decode(value) for key, value in self.api.call("GET", f"{SECRETS}/{source['secretName']}")["data"].items()}
        else:
            source = volume["configMap"]
            data = {key: value.encode() for key, value in self.api.call("GET", f"{CONFIG_MAPS}/{source['name']}")["data"].items()}
        directory = self.work / "volumes" / f"{pod_uid}-{volume['name']}"
        directory.mkdir(exist_ok=True)
        for item in source.get("items", [{"key": key, "path": key} for key in data]):
            file = directory / item["path"]
            file.unlink(missing_ok=True)
            file.write_bytes(data[item["key"]])
            give(file, group, source["defaultMode"])
        return directory

    def volume_of(self, claim: str, group: int) -> Path | None:
        """None while the claim is being deleted. A new claim of the same name has a new volume."""
        metadata = self.api.call("GET", f"{CLAIMS}/{claim}")["metadata"]
        if "deletionTimestamp" in metadata:
            return None
        directory = self.work / "volumes" / metadata["uid"]
        if not directory.exists():
            # A new ext4 volume contains this directory.
            (directory / "lost+found").mkdir(0o700, parents=True)
            give(directory, group, 0o2775)
        return directory

    def rescue(self, name: str, *arguments: str, stdin: bytes = b"") -> None:
        """Runs quorate on the volume of a pod that is gone, as the manual's rescue pod does."""
        user = ["setpriv", f"--reuid={IMAGE_USER}", f"--regid={IMAGE_USER}", "--clear-groups"] if HAS_USERS else []
        command = [*user, f"{self.work}/image/quorate", *arguments, f"--data-dir={self.volume_of(f'data-{name}', IMAGE_USER)}"]
        subprocess.run(command, input=stdin, stdout=subprocess.DEVNULL, check=True, timeout=DEADLINE_SECONDS)

    def kill(self, *names: str) -> None:
        """kill -9 for all of them at once. The StatefulSet then makes new pods, which get new addresses."""
        pods = [self.pods.pop(name) for name in names]
        for pod in pods:
            pod.process.kill()
        for pod in pods:
            pod.process.wait()
            self.delete_at_once(pod.name, pod.uid)

    def lose_volumes(self, *names: str) -> None:
        """As the manual says: first the claim is deleted, then its pod, and the Job's pod, which also holds a claim."""
        self.api.call("DELETE", f"{PODS}?labelSelector=app.kubernetes.io/name=quorate-init")
        claims = [self.api.call("DELETE", f"{CLAIMS}/data-{name}") for name in names]
        self.kill(*names)
        for claim in claims:
            shutil.rmtree(self.work / "volumes" / claim["metadata"]["uid"])


def give(path: Path, group: int, mode: int) -> None:
    """What `fsGroup` does."""
    if HAS_USERS:
        os.chown(path, 0, group)
    path.chmod(mode)
