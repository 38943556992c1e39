"""etcd, kube-apiserver and kube-controller-manager on loopback, and Helm as their client."""

import http.client
import json
import os
import secrets
import ssl
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

T = TypeVar("T")

NAMESPACE = "stores"
PODS = f"/api/v1/namespaces/{NAMESPACE}/pods"
CLAIMS = f"/api/v1/namespaces/{NAMESPACE}/persistentvolumeclaims"
SECRETS = f"/api/v1/namespaces/{NAMESPACE}/secrets"
CONFIG_MAPS = f"/api/v1/namespaces/{NAMESPACE}/configmaps"
JOBS = f"/apis/batch/v1/namespaces/{NAMESPACE}/jobs"
ENDPOINT_SLICES = f"/apis/discovery.k8s.io/v1/namespaces/{NAMESPACE}/endpointslices"
# Only a test that fails waits this long.
DEADLINE_SECONDS = 120
POLL_SECONDS = 0.2
# Fewer garbage collections: these programs take most of the test's processor time.
GO_SETTINGS = {"GOGC": "300"}


class Refused(Exception):
    """The API server has answered with an error."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(f"{status}: {text}")
        self.status = status


def poll(what: str, condition: Callable[[], T | None]) -> T:
    deadline = time.monotonic() + DEADLINE_SECONDS
    while True:
        if result := condition():
            return result
        assert time.monotonic() < deadline, f"waited {DEADLINE_SECONDS} seconds for this: {what}"
        time.sleep(POLL_SECONDS)


def certify(stem: Path, names: str) -> None:
    """Makes STEM.key and STEM.crt for `names`, and STEM-ca.crt of the authority that has signed it."""
    new = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "90"]
    authority = ["-subj", "/CN=authority", "-addext", "keyUsage=critical,keyCertSign", "-keyout", f"{stem}-ca.key", "-out", f"{stem}-ca.crt"]
    server = ["-subj", "/CN=server", "-CA", f"{stem}-ca.crt", "-CAkey", f"{stem}-ca.key", "-keyout", f"{stem}.key", "-out", f"{stem}.crt"]
    server += ["-addext", f"subjectAltName={names}", "-addext", "basicConstraints=CA:FALSE"]
    for flags in (authority, server):
        subprocess.run(new + flags, check=True, capture_output=True)


class ControlPlane:
    def __init__(self, work: Path, helm: str) -> None:
        self.work, self.helm_program, self.token = work, helm, secrets.token_hex()
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        certify(work / "api", "IP:127.0.0.1")
        tls = ssl.create_default_context(cafile=work / "api-ca.crt")
        self.connection = http.client.HTTPSConnection("127.0.0.1", 6443, context=tls, timeout=DEADLINE_SECONDS)
        (work / "tokens").write_text(f"{self.token},admin,admin,system:masters\n")
        self.kubeconfig = work / "kubeconfig"
        self.kubeconfig.touch(0o600)
        self.kubeconfig.write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": {"server": "https://127.0.0.1:6443", "certificate-authority": f"{work}/api-ca.crt"}}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": NAMESPACE}}],
        }))

    def start(self, apiserver: str, controllers: str) -> None:
        work = self.work
        # In memory, so that etcd's fsyncs do not wait for those of the pods.
        (work / "etcd").mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "tmpfs", work / "etcd"], check=True)
        self.spawn("etcd", ["etcd", f"--data-dir={work}/etcd/data"])
        self.spawn("kube-apiserver", [
            apiserver, "--etcd-servers=http://127.0.0.1:2379", "--bind-address=127.0.0.1", "--advertise-address=10.244.0.1",
            f"--tls-cert-file={work}/api.crt", f"--tls-private-key-file={work}/api.key", f"--token-auth-file={work}/tokens",
            f"--service-account-key-file={work}/api.crt", f"--service-account-signing-key-file={work}/api.key",
            "--service-account-issuer=test", "--service-cluster-ip-range=10.96.0.0/24", "--enable-priority-and-fairness=false",
        ])
        poll("the API server is ready", lambda: self.has("/readyz"))
        self.spawn("kube-controller-manager", [
            controllers, f"--kubeconfig={self.kubeconfig}", "--leader-elect=false", "--secure-port=0", "--kube-api-qps=200",
            "--controllers=statefulset,job,endpointslice,serviceaccount,disruption,pvc-protection,garbagecollector",
        ])
        # The API server then refuses pods that may run as root, gain privileges or keep capabilities.
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        self.call("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE, "labels": labels}})
        poll("the controllers run", lambda: self.has(f"/api/v1/namespaces/{NAMESPACE}/serviceaccounts/default"))

    def spawn(self, name: str, command: list[str]) -> None:
        with open(self.work / f"{name}.log", "wb") as log:
            self.processes[name] = subprocess.Popen(command, stdout=log, stderr=log, env={"PATH": os.environ["PATH"], **GO_SETTINGS})

    def call(self, method: str, path: str, body: object = None) -> Any:
        for name, process in self.processes.items():
            assert process.poll() is None, f"{name} has ended"
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        try:
            headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
            self.connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = self.connection.getresponse()
            text = response.read().decode()
        except OSError:
            # The next request then connects again.
            self.connection.close()
            raise
        if response.status >= 300:
            raise Refused(response.status, f"{method} {path}: {text}")
        return json.loads(text) if text.startswith("{") else text

    def has(self, path: str) -> bool:
        try:
            self.call("GET", path)
        except (OSError, Refused):
            return False
        return True

    def items(self, path: str) -> list[Any]:
        return self.call("GET", path)["items"]

    def helm(self, *arguments: str, refusal: str = "") -> str:
        """Helm must succeed, or else fail with the text `refusal`."""
        # Do not inherit the user's environment variables, because they could point to a real cluster.
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.work), "KUBECONFIG": str(self.kubeconfig), **GO_SETTINGS}
        done = subprocess.run([self.helm_program, *arguments], env=environment, capture_output=True, text=True, timeout=DEADLINE_SECONDS)
        is_expected = done.returncode != 0 and refusal in done.stderr if refusal else done.returncode == 0
        assert is_expected, f"helm {' '.join(arguments)} has exited with {done.returncode}:\n{done.stdout}{done.stderr}"
        return done.stdout
